//! The encoding of messages, records and timers. Input from a peer or a disk is parsed here, once.

use crate::{Accept, Accepted, Ballot, Message, Promise, Record, Run, Timer};
use bytes::{BufMut, Bytes, BytesMut};
use format::{Mark, MessageKind, RecordKind};
use quorate_replicated::wire::batches::{read_with_entries, write_entries};
use quorate_replicated::wire::{decode_part, encode_part};
use quorate_replicated::{Index, Term};
use quorate_wire::protobuf::{missing, read, write};
use quorate_wire::{Malformed, Wire};

mod format;

fn mark(ballot: Ballot, slot: Index) -> Mark {
    let (ballot, slot) = (ballot.0, slot.0);
    Mark { ballot, slot }
}

fn encode_run<C: Clone + Wire>(run: &Run<C>) -> Bytes {
    let head = format::Run {
        ballot: run.ballot.0,
        after: run.after.0,
        values: Vec::new(),
    };
    let mut out = BytesMut::new();
    write(&head, &mut out);
    write_entries(3, run.values.iter().map(|value| (Term(0), value)), &mut out);
    out.freeze()
}

fn decode_run<C: Wire>(run: Bytes) -> Result<Run<C>, Malformed> {
    let (run, entries): (format::Run, _) = read_with_entries(3, &run)?;
    let values = entries.into_iter().map(|entry| entry.payload).collect();
    Ok(Run::new(Ballot(run.ballot), Index(run.after), values))
}

fn encode_accept<C: Clone + Wire>(run: &Run<C>, chosen: Index, round: u64) -> format::Accept {
    let (run, chosen) = (Some(encode_run(run)), chosen.0);
    format::Accept { run, chosen, round }
}

fn decode_accept<C: Wire>(accept: format::Accept) -> Result<Accept<C>, Malformed> {
    Ok(Accept {
        run: decode_run(accept.run.ok_or_else(|| missing("a run of values"))?)?,
        chosen: Index(accept.chosen),
        round: accept.round,
    })
}

impl<C: Clone + Wire> Wire for Message<C> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Message::PreVote { ballot, chosen } => MessageKind::PreVote(mark(*ballot, *chosen)),
            Message::PreVoted { ballot } => MessageKind::PreVoted(ballot.0),
            Message::Prepare { ballot, after } => MessageKind::Prepare(mark(*ballot, *after)),
            Message::Promise(promise) => MessageKind::Promise(format::Promise {
                ballot: promise.ballot.0,
                after: promise.after.0,
                votes: promise.votes.iter().map(encode_run).collect(),
                has_more: promise.has_more,
            }),
            Message::Accept(Accept { run, chosen, round }) => {
                MessageKind::Accept(encode_accept(run, *chosen, *round))
            }
            Message::Accepted(accepted) => MessageKind::Accepted(format::Accepted {
                ballot: accepted.ballot.0,
                after: accepted.after.0,
                last: accepted.last.0,
                through: accepted.through.0,
                round: accepted.round,
            }),
            Message::Rejected { promised } => MessageKind::Rejected(promised.0),
            Message::Install { ballot, part } => MessageKind::Install(format::Install {
                ballot: ballot.0,
                part: Some(encode_part(part)),
            }),
            Message::Installing { ballot, at, next } => {
                let (ballot, at, next) = (ballot.0, at.0, *next);
                MessageKind::Installing(format::Installing { ballot, at, next })
            }
        };
        write(&format::Message { kind: Some(kind) }, out);
    }

    fn repeats(&self, previous: &Self) -> bool {
        // A leader proposes one value for each slot in a ballot, so the values need not be compared.
        let outline = |message: &Self| match message {
            Message::Accept(Accept { run, chosen, round }) => {
                Some((run.ballot, run.after, run.values.len(), *chosen, *round))
            }
            _ => None,
        };
        outline(self).is_some_and(|ours| Some(ours) == outline(previous))
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let format::Message { kind } = read(bytes)?;
        Ok(match kind.ok_or_else(|| missing("a message's kind"))? {
            MessageKind::PreVote(Mark { ballot, slot }) => Message::PreVote {
                ballot: Ballot(ballot),
                chosen: Index(slot),
            },
            MessageKind::PreVoted(ballot) => Message::PreVoted {
                ballot: Ballot(ballot),
            },
            MessageKind::Prepare(Mark { ballot, slot }) => Message::Prepare {
                ballot: Ballot(ballot),
                after: Index(slot),
            },
            MessageKind::Promise(promise) => {
                let votes = promise.votes.into_iter().map(decode_run);
                Message::Promise(Promise {
                    ballot: Ballot(promise.ballot),
                    after: Index(promise.after),
                    votes: votes.collect::<Result<_, _>>()?,
                    has_more: promise.has_more,
                })
            }
            MessageKind::Accept(accept) => Message::Accept(decode_accept(accept)?),
            MessageKind::Accepted(accepted) => Message::Accepted(Accepted {
                ballot: Ballot(accepted.ballot),
                after: Index(accepted.after),
                last: Index(accepted.last),
                through: Index(accepted.through),
                round: accepted.round,
            }),
            MessageKind::Rejected(promised) => Message::Rejected {
                promised: Ballot(promised),
            },
            MessageKind::Install(format::Install { ballot, part }) => Message::Install {
                ballot: Ballot(ballot),
                part: decode_part(part.ok_or_else(|| missing("a snapshot part"))?)?,
            },
            MessageKind::Installing(format::Installing { ballot, at, next }) => {
                let (ballot, at) = (Ballot(ballot), Index(at));
                Message::Installing { ballot, at, next }
            }
        })
    }
}

impl<C: Clone + Wire> Wire for Record<C> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Record::Promised { ballot, chosen } => RecordKind::Promised(mark(*ballot, *chosen)),
            Record::Accepted { run, chosen } => {
                RecordKind::Accepted(encode_accept(run, *chosen, 0))
            }
            Record::SnapshotBegun { at } => RecordKind::SnapshotBegun(at.0),
            Record::SnapshotPart(part) => RecordKind::SnapshotPart(encode_part(part)),
            Record::SnapshotComplete => RecordKind::SnapshotComplete(()),
        };
        write(&format::Record { kind: Some(kind) }, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let format::Record { kind } = read(bytes)?;
        Ok(match kind.ok_or_else(|| missing("a record's kind"))? {
            RecordKind::Promised(Mark { ballot, slot }) => Record::Promised {
                ballot: Ballot(ballot),
                chosen: Index(slot),
            },
            RecordKind::Accepted(accept) => {
                let Accept { run, chosen, .. } = decode_accept(accept)?;
                Record::Accepted { run, chosen }
            }
            RecordKind::SnapshotBegun(at) => Record::SnapshotBegun { at: Index(at) },
            RecordKind::SnapshotPart(part) => Record::SnapshotPart(decode_part(part)?),
            RecordKind::SnapshotComplete(()) => Record::SnapshotComplete,
        })
    }
}

/// One byte: the timer's position in its declaration.
impl Wire for Timer {
    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(*self as u8);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        match bytes[..] {
            [0] => Ok(Timer::Election),
            [1] => Ok(Timer::Heartbeat),
            [2] => Ok(Timer::Quorum),
            [3] => Ok(Timer::Propose),
            [4] => Ok(Timer::Execute),
            _ => Err(Malformed::new("unknown timer")),
        }
    }
}
