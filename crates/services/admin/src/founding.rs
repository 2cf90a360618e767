//! Founding a cluster: what `quorate cluster init` does.

use std::time::Duration;

use quorate_client::{ClientError, Members, Tried};
use quorate_process::deadline::Deadline;

use crate::proto::InitRequest;
use crate::proto::founding_client::FoundingClient;
use crate::{Cluster, STATUS_TIMEOUT, Survey};

impl Cluster {
    /// Founds a cluster of members that have new data directories, and waits for at most `timeout` until all of them run.
    /// The members `without` need not run, and count as members that have lost their data. Returns `false`, and changes
    /// nothing, if the cluster exists.
    ///
    /// Call it once, when the cluster is deployed. A call at every start would found an empty cluster whenever the
    /// members' volumes are missing.
    ///
    /// # Errors
    ///
    /// If a member is still missing after `timeout`, or the caller lacks the role `admin`.
    pub async fn init(&self, without: &[u32], timeout: Duration) -> Result<bool, ClientError> {
        let deadline = Deadline::after(timeout);
        // A founder that lists only itself and has lost its volume does not know that its cluster exists.
        let survey = Survey::take_by(self, Deadline::after(timeout / 2)).await?;
        let answers = |survey: &Survey| survey.answering() > 0;
        let survey = survey.repeat_until(self, deadline, &answers).await?;
        match (answers(&survey), survey.not_founded()) {
            (true, None) => return Ok(false),
            (true, Some(_)) => {}
            (false, _) => return Err(unanswered(&survey)),
        }
        let members =
            Members::with_credentials(&self.endpoints, self.credentials(), FoundingClient::new)?;
        let init = |mut stub: FoundingClient<_>| {
            let without = without.to_vec();
            async move { stub.init(InitRequest { without }).await }
        };
        let founded = members.call(deadline.instant(), STATUS_TIMEOUT, init);
        Ok(founded.await.map(|_| true)?)
    }
}

/// The error for a survey without any status.
fn unanswered(survey: &Survey) -> ClientError {
    if let Some(why) = survey.denial() {
        return ClientError::Unexpected(why.to_owned());
    }
    let tried = survey.members.iter().map(|seen| Tried {
        endpoint: seen.address.clone(),
        answer: seen.answer.clone().err().unwrap_or_default(),
    });
    let tried = tried.collect();
    ClientError::Unavailable { tried }
}
