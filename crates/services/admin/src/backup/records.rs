//! Saving and restoring the data that members export as records, such as a program's own state machine.
//!
//! The members' status lists that data. The records of an export turn any state into the exported one, so a restore
//! imports them in order, and then compares a new export with the file. The records of a store are parts of an image,
//! which the members read from the file themselves.
//!
//! A state machine may have another version in the file than in the cluster. So a member first migrates the file's records, and
//! the result takes their place.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use quorate::protocol::replicated::versions::FIRST;
use quorate_client::{Backup, Channel, ClientError, Members, describe, silence};
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use super::file::{self, Entry, FileReader};
use super::mark::{Import, Mark};
use super::restore::entries;
use super::{BackupError, Conflict, survey};
use crate::proto::records_client::RecordsClient;
use crate::proto::{
    ExportRequest, ExportResponse, ImportRequest, MESSAGE_BYTES_MAX, MigrateRequest,
    PauseJobsRequest,
};
use crate::{Cluster, Survey};

/// The members that have one kind of data.
struct Owners {
    name: String,
    members: Members<RecordsClient<Channel>>,
    timeout: Duration,
}

impl Owners {
    /// The owners of each kind of data that is saved in the way `backup`, by its name.
    fn of(
        backup: Backup,
        survey: &Survey,
        cluster: &Cluster,
        timeout: Duration,
    ) -> Result<BTreeMap<String, Owners>, ClientError> {
        let stub =
            |channel| RecordsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let owners = |(name, addresses): (&str, Vec<&str>)| {
            let owners = Owners {
                name: name.to_owned(),
                members: Members::with_credentials(addresses, cluster.credentials(), stub)?,
                timeout,
            };
            Ok((name.to_owned(), owners))
        };
        survey.data_with(backup).into_iter().map(owners).collect()
    }

    fn failed(&self, source: impl Into<ClientError>) -> BackupError {
        let (name, source) = (self.name.clone(), source.into());
        BackupError::Records { name, source }
    }

    /// Passes each record of the current state to `take`.
    async fn export(
        &self,
        take: impl FnMut(ExportResponse) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let ask = |mut stub: RecordsClient<_>| {
            let name = self.name.clone();
            async move { stub.export(ExportRequest { name }).await }
        };
        let asked = self
            .members
            .call(Instant::now() + self.timeout, self.timeout / 2, ask);
        let responses = asked.await.map_err(|failed| self.failed(failed))?;
        self.receive(responses, take).await
    }

    /// Has a member migrate the records in the file `path` as `header` says, and passes each record of the result to `take`.
    async fn migrate(
        &self,
        path: &Path,
        header: MigrateRequest,
        take: impl FnMut(ExportResponse) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let ask = |mut stub: RecordsClient<_>| {
            let requests = MigrateRequests {
                header: Some(header.clone()),
                name: self.name.clone(),
                file: file::open(path).ok(),
            };
            async move { stub.migrate(stream::iter(requests)).await }
        };
        let asked = self
            .members
            .call(Instant::now() + self.timeout, self.timeout / 2, ask);
        let responses = asked.await.map_err(|failed| self.failed(failed))?;
        self.receive(responses, take).await
    }

    async fn receive(
        &self,
        mut responses: Streaming<ExportResponse>,
        mut take: impl FnMut(ExportResponse) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let ended = |why| self.failed(ClientError::Ended(why));
        loop {
            let response = timeout(self.timeout, responses.message()).await;
            let response = response.map_err(|_| ended(silence(self.timeout)))?;
            match response.map_err(|status| ended(describe(&status)))? {
                Some(response) if response.is_keep_alive => {}
                Some(response) => take(response)?,
                None => return Ok(()),
            }
        }
    }

    /// Errors are ignored, because the end of a restore notices a job's writes.
    async fn pause_jobs(&self) {
        let ask =
            |mut stub: RecordsClient<_>| async move { stub.pause_jobs(PauseJobsRequest {}).await };
        self.members.each(self.timeout / 2, ask).await;
    }

    fn request(&self, record: &Bytes) -> ImportRequest {
        let (name, record) = (self.name.clone(), record.clone());
        ImportRequest { name, record }
    }

    async fn check(&self, record: &Bytes) -> Result<(), ClientError> {
        let ask = |mut stub: RecordsClient<_>| {
            let request = self.request(record);
            async move { stub.check(request).await }
        };
        let asked = self
            .members
            .call(Instant::now() + self.timeout, self.timeout / 2, ask);
        Ok(asked.await.map(drop)?)
    }

    async fn import(&self, record: &Bytes) -> Result<(), ClientError> {
        let ask = |mut stub: RecordsClient<_>| {
            let request = self.request(record);
            async move { stub.import(request).await }
        };
        let asked = self
            .members
            .call_at_most_once(Instant::now() + self.timeout, ask);
        asked.await.map(drop).map_err(|failed| failed.of_write())
    }
}

/// The version of the state that has this record, if the member reports it.
fn version_of(response: &ExportResponse) -> Option<u16> {
    u16::try_from(response.version).ok().filter(|it| *it > 0)
}

/// The requests of one migration. They end early if the file cannot be read, which the member notices by their number.
struct MigrateRequests {
    header: Option<MigrateRequest>,
    name: String,
    file: Option<FileReader>,
}

impl Iterator for MigrateRequests {
    type Item = MigrateRequest;

    fn next(&mut self) -> Option<MigrateRequest> {
        if let Some(header) = self.header.take() {
            return Some(header);
        }
        loop {
            if let Entry::Record(name, record) = self.file.as_mut()?.next_entry().ok()??
                && name == self.name
            {
                return Some(MigrateRequest {
                    record,
                    ..MigrateRequest::default()
                });
            }
        }
    }
}

/// Passes the records of all such data of the cluster to `write`, and returns the number of its kinds.
pub(super) async fn save(
    survey: &Survey,
    cluster: &Cluster,
    timeout: Duration,
    mut write: impl FnMut(Entry) -> Result<(), BackupError>,
) -> Result<u64, BackupError> {
    let machines = Owners::of(Backup::Records, survey, cluster, timeout)?;
    let stores = Owners::of(Backup::Image, survey, cluster, timeout)?;
    for (name, owners) in machines.iter().chain(&stores) {
        let mut is_first = true;
        let take = |response: ExportResponse| {
            if let Some(version) = version_of(&response).filter(|_| is_first) {
                write(Entry::Version(version))?;
            }
            is_first = false;
            // A member sends empty records while it exports its store.
            match response.record.is_empty() && stores.contains_key(name) {
                true => Ok(()),
                false => write(Entry::Record(name.clone(), response.record)),
            }
        };
        owners.export(take).await?;
    }
    Ok((machines.len() + stores.len()) as u64)
}

/// The records of the data `name` in the backup file `path`.
///
/// # Errors
///
/// If the file cannot be read, or is damaged.
#[doc(hidden)]
pub fn records_of(
    path: &Path,
    name: &str,
) -> Result<impl Iterator<Item = Result<Bytes, BackupError>>, BackupError> {
    Ok(entries(path)?.filter_map(move |entry| match entry {
        Ok(Entry::Record(of, record)) if of == name => Some(Ok(record)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    }))
}

/// One kind of data in the file or in the cluster.
#[derive(Default)]
struct Hashed {
    /// The hashes of the records, which themselves need not fit into this machine's memory.
    hashes: Vec<u64>,
    version: Option<u16>,
    /// Whether this is the state of a new cluster.
    is_initial: bool,
    /// Unlike the hashes, this is the same in each run of a restore. Only the file's data has it.
    checksum: crc32fast::Hasher,
}

/// One kind of data of the file that the cluster has too.
struct Planned {
    owners: Owners,
    /// See [`Import::checksum`].
    checksum: u32,
    /// The state that the cluster must get.
    target: Hashed,
    /// The last records of the target, from the first one that the migration has changed. The file has the others.
    migrated: Vec<Bytes>,
    /// The number of records whose effect the cluster already has.
    done: usize,
}

/// The restore of the records of one file.
pub(super) struct SavedRecords<'r> {
    path: &'r Path,
    hasher: RandomState,
    planned: Vec<Planned>,
    /// The file's data that this cluster cannot have.
    pub(super) skipped: Vec<Conflict>,
    /// See [`Restored::assumed_versions`](super::Restored::assumed_versions).
    pub(super) assumed_versions: Vec<(String, u16)>,
}

impl<'r> SavedRecords<'r> {
    /// Compares the file with the cluster, and changes nothing. Unless `replace` is set, a conflict is an error. `named` has the
    /// versions that the operator has named.
    pub(super) async fn plan(
        cluster: &Cluster,
        timeout: Duration,
        path: &'r Path,
        replace: bool,
        named: &BTreeMap<String, u16>,
        mark: &Mark<'_>,
    ) -> Result<Self, BackupError> {
        let mut saved = SavedRecords {
            path,
            hasher: RandomState::new(),
            planned: Vec::new(),
            skipped: Vec::new(),
            assumed_versions: Vec::new(),
        };
        let in_file = saved.read(named)?;
        if in_file.is_empty() {
            return Ok(saved);
        }
        let survey = survey(cluster, timeout).await?;
        let mut in_cluster = Owners::of(Backup::Records, &survey, cluster, timeout)?;
        let stores = Owners::of(Backup::Image, &survey, cluster, timeout)?;
        for (name, data) in in_file {
            if let Some(owners) = stores.get(&name) {
                let first = records_of(path, &name)?.next().transpose()?;
                match owners.check(&first.unwrap_or_default()).await {
                    Err(ClientError::Invalid(_)) if replace => {
                        saved.skipped.push(Conflict::Store(name))
                    }
                    Err(ClientError::Invalid(_)) => {
                        return Err(BackupError::Differs(Conflict::Store(name)));
                    }
                    checked => checked.map_err(|error| owners.failed(error))?,
                }
                continue;
            }
            let Some(owners) = in_cluster.remove(&name) else {
                match replace {
                    true => saved.skipped.push(Conflict::UnknownData(name)),
                    false => return Err(BackupError::Differs(Conflict::UnknownData(name))),
                }
                continue;
            };
            let checksum = data.checksum.clone().finalize();
            let is_half_restored = mark.was_interrupted_in(&Import {
                name: &name,
                checksum,
            });
            let current = saved.current(&owners).await?;
            let (target, migrated) = match current.version {
                Some(in_effect) => saved.migrate(&owners, &data, in_effect).await?,
                None if named.contains_key(&name) => {
                    return Err(BackupError::NamedVersion(
                        name,
                        "the members report no version of it",
                    ));
                }
                None => {
                    for record in records_of(path, &name)? {
                        let checked = owners.check(&record?).await;
                        checked.map_err(|error| owners.failed(error))?;
                    }
                    (
                        Hashed {
                            version: None,
                            ..data
                        },
                        Vec::new(),
                    )
                }
            };
            // An import continues after a prefix of the records. Otherwise it begins again, which discards the present state.
            let done = match target.hashes.starts_with(&current.hashes) {
                true => current.hashes.len(),
                false if current.is_initial || is_half_restored || replace => 0,
                false => return Err(BackupError::Differs(Conflict::Data(name))),
            };
            saved.planned.push(Planned {
                owners,
                checksum,
                target,
                migrated,
                done,
            });
        }
        Ok(saved)
    }

    /// Each kind of data in the file, with its recorded or `named` version.
    fn read(&self, named: &BTreeMap<String, u16>) -> Result<BTreeMap<String, Hashed>, BackupError> {
        let (mut in_file, mut version) = (BTreeMap::<String, Hashed>::new(), None);
        for entry in entries(self.path)? {
            match entry? {
                Entry::Version(next) => version = Some(next),
                Entry::Record(name, record) => {
                    let data = in_file.entry(name).or_default();
                    data.version = version.take().or(data.version);
                    data.checksum.update(&(record.len() as u64).to_le_bytes());
                    data.checksum.update(&record);
                    data.hashes.push(self.hasher.hash_one(record));
                }
                _ => {}
            }
        }
        for (name, version) in named {
            let unusable = |why| BackupError::NamedVersion(name.clone(), why);
            let data = in_file.get_mut(name);
            let data = data.ok_or_else(|| unusable("the file has no data of that name"))?;
            if *data.version.get_or_insert(*version) != *version {
                return Err(unusable("the file records another one"));
            }
        }
        Ok(in_file)
    }

    /// Returns the state that the `saved` one has in the version `in_effect`, and its [migrated](Planned::migrated) records.
    async fn migrate(
        &mut self,
        owners: &Owners,
        saved: &Hashed,
        in_effect: u16,
    ) -> Result<(Hashed, Vec<Bytes>), BackupError> {
        let (name, from) = (owners.name.clone(), saved.version.unwrap_or(in_effect));
        if from > in_effect {
            return Err(BackupError::LaterVersion {
                name,
                saved: from,
                in_effect,
            });
        }
        let header = MigrateRequest {
            name: name.clone(),
            from_version: from.into(),
            to_version: in_effect.into(),
            count: saved.hashes.len() as u64,
            record: Bytes::new(),
        };
        let (mut target, mut migrated) = (Hashed::default(), Vec::new());
        let take = |response: ExportResponse| {
            let hash = self.hasher.hash_one(&response.record);
            target.version = version_of(&response);
            if !migrated.is_empty() || saved.hashes.get(target.hashes.len()) != Some(&hash) {
                migrated.push(response.record);
            }
            target.hashes.push(hash);
            Ok(())
        };
        owners.migrate(self.path, header, take).await?;
        match saved.version {
            None if target.hashes != saved.hashes => return Err(BackupError::UnknownVersion(name)),
            None if in_effect > FIRST => self.assumed_versions.push((name, in_effect)),
            _ => {}
        }
        Ok((target, migrated))
    }

    /// Imports the missing records, and checks that the cluster then has the file's state.
    pub(super) async fn restore(&self, mark: &Mark<'_>) -> Result<(), BackupError> {
        for Planned {
            owners,
            checksum,
            target,
            migrated,
            done,
        } in &self.planned
        {
            owners.pause_jobs().await;
            // Complete data must not take the mark from data whose import was interrupted.
            let is_incomplete = *done < target.hashes.len();
            if is_incomplete {
                let (name, checksum) = (&owners.name, *checksum);
                mark.begin_import(&Import { name, checksum }).await?;
            }
            let unchanged = target.hashes.len() - migrated.len();
            for record in records_of(self.path, &owners.name)?
                .take(unchanged)
                .skip(*done)
            {
                let imported = owners.import(&record?).await;
                imported.map_err(BackupError::Incomplete)?;
            }
            for record in &migrated[done.saturating_sub(unchanged)..] {
                let imported = owners.import(record).await;
                imported.map_err(BackupError::Incomplete)?;
            }
            if is_incomplete {
                mark.end_import().await?;
            }
            let current = self.current(owners).await.map_err(|error| match error {
                BackupError::Records { source, .. } => BackupError::Incomplete(source),
                error => error,
            })?;
            if (current.version.zip(target.version)).is_some_and(|(now, planned)| now != planned) {
                return Err(BackupError::VersionChanged(owners.name.clone()));
            }
            if current.hashes != target.hashes {
                let conflict = Conflict::Data(owners.name.clone());
                return Err(BackupError::WrittenMeanwhile(conflict));
            }
        }
        Ok(())
    }

    /// The cluster's present state.
    async fn current(&self, owners: &Owners) -> Result<Hashed, BackupError> {
        let mut current = Hashed::default();
        let exported = owners.export(|response| {
            (current.version, current.is_initial) = (version_of(&response), response.is_initial);
            current.hashes.push(self.hasher.hash_one(response.record));
            Ok(())
        });
        exported.await?;
        Ok(current)
    }
}
