//! A backup from the store and the log of one member, after a majority is lost.

use super::notes::{self, Recorded};
use super::progress::Applier;
use super::start::bound_name;
use super::store::{Panicked, transact};
use super::versions::apply_entry;
use super::{Ordered, Store, StoreError, ahead, image};
use crate::node::StoppedMember;
use crate::replica::{Consensus, SalvageError};
use crate::{Bytes, GroupId, Index, Wire};
use quorate_process::disk;
use quorate_raft::Raft;
use quorate_replicated::versions::check_program;
use quorate_stored::{Limits, Work};
use std::path::{Path, PathBuf};

/// Makes a [backup](super::StoredReplica::backup) from one stopped member, when a majority of the disks is lost.
///
/// The member's store may lack recent commands that are in its log. So they are applied to a copy of the store, and the
/// member's own files keep their contents. Some of these commands may never have been answered, and some that were may be
/// missing, because only the lost disks had them. If several members are left, salvage each, and take the highest index.
///
/// ```no_run
/// # use quorate::{GroupId, stored::{Salvage, Store, StoreError}};
/// # fn example<S: Store>(open: fn(&std::path::Path) -> Result<S, StoreError>) -> Result<(), StoreError> {
/// let salvaged = Salvage::new("data/1", GroupId(1), "data/1/store").run(open, "backup")?;
/// println!("the backup reaches index {}", salvaged.index);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Salvage {
    /// The node's data directory.
    pub data: PathBuf,
    /// The group.
    pub group: GroupId,
    /// The directory of the member's store.
    pub store: PathBuf,
    /// The commands to leave out, because they make the store fail.
    pub reject: Vec<Index>,
}

/// The result of a [`Salvage`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Salvaged {
    /// The backup reflects the log up to this index.
    pub index: Index,
    /// The number of commands that only the log had.
    pub commands: u64,
    /// The parts of a damaged log that the backup lacks, and the damage that its [checksum](Store::checksum) has found.
    /// Show them to the operator.
    pub losses: Vec<String>,
}

impl Salvage {
    /// A salvage of `group` from the node's directory `data` and the store in the directory `store`.
    pub fn new(data: impl Into<PathBuf>, group: GroupId, store: impl Into<PathBuf>) -> Self {
        Salvage {
            data: data.into(),
            group,
            store: store.into(),
            reject: Vec::new(),
        }
    }

    /// Writes the backup of a group on Raft to the new directory `backup`. `open` opens the store in a directory, and creates
    /// it if the directory is empty. This blocks, and needs space for two copies of the store beside `backup`.
    ///
    /// # Errors
    ///
    /// If the member runs, if its log or its store cannot be read, or if `backup` exists or cannot be written.
    pub fn run<S: Store>(
        &self,
        open: impl Fn(&Path) -> Result<S, StoreError>,
        backup: impl AsRef<Path>,
    ) -> Result<Salvaged, SalvageError> {
        self.run_on::<Raft<Ordered>, S>(open, backup)
    }

    /// [`Salvage::run`] for a group on the protocol `M`.
    ///
    /// # Errors
    ///
    /// As [`Salvage::run`], and if another protocol has written the log.
    pub fn run_on<M: Consensus<Ordered, Record: Wire>, S: Store>(
        &self,
        open: impl Fn(&Path) -> Result<S, StoreError>,
        backup: impl AsRef<Path>,
    ) -> Result<Salvaged, SalvageError> {
        let (data, group) = (self.data.clone(), self.group);
        if data.is_dir() && !StoppedMember::has_data(&data) {
            return Err(SalvageError::Nothing { data, group });
        }
        let member = StoppedMember::open(&data)?;
        let (stored, expected) = (member.protocol(group)?, bound_name(M::NAME));
        if stored != expected {
            return Err(SalvageError::NoStore {
                data,
                group,
                expected,
            });
        }
        let mut outputs = Vec::new();
        let replayed = member.replay::<M, _>(group, Ordered::default(), |it| outputs.push(it));
        let marker = replayed?.marker;

        let backup: PathBuf = backup.as_ref().components().collect();
        let scratch = backup.with_added_extension("scratch");
        let mut salvaged = Salvaged {
            index: Index(0),
            commands: 0,
            losses: member.losses(),
        };
        let written = image::back_up(&backup, |files| {
            let (mut store, recorded) = self.copy_store(&open, &scratch)?;
            check_program(S::version(), recorded.version)?;
            if recorded.notes.applied() < marker {
                return Err(format!(
                    "it lacks commands up to entry {}, which are no longer in the log",
                    marker.0
                )
                .into());
            }
            let mut applier = Applier::new(Limits::default(), Some(recorded.notes));
            for output in &outputs {
                if let Some(index) = applier.contradiction(output) {
                    return Err(ahead::fault(index).into());
                }
                applier.observe(output);
            }
            salvaged.commands =
                self.apply(&mut store, recorded.owner, recorded.version, &mut applier)?;
            salvaged.index = applier.notes().map(|it| it.applied()).unwrap_or_default();
            let checked = store
                .checksum()
                .and_then(|it| it.map(|checksum| checksum()).transpose());
            (salvaged.losses).extend(
                checked
                    .err()
                    .map(|error| format!("the backup has no checksum: {error}")),
            );
            S::export(&store.reader()?, files)
        });
        let removed = image::remove(&scratch).map_err(StoreError::from);
        written.and(removed).map_err(SalvageError::Store)?;
        Ok(salvaged)
    }

    /// Returns a copy of the member's store below `scratch`, with its notes.
    fn copy_store<S: Store>(
        &self,
        open: impl Fn(&Path) -> Result<S, StoreError>,
        scratch: &Path,
    ) -> Result<(S, Recorded), StoreError> {
        let (exported, dir) = (scratch.join("image"), scratch.join("store"));
        image::remove(scratch)?;
        disk::create_private_dir(&exported)?;
        disk::create_private_dir(&dir)?;
        if !self.store.is_dir() {
            return Err(format!("there is no directory {}", self.store.display()).into());
        }
        let mut original = open(&self.store)?;
        S::export(&original.reader()?, &exported)?;
        let mut store = open(&dir)?;
        store.import(&exported)?;
        image::remove(&exported)?;
        match notes::read(&mut store)? {
            Some(recorded) if recorded.owner.group == self.group => Ok((store, recorded)),
            Some(other) => Err(format!("it belongs to {}", other.owner).into()),
            None => Err(format!("{} has no data of the group", self.store.display()).into()),
        }
    }

    /// Applies the commands that `applier` has queued to a store of `version`, and returns their number.
    fn apply<S: Store>(
        &self,
        store: &mut S,
        owner: notes::Owner,
        mut version: u16,
        applier: &mut Applier,
    ) -> Result<u64, StoreError> {
        let mut count = 0;
        while let Some(Work::Apply(batch)) = applier.work() {
            let update = transact(store, |apply| {
                let (mut responses, before) = (Vec::new(), version);
                for committed in &batch.commands {
                    let Index(at) = committed.index;
                    if self.reject.contains(&committed.index) {
                        responses.push(Bytes::new());
                        continue;
                    }
                    // The error of a panic names the command too.
                    let applied = Panicked::catch(|| {
                        apply_entry::<S>(apply, committed.index, &committed.command, &mut version)
                    });
                    let applied = applied.unwrap_or_else(|panic| Err(panic.into()));
                    responses
                        .push(applied.map_err(|error| format!("{error} (command at index {at})"))?);
                }
                let update = applier.update(&batch, responses).ok_or("it has no notes")?;
                let mut changes = notes::changes(owner, &update);
                changes.extend((version != before).then(|| notes::version(version)));
                Ok((changes, update))
            })?;
            let applied = batch
                .commands
                .iter()
                .filter(|it| !self.reject.contains(&it.index));
            count += applied.count() as u64;
            applier.applied(update);
        }
        Ok(count)
    }
}
