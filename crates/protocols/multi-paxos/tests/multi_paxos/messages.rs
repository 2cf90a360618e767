//! Messages and records survive their encoding, and damaged ones make no member panic.

use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use quorate_multi_paxos::{Durable, Message, MultiPaxos, Record, Timer};
use quorate_replicated::{
    Command, Config, Index, Output, SessionId, Snapshot, SnapshotFormat, StateMachine,
};
use quorate_wire::Wire;
use std::collections::{HashSet, VecDeque};
use std::mem::discriminant;
use std::sync::LazyLock;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Nothing;

impl StateMachine for Nothing {
    type Command = u64;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, _: &u64) {}

    fn query(&self, (): &()) {}

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |_, _| (),
            load: |_| Some(Nothing),
            save_response: |(), _| (),
            load_response: |_| Some(()),
        })
    }
}

type Member = MultiPaxos<Nothing>;

/// A run of three members with instant disks.
#[derive(Default)]
struct Recorded {
    /// Each message with its sender, and its receiver as it was before.
    deliveries: Vec<(NodeId, Message<u64>, NodeId, Member)>,
    records: Vec<Record<u64>>,
}

fn config(id: NodeId) -> Config<Nothing> {
    Config::new(id, (1..=3).map(NodeId), Nothing)
}

/// `n1` leads and takes a snapshot without `n3`, which then catches up, and `n2` takes over without `n1`.
static RUN: LazyLock<Recorded> = LazyLock::new(|| {
    let start = |id| {
        Member::start(
            &config(NodeId(id)),
            &Durable::default(),
            &mut Effects::new(),
        )
    };
    let (mut members, mut run) = ([1, 2, 3].map(start), Recorded::default());
    let (timeout, command) = (Event::<Member>::Timeout, Event::<Member>::Command);
    let write = |sequence| {
        let (session, command) = (SessionId(1), 7);
        Event::Command(Command::Write {
            session,
            sequence,
            command,
        })
    };
    let script = [
        (1, timeout(Timer::Election), 3),
        (1, command(Command::Open { nonce: 9 }), 3),
        (1, write(1), 3),
        (1, timeout(Timer::Propose), 3),
        (1, command(Command::Snapshot), 3),
        (1, timeout(Timer::Heartbeat), 0),
        (1, write(2), 0),
        (1, timeout(Timer::Propose), 0),
        (3, timeout(Timer::Election), 1),
        (2, timeout(Timer::Election), 1),
        (2, timeout(Timer::Election), 1),
        (1, timeout(Timer::Heartbeat), 0),
    ];
    for (id, event, absent) in script {
        let mut events = VecDeque::from([(NodeId(id), event)]);
        while let Some((id, event)) = events.pop_front() {
            let (member, mut fx) = (&mut members[id.0 as usize - 1], Effects::new());
            if let Event::Receive { from, message } = &event {
                run.deliveries
                    .push((*from, message.clone(), id, member.clone()));
            }
            member.step(&config(id), event, &mut fx);
            run.records.extend_from_slice(fx.records());
            for promise in fx.immediate().iter().chain(fx.promises()).cloned() {
                match promise {
                    Promise::Send { to, message } if to.0 != absent => {
                        events.push_back((to, Event::Receive { from: id, message }));
                    }
                    Promise::Output(Output::Copied { at, state }) => {
                        let snapshot = Snapshot {
                            at,
                            parts: state.0.save(8),
                        };
                        let parts = snapshot.all_parts().map(Box::new);
                        events.extend(parts.map(|part| (id, command(Command::Save(part)))));
                    }
                    _ => {}
                }
            }
        }
    }
    run
});

fn encoded(value: &impl Wire) -> BytesMut {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes);
    bytes
}

/// Asserts that `values` are of so many kinds, and that each is decoded unchanged.
fn assert_round_trips<'a, T: Wire + PartialEq + std::fmt::Debug + 'a>(
    values: impl IntoIterator<Item = &'a T>,
    kinds: usize,
) {
    let mut seen = HashSet::new();
    for value in values {
        assert_eq!(T::decode(encoded(value).freeze()).as_ref(), Ok(value));
        seen.insert(discriminant(value));
    }
    assert_eq!(seen.len(), kinds);
}

#[test]
fn every_kind_is_decoded_unchanged() {
    use Timer::{Election, Execute, Heartbeat, Propose, Quorum};
    assert_round_trips(RUN.deliveries.iter().map(|(_, message, ..)| message), 9);
    assert_round_trips(&RUN.records, 5);
    assert_round_trips(&[Election, Heartbeat, Quorum, Propose, Execute], 5);
    assert!(Message::<u64>::decode(Bytes::new()).is_err());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn a_damaged_message_causes_no_panic(
        (sender, message, id, mut member) in prop::sample::select(&RUN.deliveries[..]),
        edits in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![0..8_u8, any::<u8>()]), 1..3),
    ) {
        let mut bytes = encoded(&message);
        for (place, byte) in edits {
            *place.get_mut(&mut bytes) = byte;
        }
        let _ = Record::<u64>::decode(bytes.clone().freeze());
        if let Ok(message) = Message::decode(bytes.freeze()) {
            let timeouts = [Timer::Heartbeat, Timer::Propose, Timer::Election].map(Event::Timeout);
            for event in std::iter::once(Event::Receive { from: sender, message }).chain(timeouts) {
                member.step(&config(id), event, &mut Effects::new());
            }
        }
    }
}
