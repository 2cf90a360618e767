//! Administration of key spaces over gRPC: definitions, backups, and the membership changes that they forbid.

use super::levels::{LevelsService, bad_request};
use super::{KvService, PART_BYTES, SNAPSHOT_TIMEOUT, invalid, mismatch};
use crate::extension::Extension;
use crate::proto::change_space_request::Change;
use crate::spaces::{Catalog, Space, Spaces, impossible, saved_values, stored_key};
use crate::state::{Query, Response as Answer, WriteOptions};
use crate::wire::Invalid;
use crate::{proto, wire};
use bytes::Bytes;
use prost::Message;
use quorate::replica::{MembersChange, RoleName};
use quorate_client::reason::NO_ROOM;
use quorate_gossip::{Exported, Snapshot, Token as Vector};
use quorate_process::task;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

/// The time for which a definition or an export waits for members that do not answer.
const MEMBER_WAIT: Duration = Duration::from_secs(1);

type Exports = Result<proto::ExportResponse, Status>;

impl KvService {
    fn catalog(&self) -> Catalog {
        self.spaces
            .as_ref()
            .map(Spaces::catalog)
            .unwrap_or_default()
    }

    /// Refuses a watch that could never report a change.
    pub(super) fn check_watchable(&self, start: &[u8], end: &[u8]) -> Result<(), Status> {
        let why = "its changes have no revisions, so they cannot be watched; read the range again instead";
        match self.catalog().available_around(start, end) {
            Some(defined) => Err(super::not_possible(impossible(&defined.space, why))),
            None => Ok(()),
        }
    }

    /// Refuses a membership change after which a space could not work.
    pub(super) fn check_spaces_allow(&self, change: &MembersChange) -> Result<(), Status> {
        use crate::spaces::SpaceError::QuorumTooSmall;
        if self.replica.status().role != RoleName::Leader {
            return Ok(());
        }
        let mut members: BTreeSet<_> = self.replica.voters().into_iter().collect();
        members.retain(|id| !change.remove.contains(id));
        members.extend(change.add.iter().map(|joiner| joiner.member));
        for defined in self.catalog().iter() {
            match defined.space.mode.check_members(members.len()) {
                // The log needs a majority anyway.
                Ok(()) | Err(QuorumTooSmall { .. }) => {}
                Err(why) => {
                    let name = defined.space.name();
                    let why = format!("change the key space {name} first: {why}");
                    return Err(Status::failed_precondition(why));
                }
            }
        }
        Ok(())
    }
}

impl LevelsService {
    /// Refuses a write to an AP space for lack of room. If only this member's disk is full, the client is sent to the others.
    pub(super) fn check_room(&self) -> Result<(), Status> {
        let node = self.kv.replica.node();
        let refusal = |full: quorate::node::NoRoom| match node.check_majority_room() {
            Ok(()) => NO_ROOM.attach(quorate_client::elsewhere(format!("{NO_ROOM}{full}"), "")),
            Err(_) => NO_ROOM.status(Code::FailedPrecondition, node.explain_no_room(full)),
        };
        node.check_minority_room().map_err(refusal)
    }

    /// The catalog with all changes that were completed before this call.
    async fn confirmed_catalog(&self) -> Result<Catalog, Status> {
        self.kv.read(Query::Get { key: Bytes::new() }, true).await?;
        Ok(self.spaces.latest_catalog().await)
    }

    pub(super) async fn list(
        &self,
        request: proto::ListSpacesRequest,
    ) -> Result<proto::ListSpacesResponse, Status> {
        let (token, mut catalog) = self.enter(request.token).await?;
        if request.linearizable {
            catalog = self.confirmed_catalog().await?;
        }
        Ok(proto::ListSpacesResponse {
            spaces: catalog.iter().map(|it| (&it.space).into()).collect(),
            version: catalog.version,
            cluster: token.cluster,
        })
    }

    pub(super) async fn change(
        &self,
        request: proto::ChangeSpaceRequest,
    ) -> Result<proto::ChangeSpaceResponse, Status> {
        let extension = match request.change {
            Some(Change::Define(space)) => {
                let space = Space::try_from(space).map_err(bad_request)?;
                space.check_reserved().map_err(bad_request)?;
                if self.kv.replica.status().role == RoleName::Leader {
                    let members = self.kv.replica.voters().len();
                    space.mode.check_members(members).map_err(bad_request)?;
                }
                Extension::DefineSpace((&space).into())
            }
            Some(Change::Remove(remove)) => {
                wire::key(remove.prefix.clone()).map_err(invalid)?;
                Extension::RemoveSpace(remove)
            }
            None => return Err(invalid(Invalid::Missing("a change"))),
        };
        let session = (request.session, request.sequence);
        let answer = self
            .kv
            .write_extension(session, extension, WriteOptions::default());
        let Answer::Written { existed, .. } = answer.await? else {
            return Err(mismatch());
        };
        let version = self.kv.map().await?.extended.spaces.version;
        let (is_served, mut unconfirmed) = tokio::join!(
            self.spaces.serves(version, MEMBER_WAIT),
            self.spaces.probes().wait_for_spaces(version, MEMBER_WAIT),
        );
        unconfirmed.extend((!is_served).then(|| self.kv.replica.id()));
        Ok(proto::ChangeSpaceResponse {
            existed,
            version,
            unconfirmed: unconfirmed.into_iter().map(|id| id.0).collect(),
        })
    }

    /// Exports this member's keys, once it has all that the reachable members had at the time of the call.
    pub(super) async fn export_all(&self) -> Result<ReceiverStream<Exports>, Status> {
        let catalog = self.confirmed_catalog().await?;
        for space in catalog.available() {
            self.spaces.check_serves(space).await?;
        }
        let (available, mut unreached) = (self.spaces.available(), Vec::new());
        if catalog.available().next().is_some() {
            for (member, vector) in self.spaces.probes().vectors(MEMBER_WAIT).await {
                match vector {
                    Some(vector) if available.vector(vector.clone()).await.is_ok() => {}
                    _ => unreached.push(member.0),
                }
            }
        }
        let snapshot = available.snapshot(Vector::default()).await?;
        let head = proto::ExportResponse {
            spaces: catalog.iter().map(|it| (&it.space).into()).collect(),
            unreached,
            ..proto::ExportResponse::default()
        };
        let (sender, responses) = mpsc::channel(1);
        task::spawn_for_request(send_export(head, snapshot, catalog, sender));
        Ok(ReceiverStream::new(responses))
    }

    pub(super) async fn import_keys(
        &self,
        request: proto::ImportRequest,
    ) -> Result<proto::ImportResponse, Status> {
        let (mut token, catalog) = self.enter(request.token).await?;
        self.check_room()?;
        for space in catalog.available() {
            self.spaces.check_serves(space).await?;
        }
        let value = |proto::Saved { key, version }| {
            let key = wire::key(key).map_err(invalid)?;
            let outside = || bad_request(format!("the key {key:?} is in no AP key space"));
            let id = catalog.available_of(&key).ok_or_else(outside)?.id;
            let exported = Exported::from_bytes(&version).map_err(bad_request)?;
            Ok(exported.with_key(stored_key(id, &key)))
        };
        let values: Result<_, Status> = request.keys.into_iter().map(value).collect();
        let written = self.spaces.available().import(values?).await?;
        token.written.vector.merge(&written);
        let token = Some((&token).into());
        Ok(proto::ImportResponse { token })
    }
}

/// Sends all keys, as fast as the client takes them. The client notices a stream that ends early.
async fn send_export(
    head: proto::ExportResponse,
    snapshot: Snapshot,
    catalog: Catalog,
    responses: mpsc::Sender<Exports>,
) {
    let mut keys = saved_values(&snapshot, &catalog).peekable();
    let mut next = head;
    loop {
        next.complete = keys.peek().is_none();
        let is_last = next.complete;
        let sent = responses.send_timeout(Ok(std::mem::take(&mut next)), SNAPSHOT_TIMEOUT);
        if sent.await.is_err() || is_last {
            return;
        }
        let mut bytes = 0;
        while bytes < PART_BYTES
            && let Some(key) = keys.next()
        {
            bytes += key.encoded_len();
            next.keys.push(key);
        }
    }
}
