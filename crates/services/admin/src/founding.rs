//! Founding a cluster: what `quorate cluster init` does.

use std::time::Duration;

use quorate_client::{ClientError, Members};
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
        let deadline = Deadline::after(timeout).instant();
        // A founder that lists only itself and has lost its volume does not know that its cluster exists.
        let survey = Survey::take_by(self, Deadline::after(timeout / 2)).await?;
        if survey.answering() > 0 && survey.not_founded().is_none() {
            return Ok(false);
        }
        let members =
            Members::with_credentials(&self.endpoints, self.credentials(), FoundingClient::new)?;
        let init = |mut stub: FoundingClient<_>| {
            let without = without.to_vec();
            async move { stub.init(InitRequest { without }).await }
        };
        Ok(!members.call(deadline, STATUS_TIMEOUT, init).await?.existed)
    }
}
