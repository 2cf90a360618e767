//! The encoding of relay messages between replicas.
//!
//! The messages are protobuf (proto3): a tag never changes its meaning, and a new field gets a new one.

use super::Message;
use crate::replica::SessionId;
use crate::spans::TraceContext;
use crate::{Bytes, BytesMut, Index, Malformed, NodeId};
use prost::Oneof;
use quorate_raft::{Refusal, Request as Named};
use quorate_wire::protobuf::{missing, read, write};
use std::time::Duration;

#[derive(Clone, PartialEq, prost::Message)]
struct Relayed {
    #[prost(oneof = "Request", tags = "1, 2, 3, 7")]
    request: Option<Request>,
    /// Of the request's command or query.
    #[prost(bytes = "bytes", tag = "4")]
    content: Bytes,
    /// Without an answer it is the request itself.
    #[prost(oneof = "Answer", tags = "5, 6")]
    answer: Option<Answer>,
    /// The W3C Trace Context of a request.
    #[prost(bytes = "bytes", tag = "8")]
    traceparent: Bytes,
    #[prost(bytes = "bytes", tag = "9")]
    tracestate: Bytes,
    /// The other fields then confirm a read that no caller has.
    #[prost(message, optional, tag = "10")]
    withdrawn: Option<Write>,
    /// The other fields are then as for `withdrawn`.
    #[prost(message, optional, tag = "11")]
    reserved: Option<Reserved>,
    /// Set in a request that an overloaded leader must not refuse.
    #[prost(bool, tag = "12")]
    is_essential: bool,
    /// Set in a refusal by an overloaded leader. Release 0.9 reads it as an ordinary refusal as busy.
    #[prost(bool, tag = "13")]
    is_declined: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Reserved {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint32, tag = "2")]
    validity_ms: u32,
}

#[derive(Clone, PartialEq, Oneof)]
enum Request {
    /// The nonce.
    #[prost(uint64, tag = "1")]
    Open(u64),
    #[prost(message, tag = "2")]
    Write(Write),
    /// The number.
    #[prost(uint64, tag = "3")]
    Read(u64),
    /// The content is the context of the new members.
    #[prost(message, tag = "7")]
    ChangeMembers(ChangeMembers),
}

#[derive(Clone, PartialEq, prost::Message)]
struct ChangeMembers {
    #[prost(uint64, tag = "1")]
    after: u64,
    #[prost(uint32, repeated, tag = "2")]
    voters: Vec<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Write {
    #[prost(uint64, tag = "1")]
    session: u64,
    #[prost(uint64, tag = "2")]
    sequence: u64,
}

#[derive(Clone, PartialEq, Oneof)]
enum Answer {
    /// The entry that the state must have come to.
    #[prost(uint64, tag = "5")]
    Confirmed(u64),
    /// The request was refused: true if too many wait, false if the sender does not lead.
    #[prost(bool, tag = "6")]
    Refused(bool),
}

impl Message {
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let ignorable = || Relayed {
            request: Some(Request::Read(u64::MAX)),
            answer: Some(Answer::Confirmed(0)),
            ..Relayed::default()
        };
        let (named, content, answer) = match self {
            Message::Request(request, content, ..) => (*request, content.clone(), None),
            Message::Confirmed { id, applied } => {
                let answer = Answer::Confirmed(applied.0);
                (Named::Read { id: *id }, Bytes::new(), Some(answer))
            }
            Message::Refused(request, refusal) => {
                let is_busy = matches!(refusal, Refusal::Busy);
                (*request, Bytes::new(), Some(Answer::Refused(is_busy)))
            }
            Message::Declined(request) => (*request, Bytes::new(), Some(Answer::Refused(true))),
            &Message::Withdrawn(SessionId(session), sequence) => {
                let mut relayed = ignorable();
                relayed.withdrawn = Some(Write { session, sequence });
                return write(&relayed, out);
            }
            &Message::Reserved { number, validity } => {
                let validity_ms = u32::try_from(validity.as_millis()).unwrap_or(u32::MAX);
                let mut relayed = ignorable();
                relayed.reserved = Some(Reserved {
                    number,
                    validity_ms,
                });
                return write(&relayed, out);
            }
            Message::ChangeMembers {
                after,
                voters,
                context,
            } => {
                let change = ChangeMembers {
                    after: after.0,
                    voters: voters.iter().map(|voter| voter.0).collect(),
                };
                let relayed = Relayed {
                    request: Some(Request::ChangeMembers(change)),
                    content: context.clone(),
                    ..Relayed::default()
                };
                return write(&relayed, out);
            }
        };
        let request = match named {
            Named::Open { nonce } => Some(Request::Open(nonce)),
            Named::Write { session, sequence } => Some(Request::Write(Write {
                session: session.0,
                sequence,
            })),
            Named::Read { id } => Some(Request::Read(id)),
            // Each member's own.
            Named::Snapshot | Named::HandOver | Named::ChangeMembers => None,
        };
        let context = match self {
            Message::Request(_, _, Some(context), _) => context.clone(),
            _ => TraceContext::default(),
        };
        let relayed = Relayed {
            request,
            content,
            answer,
            traceparent: context.traceparent.into(),
            tracestate: context.tracestate.into(),
            withdrawn: None,
            reserved: None,
            is_essential: matches!(self, Message::Request(.., true)),
            is_declined: matches!(self, Message::Declined(_)),
        };
        write(&relayed, out);
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let relayed: Relayed = read(bytes)?;
        if let Some(Write { session, sequence }) = relayed.withdrawn {
            return Ok(Message::Withdrawn(SessionId(session), sequence));
        }
        if let Some(it) = relayed.reserved {
            let (number, validity) = (it.number, Duration::from_millis(it.validity_ms.into()));
            return Ok(Message::Reserved { number, validity });
        }
        let request = match relayed.request.ok_or_else(|| missing("a request"))? {
            Request::Open(nonce) => Named::Open { nonce },
            Request::Write(Write { session, sequence }) => Named::Write {
                session: SessionId(session),
                sequence,
            },
            Request::Read(id) => Named::Read { id },
            Request::ChangeMembers(ChangeMembers { after, voters }) => {
                return Ok(Message::ChangeMembers {
                    after: Index(after),
                    voters: voters.into_iter().map(NodeId).collect(),
                    context: relayed.content,
                });
            }
        };
        Ok(match (relayed.answer, request) {
            (None, request) => {
                let context = TraceContext::new(&relayed.traceparent, &relayed.tracestate);
                Message::Request(request, relayed.content, context, relayed.is_essential)
            }
            (Some(Answer::Confirmed(applied)), Named::Read { id }) => Message::Confirmed {
                id,
                applied: Index(applied),
            },
            (Some(Answer::Confirmed(_)), _) => {
                return Err(Malformed::new(
                    "read confirmation for a request that is not a read",
                ));
            }
            (Some(Answer::Refused(true)), request) if relayed.is_declined => {
                Message::Declined(request)
            }
            (Some(Answer::Refused(true)), request) => Message::Refused(request, Refusal::Busy),
            // The receiver learns from its own machine who leads instead.
            (Some(Answer::Refused(false)), request) => {
                Message::Refused(request, Refusal::NotLeader { leader: None })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINCE_0_9: [Message; 2] = [
        Message::Withdrawn(SessionId(7), 1),
        Message::Reserved {
            number: 7,
            validity: Duration::from_secs(3),
        },
    ];

    #[test]
    fn messages_come_back() {
        let requests = [
            Named::Open { nonce: 0 },
            Named::Write {
                session: SessionId(7),
                sequence: 1,
            },
            Named::Read { id: u64::MAX },
        ];
        let of = |request| {
            let content = Bytes::from_static(b"content");
            [
                Message::Request(request, content.clone(), None, true),
                Message::Request(
                    request,
                    content,
                    TraceContext::new(b"parent", b"state"),
                    false,
                ),
                Message::Declined(request),
                Message::Refused(request, Refusal::Busy),
                Message::Refused(request, Refusal::NotLeader { leader: None }),
            ]
        };
        let confirmed = Message::Confirmed {
            id: 3,
            applied: Index(0),
        };
        let change = Message::ChangeMembers {
            after: Index(5),
            voters: vec![NodeId(1), NodeId(4)],
            context: Bytes::from_static(b"roster"),
        };
        let others = [confirmed, change].into_iter().chain(SINCE_0_9);
        for message in requests.into_iter().flat_map(of).chain(others) {
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            assert_eq!(Message::decode(bytes.freeze()), Ok(message));
        }
    }

    #[test]
    fn older_members_read_newer_messages_as_the_confirmation_of_an_unused_read() {
        for message in SINCE_0_9 {
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            let mut known: Relayed = read(bytes.freeze()).unwrap();
            (known.withdrawn, known.reserved) = (None, None);
            let mut bytes = BytesMut::new();
            write(&known, &mut bytes);
            let (id, applied) = (u64::MAX, Index(0));
            assert_eq!(
                Message::decode(bytes.freeze()),
                Ok(Message::Confirmed { id, applied })
            );
        }
    }

    #[test]
    fn what_is_no_message_is_refused() {
        for bytes in ["", "\x28\x01", "\x08\x01\x28\x01", "text"] {
            let decoded = Message::decode(Bytes::from_static(bytes.as_bytes()));
            assert!(decoded.is_err(), "{bytes:?}: {decoded:?}");
        }
    }
}
