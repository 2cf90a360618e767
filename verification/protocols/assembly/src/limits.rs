//! The limits of a model configuration, and their names in reports.

use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The spans, each as trace, number, and number of the parent (0: it is a root). Numbers with the same last digit
    /// are spans with the same identifier but different content.
    pub spans: Vec<(u8, u8, u8)>,
    /// The number of unacknowledged spans that are offered at a time, in list order.
    pub at_once: usize,
    /// Whether a span is offered until it is acknowledged, however often that is.
    pub insists: bool,
    /// Spans that are offered again, at any time after the first.
    pub duplicates: u8,
    /// Traces that are evicted.
    pub evictions: u8,
    /// Crashes.
    pub crashes: u8,
    /// Steps whose records are not durable yet.
    pub unsynced: usize,
}

/// The bounds as reports print them.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    Bounds {
        crashes: limits.crashes,
        duplications: 0,
        in_flight: 0,
        unsynced: limits.unsynced,
        own: vec![
            ("spans", limits.spans.len() as u64),
            ("spans offered again", limits.duplicates.into()),
            ("evictions", limits.evictions.into()),
        ],
    }
}
