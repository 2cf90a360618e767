//! Metrics derived from spans: rates, errors and durations per operation ([`SpanMetrics`]), and calls between services
//! ([`ServiceGraph`]).
//!
//! Both are fed with the spans of each trace as it is sealed, and hold a bounded number of names of bounded length. The
//! Prometheus metrics reset at a restart; the service graph can be saved. Their names in Prometheus are those of
//! Tempo's metrics generator, so that Grafana's service graph finds them.

mod amendment;
mod calls;
mod counts;
mod histogram;
mod links;
mod node;
mod saved;
mod service_graph;
mod span_metrics;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

pub use saved::SavedServiceGraph;
pub use service_graph::{GraphEdge, GraphNode, Link, ServiceGraph, ServiceGraphReport};
pub use span_metrics::{OperationMetrics, SpanMetrics, SpanMetricsSnapshot};

/// The placeholder name for services, operations or edges beyond the limit, and for names that are too long.
pub const OTHER: &str = "(other)";

/// The longest name that is distinguished from others, in bytes.
const NAME_BYTES_MAX: usize = 512;

fn bounded(name: &str) -> &str {
    if name.len() > NAME_BYTES_MAX {
        OTHER
    } else {
        name
    }
}

/// A table may exceed its limit by this fraction, for the entries that count each service's overflow.
const OVERFLOW_SHARE: usize = 10;

/// A sum of adjusted counts, which can be fractions, or negative after a withdrawal. Reports and snapshots have the nearest
/// whole number that is not negative.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
struct Count(f64);

impl Count {
    fn rounded(self) -> u64 {
        self.0.round() as u64
    }

    fn sum<'c>(counts: impl IntoIterator<Item = &'c Count>) -> Count {
        Count(counts.into_iter().map(|count| count.0).sum())
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Count) {
        self.0 += other.0;
    }
}

impl From<u64> for Count {
    fn from(count: u64) -> Self {
        Count(count as f64)
    }
}

impl From<Count> for u64 {
    fn from(count: Count) -> Self {
        count.rounded()
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rounded().fmt(f)
    }
}

/// The first few of these services, for a warning.
fn listed(services: &BTreeSet<&str>) -> String {
    const LISTED_MAX: usize = 5;
    let first = Vec::from_iter(services.iter().copied().take(LISTED_MAX)).join(", ");
    match services.len().saturating_sub(LISTED_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// A label's value in Prometheus's text format.
struct Label<'a>(&'a str);

impl fmt::Display for Label<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use fmt::Write;
        for character in self.0.chars() {
            match character {
                '\\' => f.write_str("\\\\")?,
                '"' => f.write_str("\\\"")?,
                '\n' => f.write_str("\\n")?,
                other => f.write_char(other)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
