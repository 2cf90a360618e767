//! Damage from which a node must recover without an operator: in its record log, and in the small files beside it.
//!
//! The damage stays within the limits of `docs/operations/repair.md`. Each record keeps an intact copy on another node, a node
//! has at most one damaged small file, and no damage can be taken for a torn write.

use super::{Crash, Injection, POLL};
use crate::faults::Kind;
use crate::faults::damage::{Damage, Harm};
use crate::faults::record_log::{END, RecordLog, read_segment};
use crate::plan::magnitude;
use crate::world::{Node, Rot};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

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

    /// Damages one place. Most damage hits the end of the log, which recovery must tell from a torn write.
    pub(super) fn damage_log(&mut self, node: Node, aim: Aim) {
        let (world, rng) = (self.world, &mut self.rng);
        let dir = world.deployment().record_log(node);
        let log = RecordLog::new(dir.expect("the damage is repairable"));
        let (is_replaced, has_rot) = world.with(node, |it| {
            (it.is_damaged || it.is_rebuilt, it.rot.is_some())
        });
        let mut logs = log.segments();
        let is_small = aim == Aim::Anywhere && !has_rot && rng.u32(0..6) == 0;
        let is_recent = aim == Aim::Anywhere && !is_small && rng.bool();
        let file = match aim {
            _ if is_small => rng.choice(log.small_files()),
            _ if is_recent => logs.pop(),
            Aim::Anywhere => rng.choice(logs),
            _ => logs.into_iter().max_by_key(|(_, length)| *length),
        };
        let read = |(path, _): (PathBuf, u64)| match is_small {
            true => Some((fs::read(&path).ok()?, path)),
            false => Some((read_segment(&path)?, path)),
        };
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
        if aim == Aim::Early && !log.is_settled(&bytes[offset..]) {
            return self.announce(&format!("{} has no old record", world.name(node)));
        }
        let looks_torn =
            |harm: Harm| !is_small && !log.is_settled(&bytes[harm.range(offset, length).end..]);
        let harm = match Harm::draw(self.fault.kind, rng) {
            Harm::Zeros if aim != Aim::Anywhere || looks_torn(Harm::Zeros) => Harm::Flip,
            // These hit only stopped nodes, so `log-end` may cover the last writes.
            harm @ (Harm::LostWrite | Harm::Misdirected)
                if looks_torn(harm) && log.durable_round() < log.last_round() =>
            {
                Harm::Flip
            }
            harm => harm,
        };
        let range = harm.range(offset, length);
        // The sector in which the log ends may hide later frames of any group.
        let is_open = harm == Harm::Unreadable && !is_small && range.end == length;
        if harm == Harm::Unreadable && path.ends_with(END) {
            // The search's own reads never fail, and must not find what the node cannot read.
            let zeros = vec![0; range.len()];
            world.host(node).corrupt(&path, range.start as u64, &zeros);
        }
        let groups = match is_small {
            true => Some(BTreeSet::new()),
            false if is_open => None,
            false => log.groups_in(&bytes, range, log.table_round()),
        };
        world.with(node, |it| it.rot = Some(Rot::Unseen));
        let damage = Damage {
            harm,
            path: &path,
            bytes: &bytes,
            offset,
            groups,
        };
        if let Some(text) = damage.inflict(world, node, rng) {
            let kind = if is_small { "a small file" } else { "the log" };
            world.count("damage", &format!("{} in {kind}", harm.describe()));
            self.announce(&text);
        }
    }
}
