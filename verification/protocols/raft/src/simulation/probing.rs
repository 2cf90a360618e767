//! Runs the [probes](crate::probes) during a simulated run, one at a time and in rotation.

use super::Ledger;
use crate::members::progress;
use crate::probes::{
    changes, data_loss, elections, faulty_peers, flow, hand_over, runtime, slow_disks, unreadable,
};
use quorate_raft::{Config, Index, Raft, Timer};
use quorate_simulator::{View, Violation};

/// The number of turns, of any node, between two probes. It is prime, so that the probes do not follow a periodic
/// exchange of heartbeats.
const PROBE_TURNS: u64 = 101;

/// The node that is probed.
struct Probed<'a> {
    configs: &'a [Config<Ledger>],
    config: &'a Config<Ledger>,
    raft: &'a Raft<Ledger>,
    checks_quorum: bool,
}

type Probe = fn(&Probed<'_>) -> Result<(), String>;

/// Each probe with the name of its property.
const PROBES: &[(&str, Probe)] = &[
    (unreadable::UNREADABLE, |it| {
        unreadable::unreadable(it.config)
    }),
    (changes::AFTER, |it| changes::other_base(it.config, it.raft)),
    (changes::ANSWER, |it| {
        changes::latest_base(it.config, it.raft)
    }),
    (changes::LEARNERS, |it| {
        changes::learners(it.config, it.raft)
    }),
    (hand_over::HAND_OVER, |it| {
        hand_over::hand_over(it.config, it.raft)
    }),
    (hand_over::RELEASES, |it| {
        hand_over::releases(it.config, it.raft)
    }),
    (flow::WINDOW, |it| flow::window(it.config, it.raft)),
    (runtime::COMMIT_TIMER, |it| {
        runtime::commit_timer(it.config, it.raft)
    }),
    (runtime::ELECTION_TIMER, |it| {
        runtime::election_timer(it.config, it.raft)
    }),
    (runtime::LIKE_A_READ, |it| {
        runtime::read_index(it.config, it.raft)
    }),
    (runtime::SNAPSHOT, |it| {
        runtime::snapshot(it.config, it.raft)
    }),
    (elections::VOTES, |it| elections::votes(it.config, it.raft)),
    (elections::CHECK_QUORUM, |it| {
        elections::check_quorum(it.config, it.raft, it.checks_quorum)
    }),
    (slow_disks::PAUSES, |it| {
        slow_disks::pauses(it.config, it.raft)
    }),
    (slow_disks::SLOW_LEADER, |it| {
        slow_disks::slow_leader(it.config, it.raft)
    }),
    (faulty_peers::IGNORED, |it| {
        faulty_peers::ignored(it.config, it.raft)
    }),
    (data_loss::CONTRADICTED, |it| {
        data_loss::contradiction(it.config, it.raft)
    }),
    (data_loss::DISPUTED, disputed),
];

/// Runs the probe that is due after `turns` turns, if any, on `node`.
pub(super) fn probe(
    view: View<'_, Raft<Ledger>>,
    node: usize,
    configs: &[Config<Ledger>],
    turns: u64,
) -> Result<(), Violation> {
    let Some(raft) = view
        .machine(node)
        .filter(|_| turns.is_multiple_of(PROBE_TURNS))
    else {
        return Ok(());
    };
    let probed = Probed {
        configs,
        config: &configs[node],
        raft,
        checks_quorum: view.is_armed(node, Timer::Quorum),
    };
    let (property, probe) = PROBES[(turns / PROBE_TURNS) as usize % PROBES.len()];
    probe(&probed).map_err(|reason| Violation::new(property, reason))
}

/// Probes the follower that has acknowledged the fewest entries.
fn disputed(it: &Probed<'_>) -> Result<(), String> {
    let followers = progress(it.raft).iter();
    let followers = followers.filter(|of| of.member != it.config.id && of.matched > Index(0));
    followers.min_by_key(|of| of.matched).map_or(Ok(()), |of| {
        let follower = &it.configs[of.member.0 as usize - 1];
        data_loss::disputed(it.config, it.raft, follower, of.matched)
    })
}
