//! The simulation `raft-leases`: leader leases with the durations of production, under the drift that they permit.
//!
//! A stale read needs a lease that is too long, a partition, an election and a write, all within some milliseconds. So
//! the simulation also checks the cause, which the model checker only assumes: a promise outlasts the lease that relies
//! on it.

use super::{Ledger, Mutant, RaftGroup, RaftRun};
use crate::leases::{EXCLUSIVE, holds_lease};
use quorate_machine::NodeId;
use quorate_raft::{Config, Leader, Promise, Raft, Role};
use quorate_simulator::{Random, View, Violation};

/// The lease period of `Reads::Leased`, in ticks of 10 ms. A test of `quorate-conform` compares it with that of production.
pub const LEASE_TICKS: u32 = 20;
/// The duration of a promise, in the same ticks.
pub const PROMISE_TICKS: u32 = 51;

/// The drift that leases permit: every clock runs within this many percent of true time.
///
/// A promise lasts 1.25 times as long as the two lease periods that rely on it, and 1.11 / 0.89 is just below 1.25.
pub const DRIFT_PERCENT: u32 = 11;

const OUTLASTS: &str = "a promise outlasts the lease that relies on it";

/// The number of members is drawn from this list. The groups are small and their members are fixed, which keeps runs cheap.
const MEMBERS: &[u32] = &[2, 3, 3, 3, 3, 5];

/// A random group with the leases of production, whose clocks drift by up to [`DRIFT_PERCENT`] and never jump.
pub fn drawn(random: &mut Random) -> RaftGroup {
    let nodes = random.pick(MEMBERS).unwrap_or(3);
    let (mut run, mut setup) = RaftRun::draw_group(random, Mutant::None, nodes, false);
    // The default election timeout is longer than a promise, and would hide one that ends early. So most runs keep their
    // short timeouts.
    let has_default_timeouts = random.percent(25);
    for config in &mut setup.configs {
        (config.lease_ticks, config.promise_ticks) = (LEASE_TICKS, PROMISE_TICKS);
        if has_default_timeouts {
            let defaults = Config::new(config.id, [], Ledger::default());
            config.election_ticks = defaults.election_ticks;
            config.heartbeat_ticks = defaults.heartbeat_ticks;
        }
    }
    run.confirmations.clear();
    run.leases = Some(Leases {
        waiting: vec![Vec::new(); setup.configs.len()],
        local_reads: 0,
    });
    let setup = setup.drift_percent(Some(DRIFT_PERCENT));
    RaftGroup::new(run, setup, Mutant::None, random)
}

/// The leases of one run.
pub(super) struct Leases {
    /// For each node, the reads that it had not answered at the end of its latest turn.
    waiting: Vec<Vec<u64>>,
    /// The reads that were answered in the turn in which they arrived, which is too soon for a round trip.
    local_reads: u64,
}

impl Leases {
    pub(super) fn answered(&mut self, node: usize, read: u64) {
        self.local_reads += u64::from(!self.waiting[node].contains(&read));
    }

    /// Checks the lease of `node`. At any other moment than the end of a turn, its lease timer may be overdue.
    pub(super) fn turn_ended(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        ids: &[NodeId],
        node: usize,
    ) -> Result<(), Violation> {
        self.waiting[node].clear();
        let Some(raft) = view.machine(node) else {
            return Ok(());
        };
        let Role::Leader(leader) = raft.role() else {
            return Ok(());
        };
        self.waiting[node].extend(leader.all_reads().map(|read| read.id));
        let holder = ids[node];
        if !holds_lease(holder, raft) {
            return Ok(());
        }
        for (other, peer) in view.machines().filter(|(other, _)| *other != node) {
            let (other, term) = (ids[other], raft.term());
            let is_deposed = peer.is_leader() && peer.term() > term;
            Violation::unless(!is_deposed, EXCLUSIVE, || {
                format!(
                    "{holder} holds a lease in {term}, and {other} leads {}",
                    peer.term()
                )
            })?;
            let is_bound = match peer.promise() {
                Some(Promise::To(leader)) => leader == holder,
                Some(Promise::Forgotten) => true,
                None => false,
            };
            Violation::unless(is_bound || !relies_on(leader, other), OUTLASTS, || {
                format!("{holder} holds a lease in {term}, and the promise of {other} has ended")
            })?;
        }
        Ok(())
    }

    pub(super) fn coverage(&self) -> (&'static str, u64) {
        ("reads answered under a lease", self.local_reads)
    }
}

/// Whether the promise of `member` counts towards the lease of `leader`.
fn relies_on(leader: &Leader<Ledger>, member: NodeId) -> bool {
    leader.lease().counts_from().is_some_and(|first| {
        let mut progress = leader.progress().iter();
        progress.any(|of| of.member == member && of.promised >= first)
    })
}
