//! The invariants and reachability properties of two-phase commit.

use super::{CommitModel, Limits, Node};
use quorate_commit::invariants::{AC1, AC3};
use quorate_commit::{
    Decision, Durable, Message, Mode, Phase, Record, Stage, TxnId, Vote, invariants,
};
use quorate_machine::NodeId;
use quorate_model::{Property, State, Up, ensure};
use std::collections::BTreeSet;

type Found = State<CommitModel>;

/// No resource receives both a commit and an abort for one transaction.
const AC2: &str = "AC2: no decision is changed";
/// A transaction aborts only after a failure or a no vote.
const AC4: &str = "AC4: no abort if all vote yes and nothing fails";
/// The name of the property that some reachable state is blocked: uncertain participants must wait for the coordinator to
/// restart.
const BLOCKED: &str =
    "blocked: the coordinator is down, and all the others that are up are uncertain";

pub(super) fn safety(limits: &Limits) -> Vec<Property<CommitModel>> {
    let mut all = vec![
        Property::always_because(AC1, |state: &Found, _| {
            let split = invariants::disagreement(state.clients().told());
            split.map_or(Ok(()), |txn| {
                Err(format!("{txn} is both committed and aborted"))
            })
        }),
        Property::always_because(AC2, |state: &Found, _| {
            let mut resources = state.clients().resources();
            resources.try_for_each(|(node, txn, resource)| {
                ensure(!resource.contradicted, || {
                    format!("the resource of {node} has both decisions for {txn}")
                })
            })
        }),
        Property::always_because(AC3, |state: &Found, model| {
            check_committed_participants(state, model, |node, txn| {
                let vote = state.clients().resource(node, txn).voted;
                ensure(vote == Some(Vote::Yes), || {
                    format!("{txn} is committed, and the vote of {node} is {vote:?}")
                })
            })
        }),
        Property::always_because(
            "a yes vote is durable until its transaction ends",
            |state: &Found, model| {
                check_committed_participants(state, model, |node, txn| {
                    let mut own = model.nodes.iter().zip(state.disks());
                    let resource = state.clients().resource(node, txn);
                    let done = resource.done && resource.told == Some(Decision::Commit);
                    let durable = |(id, disk): (&NodeId, Option<&Durable>)| {
                        *id == node && disk.is_none_or(|disk| disk.votes.contains_key(&txn))
                    };
                    ensure(done || own.any(durable), || {
                        format!("{txn} is committed, and the disk of {node} has no vote for it")
                    })
                })
            },
        ),
        Property::always_because(
            "an abort reaches a resource only once it is durable",
            |state: &Found, model| {
                let resources = state.clients().resources();
                let mut aborted = resources.filter(|(.., one)| one.told == Some(Decision::Abort));
                aborted.try_for_each(|(node, txn, _)| {
                    let mut disks = model.nodes.iter().zip(state.disks());
                    let disk = disks.find_map(|(id, disk)| disk.filter(|_| *id == node));
                    ensure(disk.is_none_or(|disk| excludes_yes(disk, txn)), || {
                        format!("{node} has aborted {txn}, and could vote yes after a crash")
                    })
                })
            },
        ),
        Property::always_because(
            "no two disks hold different decisions",
            |state: &Found, model| {
                ensure(invariants::agreement(state.disks().flatten()), || {
                    let disks = model.nodes.iter().zip(state.disks());
                    let disks = disks.filter_map(|(id, disk)| Some(format!("{id}: {:?}", disk?)));
                    Vec::from_iter(disks).join("; ")
                })
            },
        ),
        Property::always_because(
            "memory and disk agree once synced",
            |state: &Found, model| {
                running(state).try_for_each(|(up, at)| {
                    let (memory, disk) = (&up.machine, &*up.durable);
                    let agree = !up.unsynced.is_empty() || invariants::memory_is_disk(memory, disk);
                    ensure(agree, || {
                        let id = model.nodes[at];
                        format!("{id} has {memory:?}, and its disk has {disk:?}")
                    })
                })
            },
        ),
        Property::always_because(
            "a committed transaction is not prepared again",
            |state: &Found, _| {
                let mut resources = state.clients().resources();
                resources.try_for_each(|(node, txn, resource)| {
                    ensure(!resource.asked_again, || {
                        format!("{node} has committed {txn} and gets another prepare request")
                    })
                })
            },
        ),
        Property::always_because(
            "a waiting participant has an armed timer",
            |state: &Found, model| {
                running(state).try_for_each(|(up, at)| {
                    ensure(has_armed_timers(up), || {
                        let (id, timers, node) = (model.nodes[at], &up.timers, &up.machine);
                        format!("{id} has armed {timers:?}, and waits in {node:?}")
                    })
                })
            },
        ),
    ];
    all.push(Property::no_deadlock(|state: &Found, _| {
        let mut resources = state.clients().resources();
        let is_lost = state.spent().lost_disks > 0;
        // Report a final state as a deadlock if a resource has voted yes but lacks the decision. That resource would keep
        // its locks forever. Skip this check after a disk loss, when only an operator can decide the transaction.
        is_lost || resources.all(|(_, _, one)| one.voted != Some(Vote::Yes) || one.told.is_some())
    }));
    if limits.refusals == 0 && limits.crashes == 0 && !limits.impatience {
        all.push(Property::always_because(AC4, |state: &Found, _| {
            let mut told = state.clients().told();
            told.try_for_each(|(txn, decision)| {
                ensure(decision == Decision::Commit, || format!("{txn} aborts"))
            })
        }));
    }
    all
}

/// Returns whether a node that restarts from `disk` is not uncertain about `txn`, and refuses to prepare it.
fn excludes_yes(disk: &Durable, txn: TxnId) -> bool {
    match disk.votes.get(&txn) {
        Some(joined) => joined.decision.is_some(),
        None => disk.latest.get(&txn.coordinator) >= Some(&txn),
    }
}

/// Returns the running nodes, each with its index in the model's list of nodes.
fn running(state: &Found) -> impl Iterator<Item = (&Up<Node>, usize)> {
    let nodes = state.nodes().zip(0..);
    nodes.filter_map(|(node, at)| Some((node.up()?, at)))
}

/// Runs the check `holds` on every participant of every committed transaction. A transaction counts as committed if a
/// caller or a resource has received a commit. In blocking mode, it also counts if its coordinator has a durable
/// `Committed` record.
fn check_committed_participants(
    state: &Found,
    model: &CommitModel,
    holds: impl Fn(NodeId, TxnId) -> Result<(), String>,
) -> Result<(), String> {
    let clients = state.clients();
    let is_committed = |txn: TxnId| {
        let mut nodes = model.nodes.iter();
        let mut records = state.disks().filter_map(|disk| disk?.committed.get(&txn));
        nodes.any(|node| clients.resource(*node, txn).told == Some(Decision::Commit))
            || records.any(|committed| committed.mode == Mode::Blocking)
    };
    for ((_, participants), caller) in model.planned.iter().zip(clients.callers()) {
        let committed = caller
            .txn
            .filter(|txn| caller.answers.committed || is_committed(*txn));
        if let Some(txn) = committed {
            participants.iter().try_for_each(|node| holds(*node, txn))?;
        }
    }
    Ok(())
}

/// Returns whether the node has armed all the timers that it needs. A participant needs `Waiting` for each transaction
/// that it has voted yes on. A coordinator needs `Votes` for each transaction that is not decided yet.
fn has_armed_timers(up: &Up<Node>) -> bool {
    use quorate_commit::Timer;
    let armed = |timer| up.timers.contains(&timer);
    let mut joined = up.machine.participant().joined();
    let mut open = up.machine.coordinator().open();
    joined.all(|(txn, part)| part.phase == Phase::Preparing || armed(Timer::Waiting(txn)))
        && open.all(|(txn, open)| {
            matches!(open.stage, Stage::Committed(_)) || armed(Timer::Votes(txn))
        })
}

/// Returns whether any message in flight satisfies the predicate `is`.
fn in_flight(state: &Found, is: impl Fn(&Message<()>) -> bool) -> bool {
    state.network().any(|envelope| is(&envelope.message))
}

/// Returns whether a transaction is blocked: its coordinator is down, all its running participants are uncertain, and
/// no message in flight can resolve it.
pub(super) fn is_blocked(state: &Found, model: &CommitModel) -> bool {
    let is_up = |id: NodeId| {
        let mut nodes = model.nodes.iter().zip(state.nodes());
        nodes.any(|(node, one)| *node == id && one.up().is_some())
    };
    let uncertain = running(state).flat_map(|(up, _)| up.machine.participant().joined());
    let mut uncertain = uncertain.filter(|(_, part)| part.phase == Phase::Uncertain);
    uncertain.any(|(txn, part)| {
        let others = running(state).filter(|(_, at)| part.participants.contains(&model.nodes[*at]));
        let mut phases = others.map(|(up, _)| up.machine.participant().phase(txn));
        !is_up(txn.coordinator)
            && phases.all(|phase| phase == Some(Phase::Uncertain))
            && !in_flight(state, |message| {
                message.txn() == txn
                    && !matches!(message, Message::Voted { .. } | Message::Inquire { .. })
            })
    })
}

/// Returns the properties that must each hold in at least one reachable state. If one is never reached, the limits are
/// too tight for the configuration to test that situation.
pub(super) fn reachable(limits: &Limits) -> Vec<Property<CommitModel>> {
    let mut all = vec![
        Property::sometimes("a transaction commits", |s: &Found, _| {
            s.clients()
                .callers()
                .iter()
                .any(|caller| caller.answers.committed)
        }),
        Property::sometimes(
            "a committed transaction ends, and is forgotten",
            |s: &Found, _| {
                let committed = s
                    .clients()
                    .callers()
                    .iter()
                    .any(|caller| caller.answers.committed);
                committed
                    && s.nodes().all(|node| {
                        let disk = node.durable();
                        disk.committed.is_empty() && disk.votes.is_empty()
                    })
            },
        ),
    ];
    if limits.impatience {
        all.push(Property::sometimes(
            "a coordinator times out",
            |s: &Found, _| {
                let mut callers = s.clients().callers().iter();
                s.clients().refusals() == 0 && callers.any(|caller| caller.answers.aborted)
            },
        ));
        all.push(Property::sometimes(
            "a yes vote is in flight after the abort",
            |s: &Found, _| {
                s.network().any(|envelope| {
                    let late = |txn: TxnId| {
                        let mut callers = s.clients().callers().iter();
                        callers.any(|one| one.txn == Some(txn) && one.answers.aborted)
                    };
                    matches!(envelope.message, Message::Voted { txn, vote: Vote::Yes } if late(txn))
                })
            },
        ));
    }
    if limits.refusals > 0 {
        all.push(Property::sometimes(
            "a no vote aborts a transaction that has yes votes",
            |s: &Found, _| {
                let mut resources = s.clients().resources();
                let refused = |txn| {
                    let mut others = s.clients().resources();
                    others.any(|(_, of, one)| of == txn && one.voted == Some(Vote::No))
                };
                resources.any(|(_, txn, one)| {
                    one.voted == Some(Vote::Yes) && one.told.is_some() && refused(txn)
                })
            },
        ));
    }
    if limits.transactions.len() > 1 {
        all.push(Property::sometimes(
            "one transaction commits while another aborts",
            |s: &Found, _| {
                let callers = s.clients().callers();
                callers.iter().any(|caller| caller.answers.committed)
                    && callers.iter().any(|caller| caller.answers.aborted)
            },
        ));
    }
    let coordinators = limits
        .transactions
        .iter()
        .map(|(coordinator, _)| coordinator);
    let distinct: BTreeSet<_> = coordinators.clone().collect();
    if distinct.len() < coordinators.count() {
        all.push(Property::sometimes(
            "a prepare request leaves while records wait for the disk",
            |s: &Found, _| {
                // Detect a prepare request that was sent without waiting for a disk sync. Its transaction id is still
                // unknown to every caller, because `Output::Begun` reports the id and always waits for the sync.
                let told = |txn| {
                    let mut callers = s.clients().callers().iter();
                    callers.any(|one| one.txn == Some(txn))
                };
                in_flight(
                    s,
                    |message| matches!(message, Message::Prepare { txn, .. } if !told(*txn)),
                )
            },
        ));
    }
    if limits.lost_disks > 0 {
        all.push(Property::sometimes(
            "a disk is lost while a participant is uncertain",
            |s: &Found, _| {
                let mut joined = s.machines().flat_map(|one| one.participant().joined());
                s.nodes().any(|node| node.is_lost())
                    && joined.any(|(_, part)| part.phase == Phase::Uncertain)
            },
        ));
    }
    if limits.crashes > 0 {
        all.extend(after_crashes(limits));
    }
    all
}

fn after_crashes(limits: &Limits) -> Vec<Property<CommitModel>> {
    let mut all = Vec::new();
    let may_crash = |(_, participants): &(u32, Vec<u32>)| {
        participants.iter().any(|id| !limits.steady.contains(id))
    };
    if limits.transactions.iter().any(may_crash) {
        all.extend([
            Property::sometimes(
                "a crash can lose a vote that is not durable",
                |s: &Found, m: &CommitModel| {
                    s.spent().crashes < m.limits.crashes
                        && running(s).any(|(up, _)| {
                            let mut records = up.unsynced.iter().flatten();
                            records.any(|record| matches!(record, Record::Voted { .. }))
                        })
                },
            ),
            Property::sometimes(
                "a crash loses a decision that a resource has received",
                |s: &Found, m: &CommitModel| {
                    let mut nodes = m.nodes.iter().zip(s.nodes());
                    nodes.any(|(id, node)| {
                        let mut votes = node.durable().votes.iter();
                        let heard = |txn| s.clients().resource(*id, txn).told.is_some();
                        node.up().is_none()
                            && votes.any(|(txn, joined)| joined.decision.is_none() && heard(*txn))
                    })
                },
            ),
            Property::sometimes("an uncertain participant crashes", |s: &Found, _| {
                let mut down = s.nodes().filter(|node| node.up().is_none());
                down.any(|node| {
                    let mut votes = node.durable().votes.values();
                    votes.any(|joined| joined.decision.is_none())
                })
            }),
        ]);
    }
    let alone = |(coordinator, participants): &(u32, Vec<u32>)| !participants.contains(coordinator);
    let helped = limits
        .transactions
        .iter()
        .any(|one| alone(one) && one.1.len() > 1);
    if limits.mode == Mode::Blocking && limits.transactions.iter().any(alone) {
        all.push(Property::sometimes(BLOCKED, is_blocked));
    }
    if limits.mode == Mode::Blocking && helped {
        all.push(Property::sometimes(
            "a participant that committed informs another",
            |s: &Found, _| {
                in_flight(s, |message| {
                    let decision = Decision::Commit;
                    matches!(message, Message::Answered { decision: told, .. } if *told == decision)
                })
            },
        ));
        all.push(Property::sometimes(
            "a participant that has not voted aborts to help another",
            |s: &Found, _| {
                in_flight(s, |message| {
                    let decision = Decision::Abort;
                    matches!(message, Message::Answered { decision: told, .. } if *told == decision)
                })
            },
        ));
    }
    if limits.mode == Mode::NonBlocking {
        all.push(Property::sometimes(
            "participants abort although the coordinator proposed to commit",
            |s: &Found, _| {
                let proposed = s.nodes().flat_map(|node| &node.durable().committed);
                let mut proposed = proposed.map(|(txn, _)| *txn);
                proposed.any(|txn| s.clients().told().any(|one| one == (txn, Decision::Abort)))
            },
        ));
        all.push(Property::sometimes(
            "participants learn of the commit from each other",
            |s: &Found, m: &CommitModel| {
                let down = m.nodes.iter().zip(s.nodes());
                let mut down = down.filter(|(_, node)| node.up().is_none());
                let told = |id: NodeId| {
                    let mut told = s.clients().told();
                    told.any(|(txn, what)| txn.coordinator == id && what == Decision::Commit)
                };
                let silent = s
                    .clients()
                    .callers()
                    .iter()
                    .all(|one| !one.answers.committed);
                silent && down.any(|(id, _)| told(*id))
            },
        ));
    }
    if limits.questions > 0 {
        all.push(Property::sometimes(
            "a caller learns that a crash has aborted its transaction",
            |s: &Found, _| {
                s.clients()
                    .callers()
                    .iter()
                    .any(|caller| caller.answers.aborted)
                    && s.spent().crashes > 0
            },
        ));
        all.push(Property::sometimes(
            "an outcome is reported as unknown",
            |s: &Found, _| {
                s.clients()
                    .callers()
                    .iter()
                    .any(|caller| caller.answers.unknown)
            },
        ));
    }
    all
}

/// The error messages that `quorate_commit::invariants::step` can return. A test compares this list with the source code
/// of `invariants`.
pub(crate) const OF_STEPS: &[&str] = &[
    "a participant stays uncertain until it learns the decision",
    "AC2: a decision is not undone",
    "no participant decides before it has voted",
    "a participant's high-water mark never decreases",
    "a coordinator keeps a committed transaction until it has ended",
];
