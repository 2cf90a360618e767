//! Damage from which a node must recover without an operator: in its record log, and in the small files beside it.
//!
//! The damage stays within the limits of `docs/operations/recovery.md`. Each record keeps an intact copy on another node, a node
//! has at most one damaged small file, and no sector of zeros looks like a torn write.

use super::{Crash, Injection, POLL};
use crate::faults::Kind;
use crate::plan::magnitude;
use crate::world::{Node, Rot};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

const SECTOR_BYTES: usize = 512;

/// A running node scrubs its log within ten seconds, and heals it within five more. Its status is not green meanwhile.
const HEALING_TIME: Duration = Duration::from_secs(16);

/// The part of a node's files that is damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    Anywhere,
    /// The first third of the longest file of the log.
    Early,
    /// The last third of that file.
    Late,
}

impl Injection<'_> {
    /// Whether the deployment's nodes repair this damage by themselves.
    pub(super) fn is_repairable(&self) -> bool {
        let deployment = self.world.deployment();
        self.fault.kind.is_damage() && deployment.record_log(self.node).is_some()
    }

    /// Damages a running node, and lasts until it must have healed.
    pub(super) fn damage_running_log(&mut self) {
        let node = self.world.casualty().unwrap_or(self.node);
        let places = if self.fault.kind == Kind::BitRot {
            3
        } else {
            1
        };
        (0..places).for_each(|_| self.damage_log(node, Aim::Anywhere));
        sleep(HEALING_TIME);
    }

    /// Two nodes lose different records. A third one has them all, because the status is green and no other fault is active.
    pub(super) fn damage_two_logs(&mut self) {
        let is_green = self.world.deployment().status().is_ok();
        let is_calm = is_green && self.world.state().active_faults == 1;
        let other = self.rng.choice(self.others()).filter(|_| is_calm);
        let (Some(other), None) = (other, self.world.casualty()) else {
            return self.announce("nothing happens, because too few nodes are intact");
        };
        let nodes = [self.node, other];
        let late = self.crash(Crash::Kill, &nodes);
        sleep(POLL);
        if self.world.casualty().is_none() {
            self.damage_log(self.node, Aim::Early);
            self.damage_log(other, Aim::Late);
        }
        self.end_outage(&nodes, late);
    }

    /// Flips a bit or zeroes a sector. Most damage hits the end of the log, which recovery must tell from a torn write.
    pub(super) fn damage_log(&mut self, node: Node, aim: Aim) {
        let (world, rng) = (self.world, &mut self.rng);
        let dir = world.deployment().record_log(node);
        let dir = dir.expect("the damage is repairable");
        let (is_replaced, has_rot) = world.with(node, |it| {
            (it.is_damaged || it.is_rebuilt, it.rot.is_some())
        });
        let mut logs = files(&dir.join("segments"));
        logs.retain(|(path, _)| path.extension().is_some_and(|it| it == "raftlog"));
        let is_small = aim == Aim::Anywhere && !has_rot && rng.u32(0..6) == 0;
        let is_recent = aim == Aim::Anywhere && !is_small && rng.bool();
        let file = match aim {
            _ if is_small => rng.choice([files(&dir), files(&dir.join("copies"))].concat()),
            _ if is_recent => logs.pop(),
            Aim::Anywhere => rng.choice(logs),
            _ => logs.into_iter().max_by_key(|(_, length)| *length),
        };
        let read = |(path, _): (PathBuf, u64)| Some((fs::read(&path).ok()?, path));
        let file = file.filter(|_| !is_replaced).and_then(read);
        let Some((bytes, path)) = file.filter(|(bytes, _)| !bytes.is_empty()) else {
            return self.announce(&format!("{} has no data", world.name(node)));
        };
        let length = bytes.len();
        let offset = match aim {
            _ if is_recent => length - magnitude(rng, 1..=length as u64) as usize,
            Aim::Anywhere => rng.usize(0..length),
            Aim::Early => rng.usize(0..=length / 3),
            Aim::Late => rng.usize(length * 2 / 3..length),
        };
        // In a short log, the last write may begin early. If a majority loses its last write, none can tell what that had.
        if aim == Aim::Early && !is_settled(&dir, &bytes[offset..]) {
            return self.announce(&format!("{} has no old record", world.name(node)));
        }
        let start = offset - offset % SECTOR_BYTES;
        let end = length.min(start + SECTOR_BYTES);
        let may_zero = aim == Aim::Anywhere && (is_small || is_settled(&dir, &bytes[end..]));
        let (verb, offset, replacement) = match may_zero && rng.u32(0..3) == 0 {
            true => ("a sector is zeroed", start, vec![0; end - start]),
            false => (
                "a bit flips",
                offset,
                vec![bytes[offset] ^ (1 << rng.u8(0..8))],
            ),
        };
        // A running node may have deleted the file meanwhile.
        if let Ok(file) = File::options().write(true).open(&path) {
            world.with(node, |it| it.rot = Some(Rot::Unseen));
            world.deployment().admit_damage();
            let result = file.write_all_at(&replacement, offset as u64);
            result.expect("the test's host has no faults");
            let kind = if is_small { "a small file" } else { "the log" };
            world.count("damage", &format!("{verb} in {kind}"));
            let name = path.strip_prefix(world.directory()).unwrap_or(&path);
            let name = name.display();
            self.announce(&format!("{name}: {verb} at byte {offset} of {length}"));
        }
    }
}

/// The files of `dir` with their lengths, by name. `reserve` has no data, and the store for transactions has no second copy.
fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.filter_map(|entry| {
        let (name, metadata) = (entry.file_name(), entry.metadata().ok()?);
        let is_spared = name == "reserve" || name.to_str()?.starts_with("store-");
        (metadata.is_file() && !is_spared).then(|| (entry.path(), metadata.len()))
    }));
    files.sort();
    files
}

/// Whether the bytes before `rest` are followed by a whole write that is durable, so that they cannot be taken for the last one.
fn is_settled(dir: &Path, rest: &[u8]) -> bool {
    let log_id = fs::read(dir.join("log-id")).unwrap_or_default();
    // A frame has the id of its log, and 16 bytes further on the number of its write.
    let frames = rest.windows(24).take(1 << 16);
    let frames = frames.filter(|it| log_id.get(8..16) == Some(&it[..8]));
    let mut writes = Vec::from_iter(frames.map(|it| &it[16..]));
    writes.dedup();
    writes.len() >= 3
}
