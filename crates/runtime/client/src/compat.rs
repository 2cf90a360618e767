//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::describe;
use tonic::Status;

/// The former name of [`describe`].
#[deprecated(since = "0.3.0", note = "renamed to `describe`")]
pub fn words(status: &Status) -> String {
    describe(status)
}
