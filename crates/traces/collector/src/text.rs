//! A configuration file as text, however an editor or a shell has saved it.
//!
//! PowerShell writes UTF-16 with `>`, and Notepad a byte-order mark. Both can be detected, so they are read. A code
//! page cannot, so it is refused.

/// The byte-order mark of UTF-8.
const MARK: &[u8] = &[0xef, 0xbb, 0xbf];

/// The text of a file in UTF-8 or UTF-16, without a byte-order mark.
///
/// # Errors
///
/// A message for the user, if the file is in another encoding.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        // Byte-order marks.
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes),
        // TOML begins with a character of one byte, and has no zeros.
        [_, 0, ..] => utf_16(bytes, u16::from_le_bytes),
        [0, _, ..] => utf_16(bytes, u16::from_be_bytes),
        _ => utf_8(bytes.strip_prefix(MARK).unwrap_or(bytes)),
    }?;
    // Lines may end as on old Macs; a carriage return has no other place in TOML.
    Ok(match text.contains('\n') {
        true => text,
        false => text.replace('\r', "\n"),
    })
}

fn utf_8(bytes: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        format!("line {line} is not in UTF-8: save the file in UTF-8 and not in a code page such as Windows-1252")
    });
    text.map(str::to_owned)
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or_else(|| {
        "the file looks like UTF-16 but is not valid UTF-16: save the file in UTF-8".to_owned()
    })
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
        let problem = decode(b"[data]\ndir = \"gr\xf6\xdfer\"").unwrap_err();
        assert!(
            problem.contains("line 2") && problem.contains("UTF-8"),
            "{problem}"
        );
        assert!(decode(b"\xff\xfea").unwrap_err().contains("UTF-16"));
    }
}
