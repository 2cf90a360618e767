//! Limits of two-phase commit, from which the command `four-protocols tour` builds its examples.

use crate::Limits;

/// Returns the limits for one transaction with a coordinator and two participants. No node crashes, and every resource
/// votes yes.
pub fn limits() -> Limits {
    crate::scopes::base()
}
