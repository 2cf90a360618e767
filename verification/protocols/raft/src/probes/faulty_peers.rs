//! Probes with messages that no correct peer sends. Raft does not tolerate such peers in general, but it must not let an
//! obviously wrong message destroy committed entries or leader state.

use super::Probe;
use quorate_machine::{Event, NodeId};
use quorate_model::ensure;
use quorate_raft::{
    Config, Entry, Index, Message, Part, Payload, Position, Raft, Role, StateMachine, Term,
};

pub(crate) const IGNORED: &str = "an impossible message changes no log and no count";

/// Checks that each impossible message leaves the log, the commit index and a leader's acknowledgements as they are, and
/// gets no reply.
pub(crate) fn ignored<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let counts = |raft: &Raft<S>| {
        let progress = crate::members::progress(raft).iter();
        Vec::from_iter(progress.map(|of| (of.matched, of.round, of.promised)))
    };
    for (from, message) in impossible(config, raft) {
        let sent = message.clone();
        let probe = Probe::new(config, raft, Event::Receive { from, message });
        let is_ignored = (probe.raft.log(), probe.raft.commit()) == (raft.log(), raft.commit())
            && counts(&probe.raft) == counts(raft)
            && probe.sent().next().is_none();
        ensure(is_ignored, || {
            format!(
                "{} reacts to {sent:?} from {from} with {:?}",
                config.id, probe.fx
            )
        })?;
    }
    Ok(())
}

fn impossible<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
) -> Vec<(NodeId, Message<S::Command>)> {
    let mut others = raft.members().all().into_iter();
    let Some(peer) = others.find(|member| *member != config.id) else {
        return Vec::new();
    };
    let (term, last) = (raft.term(), raft.log().last());
    let later = term.next();
    let append = |term, prev, of| Message::Append {
        term,
        prev,
        entries: vec![Entry {
            term: of,
            payload: Payload::Noop,
        }],
        commit: Index(0),
        round: 0,
    };
    let install = |term, of: Term, index| Message::Install {
        term,
        part: Box::new(Part {
            at: Position { term: of, index },
            number: 0,
            last: false,
            data: Default::default(),
        }),
    };
    let beyond = last.index.next();
    let mut all = vec![
        (peer, append(term, last, later)),
        (peer, install(term, later, beyond)),
        (config.id, append(term, last, term)),
        (config.id, install(term, term, beyond)),
    ];
    match raft.role() {
        Role::Leader(leader) => {
            let appended = |matched, round| Message::Appended {
                term,
                matched,
                round,
            };
            let number = leader.lease().asked + 1;
            all.extend([
                (peer, append(term, last, term)),
                (peer, install(term, term, beyond)),
                (peer, appended(beyond, 0)),
                (peer, appended(last.index, leader.round() + 1)),
                (peer, Message::Promised { term, number }),
                (peer, Message::Lease { term, number }),
            ]);
        }
        _ if raft.commit() > raft.log().base().index => {
            let prev = raft.log().position(raft.commit().previous());
            all.push((peer, append(later, prev, later)));
            all.push((peer, install(later, later, raft.commit())));
        }
        _ => {}
    }
    all
}
