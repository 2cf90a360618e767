//! Reads all items of the store as of one revision.

use super::{Client, ClientError, STOPPED, Stub, lost, read_request};
use crate::{EXPIRING, LEASED, TOKEN, proto};
use bytes::Bytes;
use quorate_process::task::Boxed;
use tonic::Streaming;
use tonic::metadata::MetadataValue;

impl Client {
    /// All items as of one revision, which reflects every write that was answered before this call.
    ///
    /// # Errors
    ///
    /// If no leader can be reached.
    pub async fn snapshot(&self) -> Result<Snapshot, ClientError> {
        self.open_snapshot().await
    }

    fn open_snapshot(&self) -> Boxed<'_, Result<Snapshot, ClientError>> {
        Box::pin(async move {
            let attempt_timeout = self.inner.options.attempt_timeout;
            let open = |mut stub: Stub| {
                let mut request = read_request(proto::SnapshotRequest {}, self.any_member);
                let yes = MetadataValue::from_static("yes");
                request.metadata_mut().insert(LEASED, yes);
                async move {
                    let opened = stub.snapshot(request).await?;
                    let number = |name| {
                        opened
                            .metadata()
                            .get(name)?
                            .to_str()
                            .ok()?
                            .parse::<u64>()
                            .ok()
                    };
                    let numbers = [TOKEN, LEASED, EXPIRING].map(number);
                    Ok(opened.map(|parts| (parts, numbers)))
                }
            };
            let opened = self
                .readers()
                .call(self.deadline(), attempt_timeout, open)
                .await;
            let (mut parts, [token, leased, expiring]) = opened?;
            let head = parts.message().await.map_err(|status| lost(&status))?;
            let head = head.ok_or_else(|| ClientError::Ended(STOPPED.to_owned()))?;
            Ok(Snapshot {
                revision: head.revision,
                token: token.unwrap_or(head.revision),
                keys: head.keys,
                leased: leased.unwrap_or(0),
                expiring: expiring.unwrap_or(0),
                parts,
            })
        })
    }
}

/// All items of the store at one moment, in parts as they come from the member.
pub struct Snapshot {
    /// The last change that the items reflect.
    pub revision: u64,
    /// The highest fencing token that can have been granted by then, for [`Client::continue_above`].
    pub token: u64,
    /// The number of items.
    pub keys: u64,
    /// The number of those items that end with a lease.
    pub leased: u64,
    /// The number of keys with a lease that are left out, because the member has release 0.9.
    pub expiring: u64,
    parts: Streaming<proto::SnapshotResponse>,
}

impl Snapshot {
    /// The next items, for [`SnapshotWriter::write`](crate::backup::SnapshotWriter::write), which sees whether any are
    /// missing; `None` after the last ones.
    ///
    /// # Errors
    ///
    /// If the member is lost. Another one cannot go on: take a new snapshot.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let part = self.parts.message().await.map_err(|status| lost(&status))?;
        Ok(part.map(|part| part.items))
    }
}
