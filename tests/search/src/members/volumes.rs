//! Volumes that lack space: all of them, because clients have filled them, or one beside healthy ones.

use super::workload::Data;
use super::{Members, id};
use crate::deployment::Check;
use crate::world::Node;
use fastrand::Rng;
use rustix::process::Signal;
use std::time::Duration;

/// The free space of each volume before it is filled.
const FREE_BYTES: u64 = 24 << 20;

/// The space that another program leaves. It is too little even for the smallest volume, but lasts for the writes of a round.
const SHORT_BYTES: u64 = 6 << 20;

/// The time within which a member measures its free space.
const MEASURED_WITHIN: Duration = Duration::from_secs(2);

/// A part of the warning of a leader that waits for other members, which may take ten minutes.
const PROBATION: &str = "its hand-over waits for the probation";

impl Members {
    /// Another program takes the room on the leader's volume. The other members have room, so writes must be accepted.
    pub(super) fn shorten_leaders_volume(&self, _rng: &mut Rng) {
        let world = self.world;
        let leader = world.wait_for("the status names a leader", || {
            let leader = self.summary()?["leader"].as_u64();
            Ok(leader.ok_or("there is no leader")? as Node - 1)
        });
        world.note(&format!("the volume of member {} is short", id(leader)));
        let waits = || {
            let logs = world.nodes().into_iter().map(|node| world.whole_log(node));
            logs.map(|log| log.matches(PROBATION).count())
                .sum::<usize>()
        };
        let earlier_waits = waits();
        world.host(leader).limit_disk(Some(SHORT_BYTES));
        std::thread::sleep(MEASURED_WITHIN);
        let write = || {
            // The manual asks for free space during a repair. Without a fit majority, the leader is right to refuse writes.
            if world.casualty().is_some() || world.nodes().len() < 3 || waits() > earlier_waits {
                world.host(leader).limit_disk(None);
            }
            self.workload.add(Data::Keys, leader)
        };
        world.patiently(Check::Recovery, "writes work beside a short volume", write);
        world.host(leader).limit_disk(None);
    }

    pub(super) fn fill_volumes(&self, _rng: &mut Rng) {
        // A member adapts the length of its files to its volume when it starts.
        for node in self.world.nodes() {
            self.world.stop(node, Signal::TERM);
            self.world.host(node).limit_disk(Some(FREE_BYTES));
            self.world.start(node);
            self.world.wait_until_green();
        }
        self.workload.fill(FREE_BYTES as usize);
    }

    pub(super) fn free_volumes(&self, _rng: &mut Rng) {
        let world = self.world;
        let enlarge = |node: Node| world.host(node).limit_disk(None);
        // The manual asks for free space during a repair.
        let attempt = |step: &dyn Fn() -> Result<(), String>| {
            if world.casualty().is_some() {
                world.nodes().into_iter().for_each(enlarge);
            }
            step()
        };
        let delete = || attempt(&|| self.workload.read_and_delete_filling());
        world.wait_for("full volumes allow reads and deletions", delete);
        let write = || attempt(&|| self.workload.write_short_ballast());
        world.patiently(Check::Recovery, "the deletion makes room", write);
        world.nodes().into_iter().for_each(enlarge);
    }
}
