//! Synchronisation between threads in production: only the structures that the driver and the transport share between
//! threads.
//!
//! A driver's task steps a machine while a thread syncs its records, connections bring it messages, and
//! somebody may stop it at any moment. A connection's task takes frames while drivers queue messages for
//! it, and a newer connection may replace it at any moment. All of that meets in five structures:
//!
//! | structure | shared by | invariant |
//! |---|---|---|
//! | [`Bell`] | any thread rings, one task listens | no ring is lost, even just before the task sleeps |
//! | [`Syncs`], [`InFlight`], [`Signals`] | the sync thread, the stepping task, the caller that stops it | see below |
//! | [`Batch`] | callers that submit commands, the task that takes them | order; each accepted command is taken once, unless the task stops |
//! | [`Budget`] | connections that bring messages, the task that takes them | waiting bytes are limited, and given back whatever becomes of the message |
//! | [`Outbox`] | sending drivers, old and new connection | order; no message on two connections; waiters see the end |
//!
//! For syncs: records counted as durable are on disk, a stop waits for the batches in flight, and no record is counted
//! after a failure.
//!
//! These structures do not depend on sockets, disks or tokio: they wake a waiting task through its
//! [`Waker`](std::task::Waker). So they compile with `--cfg loom`, which replaces their locks and atomics by ones that
//! try every interleaving and every memory ordering that the language allows; the tests are in
//! `verification/concurrency`. Queues between tasks that need no more than a queue are tokio's own channels, which its
//! authors check in the same way.
//!
//! This is a crate of its own because `--cfg loom` also applies to tokio, which then has no networking.

mod batch;
mod bell;
mod budget;
mod outbox;
mod sync;
mod syncs;

pub use batch::{Batch, NotQueued};
pub use bell::Bell;
pub use budget::Budget;
pub use outbox::{Connection, Outbox, OutboxLimits, Refused, StopReader};
pub use syncs::{InFlight, Signals, Syncs};
