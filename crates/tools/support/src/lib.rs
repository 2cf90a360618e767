//! Code shared by the commands of `quorate`: failures, the async runtime, common options and output.
//!
//! The crates in `crates/tools` are parts of that program. Their Rust interfaces are not covered by the compatibility
//! promise; their command lines are.

mod failure;
mod options;
mod output;
mod runtime;

pub use failure::Failure;
pub use options::{TlsArgs, parse_seconds};
pub use output::{insert, print, text, write, write_file};
pub use quorate_process::outcome::Outcome;
pub use runtime::{Runtime, runtime};
