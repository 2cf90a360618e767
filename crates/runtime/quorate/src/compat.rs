//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::node::{Joiner, MembershipStatus, Node};
use crate::{Outcome, Replica, SessionId, StateMachine, SubmitError, Wire, WriteError};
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

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// Like [`Replica::try_write`], but a command that is too long gives [`SubmitError::Busy`], so a caller that retries
    /// never ends. `SubmitError` is exhaustive and cannot get a variant for it.
    ///
    /// # Errors
    ///
    /// See [`SubmitError`].
    #[deprecated(
        since = "0.3.0",
        note = "use `try_write`, which tells a command that is too long from a busy replica"
    )]
    pub async fn write(
        &self,
        session: SessionId,
        sequence: u64,
        command: S::Command,
    ) -> Result<Outcome<S::Response>, SubmitError> {
        let written = self.try_write(session, sequence, command).await;
        written.map_err(|error| match error {
            WriteError::Submit(error) => error,
            WriteError::TooLong { .. } => {
                tracing::error!("{error}");
                SubmitError::Busy
            }
        })
    }
}
