//! Writes protobuf's wire format.

use super::reader::{PROST_DEPTH, Reader, WireType};

/// A message that grows field by field.
#[derive(Default)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
}

impl Writer {
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Writer {
            bytes: Vec::with_capacity(bytes),
        }
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes written from position `from` on.
    pub(crate) fn since(&self, from: usize) -> &[u8] {
        &self.bytes[from..]
    }

    /// Takes out what was written from one position to another.
    pub(crate) fn remove(&mut self, from: usize, to: usize) {
        self.bytes.drain(from..to);
    }

    /// Puts the fields from a position on into the order of their numbers, as protobuf's encoders write them.
    pub(crate) fn sort(&mut self, from: usize) {
        let unsorted = self.bytes.split_off(from);
        let mut reader = Reader::new(&unsorted);
        let mut fields = Vec::new();
        while !reader.is_at_end() {
            let from = reader.position();
            let Ok(tag) = reader.tag() else { break };
            if reader.skip(tag, PROST_DEPTH).is_err() {
                break;
            }
            fields.push((tag.field, from..reader.position()));
        }
        fields.sort_by_key(|(number, _)| *number);
        for (_, range) in fields {
            self.raw(&unsorted[range]);
        }
    }

    /// Fields that are encoded already.
    pub(crate) fn raw(&mut self, fields: &[u8]) {
        self.bytes.extend_from_slice(fields);
    }

    pub(crate) fn varint(&mut self, field: u32, value: u64) {
        self.tag(field, WireType::Varint);
        self.number(value);
    }

    pub(crate) fn fixed64(&mut self, field: u32, value: u64) {
        self.tag(field, WireType::Fixed64);
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn fixed32(&mut self, field: u32, value: u32) {
        self.tag(field, WireType::Fixed32);
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn slice(&mut self, field: u32, content: &[u8]) {
        self.tag(field, WireType::Length);
        self.number(content.len() as u64);
        self.bytes.extend_from_slice(content);
    }

    /// Begins a message; what is written up to [`Writer::close`] is its content.
    pub(crate) fn open(&mut self, field: u32) -> usize {
        self.tag(field, WireType::Length);
        self.bytes.push(0);
        self.bytes.len()
    }

    /// Ends the message whose content begins at `from`.
    pub(crate) fn close(&mut self, from: usize) {
        let length = self.bytes.len() - from;
        if length < 0x80 {
            self.bytes[from - 1] = length as u8;
            return;
        }
        // The length needs more than the one byte that was left for it: the content moves.
        let mut digits = Writer::default();
        digits.number(length as u64);
        self.bytes.splice(from - 1..from, digits.bytes);
    }

    fn tag(&mut self, field: u32, wire: WireType) {
        self.number(u64::from(field) << 3 | wire as u64);
    }

    fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }
}
