//! JSON of another format, sent as if it were OTLP's.

use std::fmt;

use serde::Deserialize;
use serde::de::IgnoredAny;

/// Characters of an unknown key that are repeated to a client, at most.
const KEY_CHARACTERS_MAX: usize = 40;

/// Unrecognised content of a message that has no OTLP spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unread {
    key: String,
    jaeger_spans: u32,
}

/// Jaeger's JSON, as its user interface saves it and its query service answers.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Jaeger {
    data: Vec<Trace>,
    spans: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Trace {
    spans: Vec<IgnoredAny>,
}

impl Unread {
    /// Of a message whose first unknown key is `key`.
    pub(super) fn new(key: &str, text: &[u8]) -> Self {
        let jaeger: Jaeger = serde_json::from_slice(text).unwrap_or_default();
        let traces = jaeger.data.iter().map(|trace| trace.spans.len());
        let spans = jaeger.spans.len() + traces.sum::<usize>();
        Unread {
            key: key.chars().take(KEY_CHARACTERS_MAX).collect(),
            jaeger_spans: spans.try_into().unwrap_or(u32::MAX),
        }
    }

    /// Number of spans that were recognised as Jaeger's JSON but not read.
    pub fn spans(&self) -> u32 {
        self.jaeger_spans
    }
}

/// The message for the client.
impl fmt::Display for Unread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.jaeger_spans > 0 {
            f.write_str("this is Jaeger's JSON, not OTLP's")
        } else {
            let key = &self.key;
            write!(
                f,
                "no spans found: OTLP has them in resourceSpans, and has no field {key:?}"
            )
        }
    }
}
