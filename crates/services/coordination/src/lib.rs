//! Locks with fencing, elections, semaphores, barriers, counters and sagas.
//!
//! A [`Session`] renews a lease with keep-alives. Everything it holds is released when it ends: at the latest when the
//! leader has received no keep-alive for its time to live.
//!
//! ```no_run
//! # async fn deploy() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_coordination::{LockRequest, Session};
//! use quorate_kv::Client;
//! use std::time::Duration;
//!
//! let store = Client::connect(["127.0.0.1:7201"]).await?;
//! let session = Session::open(&store, Duration::from_secs(10)).await?;
//! let lock = session.lock("deploy").await?;
//! // Happens only as long as the lock is held, whatever has paused this process meanwhile.
//! lock.store().put("version", "7").await?;
//! lock.release().await?;
//!
//! let readers = session.hold(LockRequest::shared("config")).await?;
//! let permit = session.hold(LockRequest::permit("downloads", 3).within(Duration::from_secs(5))).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Fencing
//!
//! No lock can stop a paused process from acting when it resumes. [`Hold::is_held`] checks the clock, but the process
//! may be paused after the check. So the *resource* has to refuse earlier holders. For writes through [`Hold::store`],
//! the store checks the lock and applies the write in one log entry. Any other resource is given [`Hold::token`], which
//! grows with every holder, and refuses requests with a lower token than it has seen: see [`Protected`].
//!
//! # Sagas
//!
//! [`saga`] runs steps at several services, and compensates them if one is refused. The holder of a saga's lock runs
//! it.
//!
//! # Time
//!
//! A session measures its lease from the moment it sent the last acknowledged keep-alive, and ends a fifth of its time
//! to live early: the clock rates of client and leader may differ by that much.

mod barrier;
mod counter;
mod election;
mod hold;
#[doc(hidden)]
pub mod internals;
#[cfg(feature = "program")]
pub mod program;
pub mod saga;
mod session;
mod waiting;

pub use barrier::{Barrier, Passed};
pub use counter::Counter;
pub use election::{Leader, Observer};
pub use hold::{Hold, LockRequest};
pub use quorate_claims::{ClaimId, Fence, LeaseId, Outdated, Protected};
pub use session::{Session, TTL_MAX};

use quorate_kv::client::ClientError;

/// An error of a coordination operation.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The session was closed, or could not renew its lease in time. Everything it held is lost.
    #[error("the session has ended, and all its locks and other claims are lost")]
    SessionOver,
    /// The limit on sessions, or on the claims of one session, is reached.
    #[error("the cluster has too many sessions, or this one has too many claims")]
    TooMany,
    /// Others expect another number of parties at the barrier.
    #[error("the others at this barrier expect {parties} parties")]
    PartiesMismatch {
        /// The number that the other parties expect.
        parties: u32,
    },
    /// A value below `saga/` is not a valid saga.
    #[error("the stored value is not a valid saga: {0}")]
    NoSaga(String),
    /// The key of a counter holds something other than a decimal number.
    #[error("the value of {0} is not a 64-bit integer")]
    NotANumber(String),
    /// The sum does not fit into an `i64`. The counter is unchanged.
    #[error("the counter would overflow")]
    Overflow,
    /// A request to the cluster failed.
    #[error(transparent)]
    Client(#[from] ClientError),
}
