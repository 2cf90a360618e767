//! Files that people edit, in the encodings that editors and shells save.
//!
//! Text is UTF-8, unless a byte-order mark declares UTF-16, as in the files that PowerShell writes with `>`.

use std::path::Path;
use std::{fs, io};

/// The bytes of a file are not text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text: save as UTF-8")]
pub struct EncodingError {
    /// Counted from 1.
    line: usize,
}

/// Reads a text file; see [`decode`].
///
/// # Errors
///
/// If the file cannot be read. A file in another encoding gives [`io::ErrorKind::InvalidData`].
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes UTF-8, or the encoding that a byte-order mark declares. The mark is removed.
///
/// # Errors
///
/// If the text is malformed, or has a NUL in its first two characters, as UTF-16 without a mark does.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let replaced = is_malformed.then(|| text.find('\u{fffd}')).flatten();
    let lacks_mark = text.chars().take(2).any(|it| it == '\0');
    match lacks_mark.then_some(0).or(replaced) {
        None => Ok(text.into_owned()),
        Some(at) => Err(EncodingError {
            line: text[..at].matches('\n').count() + 1,
        }),
    }
}

/// Whether the bytes begin with a byte-order mark.
#[doc(hidden)]
pub fn has_mark(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::for_bom(bytes).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "[data]\r\ndir = \"größer 📈 \u{fffd}\"\r\n";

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
            [b"\xef\xbb\xbf", TEXT.as_bytes()].concat(),
            in_utf_16(&[0xff, 0xfe], u16::to_le_bytes),
            in_utf_16(&[0xfe, 0xff], u16::to_be_bytes),
        ];
        for file in files {
            assert_eq!(decode(&file).as_deref(), Ok(TEXT), "{:x?}", &file[..4]);
        }
        // A log may quote a NUL, and a crash can leave zeros at the end of a file.
        for text in ["", "said: a\0b\n", "{}\0\0"] {
            assert_eq!(decode(text.as_bytes()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let (windows_1252, cut) = (b"[data]\ndir = \"gr\xf6\xdfer\"", b"\xff\xfe\n\0a");
        for (file, line) in [
            (&windows_1252[..], 2),
            (cut, 2),
            (&in_utf_16(&[], u16::to_le_bytes), 1),
            (&in_utf_16(&[], u16::to_be_bytes), 1),
        ] {
            assert_eq!(decode(file), Err(EncodingError { line }), "{file:x?}");
        }
    }
}
