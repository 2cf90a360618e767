//! Client operations on key spaces: their definitions, and backups of the available ones.

use super::sessions::Sessions;
use super::{Client, ClientError, ClientOptions, Credentials, Inner, STOPPED, Stub, lost};
use crate::proto::change_space_request::Change;
use crate::spaces::{Catalog, Space};
use crate::state::WriteOptions;
use crate::{proto, wire};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::{Members, cluster_id};
use quorate_process::task::Boxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Streaming;

const NO_SPACES: &str = "this server has no key spaces";

/// A store that is served by [`routes`](crate::routes) lacks the service `Levels`. Its address is right, so no other is tried.
pub(super) fn explain_missing_service(status: tonic::Status) -> tonic::Status {
    match status.code() {
        tonic::Code::Unimplemented => tonic::Status::failed_precondition(NO_SPACES),
        _ => status,
    }
}

/// Whether `error` comes from [`explain_missing_service`].
pub(super) fn has_no_spaces(error: &ClientError) -> bool {
    matches!(error, ClientError::Unexpected(why) if why.contains(NO_SPACES))
}

/// The time for which a client routes by the definitions that it has read. A member refuses a wrong route, so this only
/// delays changed timeouts.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// The latest definitions that a client has read, with their cluster's id and the time.
#[derive(Default)]
pub(super) struct Cache(Mutex<Option<(Catalog, u64, Instant)>>);

/// The result of defining or removing a key space.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SpaceChanged {
    /// Whether there was a space with this prefix.
    pub existed: bool,
    /// The members that have not confirmed the change. They apply it when they reach the leader again.
    pub unconfirmed: Vec<u32>,
}

/// One value of a key in an available space, for a backup. A key with siblings has several.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SavedValue {
    pub key: Bytes,
    /// The value and its timestamps, in a form that only members read.
    pub version: Bytes,
}

impl SavedValue {
    /// A value as it was read from a backup.
    pub fn new(key: Bytes, version: Bytes) -> Self {
        SavedValue { key, version }
    }
}

impl From<proto::Saved> for SavedValue {
    fn from(saved: proto::Saved) -> Self {
        SavedValue::new(saved.key, saved.version)
    }
}

/// The definitions of all spaces, and the keys of the available ones at one moment.
#[non_exhaustive]
pub struct Export {
    /// All spaces.
    pub spaces: Vec<Space>,
    /// The members whose latest writes may be missing, because they were not reached.
    pub unreached: Vec<u32>,
    /// `None` after the last part.
    parts: Option<Streaming<proto::ExportResponse>>,
}

impl Export {
    /// The next keys; `None` after the last ones.
    ///
    /// # Errors
    ///
    /// If the member is lost. Another one cannot continue: export again.
    pub async fn next(&mut self) -> Result<Option<Vec<SavedValue>>, ClientError> {
        let Some(parts) = &mut self.parts else {
            return Ok(None);
        };
        let part = next_part(parts).await?;
        if part.complete {
            self.parts = None;
        }
        Ok(Some(part.keys.into_iter().map(Into::into).collect()))
    }
}

async fn next_part(
    parts: &mut Streaming<proto::ExportResponse>,
) -> Result<proto::ExportResponse, ClientError> {
    let part = parts.message().await.map_err(|status| lost(&status))?;
    part.ok_or_else(|| ClientError::Ended(STOPPED.to_owned()))
}

fn parse(spaces: Vec<proto::Space>) -> Result<Vec<Space>, ClientError> {
    let spaces: Result<_, _> = spaces.into_iter().map(Space::try_from).collect();
    spaces.map_err(|why| ClientError::Unexpected(format!("an unknown kind of key space: {why}")))
}

impl Client {
    /// Like [`Client::with_credentials`], for a client that does not look for the other members of the cluster. It
    /// uses only `endpoints`, and the leader that one of them names.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn without_discovery<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Self::open(endpoints, options, credentials, |members| members)
    }

    pub(super) fn open(
        endpoints: Vec<String>,
        options: ClientOptions,
        credentials: Credentials,
        prepare: fn(Members<Stub>) -> Members<Stub>,
    ) -> Result<Self, ClientError> {
        let watched = Members::with_credentials(endpoints.clone(), credentials.clone(), Stub::new)?;
        let members = Members::with_credentials(endpoints, credentials, Stub::new)?;
        let inner = Arc::new(Inner {
            options,
            members: prepare(members),
            watched: prepare(watched),
            sessions: Sessions::new(options.concurrent_writes),
            catalog: Cache::default(),
        });
        Ok(Client {
            inner,
            any_member: false,
            write_options: WriteOptions::default(),
            cluster: None,
            consistency: Default::default(),
        })
    }

    /// Defines a key space, or changes the settings of the space with the same prefix. Needs a majority.
    ///
    /// # Errors
    ///
    /// [`ClientError::Invalid`] with the reason if the space contradicts the number of members, another space or
    /// existing keys. Also as [`Client::put`], and if the server has no key spaces.
    pub async fn define_space(&self, space: &Space) -> Result<SpaceChanged, ClientError> {
        self.change_space(Change::Define(space.into())).await
    }

    /// Removes the key space with this `prefix`. The keys of an ordered space remain. Those of an available space are
    /// deleted, which `delete_keys` must confirm.
    ///
    /// # Errors
    ///
    /// As [`Client::define_space`].
    pub async fn remove_space(
        &self,
        prefix: impl Into<Bytes>,
        delete_keys: bool,
    ) -> Result<SpaceChanged, ClientError> {
        let prefix = wire::key(prefix.into())?;
        let remove = proto::RemoveSpace {
            prefix,
            delete_keys,
        };
        self.change_space(Change::Remove(remove)).await
    }

    fn change_space(&self, change: Change) -> Boxed<'_, Result<SpaceChanged, ClientError>> {
        Box::pin(async move {
            let attempt = |stub: Stub, session, sequence, cluster| {
                let change = Some(change.clone());
                let request = proto::ChangeSpaceRequest {
                    session,
                    sequence,
                    change,
                };
                let request = cluster_id::request(request, cluster);
                async move {
                    stub.levels()
                        .change_space(request)
                        .await
                        .map_err(explain_missing_service)
                }
            };
            let (changed, _) = self.in_session(0, attempt).await?;
            self.consistency.note_spaces(changed.version);
            Ok(SpaceChanged {
                existed: changed.existed,
                unconfirmed: changed.unconfirmed,
            })
        })
    }

    /// The key spaces that the first reachable member knows, in the order of their prefixes. Needs no majority.
    ///
    /// # Errors
    ///
    /// If no member answers in time.
    pub async fn spaces(&self) -> Result<Vec<Space>, ClientError> {
        let catalog = self.list_spaces(false).await?;
        Ok(catalog.iter().map(|it| it.space.clone()).collect())
    }

    /// The cached definitions, unless they are older than the session's or than [`CACHED_FOR`].
    pub(super) async fn catalog(&self) -> Result<Catalog, ClientError> {
        let cached = self.inner.catalog.0.lock().clone();
        if let Some((catalog, cluster, read_at)) = cached
            && read_at.elapsed() < CACHED_FOR
            && let Some(needed) = self.consistency.enter(cluster)
            && needed <= catalog.version
        {
            return Ok(catalog);
        }
        self.list_spaces(false).await
    }

    pub(super) fn list_spaces(
        &self,
        linearizable: bool,
    ) -> Boxed<'_, Result<Catalog, ClientError>> {
        Box::pin(async move {
            let token = self.consistency.request_token();
            let request = proto::ListSpacesRequest {
                token,
                linearizable,
            };
            let listed = self.ask_any(|stub| {
                let request = request.clone();
                async move {
                    stub.levels()
                        .list_spaces(request)
                        .await
                        .map_err(explain_missing_service)
                }
            });
            let listed = match listed.await {
                Err(error) if has_no_spaces(&error) => proto::ListSpacesResponse::default(),
                listed => listed?,
            };
            let catalog = Catalog::of_spaces(listed.version, parse(listed.spaces)?);
            self.consistency.enter(listed.cluster);
            *self.inner.catalog.0.lock() = Some((catalog.clone(), listed.cluster, Instant::now()));
            Ok(catalog)
        })
    }

    /// All spaces, and the keys of the available ones with every write that a reachable member had acknowledged before
    /// this call.
    ///
    /// # Errors
    ///
    /// If no member that reaches a majority answers in time.
    pub async fn export(&self) -> Result<Export, ClientError> {
        let open = |stub: Stub| async move {
            stub.levels()
                .export(proto::ExportRequest {})
                .await
                .map_err(explain_missing_service)
        };
        let (head, parts) = match self.ask_any(open).await {
            Err(error) if has_no_spaces(&error) => (proto::ExportResponse::default(), None),
            parts => {
                let mut parts = parts?;
                (next_part(&mut parts).await?, Some(parts))
            }
        };
        Ok(Export {
            spaces: parse(head.spaces)?,
            unreached: head.unreached,
            parts: parts.filter(|_| !head.complete),
        })
    }

    /// Writes exported `keys` into their available spaces, which must be defined. The call may be repeated. A request
    /// takes up to 8 MiB.
    ///
    /// # Errors
    ///
    /// If a key is in no available space, a member is out of space, or none answers in time.
    pub async fn import(&self, keys: Vec<SavedValue>) -> Result<(), ClientError> {
        let saved = |SavedValue { key, version }| proto::Saved { key, version };
        let request = proto::ImportRequest {
            token: self.consistency.request_token(),
            keys: keys.into_iter().map(saved).collect(),
        };
        let imported = self.ask_any(|stub| {
            let request = request.clone();
            async move {
                stub.levels()
                    .import(request)
                    .await
                    .map_err(explain_missing_service)
            }
        });
        self.consistency.absorb(imported.await?.token)
    }
}
