//! Fragments together with work on them that the store would otherwise repeat.

use std::ops::Range;
use std::sync::Arc;

use quorate_analysis::SpanIndex;
use quorate_trace::wire::{Batch, Gathered, Gatherer, Span};

use crate::Fragment;
use crate::embedded::Chunk;

/// Collects fragments, and encodes their spans into one buffer.
#[doc(hidden)]
#[derive(Default)]
pub struct Preparer {
    gatherer: Gatherer,
    fragments: Vec<Fragment>,
    places: Vec<Option<Place>>,
}

/// The spans of a fragment in the common batch.
#[derive(Debug)]
struct Place {
    gathered: Gathered,
    has_distinct_ids: bool,
}

impl Preparer {
    /// Reserves memory for so many fragments, and for their spans.
    pub fn with_capacity(fragments: usize, spans: usize, span_bytes: usize) -> Preparer {
        Preparer {
            gatherer: Gatherer::with_capacity(spans, span_bytes),
            fragments: Vec::with_capacity(fragments),
            places: Vec::with_capacity(fragments),
        }
    }

    /// Adds a fragment as it is.
    pub fn add(&mut self, fragment: Fragment) {
        self.fragments.push(fragment);
        self.places.push(None);
    }

    /// Adds a fragment whose own spans are replaced by `spans`, unless it is dropped. `index` is that of `spans`.
    pub fn add_with_spans(&mut self, fragment: Fragment, spans: &[Span<'_>], index: &SpanIndex) {
        self.places.push(fragment.decision.is_kept().then(|| Place {
            gathered: self.gatherer.add(spans),
            has_distinct_ids: index.has_distinct_ids(),
        }));
        self.fragments.push(fragment);
    }

    /// All fragments, in the order in which they were added.
    pub fn finish(mut self) -> Prepared {
        let batch = self.gatherer.finish();
        for (fragment, place) in self.fragments.iter_mut().zip(&self.places) {
            if let Some(place) = place {
                fragment.spans = batch.body().slice(place.gathered.bytes.clone());
            }
        }
        Prepared {
            fragments: self.fragments.into(),
            batch,
            places: self.places,
            chunks: Vec::new(),
        }
    }
}

/// The argument of [`TraceStore::put_prepared`](crate::TraceStore::put_prepared).
#[doc(hidden)]
#[derive(Debug)]
pub struct Prepared {
    pub(crate) fragments: Arc<[Fragment]>,
    batch: Batch,
    /// By the position of the fragment. The list may end early.
    places: Vec<Option<Place>>,
    /// The spans of some leading fragments in compressed form.
    pub(crate) chunks: Vec<Chunk>,
}

impl Prepared {
    /// Fragments on which no work has been done.
    pub fn new(fragments: Arc<[Fragment]>) -> Prepared {
        Prepared {
            fragments,
            batch: Gatherer::default().finish(),
            places: Vec::new(),
            chunks: Vec::new(),
        }
    }

    /// The fragments, in the order in which they are put.
    pub fn fragments(&self) -> &Arc<[Fragment]> {
        &self.fragments
    }

    /// The spans of the fragment at a position, if they need not be parsed.
    pub(crate) fn parsed(&self, at: usize) -> Option<Parsed<'_>> {
        let place = self.places.get(at)?.as_ref()?;
        let batch = &self.batch;
        (!place.gathered.spans.is_empty()).then_some(Parsed { batch, place })
    }

    /// The kept spans of consecutive fragments, if they follow each other in memory.
    pub(crate) fn adjacent_spans(&self, positions: Range<usize>) -> Option<&[u8]> {
        let mut bytes = None::<Range<usize>>;
        for at in positions.filter(|at| self.fragments[*at].decision.is_kept()) {
            let own = &self.places.get(at)?.as_ref()?.gathered.bytes;
            bytes.get_or_insert(own.clone()).end = own.end;
        }
        Some(&self.batch.body()[bytes?])
    }
}

impl From<Vec<Fragment>> for Prepared {
    fn from(fragments: Vec<Fragment>) -> Prepared {
        Prepared::new(fragments.into())
    }
}

/// The spans of a fragment, as its sealer has encoded them.
#[derive(Clone, Copy)]
pub(crate) struct Parsed<'a> {
    batch: &'a Batch,
    place: &'a Place,
}

impl<'a> Parsed<'a> {
    pub(crate) fn spans(self) -> impl Iterator<Item = Span<'a>> {
        let indices = self.place.gathered.spans.clone();
        indices.map(|at| self.batch.span(at))
    }

    pub(crate) fn has_distinct_ids(self) -> bool {
        self.place.has_distinct_ids
    }
}
