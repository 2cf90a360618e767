//! Private items for this package's tests, which are all in `tests` so that the library is compiled only once.

pub use crate::saga::offers::Offers;
#[cfg(feature = "worker")]
pub use crate::saga::request::{IDEMPOTENCY_KEY, build, reason};
pub use crate::saga::retries::{Decision, FIRST_PAUSE, Reply, Retries};
pub use crate::saga::slots::{SAGAS_MAX, Slot, Slots};
#[cfg(feature = "worker")]
pub use crate::saga::steps::INPUT_BYTES_MAX;
pub use crate::session::extended;
pub use quorate_process::processes::{Process, parse_stat};
