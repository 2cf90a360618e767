//! A replicated state machine whose state is on disk, in a database of your choice.
//!
//! Implement [`Store`] for the database, test the implementation with [`check_store`], and start a [`StoredReplica`] on
//! every member. The state may be much larger than the memory:
//!
//! - Commands are applied in batches, on a thread of their own, so a slow command does not delay heartbeats.
//! - Each batch is one transaction, which also stores the applied index and the answers. So a restart applies only the
//!   commands that the store lacks, and a retried command gets its first answer, also after a restart or a transfer.
//! - A member that is far behind fetches an *image*: files that another member has exported.
//! - Reads are linearizable at any member, and run on tokio's blocking threads. A [`StoredObserver`] is a read replica.
//! - A store that is [`Damaged`], or whose [checksum](Store::checksum) differs from the others, is replaced by an image.
//! - [`Salvage`] and [`StoreOptions::reject`] are the ways out after a lost majority, and after a command that fails everywhere.
//!
//! `Server::replicate_stored` of the crate `quorate-server` adds a configuration file, TLS, a status, metrics and backups.
//!
//! `examples/sqlite` is a replicated SQLite, explained in `docs/library/stored.md`.
//!
//! # Resources
//!
//! - A batch has at most 1 024 commands, and ends after the command that exceeds 50 ms.
//! - A member accepts no further entries while `log_bytes` of commands, and at least `max_waiting_bytes`, wait for its store.
//!   If it is the leader, commands wait.
//! - A member refuses an export that would leave less than 64 MiB free, by the estimate of [`Store::image_bytes`].
//! - `Node::shutdown` waits for the present batch and for running reads, and then syncs and drops the store. It abandons an
//!   export for another member after three seconds; that thread keeps its reader until it ends.
//!
//! # Images
//!
//! The transfer of an image resumes after a break. The log is kept meanwhile, and at `log_bytes_max` commands and timers
//! wait for the receiver. An import has no time limit, because a stuck one looks like a long one. If commands wait for a
//! member whose import never ends, or whose sources are all stuck, stop that member.
//!
//! # Comparisons
//!
//! - The members compare their checksums at most every five seconds. They pause a hundred times as long as a checksum takes,
//!   and at most ten minutes. An unchanged store is read again only once an hour.
//! - An imported store counts for no majority until it has matched another member than its source. If a majority is wrong in
//!   the same way by itself, it replaces the right copy.
//! - A checksum that fails is the finding `store_uncompared`. One that finds damage stops the member only if another member's
//!   checksum succeeds.
//! - A store that differs again is replaced after a pause, which doubles from ten seconds to an hour.
//! - A store is not touched before the whole image has arrived and is verified, so the last copy is never overwritten.

#[doc(hidden)]
pub use crate::replica::stored::renumber_notes;
pub use crate::replica::stored::{
    Batch, CheckStoreError, Checksum, Damaged, Encoded, Migration, NoteChange, Ordered, Salvage,
    Salvaged, Store, StoreError, StoreOptions, StoreStartError, StoreStatus, StoredObserver,
    StoredReplica, check_store,
};
