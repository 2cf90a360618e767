//! Errors in TOML files that may hold tokens.

use serde::de::DeserializeOwned;

/// Parses a file. An error has the line and its key, but not the value.
///
/// The parser's own message quotes the line, and serde's quotes a misplaced string. Either could be a token.
///
/// # Errors
///
/// If the text is not TOML, or does not describe a `T`.
#[doc(hidden)]
pub fn parse_secret_toml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let index = before.unwrap_or_default().matches('\n').count();
        let place = match text.lines().nth(index).and_then(key_of) {
            Some(key) => format!("line {}, `{key}`", index + 1),
            None => format!("line {}", index + 1),
        };
        let message = error.message();
        match message.rsplit_once(", expected ") {
            Some((found, expected)) if found.starts_with("invalid type") => {
                let expected = expected.replace("a sequence", "a list in [brackets]");
                format!("{place}: expected {expected}")
            }
            _ => format!("{place}: {message}"),
        }
    })
}

/// The space before the sign tells a key from a token in base64.
fn key_of(line: &str) -> Option<&str> {
    let key = line.split_once(" =")?.0.trim();
    let is_bare = |it: char| it.is_ascii_alphanumeric() || "_-.".contains(it);
    key.chars().all(is_bare).then_some(key)
}
