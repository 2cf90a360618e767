//! The invariants and reachability properties that Raft adds to those of all replicated logs.

use super::{Digits, Limits, RaftModel};
use quorate_machine::Machine;
use quorate_model::{Node, Property, Protocol, State, Up, ensure};
use quorate_raft::{
    Durable, Entry, Index, Message, Payload, Raft, Record, Replicated, StateMachine, Term,
    invariants,
};

type Found = State<RaftModel>;

/// Checks that `agree` holds for every pair of running nodes. If it fails, `what` describes each of the two nodes for
/// the error message.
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

/// The invariants of the paper's Figure 3, except for state-machine safety, which the shared model checks.
///
/// [`Protocol::stepped`] checks the properties of single steps: terms and commit indices never decrease, a leader never
/// overwrites its log, a committed entry never changes, and a term never gets a second leader.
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
    // Add this property only if the configuration has snapshots. Without a snapshot, a node never deletes old records.
    if limits.snapshots > 0 || !limits.saved.is_empty() {
        all.push(Property::always_because(
            "recovery needs no record from before a snapshot",
            |state: &Found, model| {
                model.running(state).try_for_each(|(id, up)| {
                    ensure(needs_no_earlier_records(up), || {
                        let (disk, records) = (&up.durable, &up.unsynced);
                        format!("{id} has {disk:?} on its disk and writes {records:?}")
                    })
                })
            },
        ));
    }
    all
}

/// Whether some node has voted for itself in the group's highest term, which shows that a candidate began that term. The
/// result is false if a bug lets a pre-vote raise a node's term.
fn begun_by_a_candidate(state: &Found, model: &RaftModel) -> bool {
    if state.nodes().any(Node::is_lost) {
        // Skip the check, because the only record of the candidate's vote may have been on the lost disk.
        return true;
    }
    let nodes = || model.nodes().iter().zip(state.nodes());
    let votes = nodes().flat_map(|(&id, node)| {
        let disk = node.durable();
        let memory = node.machine().map(|raft| (raft.term(), raft.vote()));
        let votes = memory.into_iter().chain([(disk.term, disk.vote)]);
        votes.map(move |(term, vote)| (term, vote == Some(id)))
    });
    // `votes` yields pairs of a term and whether the node voted for itself in that term. `true` sorts after `false`, so
    // the maximum shows whether any node voted for itself in the highest term.
    let latest = votes.max().unwrap_or_default();
    latest.0 == Term(0) || latest.1
}

/// Whether the term, vote, log and snapshot in memory equal those on `disk`, and the members agree with the log.
pub(crate) fn memory_matches_disk<S: StateMachine>(
    raft: &Raft<S>,
    disk: &Durable<S::Command>,
) -> bool {
    raft.term() == disk.term
        && raft.vote() == disk.vote
        && *raft.log() == disk.log
        && raft.snapshot() == disk.saved.snapshot.as_ref()
        && members_match_log(raft)
}

/// Whether the node's members are those of the last membership entry in its log. If the log has no such entry, they must
/// be those of the snapshot, or else the initial members.
fn members_match_log<S: StateMachine>(raft: &Raft<S>) -> bool {
    let (log, (at, _)) = (raft.log(), raft.members_at());
    let is_change = |entry: &Entry<_>| matches!(entry.payload, Payload::Members(_));
    if log.after(at).any(is_change) {
        return false;
    }
    if at > log.base().index {
        let payload = log.get(at).map(|entry| &entry.payload);
        return matches!(payload, Some(Payload::Members(members)) if **members == *raft.members());
    }
    // Loading a snapshot is slow, so skip it in a group whose members have never changed.
    if at == Index(0) && raft.replicated().members().is_none() {
        return true;
    }
    let saved = raft
        .snapshot()
        .and_then(|it| Replicated::<S>::load(&it.parts));
    // A snapshot that omits the members of its own node violates "a node knows the members that it has committed".
    let saved = saved.as_ref().and_then(Replicated::members);
    let saved = saved.or(raft.replicated().members());
    saved.is_some_and(|(index, members)| *index == at && **members == *raft.members())
}

/// Whether the node could recover without the records that precede the start of a snapshot. Production deletes those
/// records once the snapshot is complete.
///
/// The check finds the first unsynced step that begins a snapshot. It builds one disk from all records, and another from
/// only the records of that step and later steps. The two disks must be equal once the snapshot is complete.
fn needs_no_earlier_records(up: &Up<Raft<Digits>>) -> bool {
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

/// Reachability properties, which show that a configuration reaches the situations that it is meant to explore.
pub(super) fn reachable(limits: &Limits) -> Vec<Property<RaftModel>> {
    let mut all = Vec::new();
    let begun = limits.disks.iter().map(|disk| disk.term.0).max();
    // Add the following properties only if leaders can be elected in two different terms. The limit must allow two terms
    // above the term on the initial disks, because all nodes start as followers.
    //
    // Skip groups of two nodes. They never have two leaders at once, because the old leader must step down to vote for
    // the new one.
    let is_pair = limits.nodes <= 2 && limits.joins == 0;
    if limits.terms > 1 + begun.unwrap_or(0) && !is_pair {
        if limits.candidates > 1 || limits.hand_overs > 0 {
            all.push(Property::sometimes(
                "two nodes lead in different terms at once",
                |s: &Found, _| s.machines().filter(|raft| raft.is_leader()).count() > 1,
            ));
        }
        if !only_hands_over(limits) {
            all.push(Property::sometimes(
                "a new leader leaves uncommitted entries behind",
                |s: &Found, _| s.machines().any(|leader| lacks_an_older_entry(leader, s)),
            ));
        }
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
                    is_committed && members.is_settled() && model.own().is_requested(members)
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
                            && model.own().is_requested(raft.members())
                    })
                },
            ));
        }
    }
    if limits.gives_up {
        all.push(Property::sometimes(
            "a membership change is abandoned",
            |s: &Found, model: &RaftModel| {
                s.machines().any(|raft| {
                    let (members, (at, is_committed)) = (raft.members(), raft.members_at());
                    let is_back = members.is_settled() && members.voters == model.founders();
                    at > Index(0) && is_committed && is_back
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

/// Whether a leadership transfer is the only way to a second leader, and the first appends nothing after it has begun.
fn only_hands_over(limits: &Limits) -> bool {
    let has_requests = !limits.scripts.is_empty() || !limits.changes.is_empty();
    limits.hand_overs > 0 && limits.candidates == 1 && limits.crashes == 0 && !has_requests
}

/// Whether `leader` lacks the last entry of another node, and that entry is from an earlier term.
fn lacks_an_older_entry(leader: &Raft<Digits>, state: &Found) -> bool {
    leader.is_leader()
        && state.machines().any(|other| {
            let last = other.log().last();
            last.term < leader.term() && !leader.log().contains(last)
        })
}
