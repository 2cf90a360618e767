//! The configurations of the tour, and the properties that it names.
//!
//! An unoptimised build visits a few thousand states a second, and fewer in the actor model. So each configuration is about the
//! smallest that has a fault which its protocol must repair. Its `sometimes` properties verify that the interesting states are
//! reached, and `mutants.rs` has a bug in the production code for each search to find.

use quorate_check::{Checks, Entry};
use quorate_model::{Configuration, LivenessCheck, Scope, boxed, liveness_checks};
use quorate_verify_broadcast as broadcast;
use quorate_verify_commit as commit;
use quorate_verify_paxos as paxos;
use quorate_verify_raft as raft;

/// One protocol of the tour.
#[derive(Clone, Copy)]
pub(super) struct Protocol {
    /// The name on the command line.
    pub(super) name: &'static str,
    /// The line above the properties: the full name, and what the search for safety is about.
    pub(super) title: &'static str,
    pub(super) safety: MainProperty,
    pub(super) liveness: MainProperty,
    /// The configurations for Quorate's model.
    pub(super) own: Searches,
    /// The configurations for stateright's `ActorModel`.
    pub(super) actors: Searches,
}

/// A property that has a line in the table.
#[derive(Clone, Copy)]
pub(super) struct MainProperty {
    /// The text in the table.
    pub(super) label: &'static str,
    /// The name in the model.
    pub(super) name: &'static str,
}

pub(super) const ALL: [Protocol; 4] = [RAFT, PAXOS, COMMIT, BROADCAST];

/// The configurations of the two engines. They are the same in every scope.
#[derive(Clone, Copy)]
pub(super) struct Searches {
    pub(super) safety: fn(Scope) -> Vec<Box<dyn Configuration>>,
    pub(super) liveness: fn(Scope) -> Vec<Box<dyn LivenessCheck>>,
}

impl Searches {
    pub(super) fn checks(self, name: &'static str) -> Checks {
        let entry = Entry {
            name,
            promise: "",
            tour: "",
            configurations: self.safety,
            liveness: self.liveness,
            simulations: &[],
            refinement: None,
        };
        entry.checks(Scope::Quick, |_| true)
    }
}

const RAFT: Protocol = Protocol {
    name: "raft",
    title: "Raft: competing candidates",
    safety: MainProperty {
        label: "no two leaders in a term",
        name: "election safety",
    },
    liveness: MainProperty {
        label: "a crashed leader is replaced",
        name: raft::liveness::REPLACED,
    },
    own: Searches {
        safety: |_| boxed(vec![raft_safety(1)]),
        liveness: |_| liveness_checks(vec![raft_liveness(&[])]),
    },
    actors: Searches {
        safety: |_| boxed(vec![raft_safety(0)]),
        liveness: |_| liveness_checks(vec![raft_liveness(&[2, 3])]),
    },
};

fn raft_safety(writes: usize) -> raft::RaftModel {
    let limits = raft::Limits {
        terms: 1,
        crashes: 1,
        in_flight: 1,
        scripts: vec![vec![raft::Op::Append(1)]; writes],
        ..raft::Limits::default()
    };
    raft::RaftModel::new("two candidates and a crash", limits)
}

/// One node that is not `steady` may crash at any moment, also as the leader, and then stays down.
fn raft_liveness(steady: &[u32]) -> raft::liveness::RaftLiveness {
    use raft::liveness::{Limits, Missing, RaftLiveness};
    let limits = Limits {
        crashes: 1,
        restarts: false,
        ..Limits::default()
    };
    let name = "elections, and a node that stays down";
    RaftLiveness::new(name, limits, Missing::Nothing(Vec::new())).with_steady_nodes(steady.to_vec())
}

const PAXOS: Protocol = Protocol {
    name: "paxos",
    title: "Paxos: competing proposals",
    safety: MainProperty {
        label: "agreement on one value",
        name: "agreement",
    },
    liveness: MainProperty {
        label: "a lone proposer is answered",
        name: paxos::liveness::ANSWERED,
    },
    own: Searches {
        safety: |_| boxed(vec![paxos_safety(&[])]),
        liveness: |_| liveness_checks(vec![paxos_liveness()]),
    },
    actors: Searches {
        safety: |_| boxed(vec![paxos_safety(&[1, 2])]),
        liveness: |_| liveness_checks(vec![paxos_liveness()]),
    },
};

/// Nodes 1 and 2 propose different values. One node that is not `steady` may crash.
fn paxos_safety(steady: &[u32]) -> impl quorate_model::Protocol + use<> {
    let limits = paxos::Limits {
        rounds: 1,
        crashes: 1,
        in_flight: 1,
        ..paxos::Limits::default()
    };
    paxos::tour::safety_model("two proposers and a crash", limits, steady.to_vec())
}

/// After a single loss, the other peer still completes the majority. So it takes two losses to need a retransmission.
fn paxos_liveness() -> paxos::liveness::PaxosLiveness {
    use paxos::liveness::{Limits, Missing, PaxosLiveness};
    let limits = Limits {
        nodes: 3,
        proposers: 1,
        reads: false,
        crashes: 0,
        losses: 2,
        untimely: Some(0),
    };
    let name = "one proposer, and two lost messages";
    PaxosLiveness::new(name, limits, Missing::Nothing(Vec::new()))
}

const COMMIT: Protocol = Protocol {
    name: "commit",
    title: "Two-phase commit: a coordinator and two participants",
    safety: MainProperty {
        label: "all commit or none",
        name: "AC1: participants that decide decide the same",
    },
    liveness: MainProperty {
        label: "every participant decides",
        name: commit::liveness::DECIDES,
    },
    own: Searches {
        safety: |_| boxed(vec![commit_safety([2, 3]), commit_timeouts()]),
        liveness: |_| liveness_checks(vec![commit_liveness()]),
    },
    actors: Searches {
        safety: |_| boxed(vec![commit_safety([1, 2]), commit_timeouts()]),
        liveness: |_| liveness_checks(vec![commit_liveness()]),
    },
};

/// A transaction in which a participant may vote no.
fn commit_limits() -> commit::Limits {
    commit::Limits {
        refusals: 1,
        unsynced: 1,
        ..commit::tour::limits()
    }
}

/// Node 1 coordinates, and may be one of the `participants` too. It may crash, after which uncertain participants time out.
fn commit_safety(participants: [u32; 2]) -> commit::CommitModel {
    let nodes = participants[1];
    let limits = commit::Limits {
        nodes,
        transactions: vec![(1, participants.to_vec())],
        crashes: 1,
        steady: (2..=nodes).collect(),
        impatience: false,
        in_flight: 2,
        promises: 3,
        ..commit_limits()
    };
    commit::CommitModel::new("a transaction and a crash", limits)
}

/// No node crashes, but the coordinator and the participants may time out at any moment.
fn commit_timeouts() -> commit::CommitModel {
    let limits = commit::Limits {
        nodes: 2,
        transactions: vec![(1, vec![1, 2])],
        refusals: 0,
        in_flight: 1,
        promises: 3,
        ..commit_limits()
    };
    commit::CommitModel::new("a transaction and timeouts", limits)
}

fn commit_liveness() -> commit::CommitModel {
    let limits = commit::Limits {
        in_flight: 24,
        ..commit_limits()
    };
    commit::liveness::losing_a_message("a transaction and a lost message", limits)
}

pub(super) const BROADCAST: Protocol = Protocol {
    name: "broadcast",
    title: "Causal broadcast: a reply may overtake the message that caused it",
    safety: MainProperty {
        label: "delivery in causal order",
        name: "a message is delivered after its causes",
    },
    liveness: MainProperty {
        label: "a message reaches all members",
        name: broadcast::liveness::DELIVERED,
    },
    own: Searches {
        safety: |_| boxed(vec![broadcast_safety(2)]),
        liveness: |_| liveness_checks(vec![broadcast_liveness(3, &[1])]),
    },
    actors: Searches {
        safety: |_| boxed(vec![broadcast_safety(1)]),
        liveness: |_| liveness_checks(vec![broadcast_liveness(3, &[1])]),
    },
};

pub(super) fn broadcast_safety(in_flight: usize) -> broadcast::BroadcastModel {
    let limits = broadcast::Limits {
        crashes: 1,
        crashing: vec![2],
        in_flight,
        ..broadcast::Limits::default()
    };
    broadcast::BroadcastModel::new("a message, a reply and a crash", limits)
}

/// Member 1 broadcasts a message. Only the repair timers of the `repairers` fire.
pub(super) fn broadcast_liveness(members: usize, repairers: &[u32]) -> broadcast::BroadcastModel {
    let limits = broadcast::Limits {
        broadcasts: (0..members).map(|at| u8::from(at == 0)).collect(),
        repairers: repairers.to_vec(),
        in_flight: 12,
        ..broadcast::Limits::default()
    };
    broadcast::tour::liveness_model("a broadcast and a lost message", limits)
}
