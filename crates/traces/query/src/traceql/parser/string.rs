//! Strings in double quotes, with Go's escape sequences.

use quorate_analysis::go_pattern::control;

/// The reason why a string cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StringError {
    #[error("unterminated string")]
    Unterminated,
    #[error(
        "a string has an invalid escape sequence at '\\{0}'; write a backslash as '\\\\', or use backquotes"
    )]
    Escape(String),
}

/// Reads a string, given the text after its opening quote. Returns its content and the text after its closing quote.
///
/// Two things that Go refuses are accepted. A surrogate pair is one character, as in JSON. A backslash that begins no escape
/// sequence is kept, so that `"\d+"` is a regular expression.
pub(crate) fn unquote(mut rest: &str) -> Result<(String, &str), StringError> {
    let mut bytes = Vec::new();
    loop {
        let end = rest.find(['"', '\\']).ok_or(StringError::Unterminated)?;
        bytes.extend(rest[..end].bytes());
        let after = &rest[end + 1..];
        if rest[end..].starts_with('"') {
            // Intake replaces invalid UTF-8 in the same way.
            return Ok((String::from_utf8_lossy(&bytes).into_owned(), after));
        }
        rest = match escape(after, &mut bytes) {
            Some(rest) => rest,
            None if !after.contains('"') => return Err(StringError::Unterminated),
            None => return Err(StringError::Escape(after.chars().take(5).collect())),
        };
    }
}

/// Appends the meaning of an escape sequence, given the text after its backslash. Returns the text after the sequence.
fn escape<'a>(text: &'a str, bytes: &mut Vec<u8>) -> Option<&'a str> {
    let letter = text.chars().next()?;
    let after = &text[letter.len_utf8()..];
    let (code_point, after) = match letter {
        'x' | '0'..='7' => {
            let (byte, after) = match letter {
                'x' => number(after, 2, 16)?,
                _ => number(text, 3, 8)?,
            };
            bytes.push(u8::try_from(byte).ok()?);
            return Some(after);
        }
        'u' => match number(after, 4, 16)? {
            (high @ 0xd800..0xdc00, after) => {
                let (low, after) = number(after.strip_prefix("\\u")?, 4, 16)?;
                let pair = char::decode_utf16([high as u16, low as u16]).next()?;
                (pair.ok()?.into(), after)
            }
            single => single,
        },
        'U' => number(after, 8, 16)?,
        'b' => (0x08, after),
        '"' | '\\' => (letter.into(), after),
        _ => control(letter).map_or(('\\'.into(), text), |meant| (meant.into(), after)),
    };
    bytes.extend(char::from_u32(code_point)?.encode_utf8(&mut [0; 4]).bytes());
    Some(after)
}

/// A number with exactly this many digits, and the text after it.
fn number(text: &str, digits: usize, radix: u32) -> Option<(u32, &str)> {
    let (digits, after) = text.split_at_checked(digits)?;
    let number = u32::from_str_radix(digits, radix).ok()?;
    (!digits.starts_with('+')).then_some((number, after))
}
