//! Raft's own invariants and reachability properties, beside those that every replicated log has.

use super::{Digits, Limits, RaftModel};
use quorate_machine::Machine;
use quorate_model::{Node, Property, Protocol, State, Up, ensure};
use quorate_raft::{
    Durable, Index, Message, Payload, Raft, Record, StateMachine, Term, invariants,
};

type Found = State<RaftModel>;

/// Whether `agree` holds of any two machines; if not, `what` says what each of the two has.
fn every_pair(
    state: &Found,
    model: &RaftModel,
    agree: impl Fn(&Raft<Digits>, &Raft<Digits>) -> bool,
    what: impl Fn(&Raft<Digits>) -> String,
) -> Result<(), String> {
    let nodes: Vec<_> = model.running(state).collect();
    for (slot, (one, a)) in nodes.iter().enumerate() {
        for (other, b) in &nodes[slot + 1..] {
            if !agree(&a.machine, &b.machine) {
                let (a, b) = (what(&a.machine), what(&b.machine));
                return Err(format!("{one} has {a}, {other} has {b}"));
            }
        }
    }
    Ok(())
}

/// The paper's Figure 3, except for state-machine safety, which is shared. What a single step must not do (terms
/// and commit go back, a leader overwrites its log, a committed entry changes, two leaders of one term
/// at different times) is refused as it happens, by [`Protocol::stepped`].
pub(super) fn safety(limits: &Limits) -> Vec<Property<RaftModel>> {
    let mut all = vec![
        Property::always_because("election safety", |state: &Found, model| {
            ensure(invariants::election_safety(state.machines()), || {
                let leaders = model
                    .running(state)
                    .filter(|(_, up)| up.machine.is_leader());
                let leaders = leaders.map(|(id, up)| format!("{id} leads {}", up.machine.term()));
                Vec::from_iter(leaders).join(", ")
            })
        }),
        Property::always_because("log matching", |state: &Found, model| {
            let agree = |a: &Raft<_>, b: &Raft<_>| invariants::log_matching(a.log(), b.log());
            every_pair(state, model, agree, |raft| format!("{:?}", raft.log()))
        }),
        Property::always_because("leader completeness", |state: &Found, model| {
            model.running(state).try_for_each(|(id, up)| {
                let checked = state
                    .clients()
                    .observed
                    .past
                    .check_leader(id, &up.machine, Index(0));
                checked
                    .map_err(|found| format!("{}; its log is {:?}", found.detail, up.machine.log()))
            })
        }),
        Property::always_because("a term begins with a candidate", |state: &Found, model| {
            ensure(begun_by_a_candidate(state, model), || {
                let nodes = model.nodes().iter().zip(state.nodes()).map(|(id, node)| {
                    let (raft, disk) = (node.machine(), node.durable());
                    let memory = raft.map(|raft| (raft.term(), raft.vote()));
                    format!(
                        "{id}: {:?} on disk, {memory:?} in memory",
                        (disk.term, disk.vote)
                    )
                });
                format!(
                    "no candidate among the votes of {}",
                    Vec::from_iter(nodes).join("; ")
                )
            })
        }),
    ];
    // Only a snapshot that is taken or installed writes the record that this property is about.
    if limits.snapshots > 0 || !limits.saved.is_empty() {
        all.push(Property::always_because(
            "recovery needs no record from before a snapshot",
            |state: &Found, model| {
                model.running(state).try_for_each(|(id, up)| {
                    ensure(needs_nothing_before(up), || {
                        let (disk, records) = (&up.durable, &up.unsynced);
                        format!("{id} has {disk:?} on its disk and writes {records:?}")
                    })
                })
            },
        ));
    }
    all
}

/// Whether somebody voted for itself in the latest term that a node is in: a term is entered to stand
/// in it, or on hearing of one who does. Asking before (pre-vote) is not enough.
fn begun_by_a_candidate(state: &Found, model: &RaftModel) -> bool {
    if state.nodes().any(Node::is_lost) {
        return true; // its vote is lost, too
    }
    let nodes = || model.nodes().iter().zip(state.nodes());
    let votes = nodes().flat_map(|(&id, node)| {
        let disk = node.durable();
        let memory = node.machine().map(|raft| (raft.term(), raft.vote()));
        let votes = memory.into_iter().chain([(disk.term, disk.vote)]);
        votes.map(move |(term, vote)| (term, vote == Some(id)))
    });
    // Ordered by term; in one term, a vote for itself is the greater.
    let latest = votes.max().unwrap_or_default();
    latest.0 == Term(0) || latest.1
}

/// Whether a restart would find what `raft` believes.
pub(crate) fn believes<S: StateMachine>(raft: &Raft<S>, disk: &Durable<S::Command>) -> bool {
    raft.term() == disk.term
        && raft.vote() == disk.vote
        && *raft.log() == disk.log
        && raft.snapshot() == disk.saved.snapshot.as_ref()
        && members_follow(raft)
}

/// Whether the members that count are those of the last configuration in the log.
fn members_follow<S: StateMachine>(raft: &Raft<S>) -> bool {
    let (at, _) = raft.members_at();
    let is_change = |payload: &Payload<_>| matches!(payload, Payload::Members(_));
    let mut later = raft.log().after(at);
    let is_there = at <= raft.log().base().index
        || raft
            .log()
            .get(at)
            .is_some_and(|entry| is_change(&entry.payload));
    is_there && !later.any(|entry| is_change(&entry.payload))
}

/// Whether the records of a step that begins a snapshot lead to the same disk without those before them, once the snapshot is
/// complete: production releases those before.
fn needs_nothing_before(up: &Up<Raft<Digits>>) -> bool {
    let begins = |record: &Record<u8>| matches!(record, Record::SnapshotBegun { .. });
    let Some(first) = up.unsynced.iter().position(|step| step.iter().any(begins)) else {
        return true;
    };
    let complete = |mut disk: Durable<u8>, from: usize| {
        let records = up.unsynced.iter().skip(from).flatten();
        for record in records.chain([&Record::SnapshotComplete]) {
            Raft::<Digits>::apply(&mut disk, record);
        }
        disk
    };
    complete(Durable::default(), first) == complete((*up.durable).clone(), 0)
}

/// Evidence that the model reaches what it is there to explore.
pub(super) fn reachable(limits: &Limits) -> Vec<Property<RaftModel>> {
    let mut all = Vec::new();
    let begun = limits.disks.iter().map(|disk| disk.term.0).max();
    // The nodes are in a term in which nobody leads any more, if they have a past.
    // Of two founders, each needs the other's vote, so the earlier leader has stepped down by then.
    let is_pair = limits.nodes <= 2 && limits.joins == 0;
    if limits.terms > 1 + begun.unwrap_or(0) && !is_pair {
        if limits.candidates > 1 || limits.hand_overs > 0 {
            all.push(Property::sometimes(
                "two nodes lead in different terms at once",
                |s: &Found, _| s.machines().filter(|raft| raft.is_leader()).count() > 1,
            ));
        }
        all.push(Property::sometimes(
            "a new leader leaves uncommitted entries behind",
            |s: &Found, _| s.machines().any(|leader| leaves_behind(leader, s)),
        ));
        all.push(Property::sometimes(
            "an entry of a later term is committed",
            |s: &Found, _| {
                let last = s
                    .clients()
                    .observed
                    .past
                    .committed()
                    .last()
                    .map(|last| &last.entry);
                last.is_some_and(|entry| entry.term > Term(1))
            },
        ));
    }
    if limits.leases > 0 {
        all.extend(super::leases::reachable(limits));
    }
    if limits.hand_overs > 0 {
        all.push(Property::sometimes(
            "a leader hands over to a node that starts no election itself",
            |s: &Found, model: &RaftModel| {
                let others = s.nodes().skip(model.own().candidates as usize);
                others
                    .filter_map(Node::machine)
                    .any(|raft| raft.is_leader())
            },
        ));
        all.push(Property::sometimes(
            "a leader resumes after a failed hand-over",
            |s: &Found, model: &RaftModel| {
                s.clients().observed.went_on
                    && s.machines().all(|raft| raft.term() <= Term(1))
                    && model.is_answered(s)
            },
        ));
    }
    if !limits.changes.is_empty() {
        all.push(Property::sometimes(
            "members have changed",
            |s: &Found, model: &RaftModel| {
                s.machines().any(|raft| {
                    let (members, (_, is_committed)) = (raft.members(), raft.members_at());
                    is_committed && members.is_settled() && model.own().is_asked(members)
                })
            },
        ));
        if limits.terms > 1 {
            all.push(Property::sometimes(
                "a later leader completes a membership change",
                |s: &Found, model: &RaftModel| {
                    s.machines().any(|raft| {
                        let (at, _) = raft.members_at();
                        let is_later = raft.log().term_at(at) > Some(Term(1));
                        is_later
                            && raft.members().is_settled()
                            && model.own().is_asked(raft.members())
                    })
                },
            ));
        }
    }
    if limits.gives_up {
        all.push(Property::sometimes(
            "a membership change is abandoned",
            |s: &Found, _| {
                s.machines().any(|raft| {
                    let (at, _) = raft.members_at();
                    at > Index(0) && raft.members().is_settled() && raft.members().voters.len() < 3
                })
            },
        ));
    }
    if limits.part_bytes < usize::MAX {
        all.push(Property::sometimes(
            "a snapshot is sent in parts",
            |s: &Found, _| {
                let mut messages = s.network().map(|envelope| &envelope.message);
                messages.any(|m| matches!(m, Message::Install { part, .. } if !part.last))
            },
        ));
    }
    all
}

/// Whether `leader` lacks an entry that another node got in an earlier term.
fn leaves_behind(leader: &Raft<Digits>, state: &Found) -> bool {
    leader.is_leader()
        && state.machines().any(|other| {
            let last = other.log().last();
            last.term < leader.term() && !leader.log().contains(last)
        })
}
