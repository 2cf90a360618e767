//! The application under test: one number.

use crate::{Error, parse};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_replicated::{Index, SnapshotFormat, StateMachine};
use std::fmt;
use std::str::FromStr;

/// A number that is set and added to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register(pub u64);

/// A command of the register.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Op {
    /// Sets the number.
    Put(u64),
    /// Adds to the number. This is not idempotent, so a command that is applied twice shows.
    Add(u64),
}

/// Parses `put=7` or `add=7`.
impl FromStr for Op {
    type Err = Error;

    fn from_str(word: &str) -> Result<Op, Error> {
        match word.split_once('=') {
            Some(("put", value)) => Ok(Op::Put(parse::number(value)?)),
            Some(("add", value)) => Ok(Op::Add(parse::number(value)?)),
            _ => Err(format!("`{word}` is not a command, such as put=7 or add=7").into()),
        }
    }
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Put(value) => write!(f, "put={value}"),
            Op::Add(value) => write!(f, "add={value}"),
        }
    }
}

impl StateMachine for Register {
    type Command = Op;
    type Query = ();
    type Response = u64;

    fn apply(&mut self, _: Index, command: &Op) -> u64 {
        self.0 = match command {
            Op::Put(value) => *value,
            Op::Add(value) => self.0.wrapping_add(*value),
        };
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |register, out| save(&register.0, out),
            load: |bytes| load(bytes.copy_to_bytes(bytes.remaining())).map(Register),
            save_response: save,
            load_response: load,
        })
    }

    /// A round number, for the scripts that count bytes.
    fn size_bytes(_: &Op) -> usize {
        10
    }
}

fn save(number: &u64, out: &mut BytesMut) {
    out.put_u64_le(*number);
}

fn load(mut bytes: Bytes) -> Option<u64> {
    bytes.try_get_u64_le().ok()
}
