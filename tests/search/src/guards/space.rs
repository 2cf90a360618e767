//! Volumes with unequal free space, which a client fills.
//!
//! While a majority runs, reads and deletions must work, whatever was written before. A write may be refused for space only if
//! the members with room are no majority, or if a leader that cannot hand over lacks room. The search decides that from the
//! volumes that it has drawn.

use crate::deployment::Check;
use crate::world::{Node, World};
use fastrand::Rng;
use rustix::process::Signal;
use std::thread::sleep;
use std::time::Duration;

pub(crate) const NAME: &str = "unequal volumes";

/// The size of a limited volume. A member keeps an eighth of it free.
const VOLUME_BYTES: u64 = 64 << 20;

/// Less than a member keeps free, but enough for the short writes of a round.
const SHORT_BYTES: u64 = 6 << 20;

/// Enough for a few long values.
const SMALL_BYTES: u64 = 14 << 20;

/// Enough for all data of a run apart from the long values.
const MEDIUM_BYTES: u64 = 24 << 20;

/// The free space of a volume without a limit.
const AMPLE_BYTES: u64 = u64::MAX;

const CHOICES: [u64; 5] = [
    SHORT_BYTES,
    SMALL_BYTES,
    MEDIUM_BYTES,
    AMPLE_BYTES,
    AMPLE_BYTES,
];

/// The client writes this much more than a volume has free, which also uses up the member's reserve.
const EXCESS_BYTES: u64 = 4 << 20;

const VALUE_BYTES: usize = 256 << 10;

/// The pause after each long value. A fast client races the members' measurements, and a slow one meets more faults.
const PAUSES_MS: [u64; 3] = [0, 50, 200];

/// The time within which a member measures its free space, and the others learn the result.
const MEASURED_WITHIN: Duration = Duration::from_secs(3);

/// The client gives up after so many refusals in a row, with a pause after each. A short leader hands over meanwhile.
const REFUSALS_MAX: u32 = 3;
const REFUSAL_PAUSE: Duration = Duration::from_secs(3);

const GROUP: &str = "volumes";

/// Why a write has failed.
pub(crate) enum WriteError {
    NoSpace(String),
    Other(String),
}

/// The requests of the client that fills the volumes. Each goes to the given member, and only the deletion frees space.
pub(crate) trait Filler {
    fn write(&self, node: Node, key: usize, bytes: usize) -> Result<(), WriteError>;

    /// Makes a linearizable read.
    fn read(&self, node: Node) -> Result<(), String>;

    /// Deletes all that the client has written.
    fn delete(&self, node: Node) -> Result<(), String>;

    /// The leader, if it is known and its protocol cannot hand over.
    fn fixed_leader(&self) -> Option<Node> {
        None
    }
}

/// The limit of a node's volume.
#[derive(Clone, Copy)]
pub(crate) struct Volume {
    /// The free space before the client has begun.
    free_bytes: u64,
    /// Whether a majority has more room, and may therefore accept writes until this volume is full.
    may_overflow: bool,
}

/// Draws the volumes. This needs a green status and no faults, because it restarts members.
pub(crate) fn prepare(world: &World, rng: &mut Rng) {
    let nodes = world.nodes();
    let mut sizes = vec![AMPLE_BYTES; nodes.len()];
    while sizes.iter().all(|it| *it == AMPLE_BYTES) {
        sizes.fill_with(|| CHOICES[rng.usize(0..CHOICES.len())]);
    }
    let of_majority = least_of_majority(sizes.clone());
    let limited = nodes.into_iter().zip(sizes);
    let limited = Vec::from_iter(limited.filter(|(_, size)| *size != AMPLE_BYTES));
    // A member adapts its margins and the length of its files to its volume when it starts. It also repairs earlier damage.
    for node in world.nodes() {
        let is_limited = limited.iter().any(|(other, _)| *other == node);
        if is_limited || world.with(node, |it| it.rot.is_some()) {
            world.stop(node, Signal::TERM);
            (world.host(node)).limit_disk(is_limited.then_some(VOLUME_BYTES));
            world.start(node);
            world.wait_until_green();
            world.with(node, |it| it.rot = None);
        }
    }
    for (node, free_bytes) in limited {
        let (name, may_overflow) = (world.name(node), free_bytes < of_majority);
        world.note(&format!("{name} has {} MiB free", free_bytes >> 20));
        world.host(node).limit_disk(Some(free_bytes));
        world.with(node, |it| {
            it.volume = Some(Volume {
                free_bytes,
                may_overflow,
            });
            it.disk_faults += u32::from(may_overflow);
            it.had_disk_error |= may_overflow;
        });
    }
    let situation = match of_majority {
        AMPLE_BYTES => "only a minority is limited",
        _ if free_bytes(world).contains(&AMPLE_BYTES) => "a majority is limited",
        _ => "all are limited",
    };
    world.count(GROUP, situation);
    sleep(MEASURED_WITHIN);
}

/// Fills the volumes, deletes the data again, and removes the limits. No other client may write meanwhile.
pub(crate) fn perform(world: &World, filler: &dyn Filler, rng: &mut Rng) {
    let trial = Trial { world, filler };
    for node in world.nodes() {
        let what = format!("{} accepts a short write", world.name(node));
        trial.require_write(&what, &[node]);
    }
    trial.fill(rng);
    let what = "a majority reads and deletes after the volumes were filled";
    world.eventually(Check::Space, what, || trial.read_and_delete());
    world.count(GROUP, "reads and deletions after filling");
    trial.require_write("the deletion makes room", &world.nodes());
    enlarge(world);
}

/// The present free space of the node's volume, if that is limited.
pub(crate) fn measure(world: &World, node: Node) -> Option<u64> {
    world.with(node, |it| it.volume.map(|_| it.host.free_bytes()))
}

/// The free space that a majority has at least.
fn least_of_majority(mut sizes: Vec<u64>) -> u64 {
    sizes.sort_unstable();
    sizes[(sizes.len() - 1) / 2]
}

fn free_bytes_of(world: &World, node: Node) -> u64 {
    world.with(node, |it| it.volume.map_or(AMPLE_BYTES, |it| it.free_bytes))
}

fn free_bytes(world: &World) -> Vec<u64> {
    let nodes = world.nodes().into_iter();
    nodes.map(|node| free_bytes_of(world, node)).collect()
}

fn enlarge(world: &World) {
    for node in world.nodes() {
        world.with(node, |it| {
            if let Some(volume) = it.volume.take() {
                it.host.limit_disk(None);
                it.disk_faults -= u32::from(volume.may_overflow);
            }
        });
    }
}

struct Trial<'a> {
    world: &'a World,
    filler: &'a dyn Filler,
}

impl Trial<'_> {
    /// The manual asks for free space during a repair.
    fn make_room_for_repair(&self) {
        let is_limited = free_bytes(self.world).iter().any(|it| *it != AMPLE_BYTES);
        if is_limited && self.world.casualty().is_some() {
            self.world.note("the operator enlarges the volumes");
            self.world.count(GROUP, "enlarged early for a repair");
            enlarge(self.world);
        }
    }

    /// Members delete their earlier data at different times, so a majority can come to have more room than a larger volume.
    fn notice_freed_space(&self) {
        let (world, nodes) = (self.world, self.world.nodes());
        let present = |node: &Node| measure(world, *node).unwrap_or(AMPLE_BYTES);
        let of_majority = least_of_majority(nodes.iter().map(present).collect());
        for node in nodes {
            if of_majority.saturating_sub(present(&node)) < SMALL_BYTES {
                continue;
            }
            world.with(node, |it| {
                if let Some(volume) = it.volume.as_mut().filter(|it| !it.may_overflow) {
                    volume.may_overflow = true;
                    it.disk_faults += 1;
                    it.had_disk_error = true;
                }
            });
        }
    }

    /// Whether a write may be refused for which a volume with `needed_bytes` has room.
    fn may_refuse(&self, needed_bytes: u64) -> bool {
        let is_short = |node| free_bytes_of(self.world, node) < needed_bytes;
        least_of_majority(free_bytes(self.world)) < needed_bytes
            || self.filler.fixed_leader().is_some_and(is_short)
    }

    /// Tries the `nodes` in turn. Returns the one that has accepted the write, or `None` after a justified refusal.
    fn write(&self, nodes: &[Node], key: usize, bytes: usize) -> Result<Option<Node>, String> {
        self.make_room_for_repair();
        let (mut is_refused, mut errors) = (false, Vec::new());
        for &node in nodes {
            let error = match self.filler.write(node, key, bytes) {
                Ok(()) => return Ok(Some(node)),
                Err(error) => error,
            };
            is_refused |= matches!(error, WriteError::NoSpace(_));
            let (WriteError::NoSpace(text) | WriteError::Other(text)) = error;
            errors.push(format!("{}: {text}", self.world.name(node)));
        }
        let needed_bytes = match bytes {
            VALUE_BYTES => AMPLE_BYTES,
            _ => MEDIUM_BYTES,
        };
        match is_refused && self.may_refuse(needed_bytes) {
            true => Ok(None),
            false => Err(errors.join("\n")),
        }
    }

    /// Requires that one of the `nodes` accepts a short write, unless it may be refused.
    fn require_write(&self, what: &str, nodes: &[Node]) {
        self.world.patiently(Check::Space, what, || {
            let outcome = match self.write(nodes, 0, 1)? {
                None => "short write rightly refused",
                Some(node) if free_bytes_of(self.world, node) == SHORT_BYTES => {
                    "short write accepted at a short member"
                }
                Some(_) => "short write accepted",
            };
            self.world.count(GROUP, outcome);
            Ok(())
        });
    }

    /// Writes long values at any member that accepts them, until they are refused or would have filled the majority. If that
    /// has no limit, they fill the smallest volume.
    fn fill(&self, rng: &mut Rng) {
        let (world, sizes) = (self.world, free_bytes(self.world));
        let smallest = sizes.iter().copied().min().unwrap_or(AMPLE_BYTES);
        let mut targets = [least_of_majority(sizes), smallest].into_iter();
        let Some(target) = targets.find(|it| *it != AMPLE_BYTES) else {
            return;
        };
        let pause = Duration::from_millis(PAUSES_MS[rng.usize(0..PAUSES_MS.len())]);
        let (mut key, mut refusals) = (1, 0);
        while (key * VALUE_BYTES) as u64 <= target + EXCESS_BYTES && refusals < REFUSALS_MAX {
            self.notice_freed_space();
            let mut nodes = world.nodes();
            rng.shuffle(&mut nodes);
            let write = || self.write(&nodes, key, VALUE_BYTES);
            let accepted = match world.try_for(write) {
                Ok(accepted) => accepted,
                // The check of reads and deletions describes full volumes better.
                Err(_) if self.read_and_delete().is_err() => break,
                Err(_) => world.eventually(Check::Space, "a long write is accepted", write),
            };
            (key, refusals) = accepted.map_or((key, refusals + 1), |_| (key + 1, 0));
            sleep(accepted.map_or(REFUSAL_PAUSE, |_| pause));
        }
        let outcome = match refusals {
            0 => "filled without a refusal for space",
            _ => "filled until rightly refused",
        };
        world.count(GROUP, outcome);
        let mib = ((key - 1) * VALUE_BYTES) >> 20;
        world.note(&format!("{mib} MiB were accepted: {outcome}"));
    }

    fn read_and_delete(&self) -> Result<(), String> {
        self.make_room_for_repair();
        let nodes = self.world.nodes();
        let attempt = |node: &Node| {
            let result = (self.filler.read(*node)).and_then(|()| self.filler.delete(*node));
            Some(format!("{}: {}", self.world.name(*node), result.err()?))
        };
        let errors = Vec::from_iter(nodes.iter().filter_map(attempt));
        match errors.len() * 2 < nodes.len() {
            true => Ok(()),
            false => Err(errors.join("\n")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_has_the_room_of_its_smallest_volume() {
        assert_eq!(least_of_majority(vec![9, 1, 5]), 5);
        assert_eq!(least_of_majority(vec![9, 1, 9, 5]), 5);
        assert_eq!(least_of_majority(vec![1, 9, 1, 9, 9]), 9);
    }
}
