//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{ClaimId, ClaimStatus, Claims, LeaseTracker};

// A type alias would not allow `use Standing::*`.
#[deprecated(since = "0.3.0", note = "renamed to `ClaimStatus`")]
pub use crate::ClaimStatus as Standing;

/// The former name of [`LeaseTracker`].
#[deprecated(since = "0.3.0", note = "renamed to `LeaseTracker`")]
pub type Keeper = LeaseTracker;

impl Claims {
    /// The former name of [`Claims::claim_status`].
    #[deprecated(since = "0.3.0", note = "renamed to `claim_status`")]
    pub fn standing(&self, id: ClaimId) -> ClaimStatus {
        self.claim_status(id)
    }

    /// The former name of [`Claims::leader_epoch`].
    #[deprecated(since = "0.3.0", note = "renamed to `leader_epoch`")]
    pub fn reign(&self) -> u64 {
        self.leader_epoch()
    }
}
