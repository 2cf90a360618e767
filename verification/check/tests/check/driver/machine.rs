//! A machine that implements every method of `Machine`, and can be wrong in each. Two nodes keep a set of bits.

use quorate_machine::{
    Checkpoint, Effects, Event, Machine, NodeId, Outline, Piece, Remains, Repair, Work,
    repair_by_restoring,
};
use quorate_wire::{Bytes, BytesMut, Malformed, Wire, decode_serde, encode_serde};
use serde::{Deserialize, Serialize};
use std::hash::{Hash, Hasher};

pub(super) const LOW: u8 = 0x0f;

/// The one place in which the machine is wrong. Messages and records carry it, because some methods have no configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Flaw {
    None,
    Apply,
    Start,
    Step,
    Checkpoint,
    Compact,
    EndlessCompaction,
    WaitsFor,
    Split,
    SplitRecord,
    HashRetransmitted,
    Backed,
    Restore,
    FenceMessage,
    Outline,
    Repair,
    HasTimeFor,
    CatchPanic,
    MessageWire,
    RecordWire,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Copy(Flaw, u8),
    Copied(Flaw, u8),
    /// No node sends this; it announces a restore or a repair of the other one.
    Fence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Record {
    /// The first bits of a node, which begin a checkpoint.
    First(u8),
    More(Flaw, u8),
    /// The end of a step's records, which completes a checkpoint if one has begun.
    End,
    /// The two batches of a compaction.
    Low(u8),
    High(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Timer {
    Resend,
    Continue,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bits {
    flaw: Flaw,
    pub(super) known: u8,
    confirmed: u8,
    /// The bits of commands since the start, and those of them that wait for time.
    pub(super) accepted: u8,
    postponed: u8,
}

impl Bits {
    fn keep(&mut self, bits: u8, fx: &mut Effects<Self>) {
        let new = bits & !self.known;
        if new != 0 && self.flaw != Flaw::Step {
            fx.persist(match self.known {
                0 => Record::First(new),
                _ => Record::More(self.flaw, new),
            });
            fx.persist(Record::End);
        }
        self.known |= new;
    }

    /// Applies the postponed bits one by one, as far as there is time.
    fn work(&mut self, other: NodeId, fx: &mut Effects<Self>) {
        let mut applied = 0;
        while self.postponed != 0 {
            let bit = 1 << self.postponed.trailing_zeros();
            let has_time = fx.has_time_for(Work::Command);
            if !has_time && self.flaw == Flaw::HasTimeFor {
                (self.accepted, self.postponed) = (self.accepted & !bit, self.postponed & !bit);
            }
            let result = has_time.then(|| fx.catch_panic(|| bit));
            assert!(
                result != Some(None) || self.flaw != Flaw::CatchPanic,
                "no result"
            );
            let Some(bit) = result.flatten() else {
                fx.arm(Timer::Continue, 0..=0);
                break;
            };
            (applied, self.postponed) = (applied | bit, self.postponed & !bit);
        }
        self.keep(applied, fx);
        self.copy(other, fx);
    }

    fn copy(&self, other: NodeId, fx: &mut Effects<Self>) {
        fx.send(other, Message::Copy(self.flaw, self.known));
        fx.arm(Timer::Resend, 20..=30);
    }
}

/// The low and the high bits, unless one part is empty. A wrong split loses the high ones.
fn halves(bits: u8, is_wrong: bool) -> Option<[u8; 2]> {
    let (low, high) = (bits & LOW, bits & !LOW);
    (low != 0 && high != 0).then_some([low, if is_wrong { low } else { high }])
}

impl Machine for Bits {
    type Config = (NodeId, Flaw);
    type Command = u8;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = u8;
    /// Bits that are on both disks.
    type Output = u8;

    fn apply(durable: &mut u8, record: &Record) {
        match *record {
            Record::More(Flaw::Apply, bits) => *durable = bits,
            Record::First(bits)
            | Record::More(_, bits)
            | Record::Low(bits)
            | Record::High(bits) => {
                *durable |= bits;
            }
            Record::End => {}
        }
    }

    fn start(&(_, flaw): &(NodeId, Flaw), durable: &u8, fx: &mut Effects<Self>) -> Self {
        if *durable != 0 {
            fx.arm(Timer::Resend, 20..=30);
        }
        Bits {
            flaw,
            known: if flaw == Flaw::Start { 0 } else { *durable },
            confirmed: 0,
            accepted: 0,
            postponed: 0,
        }
    }

    fn step(&mut self, &(other, _): &(NodeId, Flaw), event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(bits) => {
                (self.accepted, self.postponed) = (self.accepted | bits, self.postponed | bits);
                self.work(other, fx);
            }
            Event::Timeout(Timer::Continue) => self.work(other, fx),
            Event::Timeout(Timer::Resend) => self.copy(other, fx),
            Event::Receive { from, message } => match message {
                Message::Copy(_, bits) => {
                    self.keep(bits, fx);
                    self.confirmed |= bits;
                    fx.send(from, Message::Copied(self.flaw, bits));
                }
                Message::Copied(_, bits) => {
                    if bits & !self.confirmed != 0 {
                        fx.output(bits);
                    }
                    self.confirmed |= bits;
                    if self.confirmed == self.known {
                        fx.disarm(Timer::Resend);
                    }
                }
                Message::Fence if self.flaw == Flaw::FenceMessage => self.known = 0,
                Message::Fence => {}
            },
        }
    }

    fn checkpoint(record: &Record) -> Option<Checkpoint> {
        match record {
            Record::First(_) | Record::More(Flaw::Checkpoint, _) => Some(Checkpoint::Begins),
            Record::End => Some(Checkpoint::Completes),
            _ => None,
        }
    }

    fn compact(&self, _: &(NodeId, Flaw), last: Option<&Record>) -> Vec<Record> {
        match (last, self.flaw) {
            (None, _) | (_, Flaw::EndlessCompaction) => vec![Record::Low(self.known & LOW)],
            (Some(Record::Low(_)), Flaw::Compact) => Vec::new(),
            (Some(Record::Low(_)), _) => vec![Record::High(self.known & !LOW)],
            _ => Vec::new(),
        }
    }

    fn waits_for(&self, &(other, _): &(NodeId, Flaw), _: Timer, delayed: &[NodeId]) -> bool {
        match self.flaw {
            Flaw::WaitsFor => delayed[1] == other,
            _ => delayed.contains(&other),
        }
    }

    fn split(message: &Message) -> Option<[Message; 2]> {
        let Message::Copy(flaw, bits) = *message else {
            return None;
        };
        Some(halves(bits, flaw == Flaw::Split)?.map(|bits| Message::Copy(flaw, bits)))
    }

    fn split_record(record: &Record) -> Option<[Record; 2]> {
        let Record::More(flaw, bits) = *record else {
            return None;
        };
        Some(halves(bits, flaw == Flaw::SplitRecord)?.map(|bits| Record::More(flaw, bits)))
    }

    fn hash_retransmitted(message: &Message, hasher: &mut impl Hasher) -> bool {
        if !matches!(message, Message::Copy(Flaw::HashRetransmitted, _)) {
            message.hash(hasher);
        }
        matches!(message, Message::Copy(..))
    }

    fn backed(_: NodeId, message: &Message, sender: &u8) -> bool {
        match *message {
            Message::Copied(Flaw::Backed, bits) => *sender == bits,
            Message::Copy(_, bits) | Message::Copied(_, bits) => sender & bits == bits,
            Message::Fence => true,
        }
    }

    fn restore(&(_, flaw): &(NodeId, Flaw), _: &u8, peer: &u8) -> Option<Vec<Record>> {
        let bits = if flaw == Flaw::Restore {
            peer & LOW
        } else {
            *peer
        };
        Some(vec![Record::More(flaw, bits)])
    }

    fn fence_message() -> Option<Message> {
        Some(Message::Fence)
    }

    fn outline(&self) -> Option<Outline> {
        let bits = if self.flaw == Flaw::Outline {
            0
        } else {
            self.known
        };
        Some([bits.into(); 5])
    }

    /// A node needs no peer if its intact records have all that the outline at their end has.
    fn repair(
        config: &(NodeId, Flaw),
        own: Remains<'_, Record>,
        peers: Vec<Remains<'_, Record>>,
    ) -> Repair<Record> {
        let (node, pieces) = (own.node, Vec::from_iter(own.pieces));
        let mut intact = 0;
        for piece in &pieces {
            if let Piece::Record(record) = piece {
                Self::apply(&mut intact, record);
            }
        }
        let is_whole = matches!(pieces.last(), Some(Piece::Outline([bits, ..])) if bits & !u64::from(intact) == 0);
        match is_whole || config.1 == Flaw::Repair {
            true => Repair::Complete(vec![Record::More(config.1, intact)]),
            false => repair_by_restoring::<Self>(config, Remains::of(node, pieces), peers),
        }
    }
}

impl Wire for Message {
    fn encode(&self, out: &mut BytesMut) {
        match *self {
            Message::Copied(flaw @ Flaw::MessageWire, bits) => {
                encode_serde(&Message::Copied(flaw, bits & LOW), out);
            }
            _ => encode_serde(self, out),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        decode_serde(&bytes)
    }
}

impl Wire for Record {
    fn encode(&self, out: &mut BytesMut) {
        encode_serde(self, out);
        if matches!(self, Record::More(Flaw::RecordWire, _)) {
            out.truncate(out.len() - 1);
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        decode_serde(&bytes)
    }
}
