//! Client operations of the service `Extensions`.

use super::{Client, ClientError, Stub};
use crate::proto::arrive_request::Kind as Arrival;
use crate::{proto, wire};
use bytes::Bytes;
use quorate_claims::{Answer, LeaseId};
use quorate_client::cluster_id;

/// The result of [`Client::delete_prefix`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deleted {
    /// The revision of all deletions; 0 if there was no such key.
    pub revision: u64,
    /// The number of keys that were deleted.
    pub keys: u64,
}

impl Client {
    /// Removes all keys that begin with `prefix`, atomically. Their watchers get an event for each key, or
    /// [`ClientError::Lagged`] if the keys are more than a member retains for them.
    ///
    /// # Errors
    ///
    /// As [`Client::put`].
    pub async fn delete_prefix(&self, prefix: impl Into<Bytes>) -> Result<Deleted, ClientError> {
        let prefix = wire::key(prefix.into())?;
        let guard = self.write_options.guard.clone();
        let guard = guard.map(|guard| proto::Guard {
            lock: guard.lock,
            token: guard.token,
        });
        let attempt = |stub: Stub, session, sequence, cluster| {
            let (prefix, guard) = (prefix.clone(), guard.clone());
            let request = proto::DeletePrefixRequest {
                session,
                sequence,
                prefix,
                guard,
            };
            let request = cluster_id::request(request, cluster);
            async move { stub.extensions().delete_prefix(request).await }
        };
        let (answer, cluster) = self.in_session(0, attempt).await?;
        self.note_outcome(answer.revision, cluster).await?;
        Ok(Deleted {
            revision: answer.revision,
            keys: answer.deleted,
        })
    }

    /// Continues the store's revisions and tokens well above those of a backup, which is about to be restored. `token` is
    /// [`Snapshot::token`](super::Snapshot::token), or 0 if the backup does not have it. Numbers never decrease, so
    /// the call may be repeated.
    ///
    /// # Errors
    ///
    /// As [`Client::put`].
    pub async fn continue_above(&self, revision: u64, token: u64) -> Result<(), ClientError> {
        let attempt = |stub: Stub, session, sequence, cluster| {
            let request = proto::ContinueAboveRequest {
                session,
                sequence,
                revision,
                token,
            };
            let request = cluster_id::request(request, cluster);
            async move { stub.extensions().continue_above(request).await }
        };
        self.in_session(0, attempt).await.map(drop)
    }

    /// Arrives at a barrier as a party that must [confirm](Client::confirm) once no party is missing.
    ///
    /// # Errors
    ///
    /// As [`Client::put`].
    pub async fn attend(
        &self,
        lease: LeaseId,
        name: Bytes,
        parties: u32,
        after: u64,
    ) -> Result<Answer, ClientError> {
        let party = proto::Arrive {
            lease: lease.0,
            name,
            parties,
            after,
        };
        self.arrive(Arrival::Attend(party)).await
    }

    /// Confirms that a party is alive, after it has seen that no party of its round is missing.
    ///
    /// # Errors
    ///
    /// As [`Client::put`].
    pub async fn confirm(
        &self,
        lease: LeaseId,
        name: Bytes,
        round: u64,
    ) -> Result<Answer, ClientError> {
        let party = proto::Leave {
            lease: lease.0,
            name,
            round,
        };
        self.arrive(Arrival::Confirm(party)).await
    }

    async fn arrive(&self, kind: Arrival) -> Result<Answer, ClientError> {
        let attempt = |stub: Stub, session, sequence, cluster| {
            let kind = Some(kind.clone());
            let request = cluster_id::request(
                proto::ArriveRequest {
                    session,
                    sequence,
                    kind,
                },
                cluster,
            );
            async move { stub.extensions().arrive(request).await }
        };
        let (claimed, _) = self.in_session(0, attempt).await?;
        Ok(claimed.try_into()?)
    }
}
