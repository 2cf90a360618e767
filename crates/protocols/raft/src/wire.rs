//! Raft's types and their bytes.
//!
//! Input from a peer or a disk is parsed here, once; a field that is missing makes the whole message malformed.
//! Commands are nested as opaque bytes in the application's own encoding, which are slices of the message that was
//! received.

use crate::{Index, Message, Position, Record, Term, Timer};
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use quorate_machine::NodeId;
use quorate_replicated::wire::{
    decode_part, decode_position, encode_part, read_entries, write_entries,
};
use quorate_wire::protobuf::{missing, read, write, write_nested};
use quorate_wire::{Malformed, Wire};

mod format;

use format::message::Kind;
use format::record::Kind as RecordKind;

impl<C: Wire> Wire for Message<C> {
    fn encode(&self, out: &mut BytesMut) {
        let vote = |term: &Term, last: &Position| format::RequestVote {
            term: term.0,
            last: Some((*last).into()),
        };
        let voted = |term: &Term, granted: &bool| format::Voted {
            term: term.0,
            granted: *granted,
        };
        let lease = |term: &Term, number: &u64| format::Lease {
            term: term.0,
            number: *number,
        };
        let kind = match self {
            Message::RequestPreVote { term, last } => Kind::RequestPreVote(vote(term, last)),
            Message::PreVoted { term, granted } => Kind::PreVoted(voted(term, granted)),
            Message::RequestVote { term, last } => Kind::RequestVote(vote(term, last)),
            Message::Voted { term, granted } => Kind::Voted(voted(term, granted)),
            Message::Append {
                term,
                prev,
                entries,
                commit,
                round,
            } => {
                // `Kind::Append`, with its entries written in place.
                let (mut head, mut tail) = <(format::Append, format::Append)>::default();
                (head.term, head.prev) = (term.0, Some((*prev).into()));
                (tail.commit, tail.round) = (commit.0, *round);
                return write_nested(5, out, |out| {
                    head.encode_raw(out);
                    write_entries(3, entries, out);
                    tail.encode_raw(out);
                });
            }
            Message::Appended {
                term,
                matched,
                round,
            } => Kind::Appended(format::Appended {
                term: term.0,
                matched: matched.0,
                round: *round,
            }),
            Message::Conflicted {
                term,
                refused,
                hint,
                round,
            } => Kind::Conflicted(format::Conflicted {
                term: term.0,
                refused: refused.0,
                hint: Some((*hint).into()),
                round: *round,
            }),
            Message::Install { term, part } => Kind::Install(format::Install {
                term: term.0,
                part: Some(encode_part(part)),
            }),
            Message::Installing { term, at, next } => Kind::Installing(format::Installing {
                term: term.0,
                at: Some((*at).into()),
                next: *next,
            }),
            Message::HandOver { term, to } => Kind::HandOver(format::HandOver {
                term: term.0,
                to: to.0,
            }),
            Message::Lease { term, number } => Kind::Lease(lease(term, number)),
            Message::Promised { term, number } => Kind::Promised(lease(term, number)),
        };
        write(&format::Message { kind: Some(kind) }, out);
    }

    fn repeats(&self, previous: &Self) -> bool {
        // A leader never changes its own log within a term, so the entries need not be compared.
        let outline = |message: &Self| match message {
            Message::Append {
                term,
                prev,
                entries,
                commit,
                round,
            } => Some((*term, *prev, entries.len(), *commit, *round)),
            _ => None,
        };
        outline(self).is_some_and(|ours| Some(ours) == outline(previous))
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let message: format::Message = read(bytes)?;
        Ok(
            match message.kind.ok_or_else(|| missing("a message's kind"))? {
                Kind::RequestPreVote(format::RequestVote { term, last }) => {
                    Message::RequestPreVote {
                        term: Term(term),
                        last: decode_position(last)?,
                    }
                }
                Kind::PreVoted(format::Voted { term, granted }) => Message::PreVoted {
                    term: Term(term),
                    granted,
                },
                Kind::RequestVote(format::RequestVote { term, last }) => Message::RequestVote {
                    term: Term(term),
                    last: decode_position(last)?,
                },
                Kind::Voted(format::Voted { term, granted }) => Message::Voted {
                    term: Term(term),
                    granted,
                },
                Kind::Append(append) => Message::Append {
                    term: Term(append.term),
                    prev: decode_position(append.prev)?,
                    entries: read_entries(append.entries)?,
                    commit: Index(append.commit),
                    round: append.round,
                },
                Kind::Appended(appended) => Message::Appended {
                    term: Term(appended.term),
                    matched: Index(appended.matched),
                    round: appended.round,
                },
                Kind::Conflicted(conflicted) => Message::Conflicted {
                    term: Term(conflicted.term),
                    refused: Index(conflicted.refused),
                    hint: decode_position(conflicted.hint)?,
                    round: conflicted.round,
                },
                Kind::Install(install) => Message::Install {
                    term: Term(install.term),
                    part: decode_part(install.part.ok_or_else(|| missing("a snapshot part"))?)?,
                },
                Kind::Installing(installing) => Message::Installing {
                    term: Term(installing.term),
                    at: decode_position(installing.at)?,
                    next: installing.next,
                },
                Kind::HandOver(format::HandOver { term, to }) => Message::HandOver {
                    term: Term(term),
                    to: NodeId(to),
                },
                Kind::Lease(format::Lease { term, number }) => Message::Lease {
                    term: Term(term),
                    number,
                },
                Kind::Promised(format::Lease { term, number }) => Message::Promised {
                    term: Term(term),
                    number,
                },
            },
        )
    }
}

impl<C: Wire> Wire for Record<C> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Record::Vote { term, vote } => RecordKind::Vote(format::Vote {
                term: term.0,
                vote: vote.map(|node| node.0),
            }),
            Record::Append { after, entries } => {
                // `RecordKind::Append`, with its entries written in place.
                let head = format::Splice {
                    after: after.0,
                    entries: Vec::new(),
                };
                return write_nested(2, out, |out| {
                    head.encode_raw(out);
                    write_entries(2, entries, out);
                });
            }
            Record::SnapshotBegun {
                at,
                own,
                term,
                vote,
            } => RecordKind::SnapshotBegun(format::SnapshotBegun {
                at: Some((*at).into()),
                own: *own,
                term: term.0,
                vote: vote.map(|node| node.0),
            }),
            Record::SnapshotPart(part) => RecordKind::SnapshotPart(encode_part(part)),
            Record::SnapshotComplete => RecordKind::SnapshotComplete(format::SnapshotComplete {}),
        };
        write(&format::Record { kind: Some(kind) }, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let record: format::Record = read(bytes)?;
        Ok(
            match record.kind.ok_or_else(|| missing("a record's kind"))? {
                RecordKind::Vote(format::Vote { term, vote }) => Record::Vote {
                    term: Term(term),
                    vote: vote.map(NodeId),
                },
                RecordKind::Append(format::Splice { after, entries }) => Record::Append {
                    after: Index(after),
                    entries: read_entries(entries)?,
                },
                RecordKind::SnapshotBegun(begun) => Record::SnapshotBegun {
                    at: decode_position(begun.at)?,
                    own: begun.own,
                    term: Term(begun.term),
                    vote: begun.vote.map(NodeId),
                },
                RecordKind::SnapshotPart(part) => Record::SnapshotPart(decode_part(part)?),
                RecordKind::SnapshotComplete(format::SnapshotComplete {}) => {
                    Record::SnapshotComplete
                }
            },
        )
    }
}

/// One byte.
impl Wire for Timer {
    fn encode(&self, out: &mut BytesMut) {
        let byte = match self {
            Timer::Election => 0,
            Timer::Heartbeat => 1,
            Timer::Quorum => 2,
            Timer::Replicate => 3,
            Timer::HandOver => 4,
            Timer::Learners => 5,
            Timer::Lease => 6,
            Timer::Promise => 7,
        };
        out.extend_from_slice(&[byte]);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Ok(match &bytes[..] {
            [0] => Timer::Election,
            [1] => Timer::Heartbeat,
            [2] => Timer::Quorum,
            [3] => Timer::Replicate,
            [4] => Timer::HandOver,
            [5] => Timer::Learners,
            [6] => Timer::Lease,
            [7] => Timer::Promise,
            _ => return Err(Malformed::new("unknown Raft timer")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, Members, Part, Payload, SessionId};
    use proptest::prelude::*;
    use quorate_replicated::wire::{decode_entry, encode_entries, encode_entry};
    use quorate_wire::protobuf::encode;
    use std::sync::Arc;

    /// Of every encoded length, and often zero, which protobuf leaves out.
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
        let command =
            lengths.prop_flat_map(|length| proptest::collection::vec(any::<u8>(), length));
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
            (term(), index(), positions(), any::<u64>()).prop_map(
                |(term, refused, hint, round)| Message::Conflicted {
                    term,
                    refused,
                    hint,
                    round
                }
            ),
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
        fn messages_come_back(message in messages()) {
            prop_assert_eq!(Message::decode(encode(&message)), Ok(message));
        }

        #[test]
        fn entries_that_are_written_in_place_have_the_bytes_that_prost_writes(
            term in numbers(), prev in positions(), entries in entries(), commit in numbers(), round in numbers(),
        ) {
            let wired = encode_entries(&entries).into_iter();
            let wired = Vec::from_iter(wired.map(|entry| Bytes::from(entry.encode_to_vec())));
            let mut expected = BytesMut::new();
            let append = format::Append { term, prev: Some(prev.into()), entries: wired.clone(), commit, round };
            write(&format::Message { kind: Some(Kind::Append(append)) }, &mut expected);
            let (term, after) = (Term(term), Index(commit));
            let message = Message::Append { term, prev, entries: entries.clone(), commit: after, round };
            prop_assert_eq!(encode(&message), expected.split());

            let splice = format::Splice { after: commit, entries: wired };
            write(&format::Record { kind: Some(RecordKind::Append(splice)) }, &mut expected);
            prop_assert_eq!(encode(&Record::Append { after, entries }), expected);
        }

        /// Also if a byte is changed, the end is cut off, or the fields of another entry follow.
        #[test]
        fn entries_are_read_as_prost_reads_them(entries in entries(), byte: u8, cut in 0..16_usize) {
            let encoded = Vec::from_iter(entries.iter().map(|it| encode_entry(it).encode_to_vec()));
            let mut inputs = Vec::from_iter(encoded.windows(2).map(<[_]>::concat));
            for bytes in encoded {
                for at in 0..bytes.len().min(40) {
                    for byte in [byte, bytes[at].wrapping_add(1), bytes[at] ^ 0x80] {
                        inputs.push([&bytes[..at], &[byte], &bytes[at + 1..]].concat());
                    }
                }
                inputs.push(bytes[..bytes.len().saturating_sub(cut)].to_vec());
            }
            for input in inputs.into_iter().map(Bytes::from) {
                let expected = read(input.clone()).and_then(decode_entry::<Bytes>);
                prop_assert_eq!(read_entries(vec![input]), expected.map(|entry| vec![entry]));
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
        fn records_come_back(after: u64, entries in entries(), term: u64, vote: Option<u32>) {
            let append = Record::Append { after: Index(after), entries };
            prop_assert_eq!(Record::decode(encode(&append)), Ok(append));
            let vote = Record::<Bytes>::Vote { term: Term(term), vote: vote.map(NodeId) };
            prop_assert_eq!(Record::decode(encode(&vote)), Ok(vote));
        }

        #[test]
        fn records_of_snapshots_come_back(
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

        /// Bytes that are almost a message: one changed, or the end cut off.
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
}
