//! The types with which a store reports what it still has, and checks that it can read it.

use std::time::SystemTime;

/// How far back a store reaches. Times are those from which the ages of traces are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reach {
    /// Traces that were stored before this time may have been deleted; `None` if none were.
    pub horizon: Option<SystemTime>,
    /// No trace is older; `None` if the store is empty.
    pub oldest: Option<SystemTime>,
    /// As [`Figures::stored_bytes`](crate::Figures::stored_bytes).
    pub stored_bytes: u64,
}

/// The place at which [`TraceStore::verify`](crate::TraceStore::verify) continues. The default is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bookmark {
    pub(crate) part: u32,
    pub(crate) after: Option<Vec<u8>>,
}
