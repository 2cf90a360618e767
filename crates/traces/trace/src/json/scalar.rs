//! Parsing of scalar values. SDKs and other tools differ in what they write as numbers and what as strings, so
//! both are parsed from their text.

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// An integer. JavaScript writes large ones with an exponent.
pub(super) fn whole(text: &str) -> Option<i128> {
    if let Ok(value) = text.parse::<i64>() {
        return Some(value.into());
    }
    text.parse().ok().or_else(|| {
        let value: f64 = text.parse().ok()?;
        (value.fract() == 0.0 && value.abs() < 2f64.powi(100)).then_some(value as i128)
    })
}

/// A truth value.
pub(super) fn truth(text: &str) -> Option<bool> {
    match text {
        "1" => Some(true),
        "0" => Some(false),
        _ if text.eq_ignore_ascii_case("true") => Some(true),
        _ if text.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

/// A member of an enumeration: its number, or its name, of which the last part is enough.
pub(super) fn member(text: &str, names: &[&str]) -> Option<i128> {
    whole(text).or_else(|| {
        let last = text.rsplit('_').next()?;
        let found = names
            .iter()
            .position(|name| last.eq_ignore_ascii_case(name));
        found.map(|number| number as i128)
    })
}

/// The identifier, as long as `bytes`, that is written in hexadecimal, or in base64 as protobuf's own JSON has it. One
/// zero stands for what is neither: the scan refuses it.
pub(super) fn identifier<'b>(text: &str, bytes: &'b mut [u8]) -> &'b [u8] {
    let is_read = if text.is_empty() {
        return &[];
    } else if text.len() == 2 * bytes.len() {
        let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
        let mut pairs = bytes.iter_mut().zip(text.as_bytes().chunks_exact(2));
        pairs.all(|(byte, pair)| match (digit(pair[0]), digit(pair[1])) {
            (Some(high), Some(low)) => {
                *byte = high << 4 | low;
                true
            }
            _ => false,
        })
    } else {
        let decoded = from_base64(text).ok();
        let decoded = decoded.filter(|id| text.ends_with('=') && id.len() == bytes.len());
        decoded.map(|id| bytes.copy_from_slice(&id)).is_some()
    };
    if is_read { bytes } else { &[0] }
}

/// Bytes of base64 in either alphabet, with or without padding, as protobuf's JSON has it.
pub(super) fn from_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let config =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let alphabet = if text.contains(['-', '_']) {
        &URL_SAFE
    } else {
        &STANDARD
    };
    GeneralPurpose::new(alphabet, config).decode(text)
}
