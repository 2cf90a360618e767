//! Files that people edit, in the encodings that editors and shells save.
//!
//! PowerShell writes UTF-16 with `>`, and Notepad writes a byte-order mark. Both can be detected, so they are read. A
//! code page cannot be detected, so it is refused.

use std::path::Path;
use std::{fs, io};

/// The byte-order mark of UTF-8.
const MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// Why the bytes of a file are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EncodingError {
    /// The line with this number, counted from 1, is not valid UTF-8.
    #[error(
        "line {0} is not in UTF-8: save the file in UTF-8 and not in a code page such as Windows-1252"
    )]
    Utf8(usize),
    /// The file begins like UTF-16 but is not valid UTF-16.
    #[error("the file looks like UTF-16 but is not valid UTF-16: save the file in UTF-8")]
    Utf16,
}

/// Reads a text file; see [`decode`].
///
/// # Errors
///
/// If the file cannot be read. A file in another encoding gives [`io::ErrorKind::InvalidData`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes UTF-8 or UTF-16, and removes a byte-order mark.
///
/// # Errors
///
/// If the bytes are in another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // All our formats begin with an ASCII character and contain no zero bytes.
        [_, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0, _, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => utf_8(bytes.strip_prefix(MARK).unwrap_or(bytes)),
    }?;
    // Classic Mac OS ends lines with a carriage return alone.
    Ok(match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    })
}

fn utf_8(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        EncodingError::Utf8(before.iter().filter(|byte| **byte == b'\n').count() + 1)
    });
    text.map(str::to_owned)
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or(EncodingError::Utf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "[data]\r\ndir = \"größer 📈\"\r\n";

    fn in_utf_16(mark: &[u8], bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        [
            mark,
            &TEXT.encode_utf16().flat_map(bytes).collect::<Vec<u8>>(),
        ]
        .concat()
    }

    #[test]
    fn files_are_read_as_editors_and_shells_save_them() {
        let files = [
            TEXT.as_bytes().to_vec(),
            [MARK, TEXT.as_bytes()].concat(),
            in_utf_16(&[0xff, 0xfe], u16::to_le_bytes),
            in_utf_16(&[0xfe, 0xff], u16::to_be_bytes),
            in_utf_16(&[], u16::to_le_bytes),
            in_utf_16(&[], u16::to_be_bytes),
        ];
        for file in files {
            assert_eq!(decode(&file).as_deref(), Ok(TEXT), "{:x?}", &file[..4]);
        }
        assert_eq!(decode(b"a = 1\rb = 2\r").as_deref(), Ok("a = 1\nb = 2\n"));
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_code_page_is_refused_with_its_line() {
        let windows_1252 = b"[data]\ndir = \"gr\xf6\xdfer\"";
        assert_eq!(decode(windows_1252), Err(EncodingError::Utf8(2)));
        assert_eq!(decode(b"\xff\xfea"), Err(EncodingError::Utf16));
    }
}
