//! Bytes and messages that no correct peer or client sends.

use super::*;
use crate::wire::Codec;
use crate::{Actor, Content, DeleteScope, Delta, Dot, Exported, HybridTime, Item, Part, Version};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_clocks::COUNT_MAX;
use std::fmt::Debug;

fn dot() -> impl Strategy<Value = Dot> {
    let count = prop_oneof![8 => 0..4u64, 1 => Just(COUNT_MAX)];
    (1..=3u32, count).prop_map(|(node, count)| Dot {
        process: Actor::new(NodeId(node), 0),
        count,
    })
}

fn token() -> impl Strategy<Value = Token> {
    vec(dot(), 0..4).prop_map(|dots| {
        let mut token = Token::default();
        dots.into_iter().for_each(|dot| token.insert(dot));
        token
    })
}

fn item() -> impl Strategy<Value = Item> {
    let content = prop_oneof![
        Just(Content::Value(bytes("v"))),
        Just(Content::Tombstone(DeleteScope::Older)),
    ];
    let time = prop_oneof![0..3u64, Just(u64::MAX)].prop_map(HybridTime::from_bits);
    ("[ab]", dot(), time, content, vec(dot(), 0..2)).prop_map(
        |(key, dot, time, content, siblings)| {
            Item::new(key.into(), Version::new(dot, time, content), siblings)
        },
    )
}

fn delta() -> impl Strategy<Value = Delta> {
    (token(), token(), token()).prop_map(|(base, vector, purged)| Delta::new(base, vector, purged))
}

/// Most parts are repaired far enough to pass the validation, so that they reach the merge.
fn part() -> impl Strategy<Value = Part> {
    let flags = (prop::bool::weighted(0.7), prop::bool::weighted(0.8));
    let after = option::weighted(0.2, dot());
    (delta(), after, vec(item(), 0..3), flags).prop_map(
        |(mut delta, after, mut items, (is_last, is_repaired))| {
            if is_repaired {
                delta.vector.merge(&delta.purged);
                items.sort_by_key(|item| item.version.dot);
                for item in &items {
                    delta.vector.insert(item.version.dot);
                }
            }
            Part::new(delta, after, items, is_last)
        },
    )
}

fn message() -> impl Strategy<Value = Message> {
    let resume = option::of((delta(), dot()).prop_map(Box::new));
    prop_oneof![
        1 => token().prop_map(Message::Digest),
        1 => token().prop_map(Message::Ack),
        1 => (token(), resume).prop_map(|(vector, resume)| Message::Pull { vector, resume }),
        4 => part().prop_map(Message::Part),
    ]
}

/// Decodes `bytes`, and checks that a decoded value survives its own encoding.
fn decode<T: Codec + PartialEq + Debug>(bytes: &[u8]) {
    if let Ok(value) = from_slice::<T>(bytes) {
        assert_eq!(from_slice(&to_vec(&value)), Ok(value));
    }
}

fn decode_as_everything(bytes: &[u8]) {
    decode::<Message>(bytes);
    decode::<Record>(bytes);
    decode::<Command>(bytes);
    decode::<Timer>(bytes);
    decode::<Token>(bytes);
    decode::<Exported>(bytes);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn arbitrary_messages_leave_a_replica_well_formed_and_recoverable(
        messages in vec((0..=4u32, message()), 1..12),
    ) {
        let mut net = Network::with(3, |config| config.part_bytes = 1);
        for (from, message) in messages {
            net.put(1, "a", "own", 0);
            net.step(1, Event::Receive { from: NodeId(from), message });
            net.fire(1, Timer::Round);
            net.fire(1, Timer::Push);
            prop_assert!(invariants::is_well_formed(net.machine(1).store().data()));
        }
        net.put(1, "a", "last", 0);
        net.restart(1);
        prop_assert_eq!(net.read(1, &LWW, "a"), ["last"]);
    }

    #[test]
    fn random_bytes_are_decoded_or_refused(bytes in vec(prop_oneof![3 => 0..9u8, 1 => any::<u8>()], 0..40)) {
        decode_as_everything(&bytes);
    }

    #[test]
    fn damaged_messages_are_decoded_or_refused(message in message(), at: prop::sample::Index, byte: u8) {
        let mut bytes = to_vec(&message);
        prop_assert_eq!(from_slice(&bytes), Ok(message));
        let at = at.index(bytes.len());
        prop_assert!(from_slice::<Message>(&bytes[..at]).is_err());
        bytes[at] = byte;
        decode_as_everything(&bytes);
    }

    #[test]
    fn an_accepted_object_is_returned_as_the_same_json(
        json in r#"\{( ?"[a\\" ]{0,3}" ?: ?(1|"[a\\" ]{0,4}"|\[ ?1 ?\]|\{ \}) ?,?){0,2}\}"#,
    ) {
        let parsed = |json: &[u8]| serde_json::from_slice::<serde_json::Value>(json).ok();
        let object = crate::Object::parse(json.as_bytes()).ok();
        let fields = object.map(|object| crate::Fields::default().updated(&object, HybridTime::default()));
        prop_assert_eq!(fields.and_then(|fields| parsed(&fields.to_json())), parsed(json.as_bytes()));
    }
}

#[test]
fn invalid_tokens_are_refused_with_a_reason() {
    for (bytes, reason) in [
        (vec![1, 1, 0], "ends too early"),
        (vec![1, 1, 0, 1, 0], "bytes follow"),
        (vec![1, 1, 0, 0], "impossible count"),
        (vec![2, 1, 0, 1, 1, 0, 2], "repeats an actor"),
        (vec![0xff; 11], "too large"),
        (vec![0xff, 0xff, 0xff, 0xff, 0x7f], "ends too early"),
        (vec![0; 20_000], "longer than 16 KiB"),
    ] {
        let error = Token::from_bytes(&bytes).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn the_number_of_tracked_strangers_is_limited() {
    let mut net = Network::new(2);
    for from in 100..1000 {
        let (from, message) = (NodeId(from), Message::Ack(Token::default()));
        net.step(1, Event::Receive { from, message });
    }
    assert_eq!(net.machine(1).peers.states.len(), 65);
    net.put(2, "k", "v", 0);
    net.round();
    assert_eq!(net.agreed(&LWW, "k"), ["v"]);
}

/// Stored logs, backups and tokens must stay readable by later releases.
#[test]
fn the_encoding_is_stable() {
    let mut net = Network::with(1, |config| config.disk_id = 9);
    assert_eq!(net.put(1, "k", "v", 1).to_bytes(), [1, 1, 9, 1]);
    let log = Vec::from_iter(net.replica(1).log.iter().map(to_vec));
    let write = [1, 1, b'k', 1, 9, 1, 0x80, 0x80, 4, 0, 1, b'v', 0];
    assert_eq!(log, [&[0, 1, 9][..], &write]);
    let backup = net.machine(1).store().data().export().next().unwrap();
    assert_eq!(backup.to_bytes(), [1, b'k', 0x80, 0x80, 4, 0, 1, b'v']);
}
