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

pub use crate::replica::stored::{
    Batch, CheckStoreError, Checksum, Damaged, Encoded, NoteChange, Ordered, Salvage, Salvaged,
    Store, StoreError, StoreOptions, StoreStartError, StoreStatus, StoredObserver, StoredReplica,
    check_store,
};
