//! Saving a backup. A file appears under its name only when it is complete and durable.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use quorate::GroupId;
use quorate::node::StoppedMember;
use quorate::replica::SalvageError;
use quorate_kv::backup::{RESTORING, is_restore_mark};
use quorate_kv::backup::{SnapshotError, SnapshotWriter, Summary, write_map};
use quorate_kv::client::Snapshot;
use quorate_kv::spaces::{self, Gossip, Space};
use quorate_kv::{Client, ClientOptions, Map, Protocol};
use quorate_process::deadline::Deadline;

use super::file::{self, BUFFER_BYTES, Entry, Writer};
use super::omissions::{self, Omission};
use super::target::{Target, is_standard_output};
use super::{BackupError, Contents, Report, Scope, connect, records, survey};
use crate::{Cluster, Survey};

/// The groups in which a member runs its services.
#[derive(Clone, Copy, Debug)]
pub struct Groups {
    store: GroupId,
    registers: GroupId,
    feed: GroupId,
    available: Option<GroupId>,
}

impl Groups {
    /// The groups of the key-value store, the registers and the feed.
    pub fn new(store: GroupId, registers: GroupId, feed: GroupId) -> Self {
        Groups {
            store,
            registers,
            feed,
            available: None,
        }
    }

    /// Adds the group of the available key spaces.
    #[must_use]
    pub fn with_available(self, group: GroupId) -> Self {
        let available = Some(group);
        Groups { available, ..self }
    }
}

/// The origin of a backup.
#[non_exhaustive]
pub enum Source<'s> {
    /// A running cluster with a majority.
    Cluster {
        /// The members.
        cluster: &'s Cluster,
        /// The client that reads the key-value store.
        store: &'s Client,
        /// The limit for each request to the other services.
        timeout: Duration,
    },
    /// The data directory of a stopped member. The backup lacks writes that only other members had, and may contain
    /// writes that were never acknowledged.
    Directory(&'s Path, Groups),
}

/// Saves the services of `scope` in the file `path`, which is replaced if it exists. A symbolic link is followed. A
/// pipe, a device or `-` for [standard output](is_standard_output) is written directly, and gets a truncated backup if
/// this fails.
///
/// # Errors
///
/// See [`BackupError`]. An existing file is unchanged after an error. Acknowledged data that the file would lack is an error
/// here; [`save_what_is_left`] accepts that.
pub async fn save(
    source: &Source<'_>,
    scope: Scope,
    path: &Path,
    report: Report<'_>,
) -> Result<Contents, BackupError> {
    Ok(write_file(source, scope, path, report, false).await?.0)
}

/// Like [`save`], but also writes a file that lacks acknowledged data, and returns what it lacks.
///
/// # Errors
///
/// See [`BackupError`]. An existing file is unchanged after an error.
pub async fn save_what_is_left(
    source: &Source<'_>,
    scope: Scope,
    path: &Path,
    report: Report<'_>,
) -> Result<(Contents, Vec<Omission>), BackupError> {
    write_file(source, scope, path, report, true).await
}

async fn write_file(
    source: &Source<'_>,
    scope: Scope,
    path: &Path,
    report: Report<'_>,
    accepts_omissions: bool,
) -> Result<(Contents, Vec<Omission>), BackupError> {
    let has_all = || path.is_file() && file::open(path).is_ok_and(|old| old.scope == Scope::All);
    if scope != Scope::All && !is_standard_output(path) && has_all() {
        return Err(BackupError::WouldNarrow(path.to_owned()));
    }
    let target = Target::open(path)?;
    let source = &source.open(scope).await?;
    let unwritten = || BackupError::io("writing", &target.path);
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, &target.file);
    let (mut registers, mut messages, mut added) = (0, 0, 0);
    let (mut spaces, mut available_values, mut unreached) = (0, 0, 0);
    let (store, token) = if scope == Scope::All {
        let mut writer = Writer::new(&mut out).map_err(unwritten())?;
        let mut write = |entry: Entry| {
            registers += u64::from(matches!(entry, Entry::Register(..)));
            messages += u64::from(matches!(entry, Entry::Message(..)));
            spaces += u64::from(matches!(entry, Entry::Space(_)));
            available_values += u64::from(matches!(entry, Entry::Value(_)));
            unreached += u64::from(entry == Entry::Unreached);
            writer.write(&entry).map_err(unwritten())
        };
        source.entries(&mut write).await?;
        if let Opened::Cluster {
            cluster,
            timeout,
            ref survey,
            ..
        } = *source
        {
            added = records::save(survey, cluster, timeout, &mut write).await?;
        }
        let (store, token) = source.store().await?;
        source.salvage_spaces(&store, write)?;
        for entry in [Entry::Expiring(store.expiring()), Entry::Token(token)] {
            writer.write(&entry).map_err(unwritten())?;
        }
        writer.finish().map_err(unwritten())?;
        (store, token)
    } else {
        (source.store().await?.0, 0)
    };
    let (expiring, known_spaces) = (Some(store.expiring()), store.spaces());
    let store = store.write(&mut out, &target.path, report).await?;
    out.flush().map_err(unwritten())?;
    drop(out);
    let contents = Contents {
        scope,
        store,
        registers,
        messages,
        token,
        spaces,
        available_values,
        unreached,
        expiring,
        added,
    };
    let omissions = source.omissions(&contents, known_spaces).await?;
    if !accepts_omissions && !omissions.is_empty() {
        return Err(BackupError::Omissions(omissions));
    }
    target.finish()?;
    Ok((contents, omissions))
}

/// A [`Source`] whose members were asked, or whose directory is open.
enum Opened<'s> {
    Cluster {
        cluster: &'s Cluster,
        store: Box<Client>,
        timeout: Duration,
        /// Taken once, so that a hung member delays only one step. Empty if only the key-value store is saved.
        survey: Survey,
    },
    Directory(StoppedMember, &'s Path, Groups),
}

impl<'s> Source<'s> {
    async fn open(&self, scope: Scope) -> Result<Opened<'s>, BackupError> {
        match *self {
            Source::Cluster {
                cluster,
                store,
                timeout,
            } => {
                let survey = match scope {
                    Scope::All => survey(cluster, timeout).await?,
                    Scope::KeyValueStore => Survey::default(),
                };
                let store = match survey.addresses(cluster) {
                    (answering, silent) if !silent.is_empty() && !answering.is_empty() => {
                        let options = ClientOptions {
                            timeout,
                            ..ClientOptions::default()
                        };
                        let endpoints = answering.into_iter().chain(silent);
                        Client::with_credentials(endpoints, options, cluster.credentials())?
                    }
                    _ => store.clone(),
                };
                Ok(Opened::Cluster {
                    cluster,
                    store: Box::new(store),
                    timeout,
                    survey,
                })
            }
            Source::Directory(data, groups) if StoppedMember::has_data(data) => {
                let stopped = StoppedMember::open(data).map_err(SalvageError::from);
                Ok(Opened::Directory(stopped?, data, groups))
            }
            Source::Directory(data, groups) => Err(SalvageError::Nothing {
                data: data.to_owned(),
                group: groups.store,
            }
            .into()),
        }
    }
}

impl Opened<'_> {
    /// Passes all registers, and then the feed's messages, to `write`; of a running cluster also the key spaces.
    async fn entries(
        &self,
        mut write: impl FnMut(Entry) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        match *self {
            Opened::Cluster {
                cluster,
                ref store,
                timeout,
                ref survey,
            } => {
                let (registers, feed) = connect(survey, cluster, timeout)?;
                let mut pages = registers.list();
                while let Some(page) = pages.next().await? {
                    for (key, value) in page {
                        write(Entry::Register(key, value))?;
                    }
                }
                let mut messages = feed.retained().await?.into_iter();
                messages.try_for_each(|one| write(Entry::Message(one.author, one.body)))?;
                let mut export = store.export().await?;
                export
                    .spaces
                    .drain(..)
                    .map(Entry::Space)
                    .try_for_each(&mut write)?;
                export
                    .unreached
                    .iter()
                    .try_for_each(|_| write(Entry::Unreached))?;
                while let Some(values) = export.next().await? {
                    values
                        .into_iter()
                        .map(Entry::Value)
                        .try_for_each(&mut write)?;
                }
                Ok(())
            }
            Opened::Directory(ref stopped, _, groups) => {
                salvage_entries(stopped, groups)?.try_for_each(&mut write)
            }
        }
    }

    /// Passes the key spaces of a stopped member to `write`. Their definitions are in its `store`.
    fn salvage_spaces(
        &self,
        store: &Store,
        mut write: impl FnMut(Entry) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let (Opened::Directory(stopped, _, groups), Store::Salvaged(map, _)) = (self, store) else {
            return Ok(());
        };
        let spaces = map.spaces();
        let has_values = spaces.iter().any(|space| space.mode.is_available());
        spaces
            .into_iter()
            .map(Entry::Space)
            .try_for_each(&mut write)?;
        let Some(group) = groups.available.filter(|_| has_values) else {
            return Ok(());
        };
        let durable = stopped.durable::<Gossip>(group, |member, _| spaces::gossip_config(member));
        let values = spaces::saved_keys(&durable.map_err(SalvageError::from)?, map);
        values.into_iter().map(Entry::Value).try_for_each(write)
    }

    /// The acknowledged data that a file with these `contents` lacks. `spaces` are those of a stopped member.
    async fn omissions(
        &self,
        contents: &Contents,
        mut spaces: Vec<Space>,
    ) -> Result<Vec<Omission>, BackupError> {
        let mut found = Vec::from_iter(omissions::of_leases(contents));
        match (self, contents.scope) {
            (
                Opened::Cluster {
                    cluster,
                    timeout,
                    survey,
                    ..
                },
                Scope::All,
            ) => {
                found.extend(omissions::of_copies(survey));
                found.extend(omissions::of_services(contents, survey, cluster, *timeout).await?);
            }
            (
                Opened::Cluster {
                    cluster,
                    store,
                    timeout,
                    ..
                },
                Scope::KeyValueStore,
            ) => {
                let survey = Survey::take_by(cluster, Deadline::after(*timeout / 4)).await?;
                found.extend(omissions::of_copies(&survey));
                spaces = store.spaces().await?;
            }
            (Opened::Directory(stopped, data, groups), scope) => {
                found.extend(omissions::of_damage(stopped));
                if scope == Scope::All {
                    let saved = [groups.store, groups.registers, groups.feed];
                    found.extend(omissions::of_directory(stopped, data, &saved));
                }
            }
        }
        found.extend(omissions::of_spaces(&spaces).filter(|_| contents.scope != Scope::All));
        Ok(found)
    }

    /// The key-value store at one revision, and an upper bound on its fencing tokens.
    async fn store(&self) -> Result<(Store, u64), BackupError> {
        match *self {
            Opened::Cluster { ref store, .. } => {
                let snapshot = store.snapshot().await?;
                let mark = store.get(RESTORING).await?;
                if mark.is_some_and(|item| is_restore_mark(&item)) {
                    return Err(BackupError::HalfRestored);
                }
                let token = snapshot.token;
                Ok((Store::Streamed(Box::new(snapshot)), token))
            }
            Opened::Directory(ref stopped, _, groups) => {
                let (map, index) = Protocol::salvage(stopped, groups.store)?;
                let (revision, token) = (map.revision_at(index), map.token_at(index));
                Ok((Store::Salvaged(Box::new(map), revision), token))
            }
        }
    }
}

/// The key-value store at one revision.
enum Store {
    Streamed(Box<Snapshot>),
    Salvaged(Box<Map>, u64),
}

impl Store {
    /// The number of keys with a lease that the member has left out.
    fn expiring(&self) -> u64 {
        match self {
            Store::Streamed(snapshot) => snapshot.expiring,
            Store::Salvaged(..) => 0,
        }
    }

    /// The key spaces of a stopped member.
    fn spaces(&self) -> Vec<Space> {
        match self {
            Store::Streamed(_) => Vec::new(),
            Store::Salvaged(map, _) => map.spaces(),
        }
    }

    /// Writes all items to `out`, which is the file `part`.
    async fn write(
        self,
        out: impl Write,
        part: &Path,
        report: Report<'_>,
    ) -> Result<Summary, BackupError> {
        let failed = |error| match error {
            SnapshotError::Io(source) => BackupError::io("writing", part)(source),
            error => BackupError::Transfer(error),
        };
        let written = match self {
            Store::Streamed(mut snapshot) => {
                let writer = SnapshotWriter::begin(
                    out,
                    snapshot.revision,
                    snapshot.keys,
                    snapshot.leased > 0,
                );
                let mut writer = writer.map_err(BackupError::io("writing", part))?;
                while let Some(items) = snapshot.next().await? {
                    writer.write(&items).map_err(failed)?;
                    report(writer.found(), snapshot.keys);
                }
                writer.finish()
            }
            Store::Salvaged(map, revision) => write_map(&map, revision, out),
        };
        Ok(written.map_err(failed)?.1)
    }
}

fn salvage_entries(
    stopped: &StoppedMember,
    groups: Groups,
) -> Result<impl Iterator<Item = Entry>, SalvageError> {
    let registers = stopped
        .durable::<quorate_register::Member>(groups.registers, quorate_register::member_config)?;
    let registers = quorate_register::saved_registers(registers).into_iter();
    let feed = stopped.durable::<quorate_feed::Member>(groups.feed, quorate_feed::member_config)?;
    let messages = quorate_feed::saved_messages(&feed, &Default::default()).into_iter();
    let registers = registers.map(|(key, value)| Entry::Register(key, value));
    Ok(registers.chain(messages.map(|(author, body)| Entry::Message(author, body))))
}
