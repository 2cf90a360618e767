//! The regular expressions of TraceQL, which have Go's syntax.

use quorate_analysis::go_pattern::translate;
use regex::{Regex, RegexBuilder};

/// The maximum size of a compiled regular expression.
const COMPILED_BYTES_MAX: usize = 2 << 20;

/// Compiles a pattern that must match the whole value, and in which `.` also matches a line feed, as in Tempo. An error is
/// the reason why the pattern is refused.
pub(super) fn compile(pattern: &str) -> Result<Regex, &'static str> {
    RegexBuilder::new(&format!(r"\A(?:{})\z", translate(pattern, true)?))
        .size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(|_| "it is too large or too deeply nested")
}
