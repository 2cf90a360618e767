//! Fragments together with work on them that the store would otherwise repeat.

use std::sync::Arc;

use quorate_analysis::SpanIndex;
use quorate_trace::wire::Batch;

use crate::Fragment;
use crate::embedded::Chunk;

/// The spans of a fragment, as its sealer has encoded them.
#[doc(hidden)]
#[derive(Debug)]
pub struct Parsed {
    pub(crate) batch: Batch,
    pub(crate) has_distinct_ids: bool,
}

impl Parsed {
    /// `index` is that of the same spans, in any order.
    pub fn new(batch: Batch, index: &SpanIndex) -> Parsed {
        let has_distinct_ids = index.has_distinct_ids();
        Parsed {
            batch,
            has_distinct_ids,
        }
    }
}

/// The argument of [`TraceStore::put_prepared`](crate::TraceStore::put_prepared).
#[doc(hidden)]
#[derive(Debug)]
pub struct Prepared {
    pub(crate) fragments: Arc<[Fragment]>,
    /// By the position of the fragment. The list may end early.
    parsed: Vec<Option<Parsed>>,
    /// The spans of all fragments in compressed form, or nothing.
    pub(crate) chunks: Vec<Chunk>,
}

impl Prepared {
    /// `parsed` has the spans of each fragment, where they are known.
    pub fn new(fragments: Arc<[Fragment]>, parsed: Vec<Option<Parsed>>) -> Prepared {
        Prepared {
            fragments,
            parsed,
            chunks: Vec::new(),
        }
    }

    /// The fragments, in the order in which they are put.
    pub fn fragments(&self) -> &[Fragment] {
        &self.fragments
    }

    /// The spans of the fragment at a position, if they were parsed from the very bytes that are stored.
    pub(crate) fn parsed(&self, at: usize) -> Option<&Parsed> {
        let is_same =
            |it: &&Parsed| std::ptr::eq(&it.batch.body()[..], &self.fragments[at].spans[..]);
        self.parsed
            .get(at)?
            .as_ref()
            .filter(is_same)
            .filter(|it| !it.batch.is_empty())
    }
}

impl From<Vec<Fragment>> for Prepared {
    fn from(fragments: Vec<Fragment>) -> Prepared {
        Prepared::new(fragments.into(), Vec::new())
    }
}
