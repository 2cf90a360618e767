//! The service `Lease`. Renewals go through the log, so any member takes them.

use super::services::lease_client::LeaseClient;
use super::services::lease_server::Lease;
use super::{Answer, Responses};
use crate::server::{Reply, Server, etcd_error, requires_leader, timed_out};
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_etcd_core::log::Renew;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb;
use quorate_etcd_core::snapshot::TTL_MAX;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status, Streaming};

/// The keep-alives of one stream that become one command.
const RENEWALS_MAX: usize = 1024;

impl Server {
    async fn renew(&self, requests: Vec<Reply<pb::LeaseId>>) -> Reply<Vec<pb::LeaseResponse>> {
        let ids = requests.into_iter().map(|request| Ok(request?.id));
        let ids = ids.collect::<Reply<Vec<_>>>()?;
        let outcome = self.apply(Kind::Renew(Renew { ids: ids.clone() })).await?;
        let header = self.header(outcome.revision);
        let response = |(id, ttl)| pb::LeaseResponse { header, id, ttl };
        Ok(ids.into_iter().zip(outcome.ttls).map(response).collect())
    }
}

#[tonic::async_trait]
impl Lease for Server {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Answer<pb::LeaseResponse> {
        let grant = self.admit("Lease/LeaseGrant", request)?;
        if grant.ttl > TTL_MAX {
            return Err(etcd_error(Code::OutOfRange, "too large lease TTL"));
        }
        self.check_room()?;
        let ttl = grant.ttl.max(self.config.ttl_min());
        let id = match grant.id {
            0 => rand::random_range(1..i64::MAX),
            id => id,
        };
        let grant = Kind::Grant(pb::LeaseGrantRequest { id, ttl });
        let header = self.header(self.apply(grant).await?.revision);
        Ok(Response::new(pb::LeaseResponse { header, id, ttl }))
    }

    async fn lease_revoke(&self, request: Request<pb::LeaseId>) -> Answer<pb::Done> {
        let lease = self.admit("Lease/LeaseRevoke", request)?;
        let header = self.header(self.apply(Kind::Revoke(lease.id)).await?.revision);
        Ok(Response::new(pb::Done { header }))
    }

    type LeaseKeepAliveStream = Responses<pb::LeaseResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseId>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let requires_leader = requires_leader(&request);
        let requests = self.admit("Lease/LeaseKeepAlive", request)?;
        let state = (self.clone(), requests.ready_chunks(RENEWALS_MAX));
        let batches = stream::try_unfold(state, move |(server, mut requests)| async move {
            let batch = tokio::select! {
                status = server.interruption(requires_leader) => return Err(status),
                batch = requests.next() => batch,
            };
            let Some(batch) = batch else { return Ok(None) };
            let responses = server.renew(batch).await?.into_iter().map(Ok::<_, Status>);
            Ok(Some((stream::iter(responses), (server, requests))))
        });
        Ok(Response::new(batches.try_flatten().boxed()))
    }

    /// Only the leader answers, because a member that has restarted would overstate the time.
    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        let forwarding = self.forward(&request);
        let pb::LeaseTimeToLiveRequest { id, keys } =
            self.admit("Lease/LeaseTimeToLive", request)?;
        if let Some((leader, request)) = forwarding? {
            let mut leader = LeaseClient::new(leader).max_decoding_message_size(usize::MAX);
            let answer = timeout(
                self.config.request_timeout(),
                leader.lease_time_to_live(request),
            )
            .await;
            let mut response = answer
                .ok()
                .and_then(Result::ok)
                .ok_or_else(timed_out)?
                .into_inner();
            self.complete(&mut response.header);
            return Ok(Response::new(response));
        }
        let read = self.read(true, move |view| {
            let lease = view.lease(id)?;
            let keys = match keys && lease.is_some() {
                true => view.keys_of(id)?,
                false => Vec::new(),
            };
            Ok((view.summary.revision, lease, keys))
        });
        let (revision, lease, keys) = read.await?;
        let remaining = (self.shared.deadlines.lock()).remaining(id, self.shared.now());
        Ok(Response::new(pb::LeaseTimeToLiveResponse {
            header: self.header(revision),
            id,
            ttl: lease.map_or(-1, |_| remaining.unwrap_or_default().as_secs() as i64),
            granted_ttl: lease.map_or(0, |lease| lease.ttl),
            keys,
        }))
    }

    async fn lease_leases(&self, request: Request<pb::Empty>) -> Answer<pb::LeaseLeasesResponse> {
        self.admit("Lease/LeaseLeases", request)?;
        let leases = self.read(true, |view| view.leases()).await?;
        Ok(Response::new(pb::LeaseLeasesResponse {
            header: self.latest_header(),
            leases: (leases.into_iter().map(|(id, _)| pb::LeaseId { id })).collect(),
        }))
    }
}
