//! The service `Lease`. Renewals go through the log, so any member takes them.

use super::grpc::is_from_peer;
use super::{Answer, Responses, requires_leader};
use crate::deadline;
use crate::errors::{Reply, etcd_error, timed_out};
use crate::server::Server;
use crate::server::callers::Credentials;
use crate::server::renewals::{GROUPS_MAX, OF_STREAM_MAX};
use crate::services::lease_client::LeaseClient;
use crate::services::lease_server::Lease;
use futures_util::{StreamExt, TryStreamExt, stream};
use quorate_etcd_core::access::Access;
use quorate_etcd_core::log::Caller;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::snapshot::TTL_MAX;
use quorate_etcd_core::{KeyRange, pb};
use tonic::{Code, Request, Response, Streaming};

impl Server {
    pub(super) async fn grant(
        &self,
        caller: &Caller,
        grant: pb::LeaseGrantRequest,
    ) -> Reply<pb::LeaseResponse> {
        self.require(caller, |access| access.identified()).await?;
        if grant.ttl > TTL_MAX {
            return Err(etcd_error(Code::OutOfRange, "too large lease TTL"));
        }
        self.check_not_quarantined()?;
        let ttl = grant.ttl.max(self.config.ttl_min());
        let id = match grant.id {
            0 => rand::random_range(1..i64::MAX),
            id => id,
        };
        let grant = Kind::Grant(pb::LeaseGrantRequest { id, ttl });
        let header = self.header(self.store_for(caller, true, grant).await?.revision);
        Ok(pb::LeaseResponse { header, id, ttl })
    }

    async fn time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Reply<pb::LeaseTimeToLiveResponse> {
        let pb::LeaseTimeToLiveRequest { id, keys } = request;
        let read = self.read_many(keys, true, move |view, _| {
            let lease = view.lease(id)?;
            let keys = match keys && lease.is_some() {
                true => view.keys_of(id)?,
                false => Vec::new(),
            };
            Ok((view.summary.revision, lease, keys))
        });
        let (revision, lease, keys) = read.await?;
        let remaining = (self.shared.deadlines.lock()).remaining(id, self.shared.now());
        Ok(pb::LeaseTimeToLiveResponse {
            header: self.header(revision),
            id,
            ttl: lease.map_or(-1, |_| remaining.unwrap_or_default().as_secs() as i64),
            granted_ttl: lease.map_or(0, |lease| lease.ttl),
            keys,
        })
    }
}

#[tonic::async_trait]
impl Lease for Server {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Answer<pb::LeaseResponse> {
        let (caller, grant) = self.admit(request).await?;
        self.grant(&caller, grant).await.map(Response::new)
    }

    async fn lease_revoke(&self, request: Request<pb::LeaseId>) -> Answer<pb::Done> {
        let (caller, lease) = self.admit(request).await?;
        self.check_not_quarantined()?;
        let header = self.header(
            self.apply_for(&caller, Kind::Revoke(lease.id))
                .await?
                .revision,
        );
        Ok(Response::new(pb::Done { header }))
    }

    type LeaseKeepAliveStream = Responses<pb::LeaseResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseId>>,
    ) -> Answer<Self::LeaseKeepAliveStream> {
        let (requires_leader, credentials) = (requires_leader(&request), Credentials::of(&request));
        let requests = request.into_inner().ready_chunks(OF_STREAM_MAX);
        let state = (self.clone(), requests);
        let groups = stream::try_unfold(state, move |(server, mut requests)| async move {
            let group = tokio::select! {
                status = server.interruption(requires_leader) => return Err(status),
                group = requests.next() => group,
            };
            let Some(group) = group else { return Ok(None) };
            let ids = group.into_iter().map(|request| Ok(request?.id));
            Ok(Some((ids.collect::<Reply<_>>()?, (server, requests))))
        });
        let server = self.clone();
        let renew = move |ids: Reply<Vec<i64>>| {
            let (server, credentials) = (server.clone(), credentials.clone());
            Box::pin(async move {
                let ids = ids?;
                let renewed = deadline::shared(async {
                    server
                        .renew(server.identify(&credentials).await?, ids)
                        .await
                });
                tokio::select! {
                    biased;
                    responses = renewed => responses.map(stream::iter),
                    status = server.interruption(requires_leader) => Err(status),
                }
            })
        };
        // A keep-alive must not wait here for the one before it, or the expiry of its lease could overtake it.
        let responses = groups.map(renew).buffered(GROUPS_MAX);
        Ok(Response::new(responses.try_flatten().boxed()))
    }

    /// Only the leader answers, because a member that has restarted would overstate the time.
    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Answer<pb::LeaseTimeToLiveResponse> {
        let (is_from_client, forwarding) = (!is_from_peer(&request), self.forward(&request));
        let (caller, asked) = self.admit(request).await?;
        if is_from_client {
            self.require(&caller, |access| access.identified()).await?;
        }
        let mut response = match forwarding? {
            None => self.time_to_live(asked).await?,
            Some((leader, request)) => {
                let mut leader = LeaseClient::new(leader).max_decoding_message_size(usize::MAX);
                let answer = deadline::wait(&self.config, leader.lease_time_to_live(request));
                answer.await?.map_err(|_| timed_out())?.into_inner()
            }
        };
        if is_from_client && !response.keys.is_empty() {
            let reads_all = |access: Access<'_>| {
                let mut keys = response.keys.iter().cloned().map(KeyRange::One);
                access
                    .administer()
                    .or_else(|_| keys.try_for_each(|key| access.read(&key)))
            };
            self.catch_up().await?;
            self.require(&caller, reads_all).await?;
        }
        self.complete(&mut response.header);
        Ok(Response::new(response))
    }

    async fn lease_leases(&self, request: Request<pb::Empty>) -> Answer<pb::LeaseLeasesResponse> {
        let (caller, _) = self.admit(request).await?;
        let leases = self.read_many(true, true, move |view, accounts| {
            let access = accounts.access(&caller);
            access.identified()?;
            let visible = |(id, _)| access.see_lease(view, id).map(|()| pb::LeaseId { id });
            view.leases()?.into_iter().map(visible).collect()
        });
        Ok(Response::new(pb::LeaseLeasesResponse {
            leases: leases.await?,
            header: self.latest_header(),
        }))
    }
}
