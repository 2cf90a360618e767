//! Reading the data directory of a stopped member, damaged or not, when its cluster is lost.

use super::recovery::fetched;
use super::recovery::repair::{self, Own};
use super::{GroupFile, copies, identity, protocols};
use crate::protocol::{Effects, Machine};
use crate::replica::versions::survives_new_group;
use crate::replica::{Consensus, SalvageError};
use crate::{GroupId, Index, NodeId, StateMachine, Tuning, Wire};
use parking_lot::Mutex;
use quorate_machine::Repair;
use quorate_raft::{Output, Replicated};
use quorate_storage::{Disk, OpenError, Options, ReadError, RecordLog};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The data directory of a member that does not run, opened to save what it holds.
///
/// A damaged group yields everything that is left here, and in the records that a failed repair has fetched from other members.
/// [`StoppedMember::losses`] names the rest.
#[derive(Debug)]
pub struct StoppedMember {
    data: PathBuf,
    log: RecordLog,
    member: NodeId,
    founders: Vec<NodeId>,
    losses: Mutex<Vec<String>>,
}

/// The result of executing a group's log.
pub(crate) struct Replayed<S> {
    state: S,
    version: u16,
    /// The index after which the log begins.
    pub(crate) marker: Index,
    last: Index,
}

impl StoppedMember {
    /// Whether `data` can have a cluster's records, unlike the mount point of a missing volume.
    #[doc(hidden)]
    pub fn has_data(data: &Path) -> bool {
        identity::has_belonged_to_cluster(data)
    }

    /// Opens and locks the directory `data`. A damaged log is salvaged, as at a start.
    ///
    /// # Errors
    ///
    /// If there is no such directory, no member of a cluster has used it, its member runs, or its log cannot be opened.
    pub fn open(data: &Path) -> Result<Self, OpenError> {
        let unread = |source| OpenError::Io {
            action: "reading",
            path: data.to_owned(),
            source,
        };
        data.read_dir().map_err(unread)?;
        // Opening a log would create it. A member would take that log for earlier data, and found a cluster.
        if !Self::has_data(data) {
            let why = "the directory has no data of a cluster";
            return Err(unread(std::io::Error::new(
                std::io::ErrorKind::NotFound,
                why,
            )));
        }
        copies::repair(data).map_err(unread)?;
        // Only closing the log can fail this way, after the state has been read. That must not end the process.
        let options = Options {
            on_failure: Arc::new(|error| tracing::warn!(%error, "cannot close the salvaged log")),
            ..Options::default()
        };
        let (log, _) = RecordLog::open_or_salvage(data, options, Disk::real())?;
        let identity = identity::recorded_in(data);
        let member = identity.as_ref().map_or(NodeId(1), |it| it.member);
        let roster = identity.as_ref().and_then(|it| it.stage.roster());
        Ok(StoppedMember {
            data: data.to_owned(),
            log,
            member,
            founders: roster.map_or(vec![member], |it| it.founders().collect()),
            losses: Mutex::default(),
        })
    }

    /// The [name](Consensus::NAME) of the protocol that has written the records of the replicated `group`.
    ///
    /// # Errors
    ///
    /// If the file that names it cannot be read.
    pub fn protocol(&self, group: GroupId) -> Result<String, OpenError> {
        protocols::stored(&self.data, group).map_err(|source| OpenError::Io {
            action: "reading",
            path: self.data.clone(),
            source,
        })
    }

    /// The durable state of `group`. `config` makes the machine's configuration from this member and the cluster's founders.
    ///
    /// # Errors
    ///
    /// If the records cannot be read, or belong to another kind of machine.
    pub fn durable<M: Machine<Record: Wire>>(
        &self,
        group: GroupId,
        config: impl FnOnce(NodeId, Vec<NodeId>) -> M::Config,
    ) -> Result<M::Durable, ReadError> {
        let mut durable = M::Durable::default();
        if !self.log.is_damaged(group) {
            self.log.replay(group, &mut |bytes| {
                M::apply(&mut durable, &M::Record::decode(bytes)?);
                Ok(())
            })?;
            return Ok(durable);
        }
        let failed = |problem| ReadError::Damaged {
            group,
            batch: 0,
            problem,
        };
        let config = config(self.member, self.founders.clone());
        let answered = fetched::members(&self.log.damaged_dir());
        let records = match repair::merge::<M>(
            &self.log,
            (self.member, Own::All),
            group,
            &config,
            &answered,
            &[],
        ) {
            Ok(Repair::Complete(records)) => records,
            Ok(Repair::Lost { what, rest }) => {
                self.losses
                    .lock()
                    .push(format!("{what}, in group {}", group.0));
                rest
            }
            Ok(_) => {
                return Err(failed(
                    "the protocol cannot read around the damage".to_owned(),
                ));
            }
            Err(error) => return Err(failed(error.to_string())),
        };
        records
            .iter()
            .for_each(|record| M::apply(&mut durable, record));
        Ok(durable)
    }

    /// Like [`Replica::salvage`](crate::Replica::salvage), for a group on the [protocol](StoppedMember::protocol) `M`.
    ///
    /// # Errors
    ///
    /// See [`SalvageError`].
    pub fn state<M, S>(&self, group: GroupId, genesis: S) -> Result<(S, Index), SalvageError>
    where
        M: Consensus<S, Record: Wire>,
        S: StateMachine,
    {
        let (state, last, version) = self.state_with_version::<M, S>(group, genesis)?;
        match survives_new_group(&state, version) {
            true => Ok((state, last)),
            false => Err(SalvageError::MigratesAgain { group, version }),
        }
    }

    /// Like [`StoppedMember::state`], with the [version](StateMachine::version) of the state. It also returns a state that a new
    /// group would migrate a second time.
    ///
    /// # Errors
    ///
    /// See [`SalvageError`].
    pub fn state_with_version<M, S>(
        &self,
        group: GroupId,
        genesis: S,
    ) -> Result<(S, Index, u16), SalvageError>
    where
        M: Consensus<S, Record: Wire>,
        S: StateMachine,
    {
        let replayed = self.replay::<M, S>(group, genesis, drop)?;
        Ok((replayed.state, replayed.last, replayed.version))
    }

    /// Executes the log of `group`, and passes the output of each entry to `each`.
    pub(crate) fn replay<M, S>(
        &self,
        group: GroupId,
        genesis: S,
        mut each: impl FnMut(Output<S>),
    ) -> Result<Replayed<S>, SalvageError>
    where
        M: Consensus<S, Record: Wire>,
        S: StateMachine,
    {
        if !self.log.is_damaged(group) && !self.log.groups().contains(&group) {
            let data = self.data.clone();
            return Err(SalvageError::Nothing { data, group });
        }
        let config = |member, founders| Tuning::default().config(member, founders, genesis.clone());
        let durable = self.durable::<M>(group, config)?;
        let machine = M::start(
            &config(self.member, self.founders.clone()),
            &durable,
            &mut Effects::new(),
        );
        let (mut replicated, mut index) = match machine.snapshot() {
            None => (Replicated::new(genesis), Index(0)),
            Some(snapshot) => {
                let loaded = Replicated::load(&snapshot.parts);
                (
                    loaded.ok_or(SalvageError::Unreadable(group))?,
                    snapshot.at.index,
                )
            }
        };
        let marker = index;
        while let Some(payload) = machine.payload(index.next()) {
            index = index.next();
            replicated.execute(index, payload).map(&mut each);
        }
        if replicated.is_too_new() {
            return Err(SalvageError::Unreadable(group));
        }
        Ok(Replayed {
            version: replicated.version(),
            state: replicated.state,
            marker,
            last: index,
        })
    }

    /// The data that had no intact copy, in the groups that were read so far.
    pub fn losses(&self) -> Vec<String> {
        self.losses.lock().clone()
    }
}

/// For the migration of a store into `quorate-server`.
#[doc(hidden)]
impl StoppedMember {
    /// Like [`StoppedMember::protocol`], without locking or repairing the directory `data`.
    pub fn peek_protocol(data: &Path, group: GroupId) -> io::Result<String> {
        protocols::stored(data, group)
    }

    /// Durably records the protocol of `group`. Some group must already have another protocol than Raft, because the
    /// identity keeps its format.
    pub fn set_protocol(&self, group: GroupId, name: &str) -> io::Result<()> {
        protocols::store(&self.data, group, name)
    }

    /// The member's record log.
    pub fn log(&self) -> &RecordLog {
        &self.log
    }

    /// Gives the group `to` the files that the replica of `from` keeps beside its records. May be repeated.
    pub fn rename_files(&self, from: GroupId, to: GroupId) -> io::Result<()> {
        use GroupFile::{Committed, Images, Late, Promises, Version};
        for file in [Committed, Promises, Late, Images, Version] {
            let old = file.path(&self.data, from);
            if old.try_exists()? {
                quorate_process::disk::rename(&old, &file.path(&self.data, to))?;
            }
        }
        Ok(())
    }
}
