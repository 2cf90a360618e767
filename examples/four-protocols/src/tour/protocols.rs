//! The configurations of the tour, and the properties that it names.
//!
//! An unoptimised build visits a few thousand states a second, and fewer in the actor model. So each configuration is about the
//! smallest in which its main property could fail. Its `sometimes` properties verify that the interesting states are reached.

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
        label: "a leader is elected",
        name: raft::liveness::ELECTED,
    },
    own: Searches {
        safety: |_| boxed(vec![raft_safety(1)]),
        liveness: |_| liveness_checks(vec![raft_liveness()]),
    },
    actors: Searches {
        safety: |_| boxed(vec![raft_safety(0)]),
        liveness: |_| liveness_checks(vec![raft_liveness()]),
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

fn raft_liveness() -> raft::liveness::RaftLiveness {
    use raft::liveness::{Limits, Missing, RaftLiveness};
    RaftLiveness::new("elections", Limits::default(), Missing::Nothing(Vec::new()))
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
        safety: |_| boxed(vec![paxos_safety(1)]),
        liveness: |_| liveness_checks(vec![paxos_liveness(1)]),
    },
    actors: Searches {
        safety: |_| boxed(vec![paxos_safety(0)]),
        liveness: |_| liveness_checks(vec![paxos_liveness(0)]),
    },
};

fn paxos_safety(crashes: u8) -> paxos::PaxosModel {
    let limits = paxos::Limits {
        rounds: 1,
        crashes,
        in_flight: 1,
        ..paxos::Limits::default()
    };
    paxos::PaxosModel::new("two proposers", limits)
}

fn paxos_liveness(crashes: u8) -> paxos::liveness::PaxosLiveness {
    use paxos::liveness::{Limits, Missing, PaxosLiveness};
    let limits = Limits {
        nodes: 3,
        proposers: 1,
        reads: false,
        crashes,
        losses: 0,
        untimely: Some(0),
    };
    PaxosLiveness::new("one proposer", limits, Missing::Nothing(Vec::new()))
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
        safety: |_| boxed(vec![commit_safety(1)]),
        liveness: |_| liveness_checks(vec![commit_liveness()]),
    },
    actors: Searches {
        safety: |_| boxed(vec![commit_safety(0)]),
        liveness: |_| liveness_checks(vec![commit_liveness()]),
    },
};

/// A transaction in which a participant may vote no. Only the coordinator may crash.
fn commit_limits(crashes: u8) -> commit::Limits {
    commit::Limits {
        crashes,
        steady: vec![2, 3],
        refusals: 1,
        impatience: false,
        in_flight: 2,
        unsynced: 1,
        ..commit::tour::limits()
    }
}

fn commit_safety(crashes: u8) -> commit::CommitModel {
    commit::CommitModel::new("one transaction", commit_limits(crashes))
}

fn commit_liveness() -> commit::CommitModel {
    let limits = commit::Limits {
        in_flight: 24,
        ..commit_limits(0)
    };
    commit::tour::liveness_model("one transaction", limits)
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
        liveness: |_| liveness_checks(vec![broadcast_liveness(0)]),
    },
    actors: Searches {
        safety: |_| boxed(vec![broadcast_safety(1)]),
        liveness: |_| liveness_checks(vec![broadcast_liveness(0)]),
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

pub(super) fn broadcast_liveness(crashes: u8) -> broadcast::BroadcastModel {
    let limits = broadcast::Limits {
        broadcasts: vec![1, 0, 0],
        crashes,
        crashing: vec![2],
        in_flight: 12,
        ..broadcast::Limits::default()
    };
    broadcast::tour::liveness_model("one message", limits)
}
