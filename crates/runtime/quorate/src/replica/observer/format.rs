//! The protobuf messages between an observer and a member. A tag never changes its meaning.

use super::{Shared, StoreFacts};
use crate::node::{NoRoom, ShortageReport};
use crate::replica::Term;
use crate::{Bytes, Index, Malformed, StateMachine, Wire};
use quorate_observer::Message;
use quorate_replicated::Entry;
use quorate_replicated::wire::{self, format};

#[derive(Clone, PartialEq, prost::Message)]
struct RequestEnvelope {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5")]
    request: Option<Request>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Request {
    #[prost(message, tag = "1")]
    Pull(Pull),
    /// Asks how far the log must be applied for a linearizable read.
    #[prost(message, tag = "2")]
    ReadIndex(Empty),
    #[prost(message, tag = "3")]
    OpenSession(Empty),
    #[prost(message, tag = "4")]
    Write(Write),
    /// A question about the image of a store.
    #[prost(bytes = "bytes", tag = "5")]
    Transfer(Bytes),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Empty {}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Pull {
    #[prost(uint64, tag = "1")]
    after: u64,
    #[prost(message, optional, tag = "2")]
    snapshot: Option<format::Position>,
    #[prost(uint64, tag = "3")]
    part: u64,
    /// Whether the observer keeps a store.
    #[prost(bool, tag = "4")]
    pub(super) has_store: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Write {
    #[prost(uint64, tag = "1")]
    pub(super) session: u64,
    #[prost(uint64, tag = "2")]
    pub(super) sequence: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) command: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ReplyEnvelope {
    #[prost(oneof = "Reply", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    reply: Option<Reply>,
    #[prost(message, optional, tag = "10")]
    store: Option<StoreFacts>,
    /// The reason why the group has no room for a write.
    #[prost(message, optional, tag = "11")]
    shortage: Option<ShortageReport>,
}

/// A member's answer. A request can have taken effect only after `Done` and `Unknown`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Reply {
    #[prost(message, tag = "1")]
    Entries(Entries),
    #[prost(message, tag = "2")]
    Part(format::Part),
    /// The read index, the new session, or an index at or after the command's entry.
    #[prost(uint64, tag = "3")]
    Done(u64),
    /// The member cannot serve now, for this reason.
    #[prost(string, tag = "4")]
    Unavailable(String),
    #[prost(message, tag = "5")]
    Busy(Empty),
    #[prost(message, tag = "6")]
    ReadOnly(Empty),
    /// The command's session has expired.
    #[prost(message, tag = "7")]
    Expired(Empty),
    #[prost(message, tag = "8")]
    Unknown(Empty),
    #[prost(bytes = "bytes", tag = "9")]
    Transfer(Bytes),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entries {
    #[prost(uint64, tag = "1")]
    after: u64,
    /// Their terms are 0: an observer does not need them.
    #[prost(message, repeated, tag = "2")]
    entries: Vec<format::Entry>,
}

fn decode<T: prost::Message + Default>(bytes: Bytes) -> Result<T, Malformed> {
    T::decode(bytes).map_err(|error| Malformed::new(error.to_string()))
}

impl Request {
    pub(super) fn into_bytes(self) -> Bytes {
        let request = Some(self);
        prost::Message::encode_to_vec(&RequestEnvelope { request }).into()
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Self, Malformed> {
        let request = decode::<RequestEnvelope>(bytes)?.request;
        request.ok_or_else(|| Malformed::new("unknown request of an observer"))
    }
}

impl Reply {
    pub(super) fn into_bytes(self, store: Option<StoreFacts>, shortage: Option<NoRoom>) -> Bytes {
        let envelope = ReplyEnvelope {
            reply: Some(self),
            store,
            shortage: shortage.map(Into::into),
        };
        prost::Message::encode_to_vec(&envelope).into()
    }

    /// Encodes a source's answer to a pull.
    pub(super) fn from_message<C: Wire>(message: Message<C>) -> Option<Self> {
        match message {
            Message::Entries { after, payloads } => {
                let term = Term(0);
                let encode = |payload| wire::encode_entry(&Entry { term, payload });
                let (after, entries) = (after.0, payloads.into_iter().map(encode).collect());
                Some(Reply::Entries(Entries { after, entries }))
            }
            Message::Part(part) => Some(Reply::Part(wire::encode_part(&part))),
            Message::Pull(_) => None,
        }
    }

    /// Decodes a source's answer to a pull.
    pub(super) fn into_message<C: Wire>(self) -> Result<Message<C>, Malformed> {
        match self {
            Reply::Entries(Entries { after, entries }) => {
                let entries = wire::decode_entries(entries)?.into_iter();
                Ok(Message::Entries {
                    after: Index(after),
                    payloads: entries.map(|entry| entry.payload).collect(),
                })
            }
            Reply::Part(part) => Ok(Message::Part(*wire::decode_part(part)?)),
            _ => Err(Malformed::new("the reply does not answer a pull")),
        }
    }
}

impl<S: StateMachine> Shared<S> {
    /// Decodes a member's reply, and keeps the shortage that it reports.
    pub(super) fn receive(&self, bytes: Bytes) -> Result<(Reply, Option<StoreFacts>), Malformed> {
        let envelope: ReplyEnvelope = decode(bytes)?;
        *self.shortage.lock() = envelope.shortage.map(Into::into);
        let unknown = || Malformed::new("unknown reply to an observer");
        Ok((envelope.reply.ok_or_else(unknown)?, envelope.store))
    }
}

impl From<quorate_observer::Pull> for Pull {
    fn from(pull: quorate_observer::Pull) -> Self {
        Pull {
            after: pull.after.0,
            snapshot: pull.resume.map(|(at, _)| at.into()),
            part: pull.resume.map_or(0, |(_, part)| part),
            has_store: false,
        }
    }
}

impl From<Pull> for quorate_observer::Pull {
    fn from(pull: Pull) -> Self {
        let snapshot = wire::decode_position(pull.snapshot).ok();
        quorate_observer::Pull {
            after: Index(pull.after),
            resume: snapshot.map(|at| (at, pull.part)),
        }
    }
}
