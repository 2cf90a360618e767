//! Shared helpers for types that are encoded as protobuf messages.

use crate::{Malformed, Wire};
use bytes::{Bytes, BytesMut};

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
