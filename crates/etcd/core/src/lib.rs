//! etcd's data model over an ordered [`Table`]. This crate has no clock, threads or networking, so `tests/model` checks
//! the same code that the server runs.
//!
//! | part | job |
//! |---|---|
//! | [`Writer`] | applies the commands of the log, on every member |
//! | [`View`] | reads the present and the past, on the member that was asked |
//! | [`txn`] | validates transactions, and builds their responses |
//! | [`watch`] | moves each watcher's cursor through the history |
//! | [`access`] | decides what a client may do, by the [`Accounts`](log::Accounts) |
//! | [`Deadlines`] | times the leases |
//! | [`snapshot`] | reads and writes etcd's snapshot files |
//!
//! A compaction has two steps. The command `Compact` only refuses *new* reads and watches below its revision. `Sweep`
//! deletes the history later, in slices. Running watchers and unfinished responses can read until then.
//! Without that delay, a put and a compaction in one batch would cancel healthy watchers.
//!
//! # The table
//!
//! All state is in one table, whose layout has a version. Nothing that grows with the keys is kept in memory, so a start
//! does not read them.
//!
//! - The *history* maps a position, which is a revision and a step within it, to the key and value that were put or
//!   deleted there.
//! - Each key points to its latest change. Counting, comparing and listing keys therefore read no values.
//! - Each change points to the one that it has replaced. A read in the past takes one more lookup for each returned key
//!   that has changed since, and for each counted key that was deleted or created since.
//!
//! A range counts all its keys, as etcd's API requires. Listing a range in pages therefore takes quadratic time;
//! `RangeStream` does not.
//!
//! # Writes
//!
//! Every write is one command of the log. Its stored result has only the revision, the branches taken and the numbers of
//! deleted keys. The member that was asked then reads ranges and previous values from the history. So the other members
//! do not compute them, and the answers that are kept for retries stay small.

pub mod access;
mod accounts;
pub mod bolt;
mod deadlines;
mod error;
mod keys;
mod layout;
mod range;
pub mod snapshot;
mod table;
pub mod txn;
mod view;
pub mod watch;
mod writer;

pub use deadlines::Deadlines;
pub use error::{Error, Result};
pub use keys::{KEY_BYTES_MAX, KeyRange};
pub use layout::is_present;
pub use range::{Listing, validate as validate_range};
pub use table::{MemoryTable, Table, TableMut, Visitor};
pub use view::{Change, Slice, View};
pub use writer::Writer;

/// The messages of etcd's API.
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));

    pub use range_request::{SortOrder, SortTarget};
}

/// The messages of the log and the table.
pub mod log {
    include!(concat!(env!("OUT_DIR"), "/log.rs"));
}

pub use etcdserverpb as pb;

/// Counts the commands that have changed a key. An empty store has revision 1.
pub type Revision = i64;

/// A header with only a revision. The server adds the cluster, the member and the term.
pub fn header(revision: Revision) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision,
        ..Default::default()
    })
}
