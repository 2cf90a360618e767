//! Faults that wait for an event, because a drawn time would rarely meet it.

use super::{Crash, Injection};
use crate::plan::time;
use crate::world::Node;
use rustix::fs::{SeekFrom, seek};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

/// The interval at which files are watched. Syncs take twice as long meanwhile, so a write is seen before its sync ends.
pub(super) const WATCH_INTERVAL: Duration = Duration::from_millis(15);

/// The shortest time for which files are watched.
pub(super) const WATCH_TIME_MIN: Duration = Duration::from_secs(5);

/// The time within which other nodes store the same data as the first one.
const SAME_WRITE_TIME: Duration = Duration::from_millis(200);

impl Injection<'_> {
    /// Arms the fault for the rest of the round. [`World::finish_step`](crate::world::World::finish_step) carries it out.
    pub(super) fn power_after_steps(&mut self) {
        self.announce("the power may fail after each step of this round");
        let fault = (self.fault.number, self.rng.fork());
        self.world.state().step_faults.push(fault);
        self.last();
    }

    /// A restarted node reads from the cache what the failed sync has not written. The power failure shows whether it relies on that.
    pub(super) fn fail_journal_syncs(&mut self) {
        self.announce("the sync after the next write to a store's journal will fail");
        let hosts = Vec::from_iter(self.nodes.iter().map(|node| self.world.host(*node)));
        hosts.iter().for_each(|it| it.slow_disk(2 * WATCH_INTERVAL));
        let mut hit = Vec::new();
        self.watch_journals(|node| {
            self.announce(&format!("{}: the sync fails", self.world.name(node)));
            self.world.with(node, |machine| {
                machine.disk_faults += 1;
                machine.had_disk_error = true;
                machine.host.fail_next_sync(true);
            });
            hit.push(node);
        });
        hosts.iter().for_each(|it| it.slow_disk(Duration::ZERO));
        if hit.is_empty() {
            return;
        }
        self.world
            .count("faults", "failed-journal-sync that was reached");
        // A node that exits is down for half a second.
        sleep(time(&mut self.rng, 400..=3000));
        for &node in &hit {
            self.world.with(node, |machine| {
                machine.disk_faults -= 1;
                machine.host.fail_next_sync(false);
            });
        }
        self.outage(Crash::Power, hit);
    }

    /// Calls `on_write` for the first node at which a journal grows, and for each that follows within [`SAME_WRITE_TIME`].
    fn watch_journals(&self, mut on_write: impl FnMut(Node)) {
        let end = |file: &File| seek(file, SeekFrom::Hole(0)).ok();
        let mut watched = Vec::new();
        for &node in &self.nodes {
            let files = journals(&self.world.data(node)).flat_map(File::open);
            watched.extend(files.map(|file| (node, end(&file), file)));
        }
        let mut deadline = self.world.now() + self.fault.length.max(WATCH_TIME_MIN);
        while !watched.is_empty() && self.world.now() < deadline {
            match watched.iter().find(|(_, old, file)| end(file) > *old) {
                Some(&(node, ..)) => {
                    on_write(node);
                    watched.retain(|(other, ..)| *other != node);
                    deadline = deadline.min(self.world.now() + SAME_WRITE_TIME);
                }
                None => sleep(WATCH_INTERVAL),
            }
        }
    }
}

/// The paths in a directory, which may be missing.
pub(super) fn list(dir: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

/// The journals of the fjall databases in a data directory.
fn journals(data: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let files = list(data.to_owned()).flat_map(list);
    files.filter(|path| path.extension().is_some_and(|it| it == "jnl"))
}
