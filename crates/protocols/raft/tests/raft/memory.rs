//! Tests that a node frees the entries that a snapshot has replaced.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_raft::{
    Command, Config, Durable, Entry, Index, Message, Payload, Raft, SessionId, Snapshot,
    SnapshotFormat, StateMachine, Term, Timer,
};
use std::sync::Arc;

/// A state machine without state, whose commands count their copies.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counted;

impl StateMachine for Counted {
    type Command = Arc<()>;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, _: &Arc<()>) {}

    fn query(&self, (): &()) {}

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |_, _| {},
            load: |_| Some(Counted),
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

fn step(raft: &mut Raft<Counted>, config: &Config<Counted>, event: Event<Raft<Counted>>) {
    raft.step(config, event, &mut Effects::new());
}

#[test]
fn compacted_entries_are_freed_in_later_steps() {
    let (term, command) = (Term(1), Arc::new(()));
    let entry = |sequence| Entry {
        term,
        payload: Payload::Write {
            session: SessionId(1),
            sequence,
            command: Arc::clone(&command),
        },
    };
    let config = Config::new(NodeId(1), [1, 2].map(NodeId), Counted);
    let mut raft = Raft::start(&config, &Durable::default(), &mut Effects::new());
    let (from, commit) = (NodeId(2), Index(10_000));
    let message = Message::Append {
        term,
        prev: Default::default(),
        entries: (1..=commit.0).map(entry).collect(),
        commit,
        round: 0,
    };
    step(&mut raft, &config, Event::Receive { from, message });
    step(&mut raft, &config, Event::Command(Command::Snapshot));
    let (at, parts) = (raft.log().last(), raft.replicated().save(1024));
    for part in (Snapshot { at, parts }).all_parts() {
        step(
            &mut raft,
            &config,
            Event::Command(Command::Save(Box::new(part))),
        );
    }
    assert_eq!(raft.log().base(), at);
    assert!(Arc::strong_count(&command) > 1, "not all in one step");

    for _ in 0..100 {
        step(&mut raft, &config, Event::Timeout(Timer::Replicate));
    }
    assert_eq!(Arc::strong_count(&command), 1);
}
