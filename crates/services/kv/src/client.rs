//! A client that finds the leader by itself and retries safely.
//!
//! Reads are simply retried. A write is retried with its original session and sequence number, so it is applied once
//! however often it is sent. [`ClientError::Unknown`] is returned when its outcome cannot be determined in time, or no
//! longer at all. A write is never silently applied twice.
//!
//! A watch that loses its member goes on at another one, after the last revision that it has seen.
//!
//! `quorate-client` connects to the members and retries; `sessions.rs` has the pool of sessions, and `pipeline.rs` the
//! stream that concurrent requests share.

mod extensions;
mod leases;
mod levels;
mod pipeline;
mod scan;
mod sessions;
mod snapshot;
mod spaces;
mod timeouts;

use crate::item::Item;
use crate::state::{Command, Expected, WriteOptions};
use crate::transaction::{Decided, Transaction};
use crate::wire::{self, Invalid};
use crate::{ANY_MEMBER, proto};
use bytes::Bytes;
use pipeline::Stub;
use quorate_client::reason::NOT_HELD;
use quorate_client::{Failed, Members, cluster_id, describe};
use quorate_process::task::Boxed;
use sessions::{InUse, Sessions};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

pub use extensions::Deleted;
pub use leases::is_not_held;
pub use levels::{Entries, Entry};
pub use quorate_client::{
    ClientError, Credentials, ErrorKind, KeyPair, Tls, Token, Tried, is_denied,
};
pub use scan::Scan;
pub use snapshot::Snapshot;
pub use spaces::{Export, SavedValue, SpaceChanged};
pub use timeouts::refusals;

/// A request for one of [`Client::readers`].
fn read_request<T>(message: T, any_member: bool) -> Request<T> {
    let mut request = Request::new(message);
    if any_member {
        let yes = MetadataValue::from_static("yes");
        request.metadata_mut().insert(ANY_MEMBER, yes);
    }
    request
}

/// The timeouts and the concurrency limit of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// The timeout of an operation, including all attempts.
    pub timeout: Duration,
    /// The timeout of one attempt: an unresponsive member delays an operation by this much. A long write gets up to
    /// 8 µs more for each byte.
    pub attempt_timeout: Duration,
    /// The maximum number of writes in flight, each with a session of its own; further writes wait.
    pub concurrent_writes: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            timeout: Duration::from_secs(10),
            attempt_timeout: Duration::from_secs(2),
            concurrent_writes: 1024,
        }
    }
}

impl ClientOptions {
    /// The timeout of an attempt that uploads `bytes`. An upload to the next member would compete for the same link, so
    /// this one gets the time that it needs at 1 Mbit/s, but leaves time for other attempts.
    fn attempt_timeout_for(&self, bytes: usize) -> Duration {
        let upload = Duration::from_micros(8 * bytes as u64);
        self.attempt_timeout
            .saturating_add(upload.min(self.timeout / 2))
    }
}

impl From<Invalid> for ClientError {
    fn from(invalid: Invalid) -> Self {
        ClientError::Invalid(invalid.to_string())
    }
}

/// A put or a delete that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// The revision of the write; 0 if it changed nothing.
    pub revision: u64,
    /// Whether the key existed before.
    pub existed: bool,
}

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swapped {
    /// The revision of the write, if the comparison matched.
    pub revision: Option<u64>,
    /// The current item, if the comparison failed and the key exists.
    pub current: Option<Item>,
}

/// The items of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Items {
    /// In order of their keys.
    pub items: Vec<Item>,
    /// Whether there are more in the range: from [`key_after`] the last one on.
    pub more: bool,
}

/// The items of a range, and the revision at which they were read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// In order of their keys.
    pub items: Vec<Item>,
    /// Whether there are more in the range: from [`key_after`] the last one on.
    pub more: bool,
    /// The last change that they reflect, for [`Client::watch_after`]; `None` if the member did not send it.
    pub revision: Option<u64>,
}

/// The first key after `key`.
pub fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// A change reported by a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub key: Bytes,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Bytes>,
    /// The revision of the change.
    pub revision: u64,
}

/// A client of a cluster. Cheap to clone; the clones share sessions, connections and what they know of
/// the leader. There is one connection to each member, made when it is first needed.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// Whether members that do not lead answer reads.
    any_member: bool,
    /// Of all writes.
    write_options: WriteOptions,
    /// The id of the cluster that issued this clone's lease. No other cluster accepts its writes, waits and watches.
    cluster: Option<u64>,
    consistency: levels::Consistency,
}

struct Inner {
    options: ClientOptions,
    members: Members<Stub>,
    /// Where to watch, and to [read](Client::reading_anywhere): whichever member answers, so that the leader does not have them all.
    watched: Members<Stub>,
    sessions: Sessions,
    catalog: spaces::Cache,
}

impl Client {
    /// A client of the cluster to which `endpoints`, each `host:port`, belong; not all members need be
    /// among them. Makes no connection yet; must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If an endpoint is not a valid address, or none is given.
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Self::with_tls(endpoints, options, None)
    }

    /// [`Client::new`] with `tls`, see [`Tls::of_client`], or in plain text if it is `None`.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_tls<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        tls: Option<Tls>,
    ) -> Result<Self, ClientError> {
        Self::with_credentials(endpoints, options, Credentials::new(tls, None))
    }

    /// [`Client::with_tls`] for a client that may also have a token, for members with access rules.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_credentials<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        Self::open(endpoints, options, credentials, Members::discovering)
    }

    /// A clone of this client that reads from the first reachable endpoint, so list the nearest one first. Reads stay
    /// linearizable: the member asks the leader only for the read index, and answers from its own state.
    pub fn reading_anywhere(&self) -> Client {
        Client {
            any_member: true,
            ..self.clone()
        }
    }

    fn readers(&self) -> &Members<Stub> {
        match self.any_member {
            true => &self.inner.watched,
            false => &self.inner.members,
        }
    }

    /// A client that has found the leader.
    ///
    /// # Errors
    ///
    /// As [`Client::new`], and if no leader can be reached in time.
    pub async fn connect<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<Self, ClientError> {
        let client = Client::new(endpoints, ClientOptions::default())?;
        // Only a leader answers a read.
        client.get(Bytes::new()).await?;
        Ok(client)
    }

    /// The item of `key`, if it exists. Linearizable, unless the client has [another level](Client::at).
    ///
    /// # Errors
    ///
    /// If the key is too long, or no leader can be reached.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Item>, ClientError> {
        let key = wire::key(key.into())?;
        match self.consistency.level {
            Some(_) => self.get_at_level(key).await,
            None => self.get_bytes(key).await,
        }
    }

    async fn get_bytes(&self, key: Bytes) -> Result<Option<Item>, ClientError> {
        let request = proto::GetRequest { key };
        let got = self
            .read(|stub| stub.get(&request, self.any_member))
            .await?;
        self.consistency.note_read(got.revision);
        Ok(got.item.map(Into::into))
    }

    /// The items from `start` to before `end`, an empty `end` meaning to the last key; at most `limit`,
    /// 0 meaning as many as a member gives at once. Linearizable, unless the client has [another level](Client::at).
    ///
    /// Each call reads at its own revision, so use [`Client::scan`] for a range that may need several pages.
    ///
    /// # Errors
    ///
    /// If a key is too long, or no leader can be reached.
    pub async fn range(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
        limit: u32,
    ) -> Result<Items, ClientError> {
        let Page { items, more, .. } = self.page(start, end, limit).await?;
        Ok(Items { items, more })
    }

    /// As [`Client::range`], with the revision that the answer reflects.
    ///
    /// # Errors
    ///
    /// As [`Client::range`].
    pub async fn page(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
        limit: u32,
    ) -> Result<Page, ClientError> {
        let (start, end) = (wire::bound(start.into())?, wire::bound(end.into())?);
        let request = proto::RangeRequest { start, end, limit };
        match self.consistency.level {
            Some(_) => self.page_at_level(request).await,
            None => self.read_page(request).await,
        }
    }

    fn read_page(&self, request: proto::RangeRequest) -> Boxed<'_, Result<Page, ClientError>> {
        Box::pin(async move {
            let found = self
                .read(|mut stub| {
                    let request = read_request(request.clone(), self.any_member);
                    async move { stub.range(request).await }
                })
                .await?;
            self.consistency.note_read(found.revision);
            Ok(found.into())
        })
    }

    /// Sets `key` to `value`.
    ///
    /// # Errors
    ///
    /// If the key or value is too long, no leader can be reached, or the outcome of the write is unknown.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Written, ClientError> {
        let (key, value) = (key.into(), value.into());
        let written = self.write(Command::Put { key, value }).await?;
        Ok(Written {
            revision: written.revision,
            existed: written.matched,
        })
    }

    /// Removes `key`.
    ///
    /// # Errors
    ///
    /// As [`Client::put`].
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<Written, ClientError> {
        let written = self.write(Command::Delete { key: key.into() }).await?;
        Ok(Written {
            revision: written.revision,
            existed: written.matched,
        })
    }

    /// Sets `key` to `new` if it holds what is `expected`.
    ///
    /// # Errors
    ///
    /// As [`Client::put`]. A failed comparison is not an error.
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Expected,
        new: impl Into<Bytes>,
    ) -> Result<Swapped, ClientError> {
        let (key, new) = (key.into(), new.into());
        let command = Command::CompareAndSwap { key, expected, new };
        let written = self.write(command).await?;
        Ok(Swapped {
            revision: written.matched.then_some(written.revision),
            current: written.current.map(Into::into),
        })
    }

    /// Changes several keys atomically, depending on comparisons.
    ///
    /// # Errors
    ///
    /// As [`Client::put`], and if the transaction would read too much. A failed comparison is not an error.
    pub async fn transact(&self, transaction: Transaction) -> Result<Decided, ClientError> {
        let decided = self.write(Command::Transaction(transaction)).await?;
        Ok(Decided {
            matched: decided.matched,
            revision: decided.revision,
            steps: decided.steps.into_iter().map(Into::into).collect(),
        })
    }

    /// The changes from `start` to before `end`, an empty `end` meaning to the last key, from the moment
    /// that this returns, in the order of the log.
    ///
    /// # Errors
    ///
    /// If a key is too long, or no leader can be reached.
    pub async fn watch(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
    ) -> Result<Watch, ClientError> {
        // A range without keys: only its revision is of interest.
        let nothing = Bytes::from_static(&[0]);
        let now = self.page(nothing.clone(), nothing, 1).await?;
        self.watch_from(start.into(), end.into(), now.revision)
            .await
    }

    /// The changes after `revision`, such as that of a [`Page`] or of the last [`Event`] that was seen, in the order of
    /// the log. Any member that knows a leader serves it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Lagged`] if no member has kept all changes since, or if there is no such revision yet, as after a restore from a
    /// backup: read the range again, and watch from there. Also
    /// if a key is too long, or no member can be reached.
    pub async fn watch_after(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
        revision: u64,
    ) -> Result<Watch, ClientError> {
        self.watch_from(start.into(), end.into(), Some(revision))
            .await
    }

    async fn watch_from(
        &self,
        start: Bytes,
        end: Bytes,
        after: Option<u64>,
    ) -> Result<Watch, ClientError> {
        let request = proto::WatchRequest {
            start: wire::key(start)?,
            end: wire::key(end)?,
            after,
            progress: true,
        };
        let mut watch = Watch {
            client: self.clone(),
            request,
            cluster: self.cluster,
            changes: None,
            told: 0,
            skip: 0,
        };
        watch.connect().await?;
        Ok(watch)
    }

    /// Transfers leadership from `from` to the member `to`, or by default to one with the most complete log. Returns
    /// the new leader, if known. The client must know the leader's address.
    ///
    /// # Errors
    ///
    /// If no member answers, or nobody could take over in time.
    pub async fn hand_over(&self, from: u32, to: Option<u32>) -> Result<Option<u32>, ClientError> {
        let to = to.unwrap_or(0);
        let request = proto::HandOverRequest { from, to };
        let answer = self
            .read(|mut stub| async move { stub.hand_over(request).await })
            .await?;
        Ok((answer.leader > 0).then_some(answer.leader))
    }

    /// Requests a membership change, and returns whether it is complete. If not, repeat the request.
    ///
    /// # Errors
    ///
    /// If the leader refuses the change, or if there is no leader. In the second case, the next leader continues a change
    /// that has begun.
    pub async fn change_members(
        &self,
        request: &proto::ChangeMembersRequest,
    ) -> Result<proto::ChangeMembersResponse, ClientError> {
        self.read(|mut stub| {
            let request = request.clone();
            async move { stub.change_members(request).await }
        })
        .await
    }

    /// The status of every known member.
    pub async fn status(&self) -> Vec<(String, Result<proto::StatusResponse, String>)> {
        let attempt_timeout = self.inner.options.attempt_timeout;
        let ask = |mut stub: Stub| async move { stub.status(proto::StatusRequest {}).await };
        self.inner.members.each(attempt_timeout, ask).await
    }

    fn deadline(&self) -> Instant {
        let own = || Instant::now() + self.inner.options.timeout;
        self.consistency.deadline.unwrap_or_else(own)
    }

    /// Asks until a member answers: what changes nothing may be asked as often as need be.
    async fn read<T, F>(&self, attempt: impl FnMut(Stub) -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt_timeout = self.inner.options.attempt_timeout;
        let answer = self
            .readers()
            .call(self.deadline(), attempt_timeout, attempt);
        Ok(answer.await?)
    }

    async fn write(&self, command: Command) -> Result<proto::WriteResponse, ClientError> {
        if self.consistency.level.is_some() {
            return self.write_at_level(command).await;
        }
        if self.consistency.has_space_timeouts {
            return self.write_in_time(command).await;
        }
        Ok(self.write_issued(command).await?.0)
    }

    /// Writes, and returns the id of the cluster with the response.
    async fn write_issued(
        &self,
        command: Command,
    ) -> Result<(proto::WriteResponse, Option<u64>), ClientError> {
        let is_claim = matches!(command, Command::Claim(_));
        let command = match is_claim || self.write_options == WriteOptions::default() {
            true => command,
            false => Command::On(self.write_options.clone(), Box::new(command)),
        };
        let command = proto::Command::from(command.checked()?);
        let attempt = |stub: Stub, session, sequence, cluster| {
            let command = Some(command.clone());
            stub.write(
                proto::WriteRequest {
                    session,
                    sequence,
                    command,
                },
                cluster,
            )
        };
        let bytes = prost::Message::encoded_len(&command);
        let (written, cluster) = self.in_session(bytes, attempt).await?;
        self.consistency.note_write(written.revision, cluster);
        Ok((written, cluster))
    }

    /// Makes attempts to send `bytes`, with a session of the pool, one sequence number and the session's cluster id. Returns that id with
    /// the response.
    async fn in_session<T, F>(
        &self,
        bytes: usize,
        mut attempt: impl FnMut(Stub, u64, u64, Option<u64>) -> F,
    ) -> Result<(T, Option<u64>), ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = self.deadline();
        let attempt_timeout = self.inner.options.attempt_timeout_for(bytes);
        let turn = timeout_at(deadline, self.inner.sessions.turn()).await;
        let Ok(_turn) = turn else {
            return Err(ClientError::Unavailable { tried: Vec::new() });
        };
        loop {
            let mut session = self.session(deadline).await?;
            let (id, sequence) = (session.id(), session.next());
            let cluster = self.cluster.or(session.cluster());
            let attempt = |stub| attempt(stub, id, sequence, cluster);
            let sent = self.ask_leader(deadline, attempt_timeout, attempt);
            let failed = match sent.await {
                Ok(written) => return Ok((written, cluster)),
                Err(failed) if leases::is_fenced(&failed) => return Err(failed.into()),
                Err(failed) => failed,
            };
            let refusal = cluster_id::refusal(&failed);
            if refusal.is_none() && failed.code != Some(Code::NotFound) {
                return Err(failed.of_write());
            }
            session.expired();
            match refusal {
                _ if failed.unknown => return Err(failed.of_write()),
                Some(why) if self.cluster.is_some() => {
                    return Err(ClientError::Unexpected(match self.write_options.guard {
                        Some(_) => format!("{NOT_HELD}: {why}"),
                        None => why.to_owned(),
                    }));
                }
                // No attempt can have been applied: a fresh session may try.
                _ => {}
            }
        }
    }

    /// An idle session, or a new one. A session of another cluster than this clone's is discarded.
    async fn session(&self, deadline: Instant) -> Result<InUse, Failed> {
        while let Some(mut session) = self.inner.sessions.idle() {
            match self.cluster.zip(session.cluster()) {
                Some((own, other)) if own != other => session.expired(),
                _ => return Ok(session),
            }
        }
        self.open_session(deadline).await
    }

    fn open_session(&self, deadline: Instant) -> Boxed<'_, Result<InUse, Failed>> {
        Box::pin(async move {
            let attempt_timeout = self.inner.options.attempt_timeout;
            let open = |mut stub: Stub| async move {
                let opened = stub.open_session(proto::OpenSessionRequest {}).await;
                opened.map(cluster_id::with_issuer)
            };
            let opened = self.ask_leader(deadline, attempt_timeout, open);
            let (opened, cluster) = opened.await?;
            Ok(self.inner.sessions.adopt(opened.session, cluster))
        })
    }
}

/// Why a stream ends that says nothing.
const STOPPED: &str = "the member stopped";

fn lost(status: &Status) -> ClientError {
    ClientError::Ended(describe(status))
}

/// A stream of changes, each of them once.
pub struct Watch {
    client: Client,
    /// Where to go on: after the last revision that was seen.
    request: proto::WatchRequest,
    /// The id of the cluster that this revision belongs to.
    cluster: Option<u64>,
    changes: Option<Streaming<proto::WatchResponse>>,
    /// Changes already returned of a revision that has more.
    told: usize,
    /// Changes that a new member repeats, and that are left out.
    skip: usize,
}

impl Watch {
    /// The next change. When its member stops or is cut off from the others, the watch goes on at another one.
    ///
    /// # Errors
    ///
    /// [`ClientError::Lagged`] if changes were missed because nobody has kept them long enough, or because the
    /// cluster was rebuilt: read the range then, and watch again. [`ClientError::Ended`] if no member could be reached in time; this may be called again.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            if let Some(event) = self.step().await? {
                return Ok(event);
            }
        }
    }

    /// The next change, or `None` if only the [revision](Watch::revision) has advanced.
    async fn step(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            let Some(changes) = &mut self.changes else {
                self.connect().await.map_err(|error| match error {
                    ClientError::Unavailable { .. } => ClientError::Ended(error.to_string()),
                    error => error,
                })?;
                continue;
            };
            let change = match changes.message().await {
                Ok(Some(change)) => change,
                lost => {
                    self.changes = None;
                    // Without the revision at which the watch began, another member could skip changes.
                    if self.request.after.is_none() {
                        let why = lost.err().map(|status| describe(&status));
                        let why = why.unwrap_or_else(|| STOPPED.to_owned());
                        return Err(ClientError::Ended(why));
                    }
                    continue;
                }
            };
            if change.progress {
                self.request.after = Some(change.revision);
                return Ok(None);
            }
            if self.skip > 0 {
                self.skip -= 1;
                continue;
            }
            if change.more {
                self.told += 1;
            } else {
                self.told = 0;
                self.request.after = Some(change.revision);
            }
            return Ok(Some(Event {
                key: change.key,
                value: change.value,
                revision: change.revision,
            }));
        }
    }

    /// The last revision whose changes have all been returned, from which to [resume](Client::watch_after). `None` if
    /// no member has reported a revision yet.
    pub fn revision(&self) -> Option<u64> {
        self.request.after
    }

    fn connect(&mut self) -> Boxed<'_, Result<(), ClientError>> {
        Box::pin(async move {
            self.skip = self.told;
            let members = &self.client.inner.watched;
            // Leaders that writes and reads have found.
            for (address, _) in self.client.inner.members.all() {
                members.learn(&address);
            }
            let known = members.all().len();
            let refusals = AtomicUsize::new(0);
            let attempt_timeout = self.client.inner.options.attempt_timeout;
            let opened = members.call(self.client.deadline(), attempt_timeout, |mut stub| {
                let request = cluster_id::request(self.request.clone(), self.cluster);
                let refusals = &refusals;
                async move {
                    let opened = stub.watch(request).await.map(cluster_id::with_issuer);
                    opened.map_err(|status| match status.code() {
                        // Another member may have kept more.
                        Code::DataLoss if refusals.fetch_add(1, Ordering::Relaxed) + 1 >= known => {
                            Status::out_of_range(status.message())
                        }
                        _ => status,
                    })
                }
            });
            let (opened, cluster) = opened.await.map_err(|failed| match failed.code {
                _ if let Some(why) = cluster_id::refusal(&failed) => {
                    ClientError::Lagged(why.to_owned())
                }
                Some(Code::OutOfRange) => {
                    let last = failed.tried.into_iter().next_back();
                    ClientError::Lagged(last.map_or_else(String::new, |tried| tried.answer))
                }
                _ => failed.into(),
            })?;
            self.cluster = self.cluster.or(cluster);
            self.changes = Some(opened);
            Ok(())
        })
    }
}
