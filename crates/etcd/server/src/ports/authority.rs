//! Replaces the invalid `:authority` of some HTTP/2 clients, which h2 would refuse and etcd ignores.
//!
//! etcdctl 3.4 sends a whole URL, Go's client 3.5.0 a list of URLs, and clients of a Unix socket its escaped path. The new value
//! has the same length, so both ends of HPACK (RFC 7541) evict the same entries from their tables.

use axum::http::uri::Authority;
use bytes::{Buf, BufMut, BytesMut};
use httlib_huffman::DecoderSpeed;

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub const FRAME_HEADER_BYTES: usize = 9;
pub const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;
/// Longer frames pass unchanged. A changed one still fits HTTP/2's smallest limit.
const FRAME_BYTES_MAX: usize = 8 << 10;

/// Filters the bytes that a client sends.
#[derive(Default)]
pub struct Filter {
    /// The beginning of the preface or of a frame, which is needed whole.
    held: BytesMut,
    /// The number of bytes that pass unchanged next. A connection of HTTP/1 never reaches the end of them.
    passing: u64,
    has_preface: bool,
}

impl Filter {
    pub fn feed(&mut self, mut input: &[u8], out: &mut BytesMut) {
        while !input.is_empty() {
            let passed = (input.len() as u64).min(self.passing) as usize;
            out.put(&input[..passed]);
            input.advance(passed);
            self.passing -= passed as u64;
            let taken = input.len().min(self.needed() - self.held.len());
            self.held.put(&input[..taken]);
            input.advance(taken);
            if !self.has_preface && !PREFACE.starts_with(&self.held) {
                self.passing = u64::MAX;
            } else if self.held.len() < self.needed() {
                continue;
            } else if std::mem::replace(&mut self.has_preface, true) {
                self.passing = (FRAME_HEADER_BYTES + self.frame_length() - self.held.len()) as u64;
                if self.held[3] == HEADERS {
                    replace_authority(&mut self.held);
                }
            }
            out.put(&self.held[..]);
            self.held.clear();
        }
    }

    fn frame_length(&self) -> usize {
        (&self.held[..3]).get_uint(3) as usize
    }

    /// The length that `held` must reach.
    fn needed(&self) -> usize {
        match self.held.get(..FRAME_HEADER_BYTES) {
            _ if !self.has_preface => PREFACE.len(),
            Some([_, _, _, HEADERS, ..]) if self.frame_length() <= FRAME_BYTES_MAX => {
                FRAME_HEADER_BYTES + self.frame_length()
            }
            _ => FRAME_HEADER_BYTES,
        }
    }
}

/// Reads an integer whose first byte has `bits` of it.
fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut value = usize::from(block.try_get_u8().ok()?) & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = block.try_get_u8().ok()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Reads a string, and returns a function that decodes it.
fn string<'a>(block: &mut &'a [u8]) -> Option<impl FnOnce() -> Option<Vec<u8>> + use<'a>> {
    let is_coded = *block.first()? >= 0x80;
    let length = integer(block, 7)?;
    let bytes = block.split_off(..length)?;
    Some(move || {
        let mut text = Vec::new();
        match is_coded {
            true => httlib_huffman::decode(bytes, &mut text, DecoderSpeed::FourBits).ok()?,
            false => text.extend(bytes),
        }
        Some(text)
    })
}

/// Leaves a frame that it cannot parse to h2.
fn replace_authority(frame: &mut BytesMut) -> Option<()> {
    let flags = frame[4];
    let start = FRAME_HEADER_BYTES
        + usize::from(flags & PADDED != 0)
        + 5 * usize::from(flags & PRIORITY != 0);
    let mut block = frame.get(start..)?;
    let (before, length, after) = loop {
        let bits = match block.first()? {
            0x80.. => {
                integer(&mut block, 7)?;
                continue;
            }
            0x40.. => 6,
            0x20.. => {
                integer(&mut block, 5)?;
                continue;
            }
            _ => 4,
        };
        let is_authority = match integer(&mut block, bits)? {
            0 => string(&mut block)?()? == b":authority",
            index => index == AUTHORITY,
        };
        let before = frame.len() - block.len();
        let value = string(&mut block)?;
        if is_authority {
            let value = value().filter(|it| Authority::try_from(&it[..]).is_err())?;
            break (before, value.len(), frame.len() - block.len());
        }
    };
    let after = frame.split_off(after);
    frame.truncate(before);
    frame.put_u8(length.min(0x7f) as u8);
    if let Some(rest) = length.checked_sub(0x7f) {
        prost::encoding::encode_varint(rest as u64, frame);
    }
    frame.put_bytes(b'x', length);
    frame.put(after);
    let length = (frame.len() - FRAME_HEADER_BYTES) as u32;
    frame[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some(())
}
