//! The round trip of messages and records through their [`Wire`] encoding.

use crate::Violation;
use quorate_machine::{Machine, Value};
use quorate_wire::{BytesMut, Wire};

const SURVIVES: &str = "messages and records survive their encoding";

/// The name of the [coverage](crate::Subject::coverage) counter for messages and records that were encoded. Only a run
/// with an encoding has it.
pub const ENCODED: &str = "messages and records encoded";

/// The round trip of a message, which also takes the one that its node has sent before.
type Transfer<T> = fn(&T, Option<&T>) -> Result<T, Violation>;

/// The encoding of a machine's messages and records, for code that does not know that they have one.
pub struct Encoding<M: Machine> {
    pub(crate) message: Transfer<M::Message>,
    pub(crate) record: fn(&M::Record) -> Result<M::Record, Violation>,
}

impl<M: Machine> Clone for Encoding<M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M: Machine> Copy for Encoding<M> {}

impl<M: Machine<Message: Wire, Record: Wire>> Default for Encoding<M> {
    fn default() -> Self {
        Encoding {
            message: |message, previous| {
                let repeated = previous.filter(|previous| message.repeats(previous));
                round_trip(message, repeated.unwrap_or(message))
            },
            record: |record| round_trip(record, record),
        }
    }
}

/// Decodes the bytes of `encoded`, which must give `value`.
fn round_trip<T: Wire + Value>(value: &T, encoded: &T) -> Result<T, Violation> {
    let mut bytes = BytesMut::new();
    encoded.encode(&mut bytes);
    let reason = match T::decode(bytes.freeze()) {
        Ok(decoded) if decoded == *value => return Ok(decoded),
        Ok(decoded) => format!("{value:?} is decoded as {decoded:?}"),
        Err(error) => format!("the encoding of {value:?} {error}"),
    };
    Err(Violation::new(SURVIVES, reason))
}
