//! Writes, reads and copies the repeated field of entries in a message or record, without prost's values for each entry.
//!
//! The bytes and the results are those of prost, which still reads all other fields and every unusual entry.

use super::{COMMAND_BYTES, decode_entry, encode_payload};
use crate::{Entry, Payload, SessionId, Term};
use bytes::{Bytes, BytesMut};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use quorate_wire::protobuf::{Fields, read};
use quorate_wire::{Malformed, Wire};

/// The most bytes that are reserved for entries before their lengths are known.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// The most entries for which memory is reserved before they are counted.
const RESERVED_ENTRIES_MAX: usize = 1024;

/// Appends `entries` as the repeated field `tag`, which is below 16.
pub fn write_entries<'a, C: Wire + 'a>(
    tag: u8,
    entries: impl ExactSizeIterator<Item = (Term, &'a Payload<C>)>,
    out: &mut BytesMut,
) {
    let count = entries.len();
    // An application's `encode` may rely on getting an empty buffer.
    let mut encoded = BytesMut::with_capacity(count.min(1) * COMMAND_BYTES);
    for (number, (term, payload)) in entries.enumerate() {
        let Payload::Write {
            session: SessionId(session),
            sequence,
            ref command,
        } = *payload
        else {
            let entry = encode_payload(term, payload, &mut BytesMut::new());
            prost::encoding::message::encode(tag.into(), &entry, out);
            continue;
        };
        encoded.clear();
        command.encode(&mut encoded);
        let write = Fields::number_bytes(session)
            + Fields::number_bytes(sequence)
            + Fields::opaque_bytes(encoded.len());
        let whole = Fields::number_bytes(term.0) + 1 + prost::length_delimiter_len(write) + write;
        if number == 0 {
            // The other entries are probably like this one.
            out.reserve((whole + 8).saturating_mul(count).min(RESERVED_BYTES_MAX));
        }
        let mut fields = Fields::default();
        fields.nested(tag, whole).number(1, term.0);
        fields
            .nested(4, write)
            .number(1, session)
            .number(2, sequence);
        fields.write_with(3, &encoded, out);
    }
}

/// Decodes a message in one pass. The entries of its field `tag` are returned beside it, and their commands are slices of `bytes`.
pub fn read_with_entries<T: prost::Message + Default, C: Wire>(
    tag: u32,
    bytes: &Bytes,
) -> Result<(T, Vec<Entry<C>>), Malformed> {
    let mut entries = Vec::new();
    let message = scan(tag, bytes, |field, entry| {
        if entries.is_empty() {
            // The other entries are probably like this one.
            entries.reserve_exact((1 + bytes.len() / field.len()).min(RESERVED_ENTRIES_MAX));
        }
        entries.push(match usual_write(entry) {
            Some(([term, session, sequence], command)) => Entry {
                term: Term(term),
                payload: Payload::Write {
                    session: SessionId(session),
                    sequence,
                    command: C::decode(bytes.slice_ref(command))?,
                },
            },
            None => decode_entry(read(bytes.slice_ref(entry))?)?,
        });
        Ok(())
    })?;
    Ok((message, entries))
}

/// The entries of a message or record, still encoded.
pub struct EncodedEntries<'a> {
    /// For each entry, the last byte of its key, its length and its contents.
    fields: Vec<&'a [u8]>,
}

impl<'a> EncodedEntries<'a> {
    /// Decodes a message except for the entries of its field `tag`, of which about `expected` exist.
    pub fn read<T: prost::Message + Default>(
        tag: u32,
        bytes: &'a Bytes,
        expected: usize,
    ) -> Option<(T, Self)> {
        let mut fields = Vec::with_capacity(expected);
        let message = scan(tag, bytes, |field, _| {
            fields.push(field);
            Ok(())
        });
        Some((message.ok()?, EncodedEntries { fields }))
    }

    /// Appends `count` entries after the first `skipped` as the field `tag`, which is below 16. Returns false, and appends
    /// nothing, unless they exist and the last of them has `last_term`.
    pub fn copy(
        &self,
        skipped: usize,
        count: usize,
        last_term: Term,
        tag: u8,
        out: &mut BytesMut,
    ) -> bool {
        let fields = self.fields.get(skipped..).and_then(|it| it.get(..count));
        let term_of = |field: &[u8]| {
            let entry = &mut take_delimited(&mut &field[1..])?;
            take_field(1, WireType::Varint, entry).map(Term)
        };
        let Some(fields) =
            fields.filter(|it| it.last().and_then(|it| term_of(it)) == Some(last_term))
        else {
            return false;
        };
        out.reserve(fields.iter().map(|field| field.len()).sum());
        for field in fields {
            let at = out.len();
            out.extend_from_slice(field);
            out[at] = tag << 3 | WireType::LengthDelimited as u8;
        }
        true
    }
}

/// Decodes all fields but the entries. `each` gets each of those from the last byte of its key on, and its contents.
#[inline]
fn scan<'a, T: prost::Message + Default>(
    tag: u32,
    bytes: &'a Bytes,
    mut each: impl FnMut(&'a [u8], &'a [u8]) -> Result<(), Malformed>,
) -> Result<T, Malformed> {
    let entry_key = u64::from(tag) << 3 | WireType::LengthDelimited as u64;
    let (mut message, mut rest) = (T::default(), &bytes[..]);
    while !rest.is_empty() {
        let from_key = rest;
        if take_varint(&mut rest) == Some(entry_key) {
            let field = &from_key[from_key.len() - rest.len() - 1..];
            let entry = take_delimited(&mut rest);
            let entry = entry.ok_or_else(|| Malformed::new("an entry is truncated"))?;
            each(&field[..field.len() - rest.len()], entry)?;
        } else {
            let field = first_field(from_key)?;
            rest = &from_key[field.len()..];
            message.merge(bytes.slice_ref(field)).map_err(malformed)?;
        }
    }
    Ok(message)
}

/// The bytes of the field with which `message` begins.
fn first_field(message: &[u8]) -> Result<&[u8], Malformed> {
    let mut rest = message;
    let (tag, kind) = decode_key(&mut rest).map_err(malformed)?;
    skip_field(kind, tag, &mut rest, DecodeContext::default()).map_err(malformed)?;
    Ok(&message[..message.len() - rest.len()])
}

fn malformed(error: prost::DecodeError) -> Malformed {
    Malformed::new(error.to_string())
}

/// The term, session, sequence and command of an entry. `None` unless it has the fields of [`write_entries`] in their order.
#[inline(always)]
fn usual_write(mut entry: &[u8]) -> Option<([u64; 3], &[u8])> {
    let rest = &mut entry;
    let term = take_field(1, WireType::Varint, rest)?;
    let write_bytes = take_field(4, WireType::LengthDelimited, rest)?;
    if write_bytes == 0 || write_bytes != rest.len() as u64 {
        return None;
    }
    let session = take_field(1, WireType::Varint, rest)?;
    let sequence = take_field(2, WireType::Varint, rest)?;
    let command_bytes = take_field(3, WireType::LengthDelimited, rest)?;
    (command_bytes == rest.len() as u64).then_some(([term, session, sequence], rest))
}

/// Takes the number or the length of the field `tag` from the start of `rest`. Protobuf omits a field if that is 0.
#[inline(always)]
fn take_field(tag: u8, kind: WireType, rest: &mut &[u8]) -> Option<u64> {
    match rest.split_first() {
        Some((key, after)) if *key == tag << 3 | kind as u8 => {
            *rest = after;
            take_varint(rest)
        }
        _ => Some(0),
    }
}

/// Takes a length and as many bytes.
#[inline(always)]
fn take_delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(rest)?).ok()?;
    rest.split_off(..length)
}

/// Most numbers in an entry have one or two bytes, for which prost's function costs several times as much.
#[inline(always)]
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let (value, after) = match **rest {
        [only @ ..0x80, ref after @ ..] => (u64::from(only), after),
        [low, high @ ..0x80, ref after @ ..] => {
            (u64::from(low & 0x7f) | u64::from(high) << 7, after)
        }
        _ => {
            let mut after = *rest;
            (decode_varint(&mut after).ok()?, after)
        }
    };
    *rest = after;
    Some(value)
}
