//! Results on standard output.

use std::io::{self, Write};
use std::path::Path;

use serde_json::{Map, Value};

use crate::Failure;

/// Prints a line of a result.
pub fn print(line: &str) -> Result<(), Failure> {
    write(format!("{line}\n").as_bytes())
}

/// Writes bytes to standard output as they are.
pub fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(bytes)
        .and_then(|()| stdout.flush())
        .map_err(Failure::local("writing to standard output"))
}

/// Writes a file that the user has named. `-` is standard output, and pipes and links are written through.
pub fn write_file(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), Failure> {
    if path == Path::new("-") {
        return write(contents.as_ref());
    }
    std::fs::write(path, contents).map_err(Failure::local(format!("writing {}", path.display())))
}

/// Bytes for people: as they are if they are text of one line, escaped otherwise.
pub fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}

/// Bytes for programs: a string if they are UTF-8, hexadecimal under a name that says so otherwise.
pub fn insert(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_hex"), hex::encode(bytes).into()),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_would_upset_a_terminal_are_escaped() {
        assert_eq!(text("grüß dich".as_bytes()), "grüß dich");
        assert_eq!(text(b"a\nb"), "a\\nb");
        assert_eq!(text(b"\x1b[2J"), "\\x1b[2J");
        assert_eq!(text(b"\xff"), "\\xff");
    }

    #[test]
    fn bytes_that_are_no_text_are_hexadecimal_in_json() {
        let mut object = Map::new();
        insert(&mut object, "key", b"k");
        insert(&mut object, "value", b"\xff\x00");
        let expected = serde_json::json!({ "key": "k", "value_hex": "ff00" });
        assert_eq!(Value::Object(object), expected);
    }
}
