//! Tests that messages and records round-trip, and that the hand-written encoder and decoder agree with prost.

use super::*;
use crate::{Members, Part, Payload, SessionId};
use proptest::prelude::*;
use quorate_replicated::wire::{decode_entries, encode_entries};
use quorate_wire::protobuf::encode;
use std::sync::Arc;

/// Generates numbers of every varint length. Zero is generated often, because it is a special case: protobuf omits a
/// field whose value is zero.
fn numbers() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..80_u32).prop_map(|(number, shift)| number.checked_shr(shift).unwrap_or(0))
}

fn positions() -> impl Strategy<Value = Position> {
    (any::<u64>(), any::<u64>()).prop_map(|(term, index)| Position {
        term: Term(term),
        index: Index(index),
    })
}

fn members() -> impl Strategy<Value = Members> {
    let list = |least| {
        let members = proptest::collection::btree_set(any::<u32>().prop_map(NodeId), least..4);
        members.prop_map(|members| members.into_iter().collect())
    };
    let lists = (list(1), list(0), list(0), any::<Vec<u8>>());
    lists.prop_map(|(voters, outgoing, next, context)| Members {
        voters,
        outgoing,
        next,
        context: context.into(),
    })
}

fn entries() -> impl Strategy<Value = Vec<Entry<Bytes>>> {
    let lengths = prop_oneof![0..2_usize, 0..300_usize];
    let command = lengths.prop_flat_map(|length| proptest::collection::vec(any::<u8>(), length));
    let payload = prop_oneof![
        Just(Payload::Noop),
        (any::<u64>(), any::<u32>()).prop_map(|(nonce, limit)| Payload::Open { nonce, limit }),
        (numbers(), numbers(), command).prop_map(|(session, sequence, command)| {
            Payload::Write {
                session: SessionId(session),
                sequence,
                command: command.into(),
            }
        }),
        members().prop_map(|members| Payload::Members(Arc::new(members))),
    ];
    let entry = (numbers(), payload).prop_map(|(term, payload)| Entry {
        term: Term(term),
        payload,
    });
    proptest::collection::vec(entry, 0..8)
}

fn parts() -> impl Strategy<Value = Box<Part>> {
    let part = (positions(), any::<u64>(), any::<bool>(), any::<Vec<u8>>());
    part.prop_map(|(at, number, last, data)| {
        let data = data.into();
        Box::new(Part {
            at,
            number,
            last,
            data,
        })
    })
}

fn messages() -> impl Strategy<Value = Message<Bytes>> {
    let term = || any::<u64>().prop_map(Term);
    let index = || any::<u64>().prop_map(Index);
    prop_oneof![
        (term(), positions()).prop_map(|(term, last)| Message::RequestPreVote { term, last }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::PreVoted { term, granted }),
        (term(), positions()).prop_map(|(term, last)| Message::RequestVote { term, last }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::Voted { term, granted }),
        (term(), positions(), entries(), index(), any::<u64>()).prop_map(
            |(term, prev, entries, commit, round)| Message::Append {
                term,
                prev,
                entries,
                commit,
                round
            }
        ),
        (term(), index(), any::<u64>()).prop_map(|(term, matched, round)| {
            Message::Appended {
                term,
                matched,
                round,
            }
        }),
        (term(), index(), positions(), any::<u64>()).prop_map(|(term, refused, hint, round)| {
            Message::Conflicted {
                term,
                refused,
                hint,
                round,
            }
        }),
        (term(), parts()).prop_map(|(term, part)| Message::Install { term, part }),
        (term(), positions(), any::<u64>()).prop_map(|(term, at, next)| Message::Installing {
            term,
            at,
            next
        }),
        (term(), any::<u32>()).prop_map(|(term, to)| Message::HandOver {
            term,
            to: NodeId(to)
        }),
        (term(), any::<u64>()).prop_map(|(term, number)| Message::Lease { term, number }),
        (term(), any::<u64>()).prop_map(|(term, number)| Message::Promised { term, number }),
    ]
}

proptest! {
    #[test]
    fn messages_round_trip(message in messages()) {
        prop_assert_eq!(Message::decode(encode(&message)), Ok(message));
    }

    #[test]
    fn entries_that_are_written_in_place_have_the_bytes_that_prost_writes(
        term in numbers(), prev in positions(), entries in entries(), commit in numbers(), round in numbers(),
    ) {
        let wired = encode_entries(&entries);
        let mut expected = BytesMut::new();
        let append = format::Append { term, prev: Some(prev.into()), entries: wired.clone(), commit, round };
        write(&format::Message { kind: Some(Kind::Append(append.encode_to_vec().into())) }, &mut expected);
        let (term, after) = (Term(term), Index(commit));
        let message = Message::Append { term, prev, entries: entries.clone(), commit: after, round };
        prop_assert_eq!(encode(&message), expected.split());

        let splice = format::Splice { after: commit, entries: wired };
        write(&format::Record { kind: Some(RecordKind::Append(splice.encode_to_vec().into())) }, &mut expected);
        prop_assert_eq!(encode(&Record::Append { after, entries }), expected);
    }

    /// The hand-written decoder must agree with prost on unusual input: an AppendEntries request with one byte changed,
    /// with its end cut off, or with all its fields repeated.
    #[test]
    fn an_append_is_read_as_prost_reads_it(entries in entries(), prev in positions(), byte: u8, cut in 0..16_usize) {
        let entries = encode_entries(&entries[..entries.len().min(2)]);
        let bytes = format::Append { term: 1, prev: Some(prev.into()), entries, commit: 2, round: 3 }.encode_to_vec();
        let mut inputs = vec![bytes.repeat(2), bytes[..bytes.len().saturating_sub(cut)].to_vec()];
        for at in 0..bytes.len().min(70) {
            for byte in [byte, bytes[at].wrapping_add(1), bytes[at] ^ 0x80] {
                inputs.push([&bytes[..at], &[byte], &bytes[at + 1..]].concat());
            }
        }
        for input in inputs.into_iter().map(Bytes::from) {
            let expected = read(input.clone()).and_then(|mut append: format::Append| {
                let entries = decode_entries::<Bytes>(std::mem::take(&mut append.entries))?;
                Ok((append, entries))
            });
            prop_assert_eq!(read_with_entries(3, &input).ok(), expected.ok());
        }
    }

    /// `encode_from` must produce the same bytes as `encode`, although it may copy entries from an already encoded
    /// message or record. The test offers it identical entries, another range of the same log, and conflicting entries
    /// to copy from.
    ///
    /// In half of the cases, all entries have the same term. These cases can expose a copy from the wrong offset, which
    /// the encoder's comparison of terms might otherwise prevent.
    #[test]
    fn copied_entries_have_the_bytes_of_encoded_ones(
        halves in [entries(), entries()], only_term in proptest::option::of(numbers()), ends in [0..4_usize, 0..4, 0..4],
    ) {
        let mut log = halves.concat();
        if let Some(term) = only_term {
            log.iter_mut().for_each(|it| it.term = Term(term));
        }
        let other_log = Vec::from_iter(log.iter().map(|it| Entry { term: Term(it.term.0 ^ 1), payload: Payload::Noop }));
        let append = |log: &[Entry<Bytes>], skipped: usize, cut: usize| {
            let entries = log.get(skipped..log.len().saturating_sub(cut)).unwrap_or_default().to_vec();
            let prev = Position { term: Term(1), index: Index(100 + skipped as u64) };
            let record = Record::Append { after: prev.index, entries: entries.clone() };
            (record, Message::Append { term: Term(2), prev, entries, commit: Index(3), round: 4 })
        };
        let (record, message) = append(&log, ends[0], ends[1]);
        for source_log in [&log, &other_log] {
            for skipped in 0..4 {
                let (source_record, source_message) = append(source_log, skipped, ends[2]);
                let mut copied = BytesMut::new();
                record.encode_from(&encode(&source_message), &mut copied);
                prop_assert_eq!(copied.split(), encode(&record));
                message.encode_from(&encode(&source_record), &mut copied);
                prop_assert_eq!(copied, encode(&message));
            }
        }
    }

    #[test]
    fn only_an_append_of_the_same_entries_repeats_another(one in messages(), other in messages()) {
        prop_assert_eq!(one.repeats(&one), matches!(one, Message::Append { .. }));
        prop_assert!(!one.repeats(&other) || one == other);
        if let Message::Append { term, prev, entries, commit, round } = one.clone() {
            let longer = [entries.clone(), vec![Entry { term, payload: Payload::Noop }]].concat();
            let later = Position { index: Index(prev.index.0 ^ 1), ..prev };
            for (prev, entries) in [(prev, longer), (later, entries)] {
                let changed = Message::Append { term, prev, entries, commit, round };
                prop_assert!(!changed.repeats(&one));
            }
        }
    }

    #[test]
    fn records_round_trip(after: u64, entries in entries(), term: u64, vote: Option<u32>) {
        let append = Record::Append { after: Index(after), entries };
        prop_assert_eq!(Record::decode(encode(&append)), Ok(append));
        let vote = Record::<Bytes>::Vote { term: Term(term), vote: vote.map(NodeId) };
        prop_assert_eq!(Record::decode(encode(&vote)), Ok(vote));
    }

    #[test]
    fn snapshot_records_round_trip(
        at in positions(), part in parts(), own: bool, term: u64, vote: Option<u32>,
    ) {
        let (term, vote) = (Term(term), vote.map(NodeId));
        let begun = Record::<Bytes>::SnapshotBegun { at, own, term, vote };
        for record in [begun, Record::SnapshotPart(part), Record::SnapshotComplete] {
            prop_assert_eq!(Record::decode(encode(&record)), Ok(record));
        }
    }

    #[test]
    fn no_bytes_panic(bytes: Vec<u8>) {
        let bytes = Bytes::from(bytes);
        let _ = Message::<Bytes>::decode(bytes.clone());
        let _ = Record::<Bytes>::decode(bytes.clone());
        let _ = Timer::decode(bytes);
    }

    /// Decoding must not panic on a valid message that has one byte changed, or its end cut off.
    #[test]
    fn no_damaged_message_panics(message in messages(), at: prop::sample::Index, byte: u8) {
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
fn a_message_without_its_position_is_malformed() {
    let kind = Kind::RequestVote(format::RequestVote {
        term: 1,
        last: None,
    });
    let mut bytes = BytesMut::new();
    write(&format::Message { kind: Some(kind) }, &mut bytes);
    let refused = Message::<Bytes>::decode(bytes.freeze()).unwrap_err();
    assert_eq!(refused.to_string(), "does not parse: a position is missing");
}

#[test]
fn the_commands_of_a_batch_are_encoded_once() {
    /// A command that panics when it is encoded. The test passes only if `encode_from` copies the command's bytes.
    struct Decoded;

    impl Wire for Decoded {
        fn encode(&self, _: &mut BytesMut) {
            panic!("encoded again");
        }

        fn decode(_: Bytes) -> Result<Self, Malformed> {
            Ok(Decoded)
        }
    }

    let entry = |sequence| Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1),
            sequence,
            command: Bytes::from_static(b"command"),
        },
    };
    let (after, entries) = (Index(7), Vec::from_iter((0..COPIED_MIN as u64).map(entry)));
    let prev = Position {
        term: Term(1),
        index: after,
    };
    let record = encode(&Record::Append {
        after,
        entries: entries.clone(),
    });
    let message = encode(&Message::Append {
        term: Term(1),
        prev,
        entries,
        commit: after,
        round: 0,
    });
    let mut copied = BytesMut::new();
    Record::<Decoded>::decode(record.clone())
        .unwrap()
        .encode_from(&message, &mut copied);
    assert_eq!(copied.split(), record);
    Message::<Decoded>::decode(message.clone())
        .unwrap()
        .encode_from(&record, &mut copied);
    assert_eq!(copied, message);
}
