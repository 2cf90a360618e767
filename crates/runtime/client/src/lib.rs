//! Shared code for the clients of all services: finding the member that can answer, retries, and errors that list the
//! members tried and their responses.
//!
//! A service that only one member can answer, such as a leader, refuses with [`elsewhere`], and
//! [`Members::call`] goes to the member that it names. Whether a failed attempt may have had an effect is
//! kept apart from everything else: [`Failed::unknown`].

pub mod cluster_id;
mod credentials;
mod details;
mod error;
mod members;
#[doc(hidden)]
pub mod reason;
mod spans;

pub use credentials::{Channel, Credentials, Token, TokenError};
pub use details::{Backup, DataStatus, FindingStatus, StatusDetails};
pub use error::{ClientError, ErrorKind, Failed, Tried, is_denied};
pub use members::{Members, address, describe, silence};
#[doc(hidden)]
pub use quorate_process::deadline::Deadline;
pub use quorate_tls::{ClientConfig, KeyPair, Tls, TlsError};
#[doc(hidden)]
pub use spans::note_method;

use std::time::Duration;
use tonic::Status;
use tonic::metadata::AsciiMetadataValue;

/// The timeouts of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// Timeout of an operation, including all its attempts.
    pub timeout: Duration,
    /// Timeout of one attempt, after which another member is tried; an unresponsive member costs this much time.
    /// Requests of unbounded duration, such as deciding a transaction, get the whole `timeout`.
    pub attempt_timeout: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
        }
    }
}

/// The metadata that tells who can answer.
const LEADER: &str = "quorate-leader";

/// The status with which a member redirects a request that it cannot answer. The request had no effect. `leader` is the
/// address to try next, or empty if none is known.
pub fn elsewhere(reason: impl Into<String>, leader: &str) -> Status {
    let mut status = Status::unavailable(reason);
    // An address that is not ASCII cannot be sent; the client then asks the others.
    let hint = AsciiMetadataValue::try_from(leader)
        .unwrap_or_else(|_| AsciiMetadataValue::from_static(""));
    status.metadata_mut().insert(LEADER, hint);
    status
}

/// The address that a refusal made by [`elsewhere`] names; `None` for any other status.
pub fn named_leader(status: &Status) -> Option<&str> {
    let named = status.metadata().get(LEADER)?;
    Some(named.to_str().unwrap_or_default())
}

/// Refuses a request, as [`elsewhere`] does, if the cluster is not founded yet.
///
/// # Errors
///
/// If `founded` is an error; its text becomes the reason.
pub fn check_founded(founded: Result<(), impl ToString>) -> Result<(), Status> {
    founded.map_err(|missing| elsewhere(missing.to_string(), ""))
}
