//! Draws spans, and records which of them the cluster must return.

use crate::deployment::Hit;
use crate::world::Node;
use fastrand::Rng;
use quorate_tests::spans::{Span, TraceNumber, attribute, request, span};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// The limit of each store. A sixteenth of it is a partition, so a small limit lets spans reach their final files soon.
pub(super) const STORE_BYTES: usize = 4 << 20;

/// The most random text in all spans together. No store may reach its limit, because it would delete traces.
const TEXT_BYTES_MAX: usize = STORE_BYTES / 2;

/// A search returns at most 1 500 traces. Beyond this number, requests only add spans to existing traces.
const TRACES_MAX: usize = 1200;

/// The root of each trace, and the parent of its other spans.
const ROOT: u64 = 1;

/// The numbers of a trace's spans. Each set is part of the one before it.
#[derive(Clone, Debug, Default)]
pub(super) struct Trace {
    pub(super) sent: BTreeSet<u64>,
    pub(super) acknowledged: BTreeSet<u64>,
    /// The spans that every node has shown after a round.
    pub(super) confirmed: BTreeSet<u64>,
    /// How many spans, at least, a search has shown as sealed after a round. After a hand-over, it finds open ones only with a delay.
    pub(super) sealed: usize,
    /// The nodes whose outboxes may have acknowledged spans.
    pub(super) outboxes: BTreeSet<Node>,
    /// Whether a disk was lost that may have had the trace in an export queue, or among its refused traces.
    may_miss_exports: bool,
}

/// An OTLP request, and the trace and number of each of its spans.
pub(super) struct Batch {
    pub(super) request: Vec<u8>,
    spans: Vec<(TraceNumber, u64)>,
}

pub(super) struct Traces {
    pub(super) all: BTreeMap<TraceNumber, Trace>,
    text_bytes: usize,
    has_sampling: bool,
    /// Whether any node may be in AP mode.
    pub(super) has_outboxes: bool,
    /// The lowest number of copies since all traces were last confirmed.
    pub(super) fewest_copies: u8,
    /// How many outboxes each node has lost.
    lost_outboxes: BTreeMap<Node, u32>,
    /// The nodes that may have lost stored traces since all traces were last confirmed.
    pub(super) casualties: BTreeSet<Node>,
    /// The nodes with damage in their stored traces. It may show at any time until their directories are erased.
    damaged_stores: BTreeSet<Node>,
    /// The nodes with such damage in their outboxes.
    damaged_outboxes: BTreeSet<Node>,
    /// Whether traces may ever have lost all their copies, so that answers warn of damage for good.
    pub(super) may_lack_copies: bool,
}

impl Traces {
    pub(super) fn new(copies: u8, has_outboxes: bool, has_sampling: bool) -> Self {
        Traces {
            all: BTreeMap::new(),
            text_bytes: 0,
            has_sampling,
            has_outboxes,
            fewest_copies: copies,
            lost_outboxes: BTreeMap::new(),
            casualties: BTreeSet::new(),
            damaged_stores: BTreeSet::new(),
            damaged_outboxes: BTreeSet::new(),
            may_lack_copies: false,
        }
    }

    /// Whether sampling must keep a trace. It must drop all others.
    pub(super) fn is_kept(&self, trace: TraceNumber) -> bool {
        !(self.has_sampling && trace.is_multiple_of(5))
    }

    /// Draws whole traces, traces without a root, and late spans.
    pub(super) fn mixed(&mut self, rng: &mut Rng) -> Batch {
        let text_bytes = [0, 0, 200, 2000, 8000][rng.usize(0..5)];
        let mut spans = Vec::new();
        for _ in 0..rng.usize(1..=4) {
            let trace = match rng.u32(0..3) {
                0 => self.any(rng).unwrap_or_else(|| self.new_trace(rng)),
                _ => self.new_trace(rng),
            };
            if rng.u32(0..4) > 0 {
                spans.push((trace, ROOT));
            }
            let sent = &self.all[&trace].sent;
            spans.push((trace, sent.last().unwrap_or(&ROOT) + 1));
        }
        self.encode(spans, text_bytes, rng)
    }

    /// Draws enough traces that each owner is likely to get more than a packet of them.
    pub(super) fn for_all_owners(&mut self, rng: &mut Rng) -> Batch {
        self.roots(12, 1500, rng)
    }

    /// Draws `count` traces of one span each.
    pub(super) fn roots(&mut self, count: usize, text_bytes: usize, rng: &mut Rng) -> Batch {
        let spans = Vec::from_iter((0..count).map(|_| (self.new_trace(rng), ROOT)));
        self.encode(spans, text_bytes, rng)
    }

    pub(super) fn any(&self, rng: &mut Rng) -> Option<TraceNumber> {
        rng.choice(self.all.keys()).copied()
    }

    fn new_trace(&mut self, rng: &mut Rng) -> TraceNumber {
        let existing = (self.all.len() >= TRACES_MAX).then(|| self.any(rng));
        let number = existing.flatten().unwrap_or_else(|| rng.u128(1..));
        self.all.entry(number).or_default();
        number
    }

    /// Leaves out the spans that were sent before, because one with the same id must have the same contents.
    fn encode(
        &mut self,
        mut spans: Vec<(TraceNumber, u64)>,
        text_bytes: usize,
        rng: &mut Rng,
    ) -> Batch {
        spans.retain(|(trace, number)| self.all.entry(*trace).or_default().sent.insert(*number));
        let encode = |&(trace, number): &(TraceNumber, u64)| -> Span {
            let text_bytes = text_bytes.min(TEXT_BYTES_MAX - self.text_bytes);
            self.text_bytes += text_bytes;
            let mut span = span(trace, number, if number == ROOT { 0 } else { ROOT });
            let text = String::from_iter((0..text_bytes).map(|_| rng.alphanumeric()));
            span.attributes.push(attribute("text", &text));
            span.attributes
                .extend(self.is_kept(trace).then(|| attribute("keep", "yes")));
            span
        };
        Batch {
            request: request("shop", spans.iter().map(encode).collect()),
            spans,
        }
    }

    /// Identifies the node's present outbox.
    pub(super) fn outbox(&self, node: Node) -> u32 {
        self.lost_outboxes.get(&node).copied().unwrap_or(0)
    }

    /// Records an answer to a request that was sent when the node had this `outbox`.
    pub(super) fn acknowledge(&mut self, batch: &Batch, node: Node, outbox: u32) {
        if self.has_outboxes && outbox != self.outbox(node) {
            return;
        }
        for (trace, number) in &batch.spans {
            if !self.is_kept(*trace) {
                continue;
            }
            let trace = self.all.entry(*trace).or_default();
            trace.acknowledged.insert(*number);
            trace.outboxes.extend(self.has_outboxes.then_some(node));
        }
    }

    /// Notes which data of a node a fault has hit.
    pub(super) fn admit(&mut self, node: Node, hit: &Hit) {
        if hit.touches("store") || hit.touches("log") {
            self.damaged_stores.insert(node);
        }
        if hit.touches("outbox") {
            self.damaged_outboxes.insert(node);
        }
    }

    /// Counts the damage that may have shown by now, and returns whether traces may have lost all their copies.
    pub(super) fn may_have_lost(&mut self, copies: u8) -> bool {
        for node in self.damaged_outboxes.clone() {
            self.lose_outbox(node);
        }
        self.casualties.extend(&self.damaged_stores);
        let may_have_lost = self.casualties.len() >= usize::from(copies.min(self.fewest_copies));
        self.may_lack_copies |= may_have_lost;
        may_have_lost
    }

    /// Records that a node has lost its whole directory, and with it any damage.
    pub(super) fn lose_directory(&mut self, node: Node) {
        self.lose_outbox(node);
        self.casualties.insert(node);
        self.damaged_stores.remove(&node);
        self.damaged_outboxes.remove(&node);
    }

    /// The manual admits that a lost disk loses what waited in its outbox.
    pub(super) fn lose_outbox(&mut self, node: Node) {
        self.lose_exports();
        *self.lost_outboxes.entry(node).or_default() += 1;
        let traces = self.all.values_mut();
        for trace in traces.filter(|trace| trace.outboxes.contains(&node)) {
            trace.acknowledged = trace.confirmed.clone();
        }
    }

    /// The manual admits that a lost disk loses what waited in its export queues.
    pub(super) fn lose_exports(&mut self) {
        for trace in self.all.values_mut() {
            trace.may_miss_exports = true;
        }
    }

    /// The traces that every export must deliver.
    pub(super) fn to_export(&self) -> BTreeSet<TraceNumber> {
        let traces = self.all.iter();
        let promised = traces.filter(|(_, it)| it.sealed > 0 && !it.may_miss_exports);
        promised.map(|(number, _)| *number).collect()
    }

    /// Records that one directory has the only copy of all that is left. The export queues of the others are not taken over.
    pub(super) fn merge_directories(&mut self) {
        self.lose_exports();
        self.casualties.clear();
        self.fewest_copies = 1;
    }

    /// Withdraws all promises, after a loss of as many stores as there are copies.
    pub(super) fn give_up(&mut self) {
        for trace in self.all.values_mut() {
            trace.acknowledged.clear();
            trace.confirmed.clear();
            trace.sealed = 0;
        }
    }

    /// Withdraws the promises that a recovery from too few nodes cannot keep: those for the `slots` that it names, and for the
    /// spans that the survivors may not have got before they were stopped.
    pub(super) fn keep_sealed_outside(&mut self, slots: &[u8]) {
        for (number, trace) in &mut self.all {
            trace.acknowledged.clear();
            trace.confirmed.clear();
            let slot = xxh3_64(&number.to_be_bytes()).to_be_bytes()[0];
            if slots.contains(&slot) {
                trace.sealed = 0;
            }
        }
    }

    /// Records that every node has shown all acknowledged spans. All nodes now have these settings.
    pub(super) fn confirm(&mut self, copies: u8, is_ap: bool) {
        for trace in self.all.values_mut() {
            trace.confirmed = trace.acknowledged.clone();
            trace.outboxes.clear();
        }
        (self.fewest_copies, self.has_outboxes) = (copies, is_ap);
        self.casualties.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_excused_only_after_damage_to_as_many_stores_as_copies() {
        let hit = |entry: &str| Hit {
            entry: entry.into(),
            groups: None,
        };
        let mut traces = Traces::new(2, false, false);
        traces.admit(0, &hit("store/0.jnl"));
        traces.admit(1, &hit("member/log-end"));
        assert!(!traces.may_have_lost(2));
        traces.admit(1, &hit("log/log-end"));
        assert!(traces.may_have_lost(2));
    }
}
