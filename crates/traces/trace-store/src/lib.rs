//! Storage for sealed traces.
//!
//! The collector seals a trace and [puts](TraceStore::put) it as a [`Fragment`]: its spans as they were received, with
//! their metadata. Spans that come later are put as further revisions of the same trace. Before it seals one, the
//! collector asks for the [base](TraceStore::base): the stored state of that trace. Queries [get](TraceStore::get) a
//! trace, [search](TraceStore::search) for traces by their [`Summary`] and by attributes of their spans, and list
//! services, operations and tags. Query engines [scan](TraceStore::scan_traces) the traces that may meet a
//! [`Condition`], or their [`Columns`]. Old traces are removed by [`TraceStore::expire`].
//!
//! [`EmbeddedStore`] keeps all of it in one directory, in an LSM tree. Its module describes the layout.
//!
//! ```
//! use quorate_trace_store::{EmbeddedStore, Query, TraceStore};
//!
//! # let temp = tempfile::tempdir()?;
//! # let directory = temp.path();
//! let store = EmbeddedStore::open(directory)?;
//! let found = store.search(&Query { service: Some("cart".to_owned()), ..Query::default() })?;
//! assert!(found.complete && found.summaries.is_empty());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod attributes;
mod audit;
mod columns;
mod condition;
mod copy;
mod embedded;
mod error;
mod excerpt;
mod fragment;
mod matching;
mod plain;
mod prepared;
mod query;
mod reuse;
mod scan;
mod search;
mod store;
mod summarise;
mod summary;

pub use attributes::is_shown_as;
pub use audit::{Bookmark, Damage, Lost, Reach};
pub use columns::{ColumnTrace, Columns, SpanClass};
pub use condition::{Condition, Scopes, Test, Text};
pub use copy::{Changes, Listed};
pub use embedded::{EmbeddedStore, decode_fragments, encode_fragments};
pub use error::StoreError;
#[doc(hidden)]
pub use excerpt::excerpt;
pub use fragment::{Base, Decision, Fragment, Known, Outline, Stored};
pub use prepared::{Prepared, Preparer};
pub use query::{Found, Query, TagKeys};
pub use quorate_analysis::Severity;
pub use reuse::{SegmentId, SegmentReuse, WholeSegment};
pub use scan::{Candidate, Next, Partial, Scan, Scanned, TraceFilter, TraceVisitor};
pub use store::{Expired, Figures, IndexStatus, Retention, TraceStore};
pub use summary::{FaultSummary, ServiceSummary, Summary};
