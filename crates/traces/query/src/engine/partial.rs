//! Partial results, and how they are merged.

use serde::{Deserialize, Serialize};

use super::metrics::Table;
use super::names::Names;
use super::search::Hits;
use super::tags::Entries;
use super::trace::Fetched;
use super::{EngineError, decode, encode};

/// The maximum number of warnings in an answer.
const WARNINGS_MAX: usize = 32;

/// The warning by which a node ends a trial. The query is then repeated, so users never see it.
pub(super) const NEEDS_MEMORY: &str = "The query needs more memory.";

/// The result of a [`Request`](super::Request) for some of the traces. The default is the result for no traces.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Partial {
    pub(super) data: Data,
    pub(super) report: Report,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) enum Data {
    #[default]
    Nothing,
    Hits(Hits),
    /// One table for each aggregation of the query.
    Tables(Vec<Table>),
    Tags(Entries),
    Names(Names),
    Trace(Box<Fetched>),
}

/// The work behind an answer, and what is missing from it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Traces that were looked at.
    pub(crate) examined: u64,
    /// Those of them that a search could not skip. Unlike `examined`, this hardly depends on the layout of the store.
    pub(crate) candidates: u64,
    /// Bytes of spans that were read.
    pub(crate) span_bytes: u64,
    /// One sentence for each reason why the answer is partial.
    pub(crate) warnings: Vec<String>,
}

/// A final result, ready to be written in the format of an API.
#[derive(Clone, Debug)]
pub(crate) struct Answer<T> {
    pub(crate) value: T,
    pub(crate) report: Report,
}

impl Report {
    pub(crate) fn is_complete(&self) -> bool {
        self.warnings.is_empty()
    }

    pub(crate) fn warn(&mut self, warning: impl Into<String>) {
        let warning = warning.into();
        let has_room = self.warnings.len() < WARNINGS_MAX || warning == NEEDS_MEMORY;
        if has_room && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    pub(super) fn needs_memory(&self) -> bool {
        self.warnings.iter().any(|warning| warning == NEEDS_MEMORY)
    }

    /// All warnings as one text.
    pub(crate) fn message(&self) -> String {
        self.warnings.join(" ")
    }
}

impl Partial {
    /// Adds the result of the same request for other traces. The order of merging does not matter.
    pub fn merge(&mut self, other: Partial) {
        let report = &mut self.report;
        report.examined = report.examined.saturating_add(other.report.examined);
        report.candidates = report.candidates.saturating_add(other.report.candidates);
        report.span_bytes = report.span_bytes.saturating_add(other.report.span_bytes);
        for warning in other.report.warnings {
            report.warn(warning);
        }
        match (&mut self.data, other.data) {
            (_, Data::Nothing) => {}
            (nothing @ Data::Nothing, data) => *nothing = data,
            (Data::Hits(hits), Data::Hits(more)) => hits.merge(more),
            (Data::Tables(tables), Data::Tables(more)) => {
                for (table, more) in tables.iter_mut().zip(more) {
                    table.merge(more);
                }
            }
            (Data::Tags(entries), Data::Tags(more)) => entries.extend(more),
            (Data::Names(names), Data::Names(more)) => names.extend(more),
            (Data::Trace(trace), Data::Trace(more)) => {
                if let Err(error) = trace.merge(*more) {
                    report.warn(format!("A part of the trace is left out: {error}."));
                }
            }
            _ => report.warn("A node answered another request; its traces are left out."),
        }
    }

    /// Marks the result as incomplete. The warning is a full sentence for users, such as "Node 3 is unreachable, so its
    /// traces are missing."
    pub fn warn(&mut self, warning: impl Into<String>) {
        self.report.warn(warning);
    }

    /// The reasons why the result is incomplete; empty if it is complete.
    pub fn warnings(&self) -> &[String] {
        &self.report.warnings
    }

    /// Encodes the result for another node.
    pub fn to_bytes(&self) -> Vec<u8> {
        let tables = match &self.data {
            Data::Tables(tables) => &tables[..],
            _ => &[],
        };
        // Release 0.9 ignores what follows the result.
        encode(&(self, Vec::from_iter(tables.iter().map(Table::details))))
    }

    /// Decodes the result of [`Partial::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`EngineError::Format`] if the bytes are not a result of this release.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EngineError> {
        let (mut partial, rest): (Partial, _) = decode(bytes)?;
        if let Data::Tables(tables) = &mut partial.data {
            let details: Vec<_> = postcard::from_bytes(rest).unwrap_or_default();
            for (table, details) in tables.iter_mut().zip(details) {
                table.set_details(details);
            }
        }
        Ok(partial)
    }
}

/// Serialises a value as a string of JSON. Summaries need this, because they cannot be read from postcard.
pub(super) mod as_json {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

    pub(in crate::engine) fn serialize<T: Serialize, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(value).map_err(ser::Error::custom)?)
    }

    pub(in crate::engine) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
