//! The services `Lock` and `Election`.
//!
//! Both use the keys of Go's package `concurrency`, so their clients can compete with `etcdctl lock` and `elect`. Each contender
//! has the key `NAME/LEASE`, and the one whose key is oldest holds the lock or leads.

use super::{Answer, Responses, requires_leader, streams};
use crate::errors::{Reply, timed_out};
use crate::server::Server;
use crate::server::watches::Subscription;
use crate::services::election_server::Election;
use crate::services::lock_server::Lock;
use axum::http;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use quorate::spans::{end_as, rpc, wait_span};
use quorate::task;
use quorate_etcd_core::Revision;
use quorate_etcd_core::log::Caller;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb::request_op::Request as Operation;
use quorate_etcd_core::pb::response_op::Response as Reported;
use quorate_etcd_core::pb::{self, compare, watch_request};
use std::collections::VecDeque;
use tonic::body::Body;
use tonic::{Request, Response, Status};
use tracing::Instrument;

/// The time to live of the lease of a contender that has brought none.
const DEFAULT_TTL: i64 = 60;

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

fn leader_key(leader: Option<pb::LeaderKey>) -> Reply<pb::LeaderKey> {
    leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))
}

/// Asks for the oldest or the newest contender.
fn contenders(name: &[u8], order: pb::SortOrder) -> pb::RangeRequest {
    pb::RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_target: pb::SortTarget::Create.into(),
        sort_order: order.into(),
        ..Default::default()
    }
}

fn get(key: &Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

fn put(contender: &pb::LeaderKey, value: Bytes) -> Operation {
    Operation::Put(pb::PutRequest {
        key: contender.key.clone(),
        value,
        lease: contender.lease,
        ..Default::default()
    })
}

fn delete(key: &Bytes) -> Operation {
    Operation::Delete(pb::DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    })
}

/// Runs `success` if the contender's key was created at its revision, which is 0 for a missing key.
fn if_unchanged(
    contender: &pb::LeaderKey,
    success: Operation,
    failure: Option<Operation>,
) -> pb::TxnRequest {
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        compare: vec![pb::Compare {
            key: contender.key.clone(),
            target: compare::Target::Create.into(),
            operand: Some(compare::Operand::CreateRevision(contender.rev)),
            ..Default::default()
        }],
        success: vec![operation(success)],
        failure: Vec::from_iter(failure.map(operation)),
    }
}

/// Deletes the key of a contender whose client stops waiting, so that it does not block the others until its lease ends.
/// The server does that with its own rights, because the wait may have ended with the client's token.
struct Withdrawal(Option<(Server, pb::LeaderKey)>);

impl Drop for Withdrawal {
    fn drop(&mut self) {
        if let Some((server, contender)) = self.0.take() {
            let txn = if_unchanged(&contender, delete(&contender.key), None);
            // After an error the key stays until its lease ends.
            task::spawn_for_request(async move { server.apply(Kind::Txn(txn)).await.ok() });
        }
    }
}

/// Follows a range of keys with the rights of one caller.
struct Follower {
    subscription: Subscription,
    events: VecDeque<pb::Event>,
}

impl Follower {
    fn new(server: &Server, caller: &Caller, range: pb::RangeRequest, after: Revision) -> Self {
        let subscription = Subscription::open(server);
        let create = pb::WatchCreateRequest {
            key: range.key,
            range_end: range.range_end,
            start_revision: after + 1,
            ..Default::default()
        };
        subscription.request(caller.clone(), watch_request::Request::Create(create));
        let events = VecDeque::new();
        Follower {
            subscription,
            events,
        }
    }

    /// Returns `None` if events are lost. The caller must then read again, which also reports the loss of its rights.
    async fn next(&mut self) -> Reply<Option<pb::Event>> {
        while self.events.is_empty() {
            let response = self.subscription.next().await?;
            if response.canceled {
                return Ok(None);
            }
            self.events.extend(response.events);
        }
        let event = self.events.pop_front();
        if self.events.is_empty() {
            // An idle observer must not keep the room of its longest response.
            self.events.shrink_to_fit();
        }
        Ok(event)
    }

    async fn until_deletion(&mut self) -> Reply<()> {
        while (self.next().await?).is_some_and(|event| event.r#type() != pb::EventType::Delete) {}
        Ok(())
    }
}

fn revision_of(header: Option<pb::ResponseHeader>) -> Revision {
    header.unwrap_or_default().revision
}

impl Server {
    /// Creates the contender's key, unless an earlier attempt has. A `value` replaces that of the earlier attempt.
    async fn enter(
        self,
        caller: Caller,
        mut contender: pb::LeaderKey,
        value: Option<Bytes>,
    ) -> Reply<(pb::LeaderKey, Withdrawal)> {
        let create = put(&contender, value.clone().unwrap_or_default());
        let txn = if_unchanged(
            &contender,
            create,
            Some(Operation::Range(get(&contender.key))),
        );
        let mut entered = self.transact(&caller, txn).await?;
        contender.rev = revision_of(entered.header);
        if let Some(Reported::Range(mut earlier)) =
            entered.responses.pop().and_then(|it| it.response)
        {
            let earlier = earlier.kvs.pop().unwrap_or_default();
            contender.rev = earlier.create_revision;
            if let Some(value) = value.filter(|value| *value != earlier.value) {
                self.transact(
                    &caller,
                    if_unchanged(&contender, put(&contender, value), None),
                )
                .await?;
            }
            // The earlier attempt may have won, and its client may rely on that.
            return Ok((contender, Withdrawal(None)));
        }
        Ok((contender.clone(), Withdrawal(Some((self, contender)))))
    }

    /// Waits until the contender's key is the oldest. Returns the revision then, or `None` if the key is gone.
    async fn await_turn(
        &self,
        caller: &Caller,
        contender: &pb::LeaderKey,
    ) -> Reply<Option<Revision>> {
        let up_to_own = pb::RangeRequest {
            limit: 2,
            max_create_revision: contender.rev,
            ..contenders(&contender.name, pb::SortOrder::Descend)
        };
        loop {
            let found = self.range_for(caller.clone(), up_to_own.clone()).await?;
            let revision = revision_of(found.header);
            let (own, before) = match &found.kvs[..] {
                [own, rest @ ..]
                    if own.key == contender.key && own.create_revision == contender.rev =>
                {
                    (own, rest.first())
                }
                _ => return Ok(None),
            };
            let Some(before) = before else {
                return Ok(Some(revision));
            };
            let [mut own, mut before] =
                [own, before].map(|it| Follower::new(self, caller, get(&it.key), revision));
            let span = wait_span!("wait for lock");
            let ended = tokio::select! {
                ended = own.until_deletion() => ended,
                ended = before.until_deletion() => ended,
            };
            end_as(span, ended, rpc::error_type)?;
        }
    }

    /// Returns the winning contender and the revision of its win, or `None` if its lease has ended before.
    async fn contend(
        &self,
        request: Request<pb::CampaignRequest>,
        has_value: bool,
    ) -> Reply<Option<(pb::LeaderKey, Revision)>> {
        let requires_leader = requires_leader(&request);
        let (
            caller,
            pb::CampaignRequest {
                name,
                mut lease,
                value,
            },
        ) = self.admit(request).await?;
        if lease == 0 {
            lease = self
                .grant(
                    &caller,
                    pb::LeaseGrantRequest {
                        id: 0,
                        ttl: DEFAULT_TTL,
                    },
                )
                .await?
                .id;
        }
        let suffix = format!(
            "/{}{:x}",
            if lease < 0 { "-" } else { "" },
            lease.unsigned_abs()
        );
        let key = [&name, suffix.as_bytes()].concat().into();
        let contender = pb::LeaderKey {
            name,
            key,
            rev: 0,
            lease,
        };
        // A task, so that the key is also withdrawn if the client goes while it is created.
        let value = has_value.then_some(value);
        let entered = self.clone().enter(caller.clone(), contender, value);
        let entered = task::spawn(entered.instrument(quorate::spans::caller()));
        let (contender, mut withdrawal) = entered.await.map_err(|_| timed_out())??;
        let turn = tokio::select! {
            turn = self.await_turn(&caller, &contender) => turn,
            status = self.interruption(requires_leader) => Err(status),
        };
        // After a failure of this member, the client keeps its place for a retry.
        if !turn
            .as_ref()
            .is_err_and(|status| status.code() != tonic::Code::Unavailable)
        {
            withdrawal.0 = None;
        }
        Ok(turn?.map(|revision| (contender, revision)))
    }

    fn leader_response(&self, kv: pb::KeyValue, revision: Revision) -> pb::LeaderResponse {
        let (header, kv) = (self.header(revision), Some(kv));
        pb::LeaderResponse { header, kv }
    }
}

#[tonic::async_trait]
impl Lock for Server {
    async fn lock(&self, request: Request<pb::CampaignRequest>) -> Answer<pb::LockResponse> {
        let won = self.contend(request, false).await?;
        let (holder, revision) = won.ok_or_else(|| Status::unknown("mutex: session is expired"))?;
        let (header, key) = (self.header(revision), holder.key);
        Ok(Response::new(pb::LockResponse { header, key }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Answer<pb::Done> {
        let (caller, unlock) = self.admit(request).await?;
        let (_, header) = self.run_one(&caller, delete(&unlock.key)).await?;
        Ok(Response::new(pb::Done { header }))
    }
}

/// Reports each value of each leader of an election.
struct Observation {
    server: Server,
    caller: Caller,
    name: Bytes,
    /// Follows the key of the leader that was reported last.
    leader: Option<Follower>,
}

impl Observation {
    async fn next(&mut self) -> Reply<pb::LeaderResponse> {
        if let Some(leader) = &mut self.leader
            && let Some(kv) = (leader.next().await?)
                .and_then(|it| it.kv)
                .filter(|kv| kv.version > 0)
        {
            let revision = kv.mod_revision;
            return Ok(self.server.leader_response(kv, revision));
        }
        let (server, oldest) = (&self.server, contenders(&self.name, pb::SortOrder::Ascend));
        let (kv, revision) = loop {
            let mut found = server
                .range_for(self.caller.clone(), oldest.clone())
                .await?;
            let revision = revision_of(found.header);
            if let Some(kv) = found.kvs.pop() {
                break (kv, revision);
            }
            let first = Follower::new(server, &self.caller, oldest.clone(), revision)
                .next()
                .await?;
            if let Some(kv) = first.and_then(|event| event.kv) {
                let revision = kv.mod_revision;
                break (kv, revision);
            }
        };
        self.leader = Some(Follower::new(server, &self.caller, get(&kv.key), revision));
        Ok(server.leader_response(kv, revision))
    }
}

/// Serves `Observe` in place of the generated service, so that an idle stream keeps no buffer.
pub(super) async fn observe(
    server: Server,
    request: http::Request<Body>,
) -> Reply<http::Response<Body>> {
    let (metadata, extensions, mut messages) = streams::requests(request)?.into_parts();
    let message = messages.message().await?;
    let message = message.ok_or_else(|| Status::internal("the call has no request"))?;
    let responses = server.observe(Request::from_parts(metadata, extensions, message));
    Ok(streams::respond(responses.await?.into_inner()))
}

#[tonic::async_trait]
impl Election for Server {
    async fn campaign(
        &self,
        request: Request<pb::CampaignRequest>,
    ) -> Answer<pb::CampaignResponse> {
        let (leader, revision) = self.contend(request, true).await?.ok_or_else(not_leader)?;
        let (header, leader) = (self.header(revision), Some(leader));
        Ok(Response::new(pb::CampaignResponse { header, leader }))
    }

    async fn proclaim(&self, request: Request<pb::ProclaimRequest>) -> Answer<pb::Done> {
        let (caller, proclaim) = self.admit(request).await?;
        let leader = leader_key(proclaim.leader)?;
        let txn = if_unchanged(&leader, put(&leader, proclaim.value), None);
        let proclaimed = self.transact(&caller, txn).await?;
        let header = self.header(revision_of(proclaimed.header));
        (proclaimed
            .succeeded
            .then(|| Response::new(pb::Done { header })))
        .ok_or_else(not_leader)
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> Answer<pb::LeaderResponse> {
        let (caller, election) = self.admit(request).await?;
        let mut found = self
            .range_for(caller, contenders(&election.name, pb::SortOrder::Ascend))
            .await?;
        let kv = found
            .kvs
            .pop()
            .ok_or_else(|| Status::unknown("election: no leader"))?;
        Ok(Response::new(
            self.leader_response(kv, revision_of(found.header)),
        ))
    }

    type ObserveStream = Responses<pb::LeaderResponse>;

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> Answer<Self::ObserveStream> {
        let requires_leader = requires_leader(&request);
        let (caller, pb::LeaderRequest { name }) = self.admit(request).await?;
        let (server, leader) = (self.clone(), None);
        let observation = Observation {
            server,
            caller,
            name,
            leader,
        };
        let responses = stream::try_unfold(observation, move |mut observation| async move {
            let server = observation.server.clone();
            tokio::select! {
                biased;
                status = server.interruption(requires_leader) => Err(status),
                response = observation.next() => Ok(Some((response?, observation))),
            }
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn resign(&self, request: Request<pb::ProclaimRequest>) -> Answer<pb::Done> {
        let (caller, resign) = self.admit(request).await?;
        let leader = leader_key(resign.leader)?;
        let resigned = self
            .transact(&caller, if_unchanged(&leader, delete(&leader.key), None))
            .await?;
        let header = self.header(revision_of(resigned.header));
        Ok(Response::new(pb::Done { header }))
    }
}
