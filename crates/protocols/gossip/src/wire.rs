//! The byte encoding of messages, records, commands, tokens and backups.
//!
//! Numbers are varints, byte strings and lists begin with their length, and enums begin with a tag. Tags are part of
//! the stored format: never change or reuse one. Within a list of items, a dot and a timestamp are written relative to
//! the previous item, so that a small value takes about 10 bytes more than its key and data.

use crate::fields::Field;
use crate::{
    Actor, Command, Content, DeleteScope, Delta, Dot, Exported, Fields, Item, Message, Object,
    Operation, Part, Record, Timer, Token, Version, Write,
};
use bytes::{BufMut, Bytes};
use quorate_clocks::{HybridTime, VectorClock};
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::fmt;

/// The reason why bytes are not a valid encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError(pub(crate) &'static str);

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for DecodeError {}

const TRUNCATED: DecodeError = DecodeError("the data ends too early");
const TOO_LARGE: DecodeError = DecodeError("a number is too large");
const UNKNOWN_TAG: DecodeError = DecodeError("a tag is unknown");

type Decoded<T> = Result<T, DecodeError>;

/// A type with an encoding.
pub(crate) trait Codec: Sized {
    fn put(&self, out: &mut impl BufMut);

    /// Decodes a value from the start of `input`, and advances `input`.
    fn get(input: &mut &[u8]) -> Decoded<Self>;
}

pub(crate) fn to_vec(value: &impl Codec) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.put(&mut bytes);
    bytes
}

pub(crate) fn from_slice<T: Codec>(mut bytes: &[u8]) -> Decoded<T> {
    let value = T::get(&mut bytes)?;
    match bytes.is_empty() {
        true => Ok(value),
        false => Err(DecodeError("bytes follow after the end")),
    }
}

#[cfg(feature = "wire")]
mod for_the_runtime {
    use super::{Codec, Command, Message, Record, Timer, from_slice};
    use quorate_wire::{Bytes, BytesMut, Malformed, Wire};

    macro_rules! wire {
        ($($type:ty),+) => {$(
            impl Wire for $type {
                const READ_BACK: bool = false;

                fn encode(&self, out: &mut BytesMut) {
                    self.put(out);
                }

                fn decode(bytes: Bytes) -> Result<Self, Malformed> {
                    from_slice(&bytes).map_err(|error| Malformed::new(error.0))
                }
            }
        )+};
    }

    wire!(Command, Message, Record, Timer);
}

impl Codec for u64 {
    fn put(&self, out: &mut impl BufMut) {
        let mut rest = *self;
        while rest >= 0x80 {
            out.put_u8(rest as u8 | 0x80);
            rest >>= 7;
        }
        out.put_u8(rest as u8);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = u64::from(*input.split_off_first().ok_or(TRUNCATED)?);
            if shift == 63 && byte > 1 {
                break;
            }
            value |= (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(TOO_LARGE)
    }
}

impl Codec for bool {
    fn put(&self, out: &mut impl BufMut) {
        out.put_u8((*self).into());
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        match u64::get(input)? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(UNKNOWN_TAG),
        }
    }
}

/// Reads the length of a string or list. Each element takes at least one byte, so a false length is refused before
/// anything is allocated.
fn length(input: &mut &[u8]) -> Decoded<usize> {
    let length = usize::try_from(u64::get(input)?).ok();
    length
        .filter(|length| *length <= input.len())
        .ok_or(TRUNCATED)
}

/// Decoding copies, because a stored slice would keep its whole message in memory.
impl Codec for Bytes {
    fn put(&self, out: &mut impl BufMut) {
        (self.len() as u64).put(out);
        out.put_slice(self);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        let length = length(input)?;
        let bytes = input.split_off(..length).ok_or(TRUNCATED)?;
        Ok(Bytes::copy_from_slice(bytes))
    }
}

impl<T: Codec> Codec for Option<T> {
    fn put(&self, out: &mut impl BufMut) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        bool::get(input)?.then(|| T::get(input)).transpose()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn put(&self, out: &mut impl BufMut) {
        T::put(self, out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        T::get(input).map(Box::new)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn put(&self, out: &mut impl BufMut) {
        self.0.put(out);
        self.1.put(out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        Ok((A::get(input)?, B::get(input)?))
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn put(&self, out: &mut impl BufMut) {
        (self.len() as u64).put(out);
        self.iter().for_each(|element| element.put(out));
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        (0..length(input)?).map(|_| T::get(input)).collect()
    }
}

impl<V: Codec> Codec for BTreeMap<Bytes, V> {
    fn put(&self, out: &mut impl BufMut) {
        (self.len() as u64).put(out);
        for (name, value) in self {
            name.put(out);
            value.put(out);
        }
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        (0..length(input)?).map(|_| Codec::get(input)).collect()
    }
}

impl Codec for NodeId {
    fn put(&self, out: &mut impl BufMut) {
        u64::from(self.0).put(out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        u64::get(input)?.try_into().map(NodeId).or(Err(TOO_LARGE))
    }
}

impl Codec for HybridTime {
    fn put(&self, out: &mut impl BufMut) {
        self.to_bits().put(out);
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        u64::get(input).map(HybridTime::from_bits)
    }
}

impl Codec for Token {
    fn put(&self, out: &mut impl BufMut) {
        (self.0.len() as u64).put(out);
        self.0.iter().for_each(|entry| entry.put(out));
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        token(Vec::get(input)?)
    }
}

fn token(entries: Vec<(Actor, u64)>) -> Decoded<Token> {
    let invalid = DecodeError("a version vector repeats an actor or has an impossible count");
    VectorClock::from_entries(entries)
        .map(Token)
        .or(Err(invalid))
}

/// The three vectors of a delta have mostly the same actors, so each actor is written once, with three counts.
impl Codec for Delta {
    fn put(&self, out: &mut impl BufMut) {
        let mut all = self.vector.clone();
        all.merge(&self.base);
        all.merge(&self.purged);
        (all.0.len() as u64).put(out);
        for (actor, _) in all.0.iter() {
            actor.put(out);
            for token in [&self.base, &self.vector, &self.purged] {
                token.count(actor).put(out);
            }
        }
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        let mut entries = [const { Vec::new() }; 3];
        for _ in 0..length(input)? {
            let actor = Actor::get(input)?;
            for token in &mut entries {
                let count = u64::get(input)?;
                token.extend((count > 0).then_some((actor, count)));
            }
        }
        let [base, vector, purged] = entries.map(token);
        Ok(Delta::new(base?, vector?, purged?))
    }
}

impl Codec for Vec<Item> {
    fn put(&self, out: &mut impl BufMut) {
        (self.len() as u64).put(out);
        let mut previous: Option<&Version> = None;
        for item in self {
            let Version { dot, time, content } = &item.version;
            // Zero announces a full dot. Any other number is the step from the previous dot of the same actor.
            let same_actor = previous.filter(|previous| previous.dot.process == dot.process);
            let step =
                same_actor.map_or(0, |previous| dot.count.saturating_sub(previous.dot.count));
            step.put(out);
            if step == 0 {
                dot.put(out);
            }
            let earlier = previous.map_or(0, |previous| previous.time.to_bits());
            let difference = time.to_bits().wrapping_sub(earlier).cast_signed();
            ((difference << 1) ^ (difference >> 63))
                .cast_unsigned()
                .put(out);
            item.key.put(out);
            content.put(out);
            item.siblings.put(out);
            previous = Some(&item.version);
        }
    }

    fn get(input: &mut &[u8]) -> Decoded<Self> {
        let mut items: Vec<Item> = Vec::new();
        for _ in 0..length(input)? {
            let previous = items.last().map(|item| &item.version);
            let dot = match (u64::get(input)?, previous) {
                (0, _) => Dot::get(input)?,
                (step, Some(previous)) => Dot {
                    count: previous.dot.count.checked_add(step).ok_or(TOO_LARGE)?,
                    ..previous.dot
                },
                (_, None) => return Err(DecodeError("the first dot of a list is relative")),
            };
            let zigzag = u64::get(input)?;
            let difference = (zigzag >> 1) ^ (zigzag & 1).wrapping_neg();
            let earlier = previous.map_or(0, |previous| previous.time.to_bits());
            let time = HybridTime::from_bits(earlier.wrapping_add(difference));
            let key = Bytes::get(input)?;
            let version = Version::new(dot, time, Content::get(input)?);
            items.push(Item::new(key, version, Vec::get(input)?));
        }
        Ok(items)
    }
}

/// Encodes a struct as its fields, in the order given here.
macro_rules! structs {
    ($($type:ident { $($field:tt),+ })+) => {$(
        impl Codec for $type {
            fn put(&self, out: &mut impl BufMut) {
                $(self.$field.put(out);)+
            }

            fn get(input: &mut &[u8]) -> Decoded<Self> {
                Ok($type { $($field: Codec::get(input)?),+ })
            }
        }
    )+};
}

structs! {
    Actor { node, disk }
    Dot { process, count }
    Field { time, value }
    Fields { 0 }
    Object { 0 }
    Version { dot, time, content }
    Part { delta, after, items, is_last }
    Exported { key, time, content }
    Write { key, operation, now_ms, after, context, max_lag }
}

/// Encodes an enum as a tag and the fields of the variant, in the order given here.
macro_rules! enums {
    ($($type:ident {
        $($tag:literal => $variant:ident $(($inner:ident))? $({ $($field:ident),+ })?,)+
    })+) => {$(
        impl Codec for $type {
            fn put(&self, out: &mut impl BufMut) {
                match self {$(
                    $type::$variant $(($inner))? $({ $($field),+ })? => {
                        out.put_u8($tag);
                        $($inner.put(out);)?
                        $($($field.put(out);)+)?
                    }
                )+}
            }

            fn get(input: &mut &[u8]) -> Decoded<Self> {
                match u64::get(input)? {
                    $($tag => {
                        $(let $inner = Codec::get(input)?;)?
                        $($(let $field = Codec::get(input)?;)+)?
                        Ok($type::$variant $(($inner))? $({ $($field),+ })?)
                    })+
                    _ => Err(UNKNOWN_TAG),
                }
            }
        }
    )+};
}

enums! {
    DeleteScope {
        0 => Seen,
        1 => Older,
    }
    Content {
        0 => Value(value),
        1 => Fields(fields),
        2 => Tombstone(scope),
    }
    Message {
        0 => Digest(vector),
        1 => Pull { vector, resume },
        2 => Part(part),
        3 => Ack(vector),
    }
    Record {
        0 => Actor(actor),
        1 => Write { key, version, siblings },
        2 => Stage { from, items },
        3 => Discard { from },
        4 => Merge { delta, staged, items },
        5 => Purge(dots),
        6 => Replicated(count),
        7 => Header { actor, vector, purged, clock, replicated },
        8 => Versions { after, items, is_last },
    }
    Operation {
        0 => Put(value),
        1 => PutObject(object),
        2 => Delete(scope),
    }
    Command {
        0 => Write { id, write },
        1 => Get { id, key, after },
        2 => Snapshot { id, after },
        3 => Import { id, values },
        4 => Cancel { id },
        5 => Members(members),
        6 => Unreachable(unreachable),
        7 => DiskId(disk_id),
    }
    Timer {
        0 => Round,
        1 => Push,
        2 => Pull,
        3 => Purge,
    }
}
