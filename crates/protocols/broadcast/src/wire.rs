//! The encoding and decoding of messages, records, timers and commands.
//!
//! Input from a peer or a disk is validated once, here. A vector clock must list each member at most once, with counts
//! in range. A batch must have at least one payload, sequence numbers in range, and payload sizes that add up to the
//! length of its data. Payloads use the application's own encoding, and are decoded from slices of the received bytes.

use crate::{Batch, Clock, Command, Message, Record, Timer};
use bytes::{Bytes, BytesMut};
use quorate_machine::NodeId;
use quorate_wire::protobuf::{encode, missing, read, write};
use quorate_wire::{Malformed, Wire};
use std::sync::Arc;

mod format;

use format::message::Kind;

fn encode_clock(clock: &Clock) -> format::Clock {
    let (members, counts) = clock
        .iter()
        .map(|(member, count)| (member.0, count))
        .unzip();
    format::Clock { members, counts }
}

/// An absent clock is decoded as an empty one, because protobuf may omit an empty field.
fn decode_clock(clock: Option<format::Clock>) -> Result<Clock, Malformed> {
    let format::Clock { members, counts } = clock.unwrap_or_default();
    if members.len() != counts.len() {
        return Err(Malformed::new(
            "a vector clock has different numbers of members and counts",
        ));
    }
    let entries = members.into_iter().map(NodeId).zip(counts);
    Clock::from_entries(entries).map_err(|invalid| Malformed::new(invalid.to_string()))
}

fn encode_batch<P: Wire>(batch: &Batch<P>) -> format::Batch {
    let (sizes, payloads) = encode_payloads(&batch.payloads);
    format::Batch {
        sender: batch.sender.0,
        first: batch.first,
        after: Some(encode_clock(&batch.after)),
        sizes,
        payloads,
    }
}

fn encode_payloads<P: Wire>(payloads: &[P]) -> (Vec<u32>, Bytes) {
    let mut bytes = BytesMut::new();
    let mut sizes = Vec::with_capacity(payloads.len());
    for payload in payloads {
        let before = bytes.len();
        payload.encode(&mut bytes);
        // The size fits into a `u32`, because the limit on the size of a batch keeps a payload far below 4 GiB.
        sizes.push(u32::try_from(bytes.len() - before).unwrap_or(u32::MAX));
    }
    (sizes, bytes.freeze())
}

fn decode_payloads<P: Wire>(sizes: &[u32], mut bytes: Bytes) -> Result<Vec<P>, Malformed> {
    let total: u64 = sizes.iter().map(|size| u64::from(*size)).sum();
    if total != bytes.len() as u64 {
        return Err(Malformed::new(
            "payload sizes do not add up to the length of the data",
        ));
    }
    let payloads = sizes
        .iter()
        .map(|size| P::decode(bytes.split_to(*size as usize)));
    payloads.collect()
}

fn decode_batch<P: Wire>(batch: format::Batch) -> Result<Arc<Batch<P>>, Malformed> {
    let payloads: Vec<P> = decode_payloads(&batch.sizes, batch.payloads)?;
    let batch = Batch {
        sender: NodeId(batch.sender),
        first: batch.first,
        after: decode_clock(batch.after)?,
        payloads: payloads.into(),
    };
    match batch.last() {
        Some(_) => Ok(Arc::new(batch)),
        None => Err(Malformed::new(
            "a batch is empty, or its message numbers are out of range",
        )),
    }
}

fn decode_batches<P: Wire>(batches: Vec<format::Batch>) -> Result<Vec<Arc<Batch<P>>>, Malformed> {
    batches.into_iter().map(decode_batch).collect()
}

impl<P: Wire> Wire for Message<P> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Message::Update { holds, news } => Kind::Update(format::Update {
                holds: Some(encode_clock(holds)),
                news: news.as_deref().map(encode_batch),
            }),
            Message::Offer { holds } => Kind::Offer(encode_clock(holds)),
            Message::Ask { holds } => Kind::Ask(encode_clock(holds)),
            Message::Supply { holds, batches } => Kind::Supply(format::Supply {
                holds: Some(encode_clock(holds)),
                batches: batches.iter().map(|batch| encode_batch(batch)).collect(),
            }),
        };
        write(&format::Message { kind: Some(kind) }, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let message: format::Message = read(bytes)?;
        Ok(
            match message.kind.ok_or_else(|| missing("a message's kind"))? {
                Kind::Update(format::Update { holds, news }) => Message::Update {
                    holds: decode_clock(holds)?,
                    news: news.map(decode_batch).transpose()?,
                },
                Kind::Offer(holds) => Message::Offer {
                    holds: decode_clock(Some(holds))?,
                },
                Kind::Ask(holds) => Message::Ask {
                    holds: decode_clock(Some(holds))?,
                },
                Kind::Supply(format::Supply { holds, batches }) => Message::Supply {
                    holds: decode_clock(holds)?,
                    batches: decode_batches(batches)?,
                },
            },
        )
    }
}

fn encode_causes((sender, clock): &(NodeId, Clock)) -> format::Causes {
    format::Causes {
        sender: sender.0,
        clock: Some(encode_clock(clock)),
    }
}

impl<P: Wire> Wire for Record<P> {
    const READ_BACK: bool = P::READ_BACK;

    fn encode(&self, out: &mut BytesMut) {
        let record = format::Record {
            batches: self
                .batches
                .iter()
                .map(|batch| encode_batch(batch))
                .collect(),
            floor: Some(encode_clock(&self.floor)),
            consumed: self.consumed,
            causes: self.causes.iter().map(encode_causes).collect(),
            lost: (!self.lost.is_empty()).then(|| encode_clock(&self.lost)),
        };
        write(&record, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let record: format::Record = read(bytes)?;
        let causes = record.causes.into_iter().map(|causes| {
            let clock = decode_clock(causes.clock)?;
            Ok((NodeId(causes.sender), clock))
        });
        Ok(Record {
            batches: decode_batches(record.batches)?,
            floor: decode_clock(record.floor)?,
            consumed: record.consumed,
            causes: causes.collect::<Result<_, _>>()?,
            lost: decode_clock(record.lost)?,
        })
    }
}

/// A timer is encoded as one byte.
impl Wire for Timer {
    fn encode(&self, out: &mut BytesMut) {
        let byte = match self {
            Timer::Flush => 0,
            Timer::Repair => 1,
        };
        out.extend_from_slice(&[byte]);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Ok(match &bytes[..] {
            [0] => Timer::Flush,
            [1] => Timer::Repair,
            _ => return Err(Malformed::new("unknown causal broadcast timer")),
        })
    }
}

/// Commands are encoded only for event logs. `Broadcast` is encoded as its id, the number of payloads, and then the
/// length and bytes of each payload. `Consumed` is encoded as only its position. There is no tag: the decoder recognises
/// `Consumed` because it has exactly 8 bytes.
impl<P: Wire> Wire for Command<P> {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Command::Consumed { position } => out.extend_from_slice(&position.to_le_bytes()),
            Command::Broadcast { id, payloads } => {
                out.extend_from_slice(&id.to_le_bytes());
                out.extend_from_slice(&(payloads.len() as u64).to_le_bytes());
                for payload in payloads {
                    let payload = encode(payload);
                    out.extend_from_slice(&(payload.len() as u64).to_le_bytes());
                    out.extend_from_slice(&payload);
                }
            }
        }
    }

    fn decode(mut bytes: Bytes) -> Result<Self, Malformed> {
        let first = number(&mut bytes)?;
        if bytes.is_empty() {
            return Ok(Command::Consumed { position: first });
        }
        let mut payloads = Vec::new();
        for _ in 0..number(&mut bytes)? {
            let size = number(&mut bytes)?;
            let size = usize::try_from(size)
                .ok()
                .filter(|size| *size <= bytes.len());
            let size = size.ok_or_else(truncated)?;
            payloads.push(P::decode(bytes.split_to(size))?);
        }
        match bytes.len() {
            0 => Ok(Command::Broadcast {
                id: first,
                payloads,
            }),
            _ => Err(Malformed::new("trailing bytes after a command")),
        }
    }
}

fn truncated() -> Malformed {
    Malformed::new("truncated command")
}

fn number(bytes: &mut Bytes) -> Result<u64, Malformed> {
    let (number, _) = bytes.split_first_chunk::<8>().ok_or_else(truncated)?;
    let number = u64::from_le_bytes(*number);
    *bytes = bytes.slice(8..);
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn clocks() -> impl Strategy<Value = Clock> {
        let counts = proptest::collection::btree_map(any::<u32>(), 1..u64::MAX / 2, 0..5);
        counts.prop_map(|counts| {
            let entries = counts
                .into_iter()
                .map(|(member, count)| (NodeId(member), count));
            Clock::from_entries(entries).unwrap_or_default()
        })
    }

    fn payloads() -> impl Strategy<Value = Vec<Bytes>> {
        let payload = any::<Vec<u8>>().prop_map(Bytes::from);
        proptest::collection::vec(payload, 1..6)
    }

    fn batches() -> impl Strategy<Value = Arc<Batch<Bytes>>> {
        (any::<u32>(), 1..u64::MAX / 4, clocks(), payloads()).prop_map(
            |(sender, first, after, payloads)| {
                Arc::new(Batch {
                    sender: NodeId(sender),
                    first,
                    after,
                    payloads: payloads.into(),
                })
            },
        )
    }

    fn messages() -> impl Strategy<Value = Message<Bytes>> {
        prop_oneof![
            (clocks(), proptest::option::of(batches()))
                .prop_map(|(holds, news)| Message::Update { holds, news }),
            clocks().prop_map(|holds| Message::Offer { holds }),
            clocks().prop_map(|holds| Message::Ask { holds }),
            (clocks(), proptest::collection::vec(batches(), 0..4))
                .prop_map(|(holds, batches)| Message::Supply { holds, batches }),
        ]
    }

    proptest! {
        #[test]
        fn messages_round_trip(message in messages()) {
            prop_assert_eq!(Message::decode(encode(&message)), Ok(message));
        }

        #[test]
        fn records_round_trip(
            batches in proptest::collection::vec(batches(), 0..4),
            floor in clocks(),
            consumed: u64,
            causes in proptest::collection::vec((any::<u32>().prop_map(NodeId), clocks()), 0..3),
        ) {
            let lost = floor.clone();
            let record = Record { batches, floor, consumed, causes, lost };
            prop_assert_eq!(Record::decode(encode(&record)), Ok(record));
        }

        #[test]
        fn commands_round_trip(id: u64, payloads in payloads(), position: u64) {
            let broadcast = Command::Broadcast { id, payloads };
            prop_assert_eq!(Command::decode(encode(&broadcast)), Ok(broadcast));
            let consumed = Command::<Bytes>::Consumed { position };
            prop_assert_eq!(Command::decode(encode(&consumed)), Ok(consumed));
        }

        #[test]
        fn decoding_arbitrary_bytes_does_not_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = Message::<Bytes>::decode(bytes.clone());
            let _ = Record::<Bytes>::decode(bytes.clone());
            let _ = Command::<Bytes>::decode(bytes.clone());
            let _ = Timer::decode(bytes);
        }

        /// Decodes a valid message after truncating it, and after changing one of its bytes.
        #[test]
        fn decoding_a_damaged_message_does_not_panic(message in messages(), at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(&message).to_vec();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                let _ = Message::<Bytes>::decode(Bytes::copy_from_slice(&bytes[..at]));
                bytes[at] = byte;
                let _ = Message::<Bytes>::decode(bytes.into());
            }
        }
    }

    #[test]
    fn timers_round_trip() {
        for timer in [Timer::Flush, Timer::Repair] {
            assert_eq!(Timer::decode(encode(&timer)), Ok(timer));
        }
    }

    /// Applies `change` to a valid encoded batch and decodes it. Returns the error message if decoding fails, and `taken:
    /// <batch>` otherwise.
    fn decode_with(change: impl FnOnce(&mut format::Batch)) -> String {
        let mut batch = format::Batch {
            sender: 1,
            first: 1,
            after: None,
            sizes: vec![1, 2],
            payloads: Bytes::from_static(b"abc"),
        };
        change(&mut batch);
        let refused = decode_batch::<Bytes>(batch);
        refused.map_or_else(
            |error| error.to_string(),
            |batch| format!("taken: {batch:?}"),
        )
    }

    #[test]
    fn invalid_batches_are_rejected() {
        assert!(decode_with(|_| ()).starts_with("taken"));
        let length = "does not parse: payload sizes do not add up to the length of the data";
        assert_eq!(decode_with(|batch| batch.sizes = vec![1, 3]), length);
        assert_eq!(decode_with(|batch| batch.sizes = vec![u32::MAX; 4]), length);
        let numbers = "does not parse: a batch is empty, or its message numbers are out of range";
        assert_eq!(decode_with(|batch| batch.first = 0), numbers);
        assert_eq!(decode_with(|batch| batch.first = u64::MAX), numbers);
        let none = |batch: &mut format::Batch| {
            batch.sizes.clear();
            batch.payloads.clear();
        };
        assert_eq!(decode_with(none), numbers);
        let uneven = |batch: &mut format::Batch| {
            let (members, counts) = (vec![1, 2], vec![1]);
            batch.after = Some(format::Clock { members, counts });
        };
        assert_eq!(
            decode_with(uneven),
            "does not parse: a vector clock has different numbers of members and counts"
        );
    }
}
