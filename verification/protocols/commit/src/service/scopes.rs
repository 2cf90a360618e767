//! The configurations that are searched. Each is checked for both safety and liveness.

use super::ServiceModel;
use super::plan::{Call, Plan, Settings, Start};
use super::properties::{ANSWERED, DECIDED, Goal, IDLE, Progress, RESOLVED, liveness};
use quorate_commit::{Decision, Mode, Record, RequestId, TxnId};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Pattern, Protocol, Scope};
use quorate_paxos as paxos;
use quorate_views::View;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const N4: NodeId = NodeId(4);

/// The transaction that the resources have prepared in the initial state.
const TXN: TxnId = TxnId {
    coordinator: N1,
    epoch: 1,
    number: 1,
};

/// A configuration's name, its plan and its liveness properties.
type Search = (&'static str, Plan, &'static [Progress]);

/// Returns the model configurations to check in `scope`.
pub fn scope(scope: Scope) -> Vec<impl Protocol> {
    let searches = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].concat(),
        Scope::Deep => Vec::new(),
    };
    searches.into_iter().map(model).collect::<Vec<_>>()
}

fn model((name, plan, progress): Search) -> ServiceModel {
    // A timer is disabled whenever a message is in flight, so it needs strong fairness.
    let mut liveness = liveness(progress)
        .fair(Pattern::timers(), Fairness::Strong)
        .assume_held_back(Pattern::timers())
        .fair(Pattern::requests(), Fairness::Weak)
        .losses(1);
    if let Some(away) = plan.away {
        liveness = liveness.fair(Pattern::recoveries().at(away), Fairness::None);
    }
    if plan.has_operator {
        let operator = Pattern::requests_of(super::OPERATOR);
        liveness = liveness.without("an operator", DECIDED.name, operator, Fairness::None);
    }
    ServiceModel::new(&format!("service: {name}"), plan, liveness)
}

fn quick() -> Vec<Search> {
    vec![
        (
            "a caller repeats Begin",
            Plan {
                crashes: 1,
                goals: &[Goal::Committed, Goal::TimedOut],
                ..fresh(&[N2])
            },
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "a retry follows an abort that waits for the disk",
            Plan {
                settings: Settings {
                    outlives_member: false,
                    // The next search has the consensus on aborts, which would multiply these states.
                    is_removable: false,
                    ..fresh(&[]).settings
                },
                extras: 1,
                goals: &[Goal::Committed, Goal::TimedOut],
                ..fresh(&[N2])
            },
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "an abort waits for a majority",
            Plan {
                settings: Settings {
                    outlives_member: false,
                    ..fresh(&[]).settings
                },
                goals: &[Goal::Committed, Goal::TimedOut],
                ..fresh(&[N2])
            },
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "the only participant was replaced",
            replaced_participant(Mode::Blocking),
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "the only participant was removed during consensus",
            Plan {
                successors: Vec::new(),
                goals: &[Goal::Committed],
                ..replaced_participant(Mode::NonBlocking)
            },
            &[ANSWERED, IDLE],
        ),
        (
            "the coordinator was replaced, and the participant knows the commit",
            Plan {
                successors: vec![(N3, N1)],
                goals: &[Goal::InheritedCommit],
                ..known_commit(&[N1, N2], &[N2, N3])
            },
            &[DECIDED, RESOLVED, IDLE],
        ),
        (
            "the coordinator was removed, and one of two participants knows the commit",
            Plan {
                duplications: 1,
                ..known_commit(&[N2, N3], &[N2, N3])
            },
            &[DECIDED, RESOLVED, IDLE],
        ),
        (
            "the coordinator was replaced, and no member knows the decision",
            unknown_decision(),
            &[DECIDED, RESOLVED, IDLE],
        ),
        (
            "the coordinator has lost its records",
            without_records(),
            &[DECIDED, RESOLVED, ANSWERED, IDLE],
        ),
        (
            "the coordinator is down, and has released the transaction",
            released(N3),
            &[DECIDED, IDLE],
        ),
        (
            "the coordinator was removed, and the participant has taken over its release",
            Plan {
                views: members(&[N2, N3]),
                earlier_changes: 1,
                away: None,
                ..released(N2)
            },
            &[DECIDED, IDLE],
        ),
        (
            "the coordinator was removed together with its resource",
            lost_resource(),
            &[DECIDED, IDLE],
        ),
    ]
}

fn ci() -> Vec<Search> {
    let crashing = |plan| Plan { crashes: 1, ..plan };
    vec![
        (
            "two participants and a vote against",
            Plan {
                refusals: 1,
                goals: &[Goal::Committed, Goal::Refused],
                ..fresh(&[N2, N1])
            },
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "a crash, and a query or a second Begin after the answer",
            Plan {
                extras: 1,
                goals: &[Goal::RepeatedCommit, Goal::Presumed, Goal::Unknown],
                ..crashing(fresh(&[N2]))
            },
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "a replaced participant, consensus and a crash",
            crashing(replaced_participant(Mode::NonBlocking)),
            &[DECIDED, ANSWERED, IDLE],
        ),
        (
            "a replaced coordinator, a known commit, an uncertain participant and a duplicate",
            Plan {
                successors: vec![(N4, N1)],
                duplications: 1,
                goals: &[Goal::InheritedCommit],
                ..known_commit(&[N1, N2, N3], &[N2, N3, N4])
            },
            &[DECIDED, RESOLVED, IDLE],
        ),
        (
            "a replaced coordinator, an operator and a crash",
            crashing(unknown_decision()),
            &[DECIDED, RESOLVED, IDLE],
        ),
    ]
}

fn members(nodes: &[NodeId]) -> Vec<View> {
    vec![View::new(0, nodes.iter().copied())]
}

fn call(mode: Mode, participants: &[NodeId], start: Start) -> Call {
    Call {
        coordinator: N1,
        mode,
        participants: participants.to_vec(),
        start,
    }
}

fn voted(mode: Mode, participants: &[NodeId]) -> Record {
    Record::Voted {
        txn: TXN,
        mode,
        participants: participants.to_vec(),
    }
}

/// Two members with empty disks, and one blocking transaction.
fn fresh(participants: &[NodeId]) -> Plan {
    Plan {
        settings: Settings {
            outlives_member: true,
            is_removable: true,
            probes: true,
            remembered: 2,
            max_coordinated: 2,
            max_joined: 2,
            max_participants: 3,
            vote_ticks: 100..=150,
            patience_ticks: 200..=300,
            repeat_ticks: 50..=150,
        },
        views: members(&[N1, N2]),
        earlier_changes: 0,
        successors: Vec::new(),
        calls: vec![call(Mode::Blocking, participants, Start::InView(0))],
        records: Vec::new(),
        away: None,
        has_operator: false,
        refusals: 0,
        extras: 0,
        crashes: 0,
        duplications: 0,
        goals: &[],
    }
}

/// The resources of `participants` have prepared `TXN`, and the members have then changed to `nodes`.
fn changed(mode: Mode, participants: &[NodeId], nodes: &[NodeId]) -> Plan {
    Plan {
        views: members(nodes),
        earlier_changes: 1,
        calls: vec![call(mode, participants, Start::Prepared(TXN))],
        ..fresh(&[])
    }
}

/// The coordinator has logged the commit, and n3 has replaced the participant.
fn replaced_participant(mode: Mode) -> Plan {
    let committed = Record::Committed {
        txn: TXN,
        mode,
        request: RequestId(0),
        participants: vec![N2],
    };
    Plan {
        successors: vec![(N3, N2)],
        records: vec![(N1, Record::Epoch(TXN.epoch)), (N1, committed)],
        goals: &[Goal::Committed, Goal::InheritedCommit],
        ..changed(mode, &[N2], &[N1, N3])
    }
}

/// The coordinator was removed. n2 has logged the commit, and the other remaining participants are uncertain.
fn known_commit(participants: &[NodeId], nodes: &[NodeId]) -> Plan {
    let remaining = participants.iter().filter(|id| nodes.contains(id));
    let votes = remaining.map(|id| (*id, voted(Mode::Blocking, participants)));
    let (txn, decision) = (TXN, Decision::Commit);
    Plan {
        records: Vec::from_iter(votes.chain([(N2, Record::Decided { txn, decision })])),
        goals: &[Goal::ResourceCommits],
        ..changed(Mode::Blocking, participants, nodes)
    }
}

/// n3 has replaced the coordinator, which was a participant. n2 is uncertain.
fn unknown_decision() -> Plan {
    Plan {
        successors: vec![(N3, N1)],
        records: vec![(N2, voted(Mode::Blocking, &[N1, N2]))],
        has_operator: true,
        goals: &[Goal::Resolved],
        ..changed(Mode::Blocking, &[N1, N2], &[N2, N3])
    }
}

/// The only member has an empty disk, and its resource has prepared a transaction of an earlier node with the same id.
///
/// The member cannot avoid that id before the resource has reported it, so the next caller waits until then.
fn without_records() -> Plan {
    Plan {
        views: members(&[N1]),
        calls: vec![
            call(Mode::Blocking, &[N1], Start::Prepared(TXN)),
            call(Mode::Blocking, &[N1], Start::AfterReport),
        ],
        has_operator: true,
        crashes: 1,
        goals: &[Goal::Unresolved, Goal::Resolved, Goal::Committed],
        ..fresh(&[])
    }
}

/// The coordinator has aborted a non-blocking transaction, released it, and crashed. The participant n2 is still
/// uncertain, and the Paxos state of `holder` has the release.
fn released(holder: NodeId) -> Plan {
    let below = TxnId { number: 3, ..TXN };
    Plan {
        views: members(&[N1, N2, N3]),
        calls: vec![call(Mode::NonBlocking, &[N2], Start::Prepared(TXN))],
        records: vec![
            (N2, voted(Mode::NonBlocking, &[N2])),
            (holder, Record::Consensus(paxos::Record::Released { below })),
        ],
        away: Some(N1),
        goals: &[Goal::ResourceAborts],
        ..fresh(&[])
    }
}

/// Resources do not outlive their members, the coordinator was removed, and both participants are uncertain.
fn lost_resource() -> Plan {
    let voted = voted(Mode::Blocking, &[N2, N3]);
    let mut plan = Plan {
        records: vec![(N2, voted.clone()), (N3, voted)],
        extras: 1,
        goals: &[Goal::ResourceCommits],
        ..changed(Mode::Blocking, &[N2, N3], &[N2, N3])
    };
    plan.settings.outlives_member = false;
    plan
}
