//! Metrics derived from spans: rates, errors and durations per operation ([`SpanMetrics`]), and calls between services
//! ([`ServiceGraph`]).
//!
//! Both are fed with the spans of each trace as it is sealed, and hold a bounded number of names of bounded length. The
//! Prometheus metrics reset at a restart; the service graph can be saved. Their names in Prometheus are those of
//! Tempo's metrics generator, so that Grafana's service graph finds them.

mod calls;
mod histogram;
mod saved;
mod service_graph;
mod span_metrics;

use std::fmt;

pub use saved::SavedServiceGraph;
pub use service_graph::{GraphEdge, GraphNode, Link, ServiceGraph, ServiceGraphReport};
pub use span_metrics::{OperationMetrics, SpanMetrics};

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
