//! Deprecated names of release 0.2, kept so that existing programs compile.

/// Decodes a text file in UTF-8 or UTF-16.
///
/// # Errors
///
/// A message for the user, if the file is in another encoding.
#[deprecated(since = "0.3.0", note = "moved to `quorate_process::text::decode`")]
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    quorate_process::text::decode(bytes).map_err(|error| error.to_string())
}
