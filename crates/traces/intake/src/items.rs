//! Counts the data points, log records or profiles of a request that is dropped, without decoding them.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::Signal;
use crate::http::Format;

/// The fields that lead to the items of a signal: for each level, their numbers in protobuf and their names in JSON.
type Path = &'static [(&'static [usize], &'static [&'static str])];

const METRICS: Path = &[
    (&[1], &["resourceMetrics"]),
    (&[2], &["scopeMetrics"]),
    (&[2], &["metrics"]),
    (
        &[5, 7, 9, 10, 11],
        &[
            "gauge",
            "sum",
            "histogram",
            "exponentialHistogram",
            "summary",
        ],
    ),
    (&[1], &["dataPoints"]),
];
const LOGS: Path = &[
    (&[1], &["resourceLogs"]),
    (&[2], &["scopeLogs"]),
    (&[2], &["logRecords"]),
];
const PROFILES: Path = &[
    (&[1], &["resourceProfiles"]),
    (&[2], &["scopeProfiles"]),
    (&[2], &["profiles"]),
];

/// Returns `None` if the message is malformed.
pub(crate) fn count(signal: Signal, format: Format, message: &[u8]) -> Option<u64> {
    let path = match signal {
        Signal::Metrics => METRICS,
        Signal::Logs => LOGS,
        Signal::Profiles => PROFILES,
    };
    match format {
        Format::Protobuf => in_protobuf(path, message),
        Format::Json => InJson(path)
            .deserialize(&mut serde_json::Deserializer::from_slice(message))
            .ok(),
    }
}

fn in_protobuf(path: Path, mut message: &[u8]) -> Option<u64> {
    let Some(((numbers, _), deeper)) = path.split_first() else {
        return Some(1);
    };
    let mut items = 0;
    while !message.is_empty() {
        let key = prost::decode_length_delimiter(&mut message).ok()?;
        let length = match key & 7 {
            0 => message.iter().position(|byte| *byte < 0x80)? + 1,
            1 => 8,
            2 => prost::decode_length_delimiter(&mut message).ok()?,
            5 => 4,
            _ => return None,
        };
        let content = message.split_off(..length)?;
        if key & 7 == 2 && numbers.contains(&(key >> 3)) {
            items += in_protobuf(deeper, content)?;
        }
    }
    Some(items)
}

/// Counts in an object, or in a list of objects.
#[derive(Clone, Copy)]
struct InJson(Path);

impl<'de> DeserializeSeed<'de> for InJson {
    type Value = u64;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<u64, D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for InJson {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_unit<E>(self) -> Result<u64, E> {
        Ok(0)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<u64, A::Error> {
        let mut items = 0;
        while let Some(more) = list.next_element_seed(self)? {
            items += more;
        }
        Ok(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<u64, A::Error> {
        let mut items = u64::from(self.0.is_empty());
        while let Some(key) = object.next_key::<String>()? {
            match self.0.split_first() {
                Some(((_, names), deeper)) if names.contains(&key.as_str()) => {
                    items += object.next_value_seed(InJson(deeper))?;
                }
                _ => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(items)
    }
}
