//! The encoding of messages, records, commands and timers.
//!
//! Input from a peer or a disk is parsed once, in this module. A missing field makes the whole message malformed. Keys
//! and values are nested as opaque bytes in the application's own encoding, and are decoded from slices of the received
//! buffer.

use crate::{Ballot, Command, Message, Proposal, Record, Slot, Timer};
use bytes::{Bytes, BytesMut};
use quorate_machine::NodeId;
use quorate_wire::protobuf::{encode, missing, read, write};
use quorate_wire::{Malformed, Wire};

mod format;

use format::command::Kind as CommandKind;
use format::message::Kind;
use format::record::Kind as RecordKind;

impl From<Ballot> for format::Ballot {
    fn from(ballot: Ballot) -> Self {
        format::Ballot {
            round: ballot.round,
            node: ballot.node.0,
        }
    }
}

impl From<format::Ballot> for Ballot {
    fn from(ballot: format::Ballot) -> Self {
        Ballot {
            round: ballot.round,
            node: NodeId(ballot.node),
        }
    }
}

fn ballot(ballot: Option<format::Ballot>) -> Result<Ballot, Malformed> {
    ballot.map(Ballot::from).ok_or_else(|| missing("a ballot"))
}

fn encode_proposal<V: Wire>(ballot: Ballot, value: &V) -> format::Proposal {
    format::Proposal {
        ballot: Some(ballot.into()),
        value: encode(value),
    }
}

fn decode_proposal<V: Wire>(proposal: format::Proposal) -> Result<Proposal<V>, Malformed> {
    Ok(Proposal {
        ballot: ballot(proposal.ballot)?,
        value: V::decode(proposal.value)?,
    })
}

impl<K: Wire, V: Wire> Wire for Message<K, V> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Message::Prepare { ballot, .. } => Kind::Prepare((*ballot).into()),
            Message::Promised {
                ballot, accepted, ..
            } => Kind::Promised(format::Promised {
                ballot: Some((*ballot).into()),
                accepted: accepted
                    .as_ref()
                    .map(|proposal| encode_proposal(proposal.ballot, &proposal.value)),
            }),
            Message::Accept { ballot, value, .. } => Kind::Accept(encode_proposal(*ballot, value)),
            Message::Accepted { ballot, .. } => Kind::Accepted((*ballot).into()),
            Message::Refused {
                ballot, promised, ..
            } => Kind::Refused(format::Refused {
                ballot: Some((*ballot).into()),
                promised: Some((*promised).into()),
            }),
            Message::Decided { value, .. } => Kind::Decided(encode(value)),
            Message::Released { .. } => Kind::Released(format::Released {}),
        };
        let message = format::Message {
            key: encode(self.key()),
            kind: Some(kind),
        };
        write(&message, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let message: format::Message = read(bytes)?;
        let key = K::decode(message.key)?;
        let kind = message.kind.ok_or_else(|| missing("a message's kind"))?;
        Ok(match kind {
            Kind::Prepare(ballot) => Message::Prepare {
                key,
                ballot: ballot.into(),
            },
            Kind::Promised(promised) => Message::Promised {
                key,
                ballot: ballot(promised.ballot)?,
                accepted: promised.accepted.map(decode_proposal).transpose()?,
            },
            Kind::Accept(proposal) => {
                let Proposal { ballot, value } = decode_proposal(proposal)?;
                Message::Accept { key, ballot, value }
            }
            Kind::Accepted(ballot) => Message::Accepted {
                key,
                ballot: ballot.into(),
            },
            Kind::Refused(refused) => Message::Refused {
                key,
                ballot: ballot(refused.ballot)?,
                promised: ballot(refused.promised)?,
            },
            Kind::Decided(value) => Message::Decided {
                key,
                value: V::decode(value)?,
            },
            Kind::Released(format::Released {}) => Message::Released { key },
        })
    }
}

impl<K: Wire, V: Wire> Wire for Record<K, V> {
    const READ_BACK: bool = K::READ_BACK || V::READ_BACK;

    fn encode(&self, out: &mut BytesMut) {
        let (key, kind) = match self {
            Record::Promised { key, ballot } => (key, RecordKind::Promised((*ballot).into())),
            Record::Accepted { key, proposal } => {
                let proposal = encode_proposal(proposal.ballot, &proposal.value);
                (key, RecordKind::Accepted(proposal))
            }
            Record::Decided { key, value } => (key, RecordKind::Decided(encode(value))),
            Record::Released { below } => (below, RecordKind::Released(format::Released {})),
        };
        let record = format::Record {
            key: encode(key),
            kind: Some(kind),
        };
        write(&record, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let record: format::Record = read(bytes)?;
        let key = K::decode(record.key)?;
        let kind = record.kind.ok_or_else(|| missing("a record's kind"))?;
        Ok(match kind {
            RecordKind::Promised(ballot) => Record::Promised {
                key,
                ballot: ballot.into(),
            },
            RecordKind::Accepted(proposal) => Record::Accepted {
                key,
                proposal: decode_proposal(proposal)?,
            },
            RecordKind::Decided(value) => Record::Decided {
                key,
                value: V::decode(value)?,
            },
            RecordKind::Released(format::Released {}) => Record::Released { below: key },
        })
    }
}

/// Commands are encoded only to record a node's input events in an event log. They are never sent between nodes.
impl<K: Wire, V: Wire> Wire for Command<K, V> {
    fn encode(&self, out: &mut BytesMut) {
        let (request, key, kind) = match self {
            Command::Propose {
                request,
                key,
                value,
            } => (*request, key, CommandKind::Propose(encode(value))),
            Command::Read { request, key } => (*request, key, CommandKind::Read(format::Read {})),
            Command::Release { below } => (0, below, CommandKind::Release(format::Released {})),
        };
        let command = format::Command {
            request,
            key: encode(key),
            kind: Some(kind),
        };
        write(&command, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let command: format::Command = read(bytes)?;
        let (request, key) = (command.request, K::decode(command.key)?);
        let kind = command.kind.ok_or_else(|| missing("a command's kind"))?;
        Ok(match kind {
            CommandKind::Propose(value) => Command::Propose {
                request,
                key,
                value: V::decode(value)?,
            },
            CommandKind::Read(format::Read {}) => Command::Read { request, key },
            CommandKind::Release(format::Released {}) => Command::Release { below: key },
        })
    }
}

/// A timer is encoded as one byte for its kind, followed by the slot as a little-endian `u32`.
impl Wire for Timer {
    fn encode(&self, out: &mut BytesMut) {
        let Timer::Retry(Slot(slot)) = self;
        out.extend_from_slice(&[0]);
        out.extend_from_slice(&slot.to_le_bytes());
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        match *bytes {
            [0, a, b, c, d] => Ok(Timer::Retry(Slot(u32::from_le_bytes([a, b, c, d])))),
            _ => Err(Malformed::new("unknown Paxos timer")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    type TestMessage = Message<String, Bytes>;
    type TestRecord = Record<String, Bytes>;
    type TestCommand = Command<String, Bytes>;

    fn ballots() -> impl Strategy<Value = Ballot> {
        (any::<u64>(), any::<u32>()).prop_map(|(round, node)| Ballot {
            round,
            node: NodeId(node),
        })
    }

    fn values() -> impl Strategy<Value = Bytes> {
        any::<Vec<u8>>().prop_map(Bytes::from)
    }

    fn proposals() -> impl Strategy<Value = Proposal<Bytes>> {
        (ballots(), values()).prop_map(|(ballot, value)| Proposal { ballot, value })
    }

    fn messages() -> impl Strategy<Value = TestMessage> {
        let keyed = any::<String>;
        prop_oneof![
            (keyed(), ballots()).prop_map(|(key, ballot)| Message::Prepare { key, ballot }),
            (keyed(), ballots(), proptest::option::of(proposals())).prop_map(
                |(key, ballot, accepted)| Message::Promised {
                    key,
                    ballot,
                    accepted
                }
            ),
            (keyed(), ballots(), values()).prop_map(|(key, ballot, value)| Message::Accept {
                key,
                ballot,
                value
            }),
            (keyed(), ballots()).prop_map(|(key, ballot)| Message::Accepted { key, ballot }),
            (keyed(), ballots(), ballots()).prop_map(|(key, ballot, promised)| Message::Refused {
                key,
                ballot,
                promised
            }),
            (keyed(), values()).prop_map(|(key, value)| Message::Decided { key, value }),
            keyed().prop_map(|key| Message::Released { key }),
        ]
    }

    fn records() -> impl Strategy<Value = TestRecord> {
        let keyed = any::<String>;
        prop_oneof![
            (keyed(), ballots()).prop_map(|(key, ballot)| Record::Promised { key, ballot }),
            (keyed(), proposals()).prop_map(|(key, proposal)| Record::Accepted { key, proposal }),
            (keyed(), values()).prop_map(|(key, value)| Record::Decided { key, value }),
            keyed().prop_map(|below| Record::Released { below }),
        ]
    }

    fn commands() -> impl Strategy<Value = TestCommand> {
        prop_oneof![
            (any::<u64>(), any::<String>(), values()).prop_map(|(request, key, value)| {
                Command::Propose {
                    request,
                    key,
                    value,
                }
            }),
            (any::<u64>(), any::<String>())
                .prop_map(|(request, key)| Command::Read { request, key }),
            any::<String>().prop_map(|below| Command::Release { below }),
        ]
    }

    proptest! {
        #[test]
        fn messages_round_trip(message in messages()) {
            prop_assert_eq!(Message::decode(encode(&message)), Ok(message));
        }

        #[test]
        fn records_round_trip(record in records()) {
            prop_assert_eq!(Record::decode(encode(&record)), Ok(record));
        }

        #[test]
        fn commands_round_trip(command in commands()) {
            prop_assert_eq!(Command::decode(encode(&command)), Ok(command));
        }

        #[test]
        fn timers_round_trip(slot: u32) {
            let timer = Timer::Retry(Slot(slot));
            prop_assert_eq!(Timer::decode(encode(&timer)), Ok(timer));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = TestMessage::decode(bytes.clone());
            let _ = TestRecord::decode(bytes.clone());
            let _ = TestCommand::decode(bytes.clone());
            let _ = Timer::decode(bytes);
        }

        /// Decoding must not panic if a valid message is truncated or has one byte changed.
        #[test]
        fn damaged_messages_do_not_panic(message in messages(), at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(&message).to_vec();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                let _ = TestMessage::decode(Bytes::copy_from_slice(&bytes[..at]));
                bytes[at] = byte;
                let _ = TestMessage::decode(bytes.into());
            }
        }
    }

    #[test]
    fn a_promise_without_its_ballot_is_malformed() {
        let promised = format::Promised {
            ballot: None,
            accepted: None,
        };
        let message = format::Message {
            key: Bytes::new(),
            kind: Some(Kind::Promised(promised)),
        };
        let mut bytes = BytesMut::new();
        write(&message, &mut bytes);
        let refused = Message::<Bytes, Bytes>::decode(bytes.freeze()).unwrap_err();
        assert_eq!(refused.to_string(), "does not parse: a ballot is missing");
    }
}
