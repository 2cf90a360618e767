//! Waiting for a cluster that is starting or electing a leader.

use std::time::Duration;

use quorate_client::ClientError;
use tokio::time::{Instant, sleep};

use super::{STATUS_TIMEOUT, Survey};
use crate::Cluster;

/// The pause between two surveys.
const PAUSE: Duration = Duration::from_millis(200);

impl Survey {
    /// Repeats the survey until it `is_enough`, and returns the last complete one. That one can be insufficient, if
    /// `timeout` has passed or the members' access rules refuse this client. The first survey is always completed.
    ///
    /// # Errors
    ///
    /// If an address is invalid.
    pub async fn take_until(
        cluster: &Cluster,
        timeout: Duration,
        is_enough: fn(&Survey) -> bool,
    ) -> Result<Self, ClientError> {
        let started = Instant::now();
        let wait = timeout.min(STATUS_TIMEOUT);
        let mut survey = Survey::take(cluster, wait).await?;
        loop {
            let is_denied = survey.answering() == 0 && survey.denial().is_some();
            if is_enough(&survey) || is_denied || started.elapsed() + PAUSE >= timeout {
                return Ok(survey);
            }
            sleep(PAUSE).await;
            // The answers may have been too slow, so a long timeout now gives them more time.
            let next = Survey::take(cluster, wait.max(timeout / 5));
            // A survey with a shortened wait would report healthy members as silent, so a late one is abandoned instead.
            match tokio::time::timeout(timeout.saturating_sub(started.elapsed()), next).await {
                Ok(next) => survey = next?,
                Err(_) => return Ok(survey),
            }
        }
    }

    /// Whether a member answers as the leader. Its followers may be out of this client's reach.
    pub(crate) fn leader_answers(&self) -> bool {
        self.statuses().any(|status| status.role == "leader")
    }

    /// Adds the members that do not answer to `why`, the reason for giving up.
    pub(crate) fn with_silent(&self, why: String) -> String {
        let silent = self.silent();
        match silent.is_empty() || self.denial().is_some() || self.not_founded().is_some() {
            true => why,
            false => format!("{why} ({})", silent.join("; ")),
        }
    }
}
