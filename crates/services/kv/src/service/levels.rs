//! The gRPC service for operations at a consistency level.
//!
//! | level | ordered space | available space |
//! |---|---|---|
//! | linearizable | after the leader's read index | refused |
//! | sequential | this member's state, once it has reached the token's revision | refused |
//! | causal, session guarantees | the same | this member's state, once it covers the token's vector |
//! | eventual | this member's state | this member's state |
//!
//! A member answers for ordered spaces only once it has caught up with a leader since it started.

use super::pipeline::{Responses, untraced};
use super::{KvService, invalid, mismatch, unless_refused};
use crate::client::key_after;
use crate::item::VALUE_BYTES_MAX;
use crate::level::Level;
use crate::proto;
use crate::proto::levels_server::{Levels, LevelsServer};
use crate::spaces::{
    Catalog, Defined, Mode, NO_ORDER, Spaces, TOKEN_WAIT, behind, impossible, now_ms,
    refused_for_now, stored_key, user_key,
};
use crate::state::{Map, Query, RANGE_BYTES_MAX, RANGE_ITEMS_MAX, Response as Answer};
use crate::token::{Context, SessionToken};
use crate::wire::{self, Invalid};
use bytes::Bytes;
use futures_util::future::join;
use quorate::spans::rpc::error_type;
use quorate::spans::{self, Fallible, child_span, end_as, wait_span};
use quorate::{NodeId, Replica, StateMachine};
use quorate_client::StatusDetails;
use quorate_client::reason::NOT_POSSIBLE;
use quorate_gossip::{IMPORT_BYTES_MAX, Snapshot, Write};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tracing::Instrument;

/// The first pause of a request that waits for this member's log to catch up. It doubles.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The service `Levels` on one member.
#[derive(Clone)]
pub(super) struct LevelsService {
    pub(super) kv: KvService,
    pub(super) spaces: Spaces,
}

impl Spaces {
    /// Like [`routes`](crate::routes), with consistency levels and these key spaces of `replica`.
    pub fn routes(&self, replica: Replica<Map>) -> Routes {
        self.routes_with(replica, |_| {})
    }

    /// Like [`Spaces::routes`], with a function that adds to the details of the member's status.
    #[doc(hidden)]
    pub fn routes_with(
        &self,
        replica: Replica<Map>,
        describe: impl Fn(&mut StatusDetails) + Send + Sync + 'static,
    ) -> Routes {
        let kv = KvService {
            spaces: Some(self.clone()),
            describe: Some(Arc::new(describe)),
            ..KvService::new(replica)
        };
        let levels = LevelsService {
            kv: kv.clone(),
            spaces: self.clone(),
        };
        let server = LevelsServer::new(levels.clone()).max_decoding_message_size(IMPORT_BYTES_MAX);
        levels.route_pipeline(kv.into_routes().add_service(server))
    }
}

pub(super) fn bad_request(why: impl Display) -> Status {
    Status::invalid_argument(why.to_string())
}

impl LevelsService {
    /// Validates a request's token, and returns it with a catalog that is at least as new as the session's.
    pub(super) async fn enter(
        &self,
        token: Option<proto::Token>,
    ) -> Result<(SessionToken, Catalog), Status> {
        let token = SessionToken::try_from(token.unwrap_or_default());
        let mut token = token.map_err(|why| bad_request(format!("the session token: {why}")))?;
        quorate_client::check_founded(self.kv.replica.node().check_founded())?;
        let cluster = self.kv.cluster_id().unwrap_or(0);
        token.enter(cluster).map_err(bad_request)?;
        let mut catalog = self.spaces.catalog();
        if catalog.version < token.spaces {
            let latest = || async {
                let catalog = self.spaces.latest_catalog().await;
                Ok((catalog.version >= token.spaces).then_some(catalog))
            };
            catalog = self.wait_until(latest).await?;
        }
        Ok((token, catalog))
    }

    /// Repeats `attempt` until it has a result, for at most [`TOKEN_WAIT`].
    async fn wait_until<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Option<T>, Status>>,
    {
        let (deadline, mut pause) = (Instant::now() + TOKEN_WAIT, PAUSE);
        let span = wait_span!("catch up");
        loop {
            if let Some(result) = attempt().await.transpose() {
                return end_as(span, result, error_type);
            }
            if Instant::now() >= deadline {
                let caught_up = self.spaces.check_caught_up();
                let refusal = caught_up.and(Err(behind(self.kv.replica.id())));
                return end_as(span, refusal, error_type);
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    fn lacks_definitions(&self) -> Status {
        refused_for_now(format!(
            "member {} has not applied the latest definitions of key spaces",
            self.kv.replica.id().0
        ))
    }

    async fn read_ordered(
        &self,
        query: Query,
        level: Level,
        token: &mut SessionToken,
    ) -> Result<proto::ReadResponse, Status> {
        let (answer, revision) = match level {
            Level::Linearizable => self.kv.read(query, true).await?,
            _ => {
                self.spaces.check_caught_up()?;
                self.kv.check_agrees()?;
                let required = token.before_read(level).revision;
                let caught_up = || async {
                    let (map, index) = self
                        .kv
                        .replica
                        .state()
                        .await
                        .map_err(|error| self.kv.refusal(error))?;
                    let revision = map.revision_at(index);
                    Ok((revision >= required).then_some((map, revision)))
                };
                let span = read_span(self.kv.replica.id(), level);
                let state = self.wait_until(caught_up).instrument(span.clone()).await;
                let (map, revision) = end_as(span, state, error_type)?;
                // The map and the durable catalog differ for a moment after a definition has changed.
                let answer = unless_refused(map.query(&query));
                let answer = answer.map_err(|_| self.lacks_definitions())?;
                // A key that the map lacks may be in a space whose keys have arrived before its definition.
                let (available, known) = (self.spaces.available(), map.extended.spaces.version);
                if !matches!(answer, Answer::Got(Some(_))) && available.has_space_after(known).await
                {
                    return Err(self.lacks_definitions());
                }
                (answer, Some(revision))
            }
        };
        let (items, more) = match answer {
            Answer::Got(item) => (item.into_iter().collect(), false),
            Answer::Items { items, more } => (items, more),
            _ => return Err(mismatch()),
        };
        token.read.revision = token.read.revision.max(revision.unwrap_or(0));
        let entries = items.into_iter().map(|item| proto::Entry {
            key: item.key,
            values: vec![item.value],
            revision: item.revision,
        });
        Ok(proto::ReadResponse {
            entries: entries.collect(),
            more,
            revision,
            ..proto::ReadResponse::default()
        })
    }

    async fn read_available(
        &self,
        space: &Defined,
        query: Query,
        level: Level,
        token: &mut SessionToken,
    ) -> Result<proto::ReadResponse, Status> {
        check_level(space, level)?;
        self.spaces.check_serves(space).await?;
        let (available, after) = (self.spaces.available(), token.before_read(level).vector);
        let span = available.wait_span(&after).await;
        let (entries, more, vector, keys) = match query {
            Query::Get { key } => {
                let got = available.get(stored_key(space.id, &key), after).await;
                let (entry, vector) = end_as(span, got, error_type)?;
                let entry = resolved(key.clone(), space.policy().resolve(&entry));
                (entry.into_iter().collect(), false, vector, (key, None))
            }
            Query::Range { start, end, limit } => {
                let snapshot = end_as(span, available.snapshot(after).await, error_type)?;
                let (entries, more) = range(&snapshot, space, &start, &end, limit);
                let last = entries.last().filter(|_| more);
                let end = last.map_or(end, |last| key_after(&last.key));
                (entries, more, snapshot.token().clone(), (start, Some(end)))
            }
        };
        token.spaces = token.spaces.max(space.id);
        token.read.vector.merge(&vector);
        Ok(proto::ReadResponse {
            entries,
            more,
            context: Some(Context::new(token.cluster, keys, vector).to_bytes()),
            ..proto::ReadResponse::default()
        })
    }
}

/// The replica makes this span for a linearizable read.
fn read_span(member: NodeId, level: Level) -> Fallible {
    let member = i64::from(member.0);
    Fallible::new(
        child_span!(spans::caller(), "read", quorate.member = member, quorate.level = %level),
    )
}

fn check_level(space: &Defined, level: Level) -> Result<(), Status> {
    match level.needs_order() {
        true => Err(super::not_possible(impossible(&space.space, NO_ORDER))),
        false => Ok(()),
    }
}

/// The entry of a key with these `values`; `None` if the key does not exist.
fn resolved(key: Bytes, values: Vec<Bytes>) -> Option<proto::Entry> {
    (!values.is_empty()).then_some(proto::Entry {
        key,
        values,
        revision: 0,
    })
}

/// The entries from `start` to before `end`, and whether the limits have left out further ones.
fn range(
    snapshot: &Snapshot,
    space: &Defined,
    start: &Bytes,
    end: &Bytes,
    limit: usize,
) -> (Vec<proto::Entry>, bool) {
    let (policy, first) = (space.policy(), stored_key(space.id, start));
    let id = space.id.to_be_bytes();
    let later = snapshot.list(&id, Some(&first));
    let later = later.map(|(key, entry)| (user_key(key), policy.resolve(entry)));
    let found = std::iter::once((start.clone(), policy.resolve(&snapshot.get(&first))))
        .chain(later)
        .take_while(|(key, _)| end.is_empty() || key < end)
        .filter_map(|(key, values)| resolved(key, values));
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for entry in found {
        if entries.len() == limit.min(RANGE_ITEMS_MAX) || bytes > RANGE_BYTES_MAX {
            return (entries, true);
        }
        bytes += prost::Message::encoded_len(&entry);
        entries.push(entry);
    }
    (entries, false)
}

#[tonic::async_trait]
impl Levels for LevelsService {
    type PipelineAvailableStream = Responses<proto::PipelineAvailableResponse>;
    type ExportStream = ReceiverStream<Result<proto::ExportResponse, Status>>;

    async fn read(
        &self,
        request: Request<proto::ReadRequest>,
    ) -> Result<Response<proto::ReadResponse>, Status> {
        let request = request.into_inner();
        let level = request.level.parse().map_err(bad_request)?;
        let query = match request.range {
            None => Query::try_from(proto::GetRequest { key: request.key }),
            Some(proto::ReadRange { end, limit }) => Query::try_from(proto::RangeRequest {
                start: request.key,
                end,
                limit,
            }),
        };
        let query = query.map_err(invalid)?;
        let (mut token, catalog) = self.enter(request.token).await?;
        let available = match &query {
            Query::Get { key } => catalog.available_of(key),
            Query::Range { start, end, .. } => catalog.available_around(start, end),
        };
        let mut response = match available {
            Some(space) => {
                let span = read_span(self.kv.replica.id(), level);
                let read = self.read_available(space, query, level, &mut token);
                let read = read.instrument(span.clone()).await;
                end_as(span, read, error_type)?
            }
            None => self.read_ordered(query, level, &mut token).await?,
        };
        response.token = Some((&token).into());
        Ok(Response::new(response))
    }

    async fn write_available(
        &self,
        request: Request<proto::WriteAvailableRequest>,
    ) -> Result<Response<proto::WriteAvailableResponse>, Status> {
        let request = request.into_inner();
        let level = request.level.parse().map_err(bad_request)?;
        let key = wire::key(request.key).map_err(invalid)?;
        let value_bytes = request.value.as_ref().map_or(0, Bytes::len);
        if value_bytes > VALUE_BYTES_MAX {
            return Err(invalid(Invalid::ValueTooLong(value_bytes)));
        }
        let context = request.context.as_deref().map(Context::from_bytes);
        let context = context.transpose().map_err(bad_request)?;
        let (mut token, catalog) = self.enter(request.token).await?;
        let Some(space) = catalog.available_of(&key) else {
            let why = format!("{NOT_POSSIBLE} an ordered key space: write its keys with Kv.Write");
            return Err(super::not_possible(why));
        };
        check_level(space, level)?;
        self.spaces.check_serves(space).await?;
        let context = context.map(|context| context.versions_of(token.cluster, &key));
        let context = context.transpose().map_err(bad_request)?;
        if let Some(stall) = self.kv.replica.node().disk_stall() {
            return Err(quorate_client::elsewhere(stall.message, ""));
        }
        let policy = space.policy();
        let operation = match request.value {
            None => {
                if self.kv.replica.node().lacks_directory() {
                    self.check_room()?;
                }
                policy.delete()
            }
            Some(value) => {
                self.check_room()?;
                // A copy, so that the store does not keep the buffer of a whole message.
                let put = policy.put(Bytes::copy_from_slice(&value));
                put.map_err(|why| {
                    let name = space.space.name();
                    bad_request(format!("the key space {name} merges fields: {why}"))
                })?
            }
        };
        let key = stored_key(space.id, &key);
        let mut write = Write::new(key.clone(), operation, now_ms());
        write.after = token.before_write(level).vector;
        if let Some(context) = &context {
            // The machine waits for the context too, and only a wait for `after` is given up in time.
            write.after.merge(context);
        }
        write.context = context;
        if let Mode::Ap { max_lag, .. } = space.space.mode {
            write.max_lag = max_lag;
        }
        let available = self.spaces.available();
        let span = available.wait_span(&write.after).await;
        let (bytes, before) = (
            key.len() + value_bytes,
            available.get(key, write.after.clone()),
        );
        let (before, written) = join(before, available.write(write, bytes)).await;
        token.spaces = token.spaces.max(space.id);
        let written = end_as(span, written, error_type)?;
        // This write's sync may have been the first to show the loss.
        if self.kv.replica.node().lacks_directory() {
            return Err(Status::aborted("a data directory is gone"));
        }
        token.written.vector.merge(&written);
        Ok(Response::new(proto::WriteAvailableResponse {
            token: Some((&token).into()),
            existed: before.is_ok_and(|(entry, _)| !policy.resolve(&entry).is_empty()),
        }))
    }

    async fn pipeline_available(
        &self,
        request: Request<Streaming<proto::PipelineAvailableRequest>>,
    ) -> Result<Response<Self::PipelineAvailableStream>, Status> {
        Ok(Response::new(self.write_all(untraced(request))))
    }

    async fn list_spaces(
        &self,
        request: Request<proto::ListSpacesRequest>,
    ) -> Result<Response<proto::ListSpacesResponse>, Status> {
        self.list(request.into_inner()).await.map(Response::new)
    }

    async fn change_space(
        &self,
        request: Request<proto::ChangeSpaceRequest>,
    ) -> Result<Response<proto::ChangeSpaceResponse>, Status> {
        self.kv.check_cluster(&request)?;
        self.change(request.into_inner()).await.map(Response::new)
    }

    async fn export(
        &self,
        _request: Request<proto::ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        self.export_all().await.map(Response::new)
    }

    async fn hand_over_writes(
        &self,
        request: Request<proto::HandOverWritesRequest>,
    ) -> Result<Response<proto::HandOverWritesResponse>, Status> {
        let leaving = request.into_inner().leaving.into_iter().map(NodeId);
        let alone = self.spaces.hand_over(&Vec::from_iter(leaving)).await?;
        Ok(Response::new(proto::HandOverWritesResponse { alone }))
    }

    async fn import(
        &self,
        request: Request<proto::ImportRequest>,
    ) -> Result<Response<proto::ImportResponse>, Status> {
        self.import_keys(request.into_inner())
            .await
            .map(Response::new)
    }
}
