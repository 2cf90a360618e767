//! Why single spans are refused.

use std::fmt;

use super::reader::PROST_DEPTH;

/// Limits beyond which a span is refused. In a resource or scope, which many spans share, the attributes beyond
/// a limit are left out instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of attributes of a span, including those of its events, links and nested maps; likewise
    /// of a resource and of a scope.
    pub attributes: u32,
    /// Maximum nesting depth of messages, counted from the outermost. An attribute of a span is at 4, its value
    /// at 5, and each array or map in it adds two or three. At most 100, the recursion limit of protobuf
    /// decoders.
    pub nesting: u32,
}

impl Limits {
    /// No limits beyond those of protobuf decoders: for data that was accepted earlier.
    pub const NONE: Limits = Limits {
        attributes: u32::MAX,
        nesting: PROST_DEPTH,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            attributes: 4096,
            nesting: 64,
        }
    }
}

/// Why a span is refused while others of its message are accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Problem {
    /// A trace id that is not 16 bytes, a span id or parent id that is not 8, or a trace id or span id of all zeros.
    InvalidId,
    /// A text that is not UTF-8. No span is refused for it: see [`Repaired`](super::Repaired).
    Utf8,
    /// More attributes than [`Limits::attributes`].
    TooManyAttributes,
    /// Values nested deeper than [`Limits::nesting`].
    TooDeep,
    /// An attribute with several values. Protobuf merges them where others would take the last; no
    /// encoder writes them.
    Repeated,
}

/// How many spans were refused, and why.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refused {
    /// See [`Problem::InvalidId`].
    pub invalid_id: u32,
    /// See [`Problem::Utf8`].
    pub utf8: u32,
    /// See [`Problem::TooManyAttributes`].
    pub too_many_attributes: u32,
    /// See [`Problem::TooDeep`].
    pub too_deep: u32,
    /// See [`Problem::Repeated`].
    pub repeated: u32,
}

impl Refused {
    /// The total number of refused spans.
    pub fn total(&self) -> u32 {
        self.by_reason().iter().map(|(_, count)| count).sum()
    }

    /// Each reason, as the value of a metric's label, with its count.
    pub fn by_reason(&self) -> [(&'static str, u32); 5] {
        [
            ("invalid_id", self.invalid_id),
            ("utf8", self.utf8),
            ("too_many_attributes", self.too_many_attributes),
            ("too_deep", self.too_deep),
            ("repeated", self.repeated),
        ]
    }

    pub(super) fn count(&mut self, problem: Problem) {
        *match problem {
            Problem::InvalidId => &mut self.invalid_id,
            Problem::Utf8 => &mut self.utf8,
            Problem::TooManyAttributes => &mut self.too_many_attributes,
            Problem::TooDeep => &mut self.too_deep,
            Problem::Repeated => &mut self.repeated,
        } += 1;
    }
}

/// The message for the client in a partial success response.
impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reasons = [
            (self.invalid_id, "with an invalid trace, span or parent id"),
            (self.utf8, "with text that is not UTF-8"),
            (self.too_many_attributes, "with too many attributes"),
            (self.too_deep, "with values nested too deeply"),
            (self.repeated, "with an attribute of several values"),
        ];
        let mut separator = "";
        for (count, reason) in reasons.into_iter().filter(|(count, _)| *count > 0) {
            write!(f, "{separator}{count} {reason}")?;
            separator = ", ";
        }
        Ok(())
    }
}
