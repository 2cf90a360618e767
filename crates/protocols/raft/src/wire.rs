//! The encoding of Raft's messages, records and timers.
//!
//! Input from a peer or a disk is parsed only here. A missing field makes the whole message malformed. Commands are
//! nested as opaque bytes in the application's own encoding, and are decoded from slices of the received buffer.

use crate::{Entry, Index, Message, Position, Record, Term, Timer};
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use quorate_machine::NodeId;
use quorate_replicated::wire::batches::{EncodedEntries, read_with_entries, write_entries};
use quorate_replicated::wire::{decode_part, decode_position, encode_part};
use quorate_wire::protobuf::{missing, read, write, write_nested};
use quorate_wire::{Malformed, Wire};

mod format;

use format::message::Kind;
use format::record::Kind as RecordKind;

/// The protobuf tags of the field `entries` in an append message and in an append record.
const MESSAGE_ENTRIES: u8 = 3;
const RECORD_ENTRIES: u8 = 2;

/// The minimum number of entries for which the encoder reuses bytes from an already encoded message or record. With
/// fewer entries, encoding them again is cheaper than finding their bytes.
const COPIED_MIN: usize = 4;

/// Encoded entries whose bytes the encoder can copy. The `u64` is the log index just before the first entry.
type Source<'a> = (u64, EncodedEntries<'a>);

/// Writes `entries`, which follow the log index `after`, as the protobuf field `tag`. If `source` contains the same
/// entries, copies their bytes from there. Otherwise encodes them.
///
/// To decide whether `source` has the same entries, this function compares only the index and term of the last entry.
/// If both match, the log matching property guarantees that the earlier entries match too.
fn copy_or_write<C: Wire>(
    tag: u8,
    after: Index,
    entries: &[Entry<C>],
    source: Option<Source<'_>>,
    out: &mut BytesMut,
) {
    let copy = |(source_after, encoded): Source<'_>| {
        let skipped = usize::try_from(after.0.checked_sub(source_after)?).ok()?;
        Some(encoded.copy(skipped, entries.len(), entries.last()?.term, tag, out))
    };
    if source.and_then(copy) != Some(true) {
        write_entries(tag, entries.iter().map(|it| (it.term, &it.payload)), out);
    }
}

/// Returns the encoded body of `record` if it is a `Record::Append`, so that the caller can copy the bytes of its
/// entries. `count` is the number of entries that the caller needs. Returns `None` if `count` is below `COPIED_MIN`,
/// because encoding so few entries is cheaper than copying them.
fn splice_in(record: &Bytes, count: usize) -> Option<Bytes> {
    match (count >= COPIED_MIN).then(|| read::<format::Record>(record.clone()))? {
        Ok(format::Record {
            kind: Some(RecordKind::Append(splice)),
        }) => Some(splice),
        _ => None,
    }
}

/// Like [`splice_in`], but returns the encoded body of `message` if it is a `Message::Append`.
fn append_in(message: &Bytes, count: usize) -> Option<Bytes> {
    match (count >= COPIED_MIN).then(|| read::<format::Message>(message.clone()))? {
        Ok(format::Message {
            kind: Some(Kind::Append(append)),
        }) => Some(append),
        _ => None,
    }
}

impl<C: Wire> Wire for Message<C> {
    fn encode(&self, out: &mut BytesMut) {
        self.encode_from(&Bytes::new(), out);
    }

    fn encode_from(&self, record: &Bytes, out: &mut BytesMut) {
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
                // This writes the same bytes as `Kind::Append`, but encodes the entries directly into `out`.
                let (mut head, mut tail) = <(format::Append, format::Append)>::default();
                (head.term, head.prev) = (term.0, Some((*prev).into()));
                (tail.commit, tail.round) = (commit.0, *round);
                let splice = splice_in(record, entries.len());
                let source = splice
                    .as_ref()
                    .and_then(|it| EncodedEntries::read(RECORD_ENTRIES.into(), it, entries.len()));
                let source =
                    source.map(|(splice, encoded): (format::Splice, _)| (splice.after, encoded));
                return write_nested(5, out, |out| {
                    head.encode_raw(out);
                    copy_or_write(MESSAGE_ENTRIES, prev.index, entries, source, out);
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
        // Compare only the number of entries, not their contents. A leader only appends to its log, so two requests
        // with the same term, `prev` and number of entries have the same entries.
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
                Kind::Append(append) => {
                    let (append, entries): (format::Append, _) =
                        read_with_entries(MESSAGE_ENTRIES.into(), &append)?;
                    Message::Append {
                        term: Term(append.term),
                        prev: decode_position(append.prev)?,
                        entries,
                        commit: Index(append.commit),
                        round: append.round,
                    }
                }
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
        self.encode_from(&Bytes::new(), out);
    }

    fn encode_from(&self, message: &Bytes, out: &mut BytesMut) {
        let kind = match self {
            Record::Vote { term, vote } => RecordKind::Vote(format::Vote {
                term: term.0,
                vote: vote.map(|node| node.0),
            }),
            Record::Append { after, entries } => {
                // This writes the same bytes as `RecordKind::Append`, but encodes the entries directly into `out`.
                let head = format::Splice {
                    after: after.0,
                    entries: Vec::new(),
                };
                let append = append_in(message, entries.len());
                let source = append
                    .as_ref()
                    .and_then(|it| EncodedEntries::read(MESSAGE_ENTRIES.into(), it, entries.len()));
                let source = source.and_then(|(append, encoded): (format::Append, _)| {
                    Some((decode_position(append.prev).ok()?.index.0, encoded))
                });
                return write_nested(2, out, |out| {
                    head.encode_raw(out);
                    copy_or_write(RECORD_ENTRIES, *after, entries, source, out);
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
                RecordKind::Append(splice) => {
                    let (splice, entries): (format::Splice, _) =
                        read_with_entries(RECORD_ENTRIES.into(), &splice)?;
                    let after = Index(splice.after);
                    Record::Append { after, entries }
                }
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

/// A timer is encoded as one byte.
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
mod tests;
