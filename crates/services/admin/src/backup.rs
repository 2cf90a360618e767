//! Backups of all replicated services: the key-value store with its key spaces, the registers, the feed's retained
//! messages, and the data that a program has added and exports as records.
//!
//! [`save`] writes a file from a running cluster or from a stopped member's directory, [`inspect`] verifies one, and
//! [`Restore`] writes one into a running cluster. They also handle the files of [`quorate_kv::backup`], which have only
//! the key-value store.
//!
//! Each service is saved in a consistent state, one after the other. No order is defined between services.
//!
//! # Saving
//!
//! `save` first collects the AP writes of all members. A key with a lease is saved with the latest time at which it can expire.
//! Locks are not saved. Any other acknowledged data that the file lacks is an [`Omission`], and makes [`save`] fail.
//!
//! A symbolic link stays, and the file that it leads to is replaced. A named pipe, a device or standard output is written
//! directly, so after a failure its reader has a truncated backup, which is refused later. A terminal is refused. A file of
//! the store alone does not replace a backup of all services.
//!
//! # Restoring
//!
//! A restore reads its backup several times, so it needs a regular file. It writes nothing if the cluster has data that
//! differs from the file, unless it is asked to replace that:
//!
//! | data | a restore that replaces |
//! |---|---|
//! | keys | deletes or overwrites them |
//! | registers and the feed | leaves those that differ as they are, and names them |
//! | a key space that differs, or an AP space while a member cannot be reached | removes the space first, an AP space with its keys |
//! | a program's state machine | overwrites it, or names and skips it if the members do not run it |
//!
//! Keys that had a lease get a new one for their remaining time, and are skipped if none remains.
//!
//! The file has the version of each state machine. A member rebuilds that state on a copy and migrates it to the version in
//! effect, before anything is written. The records that this changes are kept in this machine's memory.
//!
//! A state machine that is not in the file stays as it is. An ordered space that the cluster cannot have, such as one whose
//! quorum exceeds its members, is named and not defined, but its keys are restored.
//!
//! The feed's messages keep their authors, bodies and order. They are published again, so they get new senders and sequence
//! numbers. Messages that only an absent member has are added to the feed when that member returns.

mod file;
mod keys;
mod mark;
mod omissions;
mod records;
mod restore;
mod save;
mod spaces;
mod target;

pub use file::inspect;
pub use omissions::Omission;
pub use records::records_of;
pub use restore::{Restore, Restored};
pub use save::{Groups, Source, save, save_what_is_left};
pub use target::is_standard_output;

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use quorate::replica::SalvageError;
use quorate_kv::ClientError;
use quorate_kv::backup::{SnapshotError, Summary};
use quorate_process::deadline::Deadline;

use crate::printable;

/// The services that a backup file covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// All replicated services.
    All,
    /// Only the key-value store, in the format of [`quorate_kv::backup`].
    KeyValueStore,
}

const LEASED: &str = "locks and keys with a time to live or a lease";
const ADDED: &str = "state machines that a program has added";

impl Scope {
    /// Descriptions of the data that a file of this scope may lack. [`Contents::left_out`] is more exact.
    pub fn left_out(self) -> &'static [&'static str] {
        const LEFT_OUT: [&str; 5] = [
            "registers",
            "the feed",
            "the stores for transactions",
            LEASED,
            ADDED,
        ];
        match self {
            Scope::All => &LEFT_OUT[2..],
            Scope::KeyValueStore => &LEFT_OUT,
        }
    }
}

/// A summary of a backup file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// The services that the file covers.
    pub scope: Scope,
    /// The part of the file that has the key-value store.
    pub store: Summary,
    /// The number of registers.
    pub registers: u64,
    /// The number of the feed's messages.
    pub messages: u64,
    /// An upper bound on the fencing tokens that the cluster had issued; 0 if the file does not record it.
    pub token: u64,
    /// The number of key spaces.
    pub spaces: u64,
    /// The number of values in available key spaces; a key with siblings has several.
    pub available_values: u64,
    /// The number of members whose latest writes in available key spaces may be missing, because the backup did not reach them.
    pub unreached: u64,
    /// The number of keys with a time to live or a lease that release 0.9 or earlier has left out; `None` if the file does not
    /// record it.
    pub expiring: Option<u64>,
    /// The number of state machines and other kinds of data that a program has added, and that the file has.
    pub added: u64,
}

impl Contents {
    /// Like [`Scope::left_out`], with the number of the keys that are missing.
    pub fn left_out(&self) -> Vec<String> {
        let counted = |what: &&str| match self.expiring {
            _ if *what == ADDED && self.added > 0 => format!("other {ADDED}, if there were any"),
            _ if *what != LEASED => (*what).to_owned(),
            None => format!("{LEASED}, unless release 0.10 or later has saved those keys"),
            Some(0) => "locks".to_owned(),
            Some(1) => "locks, and 1 key with a time to live or a lease".to_owned(),
            Some(keys) => format!("locks, and {keys} keys with a time to live or a lease"),
        };
        self.scope.left_out().iter().map(counted).collect()
    }
}

/// Receives the number of keys that are done and their total, while the key-value store is saved or restored.
pub type Report<'r> = &'r (dyn Fn(u64, u64) + Sync);

/// Data of a cluster that differs from a backup file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Conflict {
    /// This key has another value, or is not in the file.
    #[error("the store differs from the file at the key {}", printable(.0))]
    Key(Bytes),
    /// This register is decided with another value.
    #[error("the register {} has another value than in the file, and cannot be changed", printable(.0))]
    Register(Bytes),
    /// The feed has messages that are not those of the file.
    #[error("the feed has other messages than the file, and they cannot be deleted")]
    Feed,
    /// The key space with this prefix has other settings, or is not in the file.
    #[error("the key space {} differs from the file", printable(.0))]
    Space(Bytes),
    /// The cluster cannot have the file's key space with this prefix, for this reason.
    #[error("the definition of the key space {}: {}", printable(.0), .1)]
    ImpossibleSpace(Bytes, String),
    /// These members may have writes in the available key space with this prefix, and did not send them.
    #[error("members that were not reached may have other writes in the key space {}: {}", printable(.0), list(.1))]
    Unreached(Bytes, Vec<u32>),
    /// The added state machine or other data of this name is neither empty nor a part of the file's.
    #[error("{} differs from the file", printable(.0.as_bytes()))]
    Data(String),
    /// No member that answers can import the file's data of this name.
    #[error("the file has {}, and the members' program does not restore data of that name", printable(.0.as_bytes()))]
    UnknownData(String),
    /// The store of this name has not begun with the file's image of it.
    #[error(
        "the store {} has not begun with this file, and a running cluster cannot import it: start all members \
         with the file and with new data directories", printable(.0.as_bytes())
    )]
    Store(String),
}

fn describe(omissions: &[Omission]) -> String {
    Vec::from_iter(omissions.iter().map(Omission::to_string)).join("; ")
}

fn list(members: &[u32]) -> String {
    let ids = members.iter().map(|id| format!("member {id}"));
    ids.collect::<Vec<_>>().join(", ")
}

/// Why a backup was not saved, read or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// An operation on a file failed.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// The operation, such as "reading".
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is not an intact backup that this release can read.
    #[error("{}: {source}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The defect.
        source: SnapshotError,
    },
    /// The path to save to is a directory.
    #[error("{} is a directory: name a file", .0.display())]
    IsDirectory(PathBuf),
    /// The path to save to is a terminal.
    #[error("a backup is not written to a terminal: name a file, or redirect standard output")]
    IsTerminal,
    /// The file to restore is a pipe or standard input.
    #[error("{} is not a regular file, and a restore reads its backup several times: copy it to a file first", .0.display())]
    NotRegular(PathBuf),
    /// The cluster is not saved, because it has only a part of an earlier backup.
    #[error("nothing is saved, because {}", quorate_kv::backup::HALF_RESTORED)]
    HalfRestored,
    /// The file would lack acknowledged data; [`save_what_is_left`] accepts that.
    #[error("nothing is saved, because the file would lack {}", describe(.0))]
    Omissions(Vec<Omission>),
    /// A backup of the key-value store alone would replace this backup of all services.
    #[error("{} is a backup of all services, whose registers and feed would be lost: name another file", .0.display())]
    WouldNarrow(PathBuf),
    /// The stopped member's directory cannot be read.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// A request failed before anything was changed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A request for data that a program has added failed before anything was changed.
    #[error("{}: {source}", printable(name.as_bytes()))]
    Records {
        /// The name of the data.
        name: String,
        /// The failure.
        source: ClientError,
    },
    /// The cluster has no working majority; see [`Survey::verdict`](crate::Survey::verdict).
    #[error("{0}")]
    Unavailable(String),
    /// The member did not send a complete snapshot.
    #[error("the member's snapshot is incomplete, save again: {0}")]
    Transfer(SnapshotError),
    /// The cluster has other data than the file. Nothing was written.
    #[error("nothing is restored: {0}")]
    Differs(Conflict),
    /// The file has a state of a later version than the one in effect. Nothing was written.
    #[error(
        "nothing is restored: the file has version {saved} of {}, but version {in_effect} is in effect: upgrade all members first",
        printable(name.as_bytes())
    )]
    #[non_exhaustive]
    LaterVersion {
        /// The name of the data.
        name: String,
        /// The version in the file.
        saved: u16,
        /// The version in the cluster.
        in_effect: u16,
    },
    /// The file does not record the version of this data, whose records are not those of the version in effect. Nothing was
    /// written; see [`Restore::saved_version`].
    #[error(
        "nothing is restored: the file does not record the version of {name}, and does not fit the version in effect: name \
         its version with --saved-version {name}=VERSION", name = printable(.0.as_bytes())
    )]
    UnknownVersion(String),
    /// The version that was [named](Restore::saved_version) for this data cannot be used, for this reason. Nothing was written.
    #[error("nothing is restored: the version that is named for {} cannot be used, because {}", printable(.0.as_bytes()), .1)]
    NamedVersion(String, &'static str),
    /// The members have changed to another version of this data during the restore.
    #[error(
        "the restore is not complete, because the version of {} has changed meanwhile: restore with --replace",
        printable(.0.as_bytes())
    )]
    VersionChanged(String),
    /// Another client has written during the restore.
    #[error(
        "the restore is not complete, because another client has written meanwhile: {0}; stop the clients, and \
         restore with --replace"
    )]
    WrittenMeanwhile(Conflict),
    /// A write failed. Repeating the restore continues it.
    #[error("the restore is not complete, run it again to continue: {0}")]
    Incomplete(ClientError),
    /// The member at this address has not received all values of the available key spaces. Repeating the restore
    /// continues it.
    #[error(
        "the restore is not complete, run it again to continue: the member at {0} lacks values of AP key spaces"
    )]
    NotReplicated(String),
}

impl BackupError {
    fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| BackupError::Io {
            action,
            path: path.into(),
            source,
        }
    }
}

/// Waits until the cluster is founded and a majority answers, and returns its status.
async fn survey(
    cluster: &crate::Cluster,
    timeout: std::time::Duration,
) -> Result<crate::Survey, BackupError> {
    fn problem(survey: &crate::Survey) -> Option<String> {
        survey.not_founded().or(survey.too_few("majority"))
    }
    let deadline = Deadline::after(timeout);
    // A hung member must leave time for the other steps.
    let first = crate::Survey::take_by(cluster, Deadline::after(timeout / 2)).await?;
    let is_enough = |survey: &crate::Survey| problem(survey).is_none();
    let survey = first.repeat_until(cluster, deadline, &is_enough).await?;
    match problem(&survey) {
        Some(why) => Err(BackupError::Unavailable(survey.with_silent(why))),
        None => Ok(survey),
    }
}

/// Connects to all members that answer, not only to the endpoints.
fn connect(
    survey: &crate::Survey,
    cluster: &crate::Cluster,
    timeout: std::time::Duration,
) -> Result<(quorate_register::Client, quorate_feed::Client), BackupError> {
    let answering = survey.members.iter().filter(|seen| seen.answer.is_ok());
    let addresses = answering.map(|seen| &seen.address);
    let options = quorate_client::ClientOptions {
        timeout,
        ..Default::default()
    };
    let credentials = || cluster.credentials();
    Ok((
        quorate_register::Client::with_credentials(addresses.clone(), options, credentials())?,
        quorate_feed::Client::with_credentials(addresses, options, credentials())?,
    ))
}
