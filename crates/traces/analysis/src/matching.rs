//! Configuration values that select spans: globs, regular expressions, durations, kinds.
//!
//! Each is validated when the configuration is read, so that an error is reported with its location.

use std::fmt;

use quorate_trace::wire::{SpanKind, StatusCode};
use serde::{Deserialize, Serialize};
use wildmatch::WildMatch;

/// An invalid configuration value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    /// Not a number with a unit.
    #[error("`{0}` is not a duration such as \"250ms\", \"1.5s\" or \"2m\"")]
    Duration(String),
    /// Not a span kind.
    #[error(
        "`{0}` is not a span kind: unspecified, internal, server, client, producer or consumer"
    )]
    Kind(String),
    /// Not a status.
    #[error("`{0}` is not a status: unset, ok or error")]
    Status(String),
    /// Not a regular expression, or one that needs too much memory.
    #[error("not a regular expression: {0}")]
    Expression(String),
}

/// A pattern with `*` for any characters and `?` for one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Glob(WildMatch);

impl Eq for Glob {}

impl Default for Glob {
    /// Matches everything.
    fn default() -> Self {
        Glob::from("*")
    }
}

impl From<String> for Glob {
    fn from(text: String) -> Self {
        Glob::from(text.as_str())
    }
}

impl From<&str> for Glob {
    fn from(text: &str) -> Self {
        Glob(WildMatch::new(text))
    }
}

impl From<Glob> for String {
    fn from(glob: Glob) -> Self {
        glob.0.to_string()
    }
}

impl Glob {
    /// Whether all of the text matches.
    pub fn matches(&self, text: &str) -> bool {
        // The default pattern is tried on every span, and need not read the text.
        self.0.pattern_chars() == ['*'] || self.0.matches(text)
    }
}

/// A regular expression; it matches anywhere in a text unless anchored. It has the syntax of the `regex` crate, or else Go's.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Expression {
    text: String,
    compiled: regex::Regex,
}

impl TryFrom<String> for Expression {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        let of_go = || regex::Regex::new(&crate::go_pattern::translate(&text, false).ok()?).ok();
        let compiled = regex::Regex::new(&text).or_else(|error| of_go().ok_or(error));
        let compiled = compiled.map_err(|error| InvalidPattern::Expression(error.to_string()))?;
        Ok(Expression { text, compiled })
    }
}

impl From<Expression> for String {
    fn from(expression: Expression) -> Self {
        expression.text
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Expression {
    /// Whether the text contains a match.
    pub fn matches(&self, text: &str) -> bool {
        self.compiled.is_match(text)
    }
}

/// A duration such as `250ms` or `1h30m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Duration {
    /// The length in nanoseconds.
    pub nanos: u64,
}

impl Duration {
    /// A duration of `millis` milliseconds.
    pub const fn from_millis(millis: u64) -> Self {
        Duration {
            nanos: millis * 1_000_000,
        }
    }
}

const UNITS: [(&str, u64); 6] = [
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

impl TryFrom<String> for Duration {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        let nanos = quorate_process::duration::parse_nanos(&text);
        let nanos = nanos.map_err(|_| InvalidPattern::Duration(text))?;
        Ok(Duration { nanos })
    }
}

impl From<Duration> for String {
    fn from(duration: Duration) -> Self {
        duration.to_string()
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(_, size): &&(&str, u64)| self.nanos.is_multiple_of(*size);
        match UNITS.iter().find(fits) {
            Some((unit, size)) if self.nanos > 0 => write!(f, "{}{unit}", self.nanos / size),
            _ => write!(f, "{}ns", self.nanos),
        }
    }
}

/// A span kind by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Kind(pub SpanKind);

impl TryFrom<String> for Kind {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        let kinds = (0..=5).map(SpanKind::from_number);
        let found = kinds.into_iter().find(|kind| kind.name() == text);
        found.map(Kind).ok_or(InvalidPattern::Kind(text))
    }
}

impl From<Kind> for String {
    fn from(kind: Kind) -> Self {
        kind.0.name().to_owned()
    }
}

/// A span status by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Status(pub StatusCode);

impl TryFrom<String> for Status {
    type Error = InvalidPattern;

    fn try_from(text: String) -> Result<Self, InvalidPattern> {
        Ok(Status(match text.as_str() {
            "unset" => StatusCode::Unset,
            "ok" => StatusCode::Ok,
            "error" => StatusCode::Error,
            _ => return Err(InvalidPattern::Status(text)),
        }))
    }
}

impl From<Status> for String {
    fn from(status: Status) -> Self {
        match status.0 {
            StatusCode::Unset => "unset",
            StatusCode::Ok => "ok",
            StatusCode::Error => "error",
        }
        .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_keep_their_meaning_and_may_have_the_syntax_of_go() {
        for (pattern, text) in [
            (r"^\w$", "é"),
            ("^/users/{id}$", "/users/{id}"),
            (r"\Qa.b", "xa.b"),
        ] {
            let expression = Expression::try_from(pattern.to_owned()).unwrap();
            assert!(
                expression.matches(text) && !expression.matches("axb"),
                "{pattern}"
            );
            assert_eq!(String::from(expression), pattern);
        }
        assert!(Expression::try_from("(".to_owned()).is_err());
    }

    #[test]
    fn globs() {
        let table = [
            ("*", "", true),
            ("GET /*", "GET /cart/7", true),
            ("GET /*", "POST /cart/7", false),
            ("*cart*", "GET /cart/7", true),
            ("GET /?", "GET /ä", true),
            ("GET /?", "GET /ab", false),
            ("*??a*", "€abb", false),
            ("*a*b*c", "xaxxbabc", true),
            ("*a*b*c", "xaxxbabcd", false),
            ("", "", true),
            ("", "a", false),
        ];
        for (glob, text, expected) in table {
            assert_eq!(Glob::from(glob).matches(text), expected, "{glob} {text}");
        }
    }

    #[test]
    fn a_hostile_name_does_not_make_a_glob_slow() {
        let glob = Glob::from("*a*a*a*a*a*a*a*a*a*a*b");
        assert!(!glob.matches(&"a".repeat(20_000)));
    }

    #[test]
    fn durations() {
        let parse = |text: &str| Duration::try_from(text.to_owned());
        assert_eq!(parse("250ms").unwrap().nanos, 250_000_000);
        assert_eq!(parse("1.5s").unwrap().to_string(), "1500ms");
        assert_eq!(parse("2 m").unwrap().to_string(), "2m");
        assert_eq!(parse("1h30m").unwrap().to_string(), "90m");
        for wrong in ["", "5", "ms", "-1s", "1.2.3s", "9999999999h", "5 parsecs"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
