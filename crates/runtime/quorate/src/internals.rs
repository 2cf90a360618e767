//! Private operations for this package's tests that run a node. As unit tests they would compile all of the node again.

pub use crate::node::failure::{open_on_disk, report_identity_failure};
pub use crate::replica::snapshots::{LOG_BYTES_MIN, positions};
