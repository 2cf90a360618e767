//! Restoring a backup into a running cluster.
//!
//! A restore skips data that is already there, so it can be interrupted and repeated. From its first write until its
//! last one, the store has a mark that makes sagas and the leaders' jobs wait, and shows in the cluster's status.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use quorate_feed::{ClientError, Message, REQUEST_BYTES_MAX};
use quorate_register::Held;

use super::file::{self, Entry, unreadable};
use super::mark::Mark;
use super::records::SavedRecords;
use super::spaces::SavedSpaces;
use super::{BackupError, Conflict, Contents, Report, Scope, connect, inspect, keys};
use crate::Cluster;

/// The number of requests that are in flight at the same time; they share syncs.
pub(super) const REQUESTS_AHEAD: usize = 128;

/// The feed messages in one request, which share a sync. The feed also discards them together, so this is a small part of
/// what it retains.
const BATCH_MESSAGES_MAX: usize = 256;

/// A restore of one file.
pub struct Restore<'r> {
    cluster: &'r Cluster,
    store: &'r quorate_kv::Client,
    timeout: Duration,
    replace: bool,
    versions: BTreeMap<String, u16>,
}

/// The result of a restore.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The summary of the file.
    pub contents: Contents,
    /// The number of keys that were written.
    pub written: u64,
    /// The number of keys that were deleted because they are not in the file.
    pub deleted: u64,
    /// The number of the file's keys that were skipped because their time to live has passed.
    pub expired: u64,
    /// Data of the file that [`Restore::replace`] could not restore.
    pub skipped: Vec<Conflict>,
    /// The state machines whose version the file does not record, each with the version in effect, unless that is the first.
    /// They were restored without a migration.
    pub assumed_versions: Vec<(String, u16)>,
}

impl<'r> Restore<'r> {
    /// A restore into `cluster`. `store` writes the keys, and `timeout` limits each request to the other services.
    pub fn new(cluster: &'r Cluster, store: &'r quorate_kv::Client, timeout: Duration) -> Self {
        Restore {
            cluster,
            store,
            timeout,
            replace: false,
            versions: BTreeMap::new(),
        }
    }

    /// Whether a cluster with other data is accepted. Keys that differ from the file are then deleted or overwritten.
    /// Registers and a feed that differ cannot be changed, and are [skipped](Restored::skipped). Off by default.
    #[must_use]
    pub fn replace(self, replace: bool) -> Self {
        Restore { replace, ..self }
    }

    /// Names the version of the state machine `name` in a file of release 0.6 or earlier, which does not record it. Without
    /// this, such a state is taken to have the version in effect.
    #[must_use]
    pub fn saved_version(mut self, name: impl Into<String>, version: u16) -> Self {
        self.versions.insert(name.into(), version);
        self
    }

    /// Restores the file `path`, of either [`Scope`]. Afterwards, revisions and fencing tokens are above those of the
    /// saved cluster.
    ///
    /// # Errors
    ///
    /// See [`BackupError`]. Nothing is written if the file is not intact, or the cluster has other data.
    pub async fn apply(&self, path: &Path, report: Report<'_>) -> Result<Restored, BackupError> {
        let is_stream = |found: std::fs::Metadata| !found.is_file() && !found.is_dir();
        if path == Path::new("-") || path.metadata().is_ok_and(is_stream) {
            return Err(BackupError::NotRegular(path.to_owned()));
        }
        let contents = inspect(path)?;
        let others = match contents.scope {
            Scope::All => {
                let survey = super::survey(self.cluster, self.timeout).await?;
                Some(connect(&survey, self.cluster, self.timeout)?)
            }
            Scope::KeyValueStore => None,
        };
        let mut skipped = Vec::new();
        let mut unpublished = Vec::new();
        if let Some((registers, feed)) = &others {
            let (messages, retained) = (messages(path)?, feed.retained().await?);
            match published(&messages, &retained) {
                Some(count) => unpublished.extend(messages.into_iter().skip(count)),
                None if self.replace => skipped.push(Conflict::Feed),
                None => return Err(BackupError::Differs(Conflict::Feed)),
            }
            if !self.replace {
                check_registers(registers, path).await?;
            }
        }
        if !self.replace {
            keys::check(self.store, path).await?;
        }
        let spaces = SavedSpaces::read(self.cluster, self.store, self.timeout, path)?;
        // A file of the key-value store alone says nothing about spaces.
        let differing = match contents.scope {
            Scope::All => spaces.differing().await?,
            Scope::KeyValueStore => Vec::new(),
        };
        if let Some((_, conflict)) = differing.first().filter(|_| !self.replace) {
            return Err(BackupError::Differs(conflict.clone()));
        }
        let mark = Mark::read(self.store).await?;
        let mut records = SavedRecords::plan(
            self.cluster,
            self.timeout,
            path,
            self.replace,
            &self.versions,
            &mark,
        )
        .await?;
        skipped.append(&mut records.skipped);

        let (revision, token) = (contents.store.revision, contents.token);
        self.store.continue_above(revision, token).await?;
        mark.set().await?;
        let differing = differing.into_iter().map(|(space, _)| space);
        spaces.remove(differing.collect()).await?;
        let report = |done| report(done, contents.store.keys);
        let keys = keys::restore(self.store, path, self.replace, report).await?;
        skipped.extend(spaces.restore().await?);
        if let Some((registers, feed)) = &others {
            let differing = propose(registers, path).await?;
            if let Some(first) = differing.first().filter(|_| !self.replace) {
                return Err(BackupError::WrittenMeanwhile(first.clone()));
            }
            skipped.extend(differing);
            publish(feed, &unpublished).await?;
        }
        records.restore(&mark).await?;
        mark.remove().await?;
        Ok(Restored {
            contents,
            written: keys.written,
            deleted: keys.deleted,
            expired: keys.expired,
            skipped,
            assumed_versions: records.assumed_versions,
        })
    }
}

pub(super) fn entries(
    path: &Path,
) -> Result<impl Iterator<Item = Result<Entry, BackupError>>, BackupError> {
    let mut reader = file::open(path)?;
    let next = move || reader.next_entry().map_err(unreadable(path)).transpose();
    Ok(std::iter::from_fn(next))
}

fn registers(
    path: &Path,
) -> Result<impl Stream<Item = Result<(Bytes, Bytes), BackupError>>, BackupError> {
    let registers = entries(path)?.filter_map(|entry| match entry {
        Ok(Entry::Register(key, value)) => Some(Ok((key, value))),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    });
    Ok(stream::iter(registers))
}

/// The messages fit into memory, because the feed retains only a few MiB.
fn messages(path: &Path) -> Result<Vec<(String, Bytes)>, BackupError> {
    let mut messages = Vec::new();
    for entry in entries(path)? {
        if let Entry::Message(author, body) = entry? {
            messages.push((author, body));
        }
    }
    Ok(messages)
}

async fn check_registers(
    client: &quorate_register::Client,
    path: &Path,
) -> Result<(), BackupError> {
    let check = |(key, value): (Bytes, Bytes)| async move {
        match client.read(&key).await? {
            Some(held) if held != value => Err(BackupError::Differs(Conflict::Register(key))),
            _ => Ok(()),
        }
    };
    let registers = registers(path)?;
    registers
        .try_for_each_concurrent(REQUESTS_AHEAD, check)
        .await
}

/// Proposes all registers of the file, and returns those that are decided differently.
async fn propose(
    client: &quorate_register::Client,
    path: &Path,
) -> Result<Vec<Conflict>, BackupError> {
    let propose = |(key, value): (Bytes, Bytes)| async move {
        let held = client.propose(&key, value).await;
        let held = held.map_err(BackupError::Incomplete)?;
        Ok((held != Held::Proposed).then_some(Conflict::Register(key)))
    };
    let proposals = registers(path)?.map_ok(propose);
    let conflicts = proposals.try_buffered(REQUESTS_AHEAD);
    let conflicts = conflicts.try_filter_map(|conflict| std::future::ready(Ok(conflict)));
    conflicts.try_collect().await
}

/// The number of `saved` messages that a feed with these `retained` ones already has; `None` if it has other messages.
fn published(saved: &[(String, Bytes)], retained: &[Message]) -> Option<usize> {
    let are_at = |start: usize| {
        let mut pairs = saved.iter().skip(start).zip(retained);
        pairs.all(|((author, body), message)| *author == message.author && *body == message.body)
    };
    let Some(first) = retained.first().filter(|_| !saved.is_empty()) else {
        return Some(0);
    };
    // The feed may have discarded the oldest messages of an earlier restore. It has not if it is the saved feed itself.
    // Each of those messages follows all earlier ones, so its clock counts them. Its position jumps at a new or restored member.
    let counted = first.clock.iter().map(|(_, count)| count);
    let discarded = usize::try_from(counted.fold(0, u64::saturating_add).saturating_sub(1)).ok()?;
    let mut starts = [discarded, 0].into_iter();
    let start = starts.find(|start| *start < saved.len() && are_at(*start))?;
    Some(saved.len().min(start + retained.len()))
}

/// One client publishes all messages, so each causally follows the one before it.
async fn publish(
    client: &quorate_feed::Client,
    mut messages: &[(String, Bytes)],
) -> Result<(), BackupError> {
    while !messages.is_empty() {
        let batch;
        (batch, messages) = messages.split_at(batch_length(messages));
        match client.publish_authored(batch).await {
            // A member of release 0.9 takes only one author in a request. The refused request had no effect.
            Err(ClientError::Invalid(_)) => {
                for run in batch.chunk_by(|one, next| one.0 == next.0) {
                    let bodies = run.iter().map(|(_, body)| body.clone());
                    let published = client.publish(&run[0].0, bodies).await;
                    published.map_err(BackupError::Incomplete)?;
                }
            }
            published => _ = published.map_err(BackupError::Incomplete)?,
        }
    }
    Ok(())
}

/// The number of the first `messages` that fit into one request; at least one.
fn batch_length(messages: &[(String, Bytes)]) -> usize {
    let mut bytes = 0;
    let fitting = messages
        .iter()
        .take(BATCH_MESSAGES_MAX)
        .take_while(|(_, body)| {
            bytes += body.len();
            bytes <= REQUEST_BYTES_MAX
        });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests;
