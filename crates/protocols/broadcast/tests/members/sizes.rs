//! The encoded sizes of records and messages, which must fit into a message of the transport.

use bytes::Bytes;
use quorate_broadcast::{Batch, Broadcast, Clock, Config, Ledger, Message, Payload};
use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use quorate_wire::protobuf::encode;
use quorate_wire::{Malformed, Wire};
use std::sync::Arc;

/// The transport's default limit.
const MESSAGE_BYTES: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Blob(Bytes);

impl Payload for Blob {
    fn size_bytes(&self) -> usize {
        self.0.len()
    }
}

impl Wire for Blob {
    fn encode(&self, out: &mut bytes::BytesMut) {
        out.extend_from_slice(&self.0);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Ok(Blob(bytes))
    }
}

type Member = Broadcast<Blob>;

fn batch(sender: u32, first: u64, after: &Clock, bytes: usize) -> Arc<Batch<Blob>> {
    Arc::new(Batch {
        sender: NodeId(sender),
        first,
        after: after.clone(),
        payloads: [Blob(vec![0; bytes].into())].into(),
    })
}

fn start(id: u32, ledger: &Ledger<Blob>) -> (Config, Member) {
    let config = Config::new(NodeId(id), (1..=12).map(NodeId));
    let member = Member::start(&config, ledger, &mut Effects::new());
    (config, member)
}

#[test]
fn a_compaction_counts_the_clocks_of_small_batches() {
    let former = (100..200).map(|id| (NodeId(u32::MAX - id), 1 << 62));
    let after = Clock::from_entries(former).unwrap();
    let mut ledger = Ledger::default();
    for first in 1..=2_000 {
        assert!(ledger.take(batch(2, first, &after, 1)));
    }
    let (config, member) = start(1, &ledger);
    let mut replayed = Ledger::default();
    for record in member.compact(&config, None) {
        let bytes = encode(&record).len();
        assert!(bytes <= (1 << 20) + 2_000, "a record has {bytes} bytes");
        Member::apply(&mut replayed, &record);
    }
    assert_eq!(replayed.received(), ledger.received());
}

/// Splits `message` as the driver does.
fn fitting(message: Message<Blob>) -> Vec<Message<Blob>> {
    if encode(&message).len() <= MESSAGE_BYTES {
        return vec![message];
    }
    let halves = Member::split(&message).expect("a long message can be split");
    halves.into_iter().flat_map(fitting).collect()
}

#[test]
fn a_supply_with_a_full_batch_of_many_senders_is_split() {
    let mut ledger = Ledger::default();
    for sender in 3..=12 {
        assert!(ledger.take(batch(sender, 1, &Clock::new(), 1 << 20)));
    }
    let ((config, mut member), mut fx) = (start(1, &ledger), Effects::new());
    let (from, holds) = (NodeId(2), Clock::new());
    let message = Message::Ask { holds };
    member.step(&config, Event::Receive { from, message }, &mut fx);

    let (config, mut peer) = start(2, &Ledger::default());
    for promise in fx.immediate().iter().chain(fx.promises()) {
        if let Promise::Send { message, .. } = promise {
            for message in fitting(message.clone()) {
                let from = NodeId(1);
                peer.step(
                    &config,
                    Event::Receive { from, message },
                    &mut Effects::new(),
                );
            }
        }
    }
    assert_eq!(peer.ledger().received(), ledger.received());

    let (holds, batches) = (Clock::new(), vec![batch(3, 1, &Clock::new(), 1)]);
    assert_eq!(Member::split(&Message::Supply { holds, batches }), None);
}
