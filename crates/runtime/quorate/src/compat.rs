//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::node::{Joiner, MembershipStatus, Node};
use tokio::sync::watch;

#[cfg(feature = "check")]
#[allow(deprecated)]
pub use quorate_check::Described;
#[allow(deprecated)]
pub use quorate_transport::{Applicant, Standing};

impl Node {
    /// The former name of [`Node::membership_status`].
    #[deprecated(since = "0.3.0", note = "renamed to `membership_status`")]
    pub fn standing(&self) -> watch::Receiver<MembershipStatus> {
        self.membership_status()
    }

    /// The former name of [`Node::joiners`].
    #[deprecated(since = "0.3.0", note = "renamed to `joiners`")]
    pub fn applicants(&self) -> Vec<Joiner> {
        self.joiners()
    }
}
