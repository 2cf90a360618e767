//! Stores the [owners](crate::owners) of the sessions and leases that clients open.

use super::KvService;
use crate::extension::Extension;
use crate::owners::Identify;
use crate::proto::OpenOwned;
use crate::state::{Command, WriteOptions};
use tonic::Status;

impl KvService {
    /// Stores the owner of a session whose id the client has not received yet.
    pub(super) async fn own_session(
        &self,
        client: Option<&Identify>,
        session: u64,
    ) -> Result<(), Status> {
        let Some(client) = client.map(Identify::name) else {
            return Ok(());
        };
        let own = Extension::OpenOwned(OpenOwned {
            client,
            session,
            lease_ttl_ms: None,
        });
        let owned = self
            .replica
            .apply(own.into_command(WriteOptions::default()));
        // The client opens another session, and this one expires.
        let retry = |error: quorate::RequestError| quorate_client::elsewhere(error.to_string(), "");
        owned.await.map(drop).map_err(retry)
    }

    /// The command that opens a lease for `client`.
    pub(super) fn open_lease(client: Option<&Identify>, ttl_ms: u64) -> Command {
        let Some(client) = client.map(Identify::name) else {
            return Command::Claim(quorate_claims::Command::Open { ttl_ms });
        };
        let open = Extension::OpenOwned(OpenOwned {
            client,
            session: 0,
            lease_ttl_ms: Some(ttl_ms),
        });
        open.into_command(WriteOptions::default())
    }
}
