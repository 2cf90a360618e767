//! A member tries a migration without effect before it agrees to a change of version.
//!
//! A migration that fails at its entry stops all members, and by then they refuse the old program. So a member makes its
//! promise only after a trial on its latest state, and the leader repeats the trial before it proposes the entry. A trial only
//! delays steps that the model of the negotiation may delay anyway.
//!
//! The entry itself cannot be allowed to fail: a corrected program would replay it with another result. A command that is
//! committed between the leader's trial and the entry is therefore not covered.

use super::{Known, PAUSE, Versioned, Versions};
use crate::NodeId;
use crate::node::{Finding, Severity};
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The shortest pause after a failed trial. It is repeated because a command may have corrected the data.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The pause is at least this many times as long as the trial, during which a store applies no commands.
const PAUSE_PER_TRIAL: u32 = 100;

/// The result of a member's latest trial of the migration to a version.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Trial {
    Passed(u16),
    Failed(u16, String),
}

impl Versions {
    /// Whether the promise of `version` needs no further trial.
    pub(super) fn may_promise(&self, version: u16) -> bool {
        version <= self.in_effect() || *self.trial.borrow() == Trial::Passed(version)
    }

    /// The finding about a failed trial, while its version is not in effect.
    pub(super) fn failed_trial(&self) -> Option<Finding> {
        let Trial::Failed(version, why) = self.trial.borrow().clone() else {
            return None;
        };
        let (NodeId(member), in_effect) = (self.transport.me(), self.in_effect());
        let message = format!(
            "member {member} cannot change to version {version} of the state machine, so version {in_effect} stays in \
             effect: {why}"
        );
        (version > in_effect).then(|| Finding::new("migration_failed", Severity::Degraded, message))
    }

    /// Tries each migration whose promise is due.
    pub(super) async fn try_before_promises(
        &self,
        replica: &dyn Versioned,
        members: &watch::Receiver<Known>,
    ) -> Infallible {
        let mut negotiator = self.negotiator.subscribe();
        loop {
            let due = negotiator.borrow_and_update().due_promise();
            let Some(version) = due.filter(|version| !self.may_promise(*version)) else {
                // `self` has the sender, so this does not fail.
                let _ = negotiator.changed().await;
                continue;
            };
            // After a failed trial the other members may have gone back, and a promise would keep this one from following.
            let round = self.ask_all(members).await;
            let is_supported = self.members_below(members, version).is_empty();
            drop(round);
            if is_supported {
                self.passes_trial(replica, version).await;
            } else {
                sleep(PAUSE).await;
            }
        }
    }

    /// Tries the migration to `version`. Pauses before it returns `false`.
    pub(super) async fn passes_trial(&self, replica: &dyn Versioned, version: u16) -> bool {
        if replica.read_version().await.is_err() {
            sleep(PAUSE).await;
            return false;
        }
        let began = Instant::now();
        match replica.try_migration(version).await {
            Some(Ok(())) => {
                self.trial.send_replace(Trial::Passed(version));
                return true;
            }
            Some(Err(why)) => {
                let failed = Trial::Failed(version, why);
                if self.trial.send_replace(failed.clone()) != failed
                    && let Some(finding) = self.failed_trial()
                {
                    tracing::error!(group = %self.group, "{finding}");
                }
                sleep(RETRY_AFTER.max(PAUSE_PER_TRIAL * began.elapsed())).await;
            }
            None => sleep(PAUSE).await,
        }
        false
    }
}
