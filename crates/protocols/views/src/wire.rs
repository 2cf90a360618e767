//! The machine's types and their bytes.
//!
//! Messages of the protocol in the first view have the protocol's own bytes, so that members that know nothing of views understand it,
//! and a log from before the first change is read as it is. All else begins with a byte with which no protobuf message can begin, since no
//! field has the number 0.

use crate::fetch::Piece;
use crate::{Command, Message, Record, Timer, View};
use bytes::{BufMut, Bytes, BytesMut};
use quorate_machine::{Machine, NodeId};
use quorate_wire::protobuf::{encode, missing, read, write};
use quorate_wire::{Malformed, Wire};

mod format;

use format::message::Kind;
use format::record::Kind as RecordKind;

/// The first byte of what is not the protocol's own.
const MARK: u8 = 1;

/// The bytes after the mark; `Err` with all of them if they are the protocol's own.
fn marked(mut bytes: Bytes) -> Result<Bytes, Bytes> {
    match bytes.first() {
        Some(&MARK) => Ok(bytes.split_off(1)),
        _ => Err(bytes),
    }
}

fn write_marked(message: &impl prost::Message, out: &mut BytesMut) {
    out.put_u8(MARK);
    write(message, out);
}

impl From<&View> for format::View {
    fn from(view: &View) -> Self {
        let renamed = view.renamed.iter();
        let renamed = renamed.map(|(member, name)| format::Renamed {
            member: member.0,
            name: name.0,
        });
        format::View {
            number: view.number,
            members: view.members.iter().map(|member| member.0).collect(),
            renamed: renamed.collect(),
        }
    }
}

impl From<format::View> for View {
    fn from(view: format::View) -> Self {
        let renamed = view.renamed.into_iter();
        let renamed = renamed.map(|one| (NodeId(one.member), NodeId(one.name)));
        View::new(view.number, view.members.into_iter().map(NodeId)).with_names(renamed)
    }
}

fn view(view: Option<format::View>) -> Result<View, Malformed> {
    view.map(View::from).ok_or_else(|| missing("a view"))
}

impl<M: Machine<Message: Wire, Record: Wire>> Wire for Message<M> {
    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Message::Part { view: 0, message } => return message.encode(out),
            Message::Part { view, message } => Kind::Part(format::Part {
                view: *view,
                message: encode(message),
            }),
            Message::Fetch { next, after } => Kind::Fetch(format::Fetch {
                next: Some(next.into()),
                after: after.as_ref().map(encode),
            }),
            Message::Piece(piece) => Kind::Piece(format::Piece {
                next: piece.next,
                of: Some((&piece.of).into()),
                after: piece.after.as_ref().map(encode),
                records: piece.records.iter().map(encode).collect(),
                is_last: piece.is_last,
                is_followed: piece.is_followed,
            }),
            Message::Entered { view, asks } => Kind::Entered(format::Entered {
                view: *view,
                asks: *asks,
            }),
        };
        write_marked(&format::Message { kind: Some(kind) }, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let bytes = match marked(bytes) {
            Ok(bytes) => bytes,
            Err(own) => {
                let message = M::Message::decode(own)?;
                return Ok(Message::Part { view: 0, message });
            }
        };
        let message: format::Message = read(bytes)?;
        let record = |bytes: Option<Bytes>| bytes.map(M::Record::decode).transpose();
        Ok(
            match message.kind.ok_or_else(|| missing("a message's kind"))? {
                Kind::Part(part) => Message::Part {
                    view: part.view,
                    message: M::Message::decode(part.message)?,
                },
                Kind::Fetch(fetch) => Message::Fetch {
                    next: view(fetch.next)?,
                    after: record(fetch.after)?,
                },
                Kind::Piece(piece) => Message::Piece(Piece {
                    next: piece.next,
                    of: view(piece.of)?,
                    after: record(piece.after)?,
                    records: piece
                        .records
                        .into_iter()
                        .map(M::Record::decode)
                        .collect::<Result<_, _>>()?,
                    is_last: piece.is_last,
                    is_followed: piece.is_followed,
                }),
                Kind::Entered(format::Entered { view, asks }) => Message::Entered { view, asks },
            },
        )
    }
}

impl<M: Machine<Record: Wire>> Wire for Record<M> {
    const READ_BACK: bool = M::Record::READ_BACK;

    fn encode(&self, out: &mut BytesMut) {
        let kind = match self {
            Record::Part(record) => return record.encode(out),
            Record::Next(view) => RecordKind::Next(view.into()),
            Record::Entered(view) => RecordKind::Entered(view.into()),
            Record::Left(view) => RecordKind::Left(view.into()),
        };
        write_marked(&format::Record { kind: Some(kind) }, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let bytes = match marked(bytes) {
            Ok(bytes) => bytes,
            Err(own) => return Ok(Record::Part(M::Record::decode(own)?)),
        };
        let record: format::Record = read(bytes)?;
        Ok(
            match record.kind.ok_or_else(|| missing("a record's kind"))? {
                RecordKind::Next(view) => Record::Next(view.into()),
                RecordKind::Entered(view) => Record::Entered(view.into()),
                RecordKind::Left(view) => Record::Left(view.into()),
            },
        )
    }
}

/// The first bytes of a view among a protocol's commands, which may begin with a number that counts up.
const ENTER: &[u8] = &[0xFF; 8];

/// For event logs only, as that of timers: a client's request does not travel between nodes.
impl<M: Machine<Command: Wire>> Wire for Command<M> {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Command::Part(command) => command.encode(out),
            Command::Enter(view) => {
                out.put_slice(ENTER);
                write(&format::View::from(view), out);
            }
        }
    }

    fn decode(mut bytes: Bytes) -> Result<Self, Malformed> {
        if !bytes.starts_with(ENTER) {
            return Ok(Command::Part(M::Command::decode(bytes)?));
        }
        let view: format::View = read(bytes.split_off(ENTER.len()))?;
        Ok(Command::Enter(view.into()))
    }
}

/// No timer of a protocol has these bytes.
const FETCH: &[u8] = b"fetch";

impl<T: Wire> Wire for Timer<T> {
    fn encode(&self, out: &mut BytesMut) {
        match self {
            Timer::Part(timer) => timer.encode(out),
            Timer::Fetch => out.put_slice(FETCH),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        match &*bytes == FETCH {
            true => Ok(Timer::Fetch),
            false => T::decode(bytes).map(Timer::Part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_paxos::{Ballot, Paxos};

    type Member = Paxos<u64, u64>;

    fn pieces() -> Vec<Message<Member>> {
        let record = quorate_paxos::Record::Decided { key: 1, value: 2 };
        let next = View::new(3, [4, 5].map(NodeId)).with_names([(NodeId(4), NodeId(9))]);
        let ballot = Ballot {
            round: 6,
            node: NodeId(7),
        };
        let said = quorate_paxos::Message::Prepare { key: 8, ballot };
        let part = |view| Message::Part {
            view,
            message: said.clone(),
        };
        let fetch = |after| Message::Fetch {
            next: next.clone(),
            after,
        };
        let piece = Piece {
            next: 3,
            of: View::new(2, [NodeId(4)]),
            after: Some(record.clone()),
            records: vec![record.clone(), record.clone()],
            is_last: true,
            is_followed: true,
        };
        vec![
            part(0),
            part(1),
            fetch(None),
            fetch(Some(record)),
            Message::Piece(piece),
            Message::Entered {
                view: 3,
                asks: true,
            },
        ]
    }

    #[test]
    fn messages_come_back() {
        for message in pieces() {
            assert_eq!(Message::decode(encode(&message)), Ok(message));
        }
    }

    #[test]
    fn the_first_view_has_the_bytes_of_the_protocol() {
        let Some(Message::Part { view: 0, message }) = pieces().into_iter().next() else {
            panic!("the first one is of the first view");
        };
        let bytes = encode(&message);
        assert_eq!(encode(&Message::<Member>::Part { view: 0, message }), bytes);
    }

    #[test]
    fn records_and_commands_come_back() {
        let view = || View::new(3, [4, 5].map(NodeId));
        let part = Record::Part(quorate_paxos::Record::Decided { key: 1, value: 2 });
        for record in [
            part,
            Record::Next(view()),
            Record::Entered(view()),
            Record::Left(view()),
        ] {
            assert_eq!(Record::<Member>::decode(encode(&record)), Ok(record));
        }
        let read = Command::Part(quorate_paxos::Command::Read { request: 1, key: 2 });
        for command in [read, Command::Enter(view())] {
            assert_eq!(Command::<Member>::decode(encode(&command)), Ok(command));
        }
        let retry = Timer::Part(quorate_paxos::Timer::Retry(quorate_paxos::Slot(5)));
        for timer in [retry, Timer::Fetch] {
            assert_eq!(Timer::decode(encode(&timer)), Ok(timer));
        }
    }
}
