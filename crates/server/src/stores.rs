//! Hosting a program's state on disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use quorate::GroupId;
use quorate::protocol::driver::DrivenMachine;
use quorate::protocol::raft::Raft;
use quorate::replica::Consensus;
use quorate::stored::{
    Damaged, Ordered, Salvage, Store, StoreError, StoreOptions, StoreStartError, StoredReplica,
};
use quorate_process::disk;
use tokio::time::sleep;

use crate::data::{AddedStore, image};
use crate::{Config, Error, Server, Service};

/// The directory of a group's own files, in the data directory. The node deletes it with the group.
fn group_dir(config: &Config, group: GroupId) -> PathBuf {
    config.node.data.join(format!("group-{}", group.0))
}

pub(crate) fn store_dir(config: &Config, group: GroupId) -> PathBuf {
    group_dir(config, group).join("store")
}

/// The damaged copies of one store that are kept.
const DAMAGED_MAX: usize = 3;

impl Config {
    /// Prepares the [salvage](Salvage) of the store that [`Server::replicate_stored`] has kept for `group` on this member.
    pub fn salvage(&self, group: GroupId) -> Salvage {
        Salvage::new(&self.node.data, group, store_dir(self, group))
    }
}

impl Server {
    /// Replicates a [`Store`] by Raft: a state on disk, in a database of your choice. `open` opens the store in a directory
    /// below the member's data directory, and creates it if that is empty.
    ///
    /// Every member must make the same call. The store is part of the member's status, readiness, metrics, membership changes
    /// and backups, under `name`. The member stops if the store fails. If `open` returns [`Damaged`], the directory is moved
    /// aside, and an image from another member replaces it.
    ///
    /// The configuration's `[raft]` replaces the tuning and the read mode in `options`. [`StoreOptions::backup`] may also name
    /// a file of `quorate backup save`.
    ///
    /// # Errors
    ///
    /// If the group or the name is reserved or in use, or the store, the group's records or the backup cannot be read.
    pub fn replicate_stored<S: Store>(
        &mut self,
        group: GroupId,
        name: &str,
        options: StoreOptions,
        open: impl Fn(&Path) -> Result<S, StoreError>,
    ) -> Result<StoredReplica<S>, Error> {
        self.replicate_stored_on::<Raft<Ordered>, S>(group, name, options, open)
    }

    /// Like [`Server::replicate_stored`], on the consensus protocol `M`; see [`Server::replicate_on`].
    ///
    /// # Errors
    ///
    /// As [`Server::replicate_stored`].
    pub fn replicate_stored_on<M: Consensus<Ordered> + DrivenMachine, S: Store>(
        &mut self,
        group: GroupId,
        name: &str,
        mut options: StoreOptions,
        open: impl Fn(&Path) -> Result<S, StoreError>,
    ) -> Result<StoredReplica<S>, Error> {
        self.check_group(group)?;
        if self.data.find(name).is_some() {
            return Err(Error::Config(format!("two kinds of data are named {name}")));
        }
        let failed = |source| Error::Service {
            name: name.to_owned(),
            source,
        };
        let dir = group_dir(&self.config, group);
        image::remove_leftovers(&dir).map_err(|error| failed(error.into()))?;
        let mut store = open_or_replace(&store_dir(&self.config, group), open).map_err(failed)?;
        if let Some(file) = options.backup.take_if(|path| path.is_file()) {
            options.from_backup = true;
            if store.notes().is_ok_and(|notes| notes.is_empty()) {
                options.backup = Some(image::unpack(&file, name, &dir).map_err(failed)?);
            }
        }
        (options.tuning, options.reads) = (self.config.raft.clone(), self.config.reads);
        let started = StoredReplica::start_on::<M>(self.node(), group, options, store);
        let replica = started.map_err(|error| match error {
            StoreStartError::Consensus(error) => Error::replica(name)(error),
            error => failed(error.into()),
        });
        let replica = replica.map_err(Error::or_repair(self.node()))?;
        image::remove_leftovers(&dir).map_err(|error| failed(error.into()))?;

        let has_caught_up = Arc::<AtomicBool>::default();
        let data = AddedStore::new(replica.clone(), dir, has_caught_up.clone());
        let (probed, measured, watched) = (replica.clone(), replica.clone(), replica.clone());
        let service = Service {
            lag: Some(Box::new(move || measured.log().lag())),
            ..Service::new(name)
        };
        let service = service.findings(move || probed.findings()).data(name, data);
        self.add(service.stops_with(async move {
            tokio::select! {
                () = watched.stopped() => {}
                () = catch_up(&watched, &has_caught_up) => watched.stopped().await,
            }
        }));
        Ok(replica)
    }
}

/// Opens the store in `dir`. A damaged one is kept beside it, because it may be the last copy.
fn open_or_replace<S>(
    dir: &Path,
    open: impl Fn(&Path) -> Result<S, StoreError>,
) -> Result<S, StoreError> {
    disk::create_private_dir(dir)?;
    match open(dir) {
        Err(error) if Damaged::is_cause_of(&error) => {
            let names = (1..).map(|number| dir.with_extension(format!("damaged-{number}")));
            let aside = names.take(DAMAGED_MAX).find(|it| !it.exists());
            let aside = aside.ok_or_else(|| {
                io::Error::other(format!(
                    "{error}. Delete the earlier damaged copies beside {}",
                    dir.display()
                ))
            })?;
            tracing::error!(
                "{error}. It is moved to {}; delete that once the member is ready",
                aside.display()
            );
            fs::rename(dir, &aside)?;
            disk::create_private_dir(dir)?;
            open(dir)
        }
        opened => opened,
    }
}

async fn catch_up<S: Store>(replica: &StoredReplica<S>, has_caught_up: &AtomicBool) {
    while replica.ready(Duration::from_secs(60)).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    has_caught_up.store(true, Ordering::Relaxed);
}
