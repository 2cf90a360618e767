//! Private items for this package's tests, which are all in `tests` so that the library is compiled only once.

pub use crate::saga::execution::{Decision, FIRST_PAUSE, Reply, Retries};
#[cfg(feature = "worker")]
pub use crate::saga::request::{IDEMPOTENCY_KEY, build, reason};
#[cfg(feature = "worker")]
pub use crate::saga::steps::INPUT_BYTES_MAX;
pub use crate::session::extended;
pub use quorate_process::processes::{Process, parse_stat};
