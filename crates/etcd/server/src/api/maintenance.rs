//! The service `Maintenance`.

use super::grpc::is_from_peer;
use super::kv::CHUNK_BYTES;
use super::{Answer, Responses};
use crate::errors::{etcd_error, timed_out};
use crate::ids::node_id;
use crate::peers::describe_alarm;
use crate::server::Server;
use crate::server::space::SnapshotFile;
use crate::services::maintenance_server::Maintenance;
use crate::{CLUSTER_VERSION, ETCD_VERSION};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate::task;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb::alarm_request::Action;
use quorate_etcd_core::pb::downgrade_request;
use quorate_etcd_core::{Listing, Result, View, pb, snapshot};
use std::io::{self, BufWriter, Read, Seek};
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
                // JSON would omit the 0 of an empty store.
                hash: hasher.finalize().max(1),
                compact_revision: view.summary.compacted,
                hash_revision: listing.revision(),
            });
        }
    }
}

/// A snapshot in a temporary file, while it is sent.
struct Download {
    snapshot: SnapshotFile,
    remaining_bytes: u64,
    digest: Context,
}

impl Download {
    /// Returns the next message. The last one has the digest.
    fn next(mut self) -> io::Result<(pb::SnapshotResponse, Option<Self>)> {
        let mut blob = vec![0; self.remaining_bytes.min(CHUNK_BYTES as u64) as usize];
        self.snapshot.file.read_exact(&mut blob)?;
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
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Answer<pb::AlarmResponse> {
        let (caller, request) = self.admit(request).await?;
        let (member_id, alarm) = (request.member_id, request.alarm);
        let (named, kind) = (pb::AlarmMember { member_id, alarm }, request.alarm());
        match request.action() {
            Action::Get => self.require(&caller, |access| access.identified()).await?,
            _ => self.require(&caller, |access| access.administer()).await?,
        }
        // A member with a damaged store cannot catch up, and must still report that.
        if self.leader().is_some() && !self.has_alarm(pb::AlarmType::Corrupt) {
            self.catch_up().await?;
        }
        let mut alarms = vec![named];
        match request.action() {
            Action::Get => {
                alarms = self.alarms();
                alarms.retain(|it| kind == pb::AlarmType::None || it.alarm() == kind);
            }
            _ if kind == pb::AlarmType::None => alarms.clear(),
            Action::Deactivate if !self.state().alarms.contains(&named) => {
                alarms.retain(|it| self.disarm(*it))
            }
            Action::Activate | Action::Deactivate => {
                self.apply_for(&caller, Kind::Alarm(request)).await?;
            }
        }
        let header = self.latest_header();
        Ok(Response::new(pb::AlarmResponse { header, alarms }))
    }

    async fn status(&self, request: Request<pb::Empty>) -> Answer<pb::StatusResponse> {
        let alarms = match is_from_peer(&request) {
            true => self.own_alarms().collect(),
            false => {
                let (caller, _) = self.admit(request).await?;
                self.require(&caller, |access| access.identified()).await?;
                self.alarms()
            }
        };
        let ((leader, term), applied) = (self.leadership(), self.role.store_status().applied.0);
        let committed = self
            .role
            .voter()
            .map_or(0, |it| it.log().status().applied.0);
        let no_leader = leader.is_none().then(|| "etcdserver: no leader".to_owned());
        Ok(Response::new(pb::StatusResponse {
            header: self.latest_header(),
            version: ETCD_VERSION.to_owned(),
            storage_version: CLUSTER_VERSION.to_owned(),
            db_size_in_use: self.summary().size_bytes.max(1) as i64,
            db_size: self.database_bytes() as i64,
            db_size_quota: self.config.quota_bytes,
            leader: leader.unwrap_or(0),
            raft_index: committed.max(applied),
            raft_term: term,
            raft_applied_index: applied,
            errors: no_leader
                .into_iter()
                .chain(alarms.iter().map(describe_alarm))
                .chain(self.status_errors())
                .collect(),
            is_learner: !self.has_vote(self.id()),
            downgrade_info: Some(pb::Empty {}),
        }))
    }

    /// As in etcd, the response has no header.
    async fn defragment(&self, request: Request<pb::Empty>) -> Answer<pb::Done> {
        self.admit_administrator(request).await?;
        self.sweep(self.summary().compacted).await?;
        let used = self.summary().size_bytes;
        if self.database_bytes() > used + used / 4 + WASTE_BYTES_MIN {
            self.defragment().await?;
        }
        Ok(Response::new(pb::Done::default()))
    }

    async fn hash(&self, request: Request<pb::Empty>) -> Answer<pb::HashResponse> {
        self.admit_administrator(request).await?;
        let read = self.read_many(true, false, |view, _| {
            let mut hasher = crc32fast::Hasher::new();
            view.digest(&mut |bytes| hasher.update(bytes))?;
            Ok((view.summary.revision, hasher.finalize()))
        });
        let (revision, hash) = read.await?;
        let header = self.header(revision);
        Ok(Response::new(pb::HashResponse { header, hash }))
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Answer<pb::HashKvResponse> {
        let (_, pb::HashKvRequest { revision }) = self.admit_administrator(request).await?;
        let mut response = self
            .read_many(true, false, move |view, _| hash(view, revision))
            .await?;
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    /// No release of etcd can use this server's files, so no version is a valid target.
    async fn downgrade(&self, request: Request<pb::DowngradeRequest>) -> Answer<pb::Done> {
        let (_, downgrade) = self.admit_administrator(request).await?;
        let parts = downgrade
            .version
            .split('.')
            .map(|part| part.parse::<u32>().ok());
        Err(
            match (
                downgrade.action(),
                parts.collect::<Option<Vec<_>>>().map(|it| it.len()),
            ) {
                (downgrade_request::Action::Cancel, _) => {
                    etcd_error(Code::FailedPrecondition, "no inflight downgrade job")
                }
                (_, Some(2 | 3)) => {
                    etcd_error(Code::InvalidArgument, "invalid downgrade target version")
                }
                _ => etcd_error(
                    Code::InvalidArgument,
                    "wrong downgrade target version format",
                ),
            },
        )
    }

    type SnapshotStream = Responses<pb::SnapshotResponse>;

    async fn snapshot(&self, request: Request<pb::Empty>) -> Answer<Self::SnapshotStream> {
        self.admit_administrator(request).await?;
        // A backup is most needed when the majority is lost, so it is then made from this member's own state.
        let is_linearizable = self.leader().is_some();
        let file = self.snapshot_file()?;
        let written = self.read_many(true, is_linearizable, |view, _| {
            let file = BufWriter::with_capacity(CHUNK_BYTES, file);
            let file = snapshot::write(view, file)?.into_inner();
            let mut snapshot = file.map_err(io::IntoInnerError::into_error)?;
            snapshot.rewind()?;
            Ok(Download {
                remaining_bytes: snapshot.file.metadata()?.len(),
                snapshot,
                digest: Context::new(&SHA256),
            })
        });
        let parts = stream::try_unfold(Some(written.await?), |download| async move {
            let Some(download) = download else {
                return Ok::<_, Status>(None);
            };
            let part = task::spawn_blocking(|| download.next()).await;
            Ok(Some(part.map_err(io::Error::from)??))
        });
        Ok(Response::new(parts.boxed()))
    }

    async fn move_leader(&self, request: Request<pb::MoveLeaderRequest>) -> Answer<pb::Done> {
        let target = self.admit_administrator(request).await?.1.target_id;
        if !self.is_leader() {
            return Err(etcd_error(Code::FailedPrecondition, "not leader"));
        }
        if !self.has_vote(target) {
            let text = "bad leader transferee";
            return Err(etcd_error(Code::FailedPrecondition, text));
        }
        if target != self.id() {
            let handed_over = self.replica()?.as_leader().hand_over(node_id(target)).await;
            handed_over.map_err(|_| timed_out())?;
            // A linearizable read waits for the next leader.
            self.catch_up().await?;
            if self.leader() != Some(target) {
                return Err(timed_out());
            }
        }
        Ok(self.done())
    }
}
