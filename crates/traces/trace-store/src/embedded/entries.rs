//! The entries of a partition's blocks, with their totals.
//!
//! Each put and each second of retention needs the totals. A collector under a light load writes four small blocks a second,
//! which are millions in a week, so the totals are kept up to date instead of being summed.

use std::ops::Deref;

use super::block::Entry;
use crate::Figures;

/// Entries in the order of their blocks.
#[derive(Default)]
pub(super) struct Entries {
    list: Vec<Entry>,
    totals: Figures,
}

impl Entries {
    pub(super) fn push(&mut self, entry: Entry) {
        let has_times = entry.min_start <= entry.max_start;
        let figures = Figures {
            traces: entry.new_traces.into(),
            amendments: entry.amendments.into(),
            dropped: entry.dropped.into(),
            spans: entry.spans,
            raw_bytes: entry.raw_bytes,
            stored_bytes: entry.stored_bytes,
            oldest_ns: has_times.then_some(entry.min_start),
            newest_ns: has_times.then_some(entry.max_start),
            ..Figures::default()
        };
        add(&mut self.totals, &figures);
        self.list.push(entry);
    }

    /// Counts one trace less in the entry at this index, and returns that entry.
    pub(super) fn remove_trace(&mut self, at: usize) -> &Entry {
        let entry = &mut self.list[at];
        if entry.new_traces > 0 {
            entry.new_traces -= 1;
            self.totals.traces -= 1;
        }
        entry
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.totals.stored_bytes
    }

    pub(super) fn add_figures(&self, figures: &mut Figures) {
        add(figures, &self.totals);
    }
}

impl Deref for Entries {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.list
    }
}

/// Adds the figures that entries have.
fn add(sum: &mut Figures, more: &Figures) {
    sum.traces += more.traces;
    sum.amendments += more.amendments;
    sum.dropped += more.dropped;
    sum.spans += more.spans;
    sum.raw_bytes += more.raw_bytes;
    sum.stored_bytes += more.stored_bytes;
    sum.oldest_ns = sum.oldest_ns.into_iter().chain(more.oldest_ns).min();
    sum.newest_ns = sum.newest_ns.max(more.newest_ns);
}
