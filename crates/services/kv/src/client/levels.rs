//! Operations at a consistency level, and the session token that the client keeps for them.
//!
//! Reads below linearizable go to the first member that can answer. Writes of ordered spaces go through the log at every
//! level. A write of an available space goes to one member and is never sent twice: a second copy would be a new version,
//! which could replace a later write.

use super::spaces::{explain_missing_service, has_no_spaces};
use super::timeouts::{Cutoff, GRACE};
use super::{Client, ClientError, ErrorKind, Page, Stub};
use crate::item::Item;
use crate::level::Level;
use crate::spaces::{Catalog, Merge, Space};
use crate::state::{Command, WriteOptions};
use crate::token::{Context, SessionToken};
use crate::{proto, wire};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::Failed;
use quorate_client::reason::NOT_POSSIBLE;
use quorate_process::task::Boxed;
use std::sync::Arc;
use tokio::time::Instant;

/// A key and its values.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    pub key: Bytes,
    /// One value, or all concurrent ones in a space that keeps siblings, with the latest last.
    pub values: Vec<Bytes>,
    /// The revision of the write; 0 in an available space.
    pub revision: u64,
}

/// The result of a read that may have siblings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entries {
    /// The keys that exist, in order.
    pub entries: Vec<Entry>,
    /// Whether the range has more keys.
    pub more: bool,
    /// In an ordered space: the last change that the entries reflect.
    pub revision: Option<u64>,
    /// In an available space: the context for a write that [replaces](Client::replacing) these values.
    pub context: Option<Context>,
    /// The available spaces that overlap with the range without containing it. Their keys are not among the entries.
    pub left_out: Vec<Space>,
}

/// The level of a client's operations, and its session.
#[derive(Clone, Default)]
pub(super) struct Consistency {
    /// `None` is linearizable, without any request about key spaces.
    pub(super) level: Option<Level>,
    /// The end of the one operation that this clone was made for.
    pub(super) deadline: Option<Instant>,
    /// The end of that operation's retries, if it is a write.
    pub(super) cutoff: Option<Cutoff>,
    /// Whether writes without a level obey the timeouts of their spaces.
    pub(super) has_space_timeouts: bool,
    token: Arc<Mutex<SessionToken>>,
    merge: Option<Arc<dyn Merge>>,
    context: Option<Arc<Context>>,
}

impl Consistency {
    pub(super) fn note_read(&self, revision: Option<u64>) {
        let read = &mut self.token.lock().read;
        read.revision = read.revision.max(revision.unwrap_or(0));
    }

    pub(super) fn note_write(&self, revision: u64, cluster: Option<u64>) {
        let mut token = self.token.lock();
        // The next operation with a level reports a token of another cluster.
        if token.enter(cluster.unwrap_or(0)).is_ok() {
            token.written.revision = token.written.revision.max(revision);
        }
    }

    /// Has all further operations wait for the space definitions of `version`.
    pub(super) fn note_spaces(&self, version: u64) {
        let mut token = self.token.lock();
        token.spaces = token.spaces.max(version);
    }

    /// Checks that the session belongs to `cluster`, and returns the version of the definitions that it needs.
    pub(super) fn enter(&self, cluster: u64) -> Option<u64> {
        let mut token = self.token.lock();
        token.enter(cluster).ok().map(|()| token.spaces)
    }

    pub(super) fn request_token(&self) -> Option<proto::Token> {
        Some((&*self.token.lock()).into())
    }

    /// Adds the token of a response. Clones may have added others since the request.
    pub(super) fn absorb(&self, token: Option<proto::Token>) -> Result<(), ClientError> {
        let token = SessionToken::try_from(token.unwrap_or_default());
        let merged = token.and_then(|token| self.token.lock().merge(&token));
        merged.map_err(|why| ClientError::Unexpected(format!("the member's token: {why}")))
    }
}

impl Client {
    /// A clone of this client whose reads and writes have this consistency `level`. All clones are one session, so the
    /// level can differ for each operation. Weak levels are served by the first endpoint that can answer, so list the
    /// nearest member first.
    ///
    /// An operation fails with [`ClientError::Invalid`] and the reason if the key's [space](crate::spaces) does not offer
    /// it. Items and writes of an available space have the revision 0.
    pub fn at(&self, level: impl Into<Level>) -> Client {
        let mut client = self.clone();
        client.consistency.level = Some(level.into());
        client
    }

    /// The token of this client's session: all that it and its clones have read and written.
    pub fn session_token(&self) -> SessionToken {
        self.consistency.token.lock().clone()
    }

    /// A clone of this client that continues the session of `token`, independently of this client's session. The default
    /// token begins a new session.
    pub fn in_session_of(&self, token: SessionToken) -> Client {
        let mut client = self.clone();
        client.consistency.token = Arc::new(Mutex::new(token));
        client
    }

    /// A clone of this client that merges siblings with `merge` when it reads. The function must be commutative,
    /// associative and idempotent, which [`check_merge`](crate::spaces::check_merge) tests.
    pub fn merging_with(&self, merge: impl Merge + 'static) -> Client {
        let mut client = self.clone();
        client.consistency.merge = Some(Arc::new(merge));
        client
    }

    /// A clone of this client whose writes of available spaces replace only the versions in `context`, which is that of
    /// [a read](Entries::context). Without a context, a write replaces every version that its member has, including one
    /// that arrived after the read. A write of a key that the read did not cover fails with [`ClientError::Invalid`].
    pub fn replacing(&self, context: Context) -> Client {
        let mut client = self.clone();
        client.consistency.context = Some(Arc::new(context));
        client
    }

    /// Like [`Client::get`], with all siblings of the key and their context.
    ///
    /// # Errors
    ///
    /// If the key is too long, its space does not offer the level, or no member can answer in time.
    pub async fn entry(&self, key: impl Into<Bytes>) -> Result<Entries, ClientError> {
        self.read_at_level(wire::key(key.into())?, None).await
    }

    /// Like [`Client::page`], with all siblings of the keys and their context. A range within an available space has its
    /// keys. Any other range has only the keys of ordered spaces.
    ///
    /// # Errors
    ///
    /// As [`Client::entry`].
    pub async fn entries(
        &self,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
        limit: u32,
    ) -> Result<Entries, ClientError> {
        let (start, end) = (wire::bound(start.into())?, wire::bound(end.into())?);
        let catalog = self.catalog().await?;
        let is_left_out = |it: &&Space| it.overlaps(&start, &end) && !it.contains(&start, &end);
        let available = catalog.available().map(|defined| &defined.space);
        let left_out = available.filter(is_left_out).cloned().collect();
        let range = proto::ReadRange { end, limit };
        let found = self.read_at_level(start, Some(range)).await?;
        Ok(Entries { left_out, ..found })
    }

    pub(super) fn get_at_level(&self, key: Bytes) -> Boxed<'_, Result<Option<Item>, ClientError>> {
        Box::pin(async move {
            let mut found = self.read_at_level(key, None).await?;
            found.entries.pop().map(single).transpose()
        })
    }

    pub(super) fn page_at_level(
        &self,
        proto::RangeRequest { start, end, limit }: proto::RangeRequest,
    ) -> Boxed<'_, Result<Page, ClientError>> {
        Box::pin(async move {
            let found = self.entries(start, end, limit).await?;
            let items: Result<_, _> = found.entries.into_iter().map(single).collect();
            Ok(Page {
                items: items?,
                more: found.more,
                revision: found.revision,
            })
        })
    }

    /// A clone for one operation that began at `began`, in spaces with these `timeouts`.
    fn limited(
        &self,
        began: Instant,
        timeouts: impl Iterator<Item = std::time::Duration>,
    ) -> Client {
        let timeout = timeouts.fold(self.inner.options.timeout, Ord::min);
        let mut client = self.clone();
        client.consistency.deadline = Some(began + timeout);
        client
    }

    async fn read_at_level(
        &self,
        key: Bytes,
        range: Option<proto::ReadRange>,
    ) -> Result<Entries, ClientError> {
        let began = Instant::now();
        let catalog = self.catalog().await?;
        let timeout = catalog.of(&key).and_then(|it| it.space.mode.timeout());
        let client = self.limited(began, timeout.into_iter());
        let level = self.consistency.level.unwrap_or(Level::Linearizable);
        // Any member can refuse a level that a space does not offer, also without a leader.
        if level != Level::Linearizable || catalog.available_of(&key).is_some() {
            match client.read_locally(level, &key, &range).await {
                // A linearizable read satisfies every level.
                Err(error) if has_no_spaces(&error) => {}
                read => return read,
            }
        }
        let (items, more, revision) = match range {
            None => (
                client.get_bytes(key).await?.into_iter().collect(),
                false,
                None,
            ),
            Some(proto::ReadRange { end, limit }) => {
                let start = key;
                let page = client
                    .read_page(proto::RangeRequest { start, end, limit })
                    .await?;
                (page.items, page.more, page.revision)
            }
        };
        let entry = |item: Item| Entry {
            key: item.key,
            values: vec![item.value],
            revision: item.revision,
        };
        Ok(Entries {
            entries: items.into_iter().map(entry).collect(),
            more,
            revision,
            ..Entries::default()
        })
    }

    async fn read_locally(
        &self,
        level: Level,
        key: &Bytes,
        range: &Option<proto::ReadRange>,
    ) -> Result<Entries, ClientError> {
        let request = proto::ReadRequest {
            level: level.to_string(),
            token: self.consistency.request_token(),
            key: key.clone(),
            range: range.clone(),
        };
        let read = self.ask_any(|stub| {
            let request = request.clone();
            async move {
                stub.levels()
                    .read(request)
                    .await
                    .map_err(explain_missing_service)
            }
        });
        let read = read.await?;
        self.consistency.absorb(read.token)?;
        let context = read.context.as_deref().map(Context::from_bytes).transpose();
        let context = context
            .map_err(|why| ClientError::Unexpected(format!("the member's context: {why}")))?;
        let entry = |entry: proto::Entry| Entry {
            key: entry.key,
            values: self.merged(entry.values),
            revision: entry.revision,
        };
        Ok(Entries {
            entries: read.entries.into_iter().map(entry).collect(),
            more: read.more,
            revision: read.revision,
            context,
            left_out: Vec::new(),
        })
    }

    fn merged(&self, values: Vec<Bytes>) -> Vec<Bytes> {
        let Some(merge) = &self.consistency.merge else {
            return values;
        };
        let merged = values
            .into_iter()
            .reduce(|one, next| merge.merge(&one, &next).into());
        merged.into_iter().collect()
    }

    /// Asks until any member answers a request that may be repeated.
    pub(super) async fn ask_any<T, F>(
        &self,
        attempt: impl FnMut(Stub) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    {
        let attempt_timeout = self.inner.options.attempt_timeout;
        let answer = self
            .inner
            .watched
            .call(self.deadline(), attempt_timeout, attempt);
        Ok(answer.await?)
    }

    pub(super) fn write_at_level(
        &self,
        command: Command,
    ) -> Boxed<'_, Result<proto::WriteResponse, ClientError>> {
        Box::pin(async move {
            let (began, command) = (Instant::now(), command.checked()?);
            let cached = self.catalog().await?;
            match self.write_by(&cached, began, &command).await {
                // A space was defined or removed since the definitions were read.
                Err(error)
                    if error.kind() == ErrorKind::NotPossible
                        && self.is_possible(&cached, &command) =>
                {
                    let latest = self.list_spaces(true).await?;
                    self.consistency.note_spaces(latest.version);
                    self.write_by(&latest, began, &command).await
                }
                written => written,
            }
        })
    }

    /// The key and the value of `command`, if this client may send it to an available space.
    fn plain_write<'c>(&self, command: &'c Command) -> Option<(&'c Bytes, Option<&'c Bytes>)> {
        let is_weak = self.consistency.level.is_some_and(|it| !it.needs_order());
        let is_plain = is_weak && self.write_options == WriteOptions::default();
        match command {
            Command::Put { key, value } if is_plain => Some((key, Some(value))),
            Command::Delete { key } if is_plain => Some((key, None)),
            _ => None,
        }
    }

    fn is_possible(&self, catalog: &Catalog, command: &Command) -> bool {
        self.plain_write(command).is_some() || catalog.forbids(command).is_none()
    }

    async fn write_by(
        &self,
        catalog: &Catalog,
        began: Instant,
        command: &Command,
    ) -> Result<proto::WriteResponse, ClientError> {
        let touched = catalog.touched_by(command);
        let timeouts = touched.iter().filter_map(|it| it.mode.timeout());
        let mut client = self.limited(began, timeouts.map(|timeout| timeout + GRACE));
        if touched.iter().any(|it| it.mode.timeout().is_some()) {
            let cutoff = client.consistency.cutoff.insert(Cutoff::default());
            cutoff.set(catalog, command, began);
        }
        if touched.iter().any(|space| space.mode.is_available()) {
            if let Some((key, value)) = self.plain_write(command) {
                return client.write_available(key, value).await;
            }
            let refused = match self.write_options == WriteOptions::default() {
                true => command.clone(),
                false => Command::On(self.write_options.clone(), Box::new(command.clone())),
            };
            return Err(ClientError::Invalid(
                catalog.forbids(&refused).unwrap_or_default(),
            ));
        }
        if self.consistency.context.is_some() {
            return Err(ClientError::Invalid(format!(
                "{NOT_POSSIBLE} an ordered key space: its keys have no contexts; use a compare-and-swap"
            )));
        }
        let (written, cluster) = client.write_issued(command.clone()).await?;
        if written.claimed.is_none() {
            client.note_outcome(written.revision, cluster).await?;
        }
        Ok(written)
    }

    /// Adds a write of the log to the session. One that changed nothing has no revision, but its result shows the
    /// latest state, so later reads of a client with a level must not go back before that.
    pub(super) async fn note_outcome(
        &self,
        revision: u64,
        cluster: Option<u64>,
    ) -> Result<(), ClientError> {
        let revision = match revision {
            0 if self.consistency.level.is_some() => {
                // Every client may read a range without keys.
                let (start, end) = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
                self.read_page(proto::RangeRequest {
                    start,
                    end,
                    limit: 1,
                })
                .await?;
                self.consistency.token.lock().read.revision
            }
            revision => revision,
        };
        self.consistency.note_write(revision, cluster);
        Ok(())
    }

    async fn write_available(
        &self,
        key: &Bytes,
        value: Option<&Bytes>,
    ) -> Result<proto::WriteResponse, ClientError> {
        let Consistency { level, context, .. } = &self.consistency;
        let request = proto::WriteAvailableRequest {
            level: level.unwrap_or(Level::Linearizable).to_string(),
            token: self.consistency.request_token(),
            key: key.clone(),
            value: value.cloned(),
            context: context.as_ref().map(|context| context.to_bytes()),
        };
        let written = self
            .inner
            .watched
            .call_at_most_once(self.deadline(), |stub| {
                stub.write_available(request.clone())
            });
        let written = written.await.map_err(Failed::of_write)?;
        self.consistency.absorb(written.token)?;
        Ok(proto::WriteResponse {
            matched: written.existed,
            ..proto::WriteResponse::default()
        })
    }
}

/// The item of an entry without siblings.
fn single(
    Entry {
        key,
        mut values,
        revision,
    }: Entry,
) -> Result<Item, ClientError> {
    match (values.pop(), values.len()) {
        (Some(value), 0) => Ok(Item {
            key,
            value,
            revision,
        }),
        (_, others) => Err(ClientError::Unexpected(format!(
            "the key {key:?} has {} concurrent values: read them with Client::entry, or merge them with \
             Client::merging_with",
            others + 1
        ))),
    }
}
