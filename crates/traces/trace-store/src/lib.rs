//! Storage for sealed traces.
//!
//! The collector seals a trace and [puts](TraceStore::put) it as a [`Fragment`]: its spans as they were received, with
//! their metadata. Spans that come later are put as further revisions of the same trace. Before it seals one, the
//! collector asks for the [base](TraceStore::base): the stored state of that trace. Queries [get](TraceStore::get) a
//! trace, [search](TraceStore::search) for traces by their [`Summary`] and by attributes of their spans, and list
//! services, operations and tags. Old traces are removed by [`TraceStore::expire`].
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

mod embedded;
mod error;
mod fragment;
mod matching;
mod query;
mod store;
mod summarise;
mod summary;

pub use embedded::EmbeddedStore;
pub use error::StoreError;
pub use fragment::{Base, Decision, Fragment, Known, Outline, Stored};
pub use query::{Found, Query, TagKeys};
pub use quorate_analysis::Severity;
pub use store::{Expired, Figures, Retention, TraceStore};
pub use summary::{FaultSummary, ServiceSummary, Summary};
