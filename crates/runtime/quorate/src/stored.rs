//! A replicated state machine whose state is on disk, in a database of your choice.
//!
//! Implement [`Store`] for the database, test the implementation with [`check_store`], and start a [`StoredReplica`] on
//! every member. The state may be much larger than the memory:
//!
//! - Commands are applied in batches, on a thread of their own, so a slow command does not delay heartbeats.
//! - Each batch is one transaction, which also stores the applied index and the answers. So a restart applies only the
//!   commands that the store lacks, and a retried command gets its first answer, also after a restart or a transfer.
//! - A member that is far behind fetches an *image*: files that another member has exported.
//! - Reads are linearizable at any member, and run on tokio's blocking threads.
//!
//! `examples/sqlite` is a replicated SQLite, explained in `docs/library/stored.md`.

pub use crate::replica::stored::{
    Batch, CheckStoreError, Encoded, NoteChange, Ordered, Store, StoreError, StoreOptions,
    StoreStartError, StoreStatus, StoredReplica, check_store,
};
