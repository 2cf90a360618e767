//! Probes of the detection of lost entries. They show that a loss would be noticed, although no disk in the checks loses
//! acknowledged entries. `simulation/received.rs` checks the opposite direction: real messages raise no alarm.

use super::Probe;
use quorate_machine::Event;
use quorate_model::ensure;
use quorate_raft::{
    Committed, Config, Durable, Entry, Index, Message, Part, Payload, Position, Raft, StateMachine,
    Term, Timer,
};

pub(crate) const DISPUTED: &str = "a follower that has lost an acknowledged entry is noticed";
pub(crate) const CONTRADICTED: &str = "a leader that contradicts a committed entry is noticed";

/// Checks `Raft::disputed` and `Raft::has_lost`. `follower` has acknowledged the log of the leader `raft` up to
/// `acknowledged`. The probe restarts it with exactly those entries, and then without the last of them, and lets it
/// answer the next heartbeat. Only the second disk must be noticed.
pub(crate) fn disputed<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
    follower: &Config<S>,
    acknowledged: Index,
) -> Result<(), String> {
    if acknowledged <= raft.log().base().index {
        return Ok(());
    }
    let (id, from) = (follower.id, config.id);
    let heartbeat = Probe::new(config, raft, Event::Timeout(Timer::Heartbeat));
    let mut sent = heartbeat.sent_to(id);
    let Some(message) = sent.find(|message| matches!(message, Message::Append { .. })) else {
        return Err(format!("{from} sends no heartbeat to {id}"));
    };
    for kept in [acknowledged, acknowledged.previous()] {
        let mut restarted = Probe::start(follower, &disk_up_to(raft, kept));
        let message = message.clone();
        restarted.step(Event::Receive { from, message });
        let mut replies = restarted.sent_to(from);
        let disputed = replies.find_map(|reply| raft.disputed(id, reply));
        let is_right = match disputed {
            None => kept == acknowledged,
            Some(disputed) => {
                disputed.entry == raft.log().position(acknowledged)
                    && restarted.raft.has_lost(disputed)
                    && !raft.has_lost(disputed)
            }
        };
        ensure(is_right, || {
            format!(
                "{id} has acknowledged {acknowledged} and kept {kept}; {from} disputes {disputed:?}"
            )
        })?;
    }
    Ok(())
}

/// Checks `Raft::contradiction` with the messages of a later leader whose log differs at or right after the last entry
/// that `raft` has committed. A restarted node must notice them too, if it is given the earlier `Raft::committed`.
pub(crate) fn contradiction<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Result<(), String> {
    if raft.commit() <= raft.log().base().index {
        return Ok(());
    }
    let restarted = Probe::start(config, &disk_up_to(raft, raft.commit())).raft;
    let nodes = [(raft, Committed::default()), (&restarted, raft.committed())];
    for (message, expected) in cases(raft) {
        for (node, earlier) in nodes {
            let found = node.contradiction(earlier, &message);
            ensure(found == expected, || {
                let (id, commit) = (config.id, raft.commit());
                format!("{id} has committed {commit}, and finds {found:?} in {message:?}")
            })?;
        }
    }
    Ok(())
}

/// Messages for `raft`, each with the position in it that contradicts the last committed entry.
fn cases<S: StateMachine>(raft: &Raft<S>) -> Vec<(Message<S::Command>, Option<Position>)> {
    let last = raft.log().position(raft.commit());
    let before = raft.log().position(raft.commit().previous());
    let (later, earlier) = (raft.term().next(), Term(last.term.0 - 1));
    let other = Position {
        term: later,
        ..last
    };
    let older = Position {
        term: earlier,
        index: last.index.next(),
    };
    let append = |term, prev, terms: &[Term]| Message::Append {
        term,
        prev,
        entries: Vec::from_iter(terms.iter().map(|term| Entry {
            term: *term,
            payload: Payload::Noop,
        })),
        commit: Index(0),
        round: 0,
    };
    let part = Box::new(Part {
        at: other,
        number: 0,
        last: false,
        data: Default::default(),
    });
    vec![
        (append(later, other, &[]), Some(other)),
        (append(later, before, &[later]), Some(other)),
        (append(raft.term(), older, &[]), Some(older)),
        (Message::Install { term: later, part }, Some(other)),
        (append(later, before, &[last.term, last.term, later]), None),
        // A deposed leader may lack committed entries.
        (append(Term(raft.term().0 - 1), older, &[]), None),
    ]
}

/// A disk with the term and the snapshot of `raft`, and its log up to `last`.
fn disk_up_to<S: StateMachine>(raft: &Raft<S>, last: Index) -> Durable<S::Command> {
    let mut disk = Durable {
        term: raft.term(),
        log: raft.log().clone(),
        ..Durable::default()
    };
    disk.log.splice(last, []);
    disk.saved.snapshot = raft.snapshot().cloned();
    disk
}
