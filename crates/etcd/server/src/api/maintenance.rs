//! The service `Maintenance`.

use super::kv::CHUNK_BYTES;
use super::services::maintenance_server::Maintenance;
use super::{Answer, Responses};
use crate::identity::{member_id, node_id};
use crate::server::{Server, etcd_error, timed_out};
use crate::{CLUSTER_VERSION, ETCD_VERSION};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_etcd_core::pb::alarm_request::Action;
use quorate_etcd_core::{Listing, Result, View, pb, snapshot};
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek};
use tokio::task::spawn_blocking;
use tonic::{Code, Request, Response, Status};

/// `Defragment` rewrites the store only if its files exceed the history by a quarter and by this much.
const WASTE_BYTES_MIN: u64 = 8 << 20;

/// A CRC-32 of all keys and values at one revision.
fn hash(view: &View<'_>, revision: i64) -> Result<pb::HashKvResponse> {
    let all = pb::RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        revision,
        ..Default::default()
    };
    let (mut listing, mut hasher) = (Listing::new(view, all)?, crc32fast::Hasher::new());
    loop {
        let chunk = listing.next_chunk(view, CHUNK_BYTES)?;
        for kv in &chunk.kvs {
            hasher.update(&kv.encode_length_delimited_to_vec());
        }
        if chunk.header.is_some() {
            return Ok(pb::HashKvResponse {
                header: chunk.header,
                hash: hasher.finalize(),
                compact_revision: view.summary.compacted,
                hash_revision: listing.revision(),
            });
        }
    }
}

/// A snapshot in a temporary file, while it is sent.
struct Download {
    file: File,
    remaining_bytes: u64,
    digest: Context,
}

impl Download {
    /// Returns the next message. The last one has the digest.
    fn next(mut self) -> io::Result<(pb::SnapshotResponse, Option<Self>)> {
        let mut blob = vec![0; self.remaining_bytes.min(CHUNK_BYTES as u64) as usize];
        self.file.read_exact(&mut blob)?;
        self.digest.update(&blob);
        self.remaining_bytes -= blob.len() as u64;
        let mut response = pb::SnapshotResponse {
            header: None,
            remaining_bytes: self.remaining_bytes,
            blob: blob.into(),
            version: CLUSTER_VERSION.to_owned(),
        };
        if !response.blob.is_empty() {
            return Ok((response, Some(self)));
        }
        response.blob = Bytes::copy_from_slice(self.digest.finish().as_ref());
        Ok((response, None))
    }
}

#[tonic::async_trait]
impl Maintenance for Server {
    /// The only alarm is `NOSPACE`. It is not stored: it is active exactly while there is no room.
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Answer<pb::AlarmResponse> {
        let request = self.admit("Maintenance/Alarm", request)?;
        let alarm = pb::AlarmMember {
            member_id: self.id(),
            alarm: pb::AlarmType::Nospace.into(),
        };
        let is_listed = match request.action() {
            Action::Get => self.is_full() && request.alarm() != pb::AlarmType::Corrupt,
            Action::Deactivate => self.check_room().map(|()| false)?,
            Action::Activate => return Err(Status::unimplemented("alarms cannot be raised")),
        };
        Ok(Response::new(pb::AlarmResponse {
            header: self.latest_header(),
            alarms: Vec::from_iter(is_listed.then_some(alarm)),
        }))
    }

    async fn status(&self, request: Request<pb::Empty>) -> Answer<pb::StatusResponse> {
        self.admit("Maintenance/Status", request)?;
        let (log, store) = (self.replica.log().status(), self.replica.store_status());
        let no_leader = (log.leader.is_none()).then(|| "etcdserver: no leader".to_owned());
        let no_room = (self.is_full()).then(|| format!("memberID:{} alarm:NOSPACE", self.id()));
        Ok(Response::new(pb::StatusResponse {
            header: self.latest_header(),
            version: ETCD_VERSION.to_owned(),
            storage_version: CLUSTER_VERSION.to_owned(),
            db_size_in_use: self.summary().size_bytes as i64,
            db_size: self.database_bytes().await? as i64,
            db_size_quota: self.config.quota_bytes,
            leader: log.leader.map_or(0, member_id),
            raft_index: log.applied.0.max(store.applied.0),
            raft_term: log.term.0,
            raft_applied_index: store.applied.0,
            errors: no_leader.into_iter().chain(no_room).collect(),
            is_learner: !self.has_vote(self.id()),
            downgrade_info: Some(pb::Empty {}),
        }))
    }

    async fn defragment(&self, request: Request<pb::Empty>) -> Answer<pb::Done> {
        self.admit("Maintenance/Defragment", request)?;
        self.sweep(self.summary().compacted).await?;
        let used = self.summary().size_bytes;
        if self.database_bytes().await? > used + used / 4 + WASTE_BYTES_MIN {
            self.defragment().await?;
        }
        let header = self.latest_header();
        Ok(Response::new(pb::Done { header }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Answer<pb::HashKvResponse> {
        let revision = self.admit("Maintenance/HashKV", request)?.revision;
        let mut response = self.read(false, move |view| hash(view, revision)).await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    type SnapshotStream = Responses<pb::SnapshotResponse>;

    async fn snapshot(&self, request: Request<pb::Empty>) -> Answer<Self::SnapshotStream> {
        self.admit("Maintenance/Snapshot", request)?;
        // A backup is most needed when the majority is lost, so it is then made from this member's own state.
        let is_linearizable = self.replica.status().leader.is_some();
        let dir = self.config.data.clone();
        let written = self.read(is_linearizable, |view| {
            let file = BufWriter::with_capacity(CHUNK_BYTES, tempfile::tempfile_in(dir)?);
            let file = snapshot::write(view, file)?.into_inner();
            let mut file = file.map_err(io::IntoInnerError::into_error)?;
            file.rewind()?;
            Ok(Download {
                remaining_bytes: file.metadata()?.len(),
                file,
                digest: Context::new(&SHA256),
            })
        });
        let parts = stream::try_unfold(Some(written.await?), |download| async move {
            let Some(download) = download else {
                return Ok::<_, Status>(None);
            };
            let part = spawn_blocking(|| download.next()).await;
            Ok(Some(part.map_err(io::Error::from)??))
        });
        Ok(Response::new(parts.boxed()))
    }

    async fn move_leader(&self, request: Request<pb::MemberId>) -> Answer<pb::Done> {
        let target = self.admit("Maintenance/MoveLeader", request)?.id;
        if !self.is_leader() {
            return Err(etcd_error(Code::FailedPrecondition, "not leader"));
        }
        if !self.has_vote(target) {
            let text = "bad leader transferee";
            return Err(etcd_error(Code::FailedPrecondition, text));
        }
        if target != self.id() {
            let target = node_id(target);
            (self.replica.as_leader().hand_over(target).await).map_err(|_| timed_out())?;
            // A linearizable read waits for the next leader.
            self.read(true, |_| Ok(())).await?;
            if self.replica.status().leader != target {
                return Err(timed_out());
            }
        }
        let header = self.latest_header();
        Ok(Response::new(pb::Done { header }))
    }
}
