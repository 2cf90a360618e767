//! Probes of `Output::Unreadable`, with data that no node in the checks writes.

use super::Probe;
use quorate_machine::{Event, NodeId};
use quorate_model::ensure;
use quorate_raft::{
    Config, Consensus, Durable, Entry, Index, Log, Message, Output, Payload, Position, Raft,
    Snapshot, StateMachine, Term,
};
use quorate_replicated::versions;
use std::sync::Arc;

pub(crate) const UNREADABLE: &str = "a node reports data that it cannot read";

/// Checks that a new node reports a snapshot that it cannot decode, whether its disk or its leader has it, and an entry
/// that changes to a later version. The node must not acknowledge such a snapshot, or let it replace its log.
pub(crate) fn unreadable<S: StateMachine>(config: &Config<S>) -> Result<(), String> {
    let (from, term, index) = (NodeId(config.id.0 + 1), Term(1), Index(1));
    let at = Position { term, index };
    let parts = vec![[u8::MAX].as_slice().into()];
    let snapshot = Arc::new(Snapshot { at, parts });
    let reports = |probe: &Probe<'_, S>, at| {
        let is_about_state = |output: &&Output<S>| !matches!(output, Output::Became { .. });
        let outputs = Vec::from_iter(probe.outputs().filter(is_about_state));
        ensure(outputs == [&Output::Unreadable { at }], || {
            format!("{} cannot read {at:?}, and outputs {outputs:?}", config.id)
        })
    };
    let receive = |message| {
        let mut probe = Probe::start(config, &Durable::default());
        probe.step(Event::Receive { from, message });
        probe
    };

    let mut disk = Durable {
        term,
        log: Log::starting_after(at),
        ..Durable::default()
    };
    disk.saved.snapshot = Some(Arc::clone(&snapshot));
    reports(&Probe::start(config, &disk), at)?;

    let part = Box::new(snapshot.part(0).expect("the snapshot has one part"));
    let probe = receive(Message::Install { term, part });
    reports(&probe, at)?;
    let mut replies = probe.sent_to(from);
    let is_acknowledged = replies.any(|reply| matches!(reply, Message::Appended { .. }));
    ensure(!is_acknowledged && !probe.raft.log().contains(at), || {
        format!("{} accepts a snapshot that it cannot read", config.id)
    })?;

    let later = S::version() + 1;
    let payload = Payload::Open {
        nonce: versions::nonce(later),
        limit: config.max_sessions,
    };
    let message = Message::Append {
        term,
        prev: Position::default(),
        entries: vec![Entry { term, payload }],
        commit: index,
        round: 0,
    };
    let announced = Raft::<S>::version_in_message(&message);
    let probe = receive(message);
    let stored = probe
        .fx
        .records()
        .iter()
        .map(Raft::<S>::version_in_record)
        .max();
    ensure((announced, stored) == (later, Some(later)), || {
        format!("the message has version {announced} and the records {stored:?}, not {later}")
    })?;
    reports(
        &probe,
        Position {
            term: Term(0),
            index,
        },
    )
}
