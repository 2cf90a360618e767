//! Shared helpers for types that are encoded as protobuf messages.

use crate::{Malformed, Wire};
use bytes::{Bytes, BytesMut};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// The error for a missing required field.
pub fn missing(field: &'static str) -> Malformed {
    Malformed::new(format!("{field} is missing"))
}

/// The bytes of a value, for a field that is opaque.
pub fn encode(value: &impl Wire) -> Bytes {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes);
    bytes.freeze()
}

/// Appends a generated message.
pub fn write(message: &impl prost::Message, out: &mut BytesMut) {
    out.reserve(message.encoded_len());
    message.encode_raw(out);
}

/// Parses a generated message.
///
/// # Errors
///
/// If the bytes are not a valid message of this type.
pub fn read<T: prost::Message + Default>(bytes: Bytes) -> Result<T, Malformed> {
    T::decode(bytes).map_err(|error| Malformed::new(error.to_string()))
}

/// Appends the field `tag` with the message that `content` appends, whose length need not be known before.
#[doc(hidden)]
pub fn write_nested(tag: u32, out: &mut BytesMut, content: impl FnOnce(&mut BytesMut)) {
    // Enough for the length of 16 KiB to 2 MiB. Shorter contents are cheap to move, and longer ones are rare.
    const GAP: usize = 3;
    encode_key(tag, WireType::LengthDelimited, out);
    let start = out.len();
    out.extend_from_slice(&[0; GAP]);
    content(out);
    let (end, length) = (out.len(), out.len() - start - GAP);
    let needed = encoded_len_varint(length as u64);
    if needed != GAP {
        out.resize(end.max(start + needed + length), 0);
        out.copy_within(start + GAP..end, start + needed);
        out.truncate(start + needed + length);
    }
    encode_varint(length as u64, &mut &mut out[start..]);
}

/// A few small fields, collected on the stack. prost appends them byte by byte, which costs more than copying a command.
///
/// Tags are below 16, and at most six fields fit. As in proto3, a field with its default value is left out.
#[doc(hidden)]
pub struct Fields {
    bytes: [u8; 66],
    length: usize,
}

impl Default for Fields {
    #[inline]
    fn default() -> Self {
        Fields {
            bytes: [0; 66],
            length: 0,
        }
    }
}

impl Fields {
    /// The encoded size of a number's field.
    #[inline]
    pub fn number_bytes(value: u64) -> usize {
        match value {
            0 => 0,
            _ => 1 + encoded_len_varint(value),
        }
    }

    /// The encoded size of a field with `length` bytes.
    #[inline]
    pub fn opaque_bytes(length: usize) -> usize {
        Fields::number_bytes(length as u64) + length
    }

    /// Adds a number.
    #[inline]
    pub fn number(&mut self, tag: u8, value: u64) -> &mut Self {
        match value {
            0 => self,
            _ => self.push(tag, WireType::Varint, value),
        }
    }

    /// Begins a message of `length` bytes.
    #[inline]
    pub fn nested(&mut self, tag: u8, length: usize) -> &mut Self {
        self.push(tag, WireType::LengthDelimited, length as u64)
    }

    /// Appends these fields to `out`, and then the field `tag` with `opaque`.
    #[inline]
    pub fn write_with(&mut self, tag: u8, opaque: &[u8], out: &mut BytesMut) {
        if !opaque.is_empty() {
            self.nested(tag, opaque.len());
        }
        out.reserve(self.length + opaque.len());
        out.extend_from_slice(&self.bytes[..self.length]);
        out.extend_from_slice(opaque);
    }

    #[inline]
    fn push(&mut self, tag: u8, kind: WireType, mut value: u64) -> &mut Self {
        let mut at = self.length + 1;
        self.bytes[at - 1] = tag << 3 | kind as u8;
        while value >= 0x80 {
            self.bytes[at] = value as u8 | 0x80;
            (at, value) = (at + 1, value >> 7);
        }
        self.bytes[at] = value as u8;
        self.length = at + 1;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nested_message_has_the_bytes_that_prost_writes() {
        for length in [0, 1, 127, 128, 16_383, 16_384, (2 << 20) - 1, 2 << 20] {
            let content: Vec<u8> = (0..length).map(|at: u32| at as u8).collect();
            let (mut ours, mut theirs) = (BytesMut::from("before"), BytesMut::from("before"));
            write_nested(5, &mut ours, |out| out.extend_from_slice(&content));
            prost::encoding::bytes::encode(5, &content, &mut theirs);
            assert!(ours == theirs, "{length} bytes");
        }
    }
}
