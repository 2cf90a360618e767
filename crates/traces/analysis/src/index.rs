//! Resolution of span ids within a trace.
//!
//! An id should identify one span. There are three exceptions in practice:
//!
//! - **Copies.** A span arrived again, as it was or with more in it: some programs export a span at its start
//!   and once more at its end. The finished one counts, whichever arrived first; the others are set aside.
//! - **Calls.** Zipkin and Envoy let the two sides of a call share one id. The callee is the child of the
//!   caller, and so is what a proxy hands on to the service behind it.
//! - **Mistakes.** Different spans have one id. Each of them is below the parent that it names.
//!
//! A span that names such an id as its parent is the child of the one in its own service, or else of the
//! innermost callee.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_trace::SpanId;
use quorate_trace::wire::{Span, SpanKind};

use crate::times;

/// Spans with one id among which a child's parent is looked for. Calls that share an id have two or three.
const CANDIDATES_MAX: usize = 8;

/// The number of indexes that this process has built. Tests assert how often the collector indexes a trace.
#[doc(hidden)]
pub static INDEXES_BUILT: AtomicU64 = AtomicU64::new(0);

/// Finds the spans of one trace by their ids, and the parent of each. Spans are named by their position in
/// the slice.
///
/// Ids are untrusted input, so they are matched by sorting rather than by hashing: n log n at worst, whatever the ids.
#[derive(Clone, Debug, Default)]
pub struct SpanIndex {
    /// Ids with the spans that have them, copies left out. Sorted; callers come before their callees.
    ids: Vec<(u64, u32)>,
    /// Callees that have the id of their caller, and that caller; sorted.
    calls: Vec<(u32, u32)>,
    /// Copies that were set aside, and the span that counts; sorted.
    copies: Vec<(u32, u32)>,
}

/// The result of looking up a span's parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent {
    /// The span is a root: it has no parent.
    Root,
    /// The span names a parent that is not in the trace.
    Missing,
    /// The position of its parent.
    At(u32),
}

impl SpanIndex {
    /// Indexes the spans of one trace, which must be fewer than `u32::MAX`.
    pub fn new(spans: &[Span<'_>]) -> Self {
        INDEXES_BUILT.fetch_add(1, Ordering::Relaxed);
        let numbered = (0..).zip(spans);
        let mut ids: Vec<(u64, u32)> = numbered.map(|(at, s)| (number(s.span_id), at)).collect();
        ids.sort_unstable();
        let mut index = SpanIndex::default();
        if ids.windows(2).all(|pair| pair[0].0 != pair[1].0) {
            index.ids = ids;
            return index;
        }
        index.ids.reserve(ids.len());
        for group in ids.chunk_by(|one, other| one.0 == other.0) {
            match group {
                [one] => index.ids.push(*one),
                several => index.tell_apart(spans, several),
            }
        }
        index.calls.sort_unstable();
        index.copies.sort_unstable();
        index
    }

    /// Position of the span with this id; the caller's, if both sides of a call share the id.
    pub fn find(&self, id: SpanId) -> Option<u32> {
        self.candidates(id).first().map(|(_, at)| *at)
    }

    /// The parent of the span at position `at`. `spans` must be the slice that the index was built from.
    pub fn parent(&self, spans: &[Span<'_>], at: u32) -> Parent {
        if let Ok(call) = self.calls.binary_search_by_key(&at, |(callee, _)| *callee) {
            return Parent::At(self.calls[call].1);
        }
        let child = &spans[at as usize];
        let Some(id) = child.parent else {
            return Parent::Root;
        };
        match self.candidates(id) {
            [] => Parent::Missing,
            [(_, one)] => Parent::At(*one),
            several => Parent::At(nearest(spans, at, several)),
        }
    }

    /// Excluded duplicates, each paired with the span that is kept.
    pub fn copies(&self) -> &[(u32, u32)] {
        &self.copies
    }

    /// Whether the span is kept, that is, not excluded as a duplicate.
    pub fn contains(&self, at: u32) -> bool {
        // Copies are rare and few.
        let found = self.copies.binary_search_by_key(&at, |(copy, _)| *copy);
        found.is_err()
    }

    /// Whether no two spans have the same id. Every span is then kept, and every span without a parent id is a root.
    #[doc(hidden)]
    pub fn has_distinct_ids(&self) -> bool {
        self.copies.is_empty() && self.ids.windows(2).all(|pair| pair[0].0 != pair[1].0)
    }

    /// Spans that share their id with others by mistake, each with the first that has it.
    pub(crate) fn mistakes(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        let groups = self.ids.chunk_by(|one, other| one.0 == other.0);
        let others = groups.flat_map(|group| {
            let first = group[0].1;
            group[1..].iter().map(move |(_, other)| (*other, first))
        });
        others.filter(|(other, _)| {
            let found = self
                .calls
                .binary_search_by_key(other, |(callee, _)| *callee);
            found.is_err()
        })
    }

    fn candidates(&self, id: SpanId) -> &[(u64, u32)] {
        let id = number(id);
        let from = self.ids.partition_point(|(other, _)| *other < id);
        let rest = &self.ids[from..];
        let count = rest.iter().take(CANDIDATES_MAX);
        &rest[..count.take_while(|(other, _)| *other == id).count()]
    }

    /// Sorts the spans of one id into copies, callers and callees.
    fn tell_apart(&mut self, spans: &[Span<'_>], group: &[(u64, u32)]) {
        let span = |at: &u32| &spans[*at as usize];
        let mut all: Vec<u32> = group.iter().map(|(_, at)| *at).collect();
        all.sort_unstable_by(|one, other| {
            let key = |at: &u32| (span(at).service, span(at).kind, span(at).start, *at);
            key(one).cmp(&key(other))
        });
        let mut different: Vec<u32> = Vec::new();
        for copies in all.chunk_by(|one, other| is_same(span(one), span(other))) {
            let finished = copies.iter().max_by_key(|at| progress(span(at), **at));
            let finished = *finished.unwrap_or(&copies[0]);
            different.push(finished);
            let others = copies.iter().filter(|at| **at != finished);
            self.copies.extend(others.map(|at| (*at, finished)));
        }
        different.sort_unstable_by_key(|at| {
            let span = span(at);
            (
                side(span.kind),
                times::begin(span),
                Reverse(times::end(span)),
                *at,
            )
        });
        for pair in different.windows(2) {
            let outer = [pair[0], different[0]];
            let caller = outer.iter().find(|at| is_call(span(at), span(&pair[1])));
            self.calls.extend(caller.map(|caller| (pair[1], *caller)));
        }
        let id = group[0].0;
        self.ids.extend(different.iter().map(|at| (id, *at)));
    }
}

/// Removes the spans of one trace that were exported before they were finished, if the finished span is there too.
/// Every view of a trace applies this. Equal copies stay, so that they can be reported as duplicates.
pub fn remove_unfinished_copies(spans: &mut Vec<Span<'_>>) {
    let state = |at: u32| (spans[at as usize].end, spans[at as usize].status);
    let index = SpanIndex::new(spans);
    let copies = index.copies().iter();
    let unfinished = copies.filter(|(copy, kept)| state(*copy) != state(*kept));
    let unfinished: Vec<u32> = unfinished.map(|(copy, _)| *copy).collect();
    let mut positions = 0..;
    spans.retain(|_| (positions.next()).is_some_and(|at| unfinished.binary_search(&at).is_err()));
}

fn number(id: SpanId) -> u64 {
    u64::from_be_bytes(*id.bytes())
}

/// Whether two spans with one id are one span that was exported twice. Kind and start do not change while a
/// span lasts; but some formats have whole microseconds, and a start may be missing. Such spans come first.
fn is_same(one: &Span<'_>, other: &Span<'_>) -> bool {
    one.service == other.service
        && one.kind == other.kind
        && (one.start / 1_000 == other.start / 1_000 || one.start == 0)
}

/// How far a span had got when it was exported. Of equals the first counts.
fn progress(span: &Span<'_>, at: u32) -> (u64, u8, Reverse<u32>) {
    (span.end, span.status as u8, Reverse(at))
}

/// The place of a kind in a call, from the caller to the callee.
fn side(kind: SpanKind) -> u8 {
    match kind {
        SpanKind::Client | SpanKind::Producer => 0,
        SpanKind::Unspecified | SpanKind::Internal => 1,
        SpanKind::Server | SpanKind::Consumer => 2,
    }
}

/// Whether two spans with one id are a call and its handling. A service may call itself; kinds may not be
/// said; and a proxy has the kind of what it stands for, and lasts for longer.
fn is_call(caller: &Span<'_>, callee: &Span<'_>) -> bool {
    let sides = (side(caller.kind), side(callee.kind));
    let is_within =
        times::begin(caller) <= times::begin(callee) && times::end(callee) <= times::end(caller);
    match caller.service != callee.service {
        true => sides.0 < sides.1 || sides.0 == sides.1 && sides.0 != 1 && is_within,
        false => sides == (0, 2),
    }
}

/// Of several spans with the id that a child names, its parent: the innermost, but that what serves no call is
/// in the service of its parent.
fn nearest(spans: &[Span<'_>], child: u32, several: &[(u64, u32)]) -> u32 {
    let own = &spans[child as usize];
    let is_called = side(own.kind) == 2;
    let others = || several.iter().rev().map(|(_, at)| *at);
    let fits = |at: &u32| is_called || spans[*at as usize].service == own.service;
    let found = others().find(|at| *at != child && fits(at));
    found
        .or_else(|| others().find(|at| *at != child))
        .unwrap_or(child)
}
