//! The reasons why a member does not start, or stops by itself.

use std::fmt::Display;
use std::io;

use quorate::GroupId;
use quorate::node::{DataLoss, FoundingError, NodeError, RepairError, RestoreError};
use quorate::protocol::storage::OpenError;
use quorate::replica::{ConsensusError, StartError};

use crate::FIRST_USER_GROUP;

/// Why a member does not start, or has stopped without being asked to.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration, or a file that it names, is invalid. The message names the key or the file.
    #[error("{0}")]
    Config(String),
    /// A file or a signal handler failed.
    #[error("{attempt}: {source}")]
    Io {
        /// The operation that failed, such as "reading node.toml".
        attempt: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A port cannot be bound.
    #[error("listening for {callers} on {address}: {source}")]
    Listen {
        /// `clients`, `peers` or `monitoring`.
        callers: &'static str,
        /// The address from the configuration.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The data directory cannot be opened.
    #[error("{0}{advice}", advice = damage_advice(.0))]
    Data(OpenError),
    /// Damaged records cannot be repaired from the other members.
    #[error("{0}. {advice}", advice = repair_advice(.0))]
    Repair(RepairError),
    /// The member cannot be restored from the others.
    #[error(transparent)]
    Restore(RestoreError),
    /// The group number is reserved for built-in services.
    #[error("group {} is reserved: use a number from {} to {}", .0.0, FIRST_USER_GROUP.0, i64::MAX)]
    ReservedGroup(GroupId),
    /// A service cannot be started.
    #[error("starting the service \"{name}\": {source}")]
    Service {
        /// The name of the service.
        name: String,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The cluster does not accept this member with its data directory.
    #[error("{0}. {advice}", advice = remedy(.0))]
    Refused(FoundingError),
    /// This member or another one has lost acknowledged entries.
    #[error(transparent)]
    DataLoss(DataLoss),
    /// The service with this name has stopped, for example because its state machine panicked.
    #[error("the service \"{0}\" has stopped because of a fault")]
    ServiceStopped(String),
    /// A background task has panicked. The message names it.
    #[error("{0}. This is a bug; the data is intact, and the member can be started again")]
    TaskFailed(String),
    /// A [store](crate::Server::replicate_stored) has failed.
    #[error("the store \"{name}\" has stopped: {fault}")]
    #[non_exhaustive]
    StoreFailed {
        /// The name of the store.
        name: String,
        /// The cause, with the index of the command if one has failed.
        fault: String,
    },
    /// The client port has failed.
    #[error("clients can no longer connect: {0}")]
    ClientPort(String),
}

/// The same as `Display`, because a `main` that returns this error prints it with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        Display::fmt(self, f)
    }
}

impl Error {
    /// Wraps an I/O error with the operation that was attempted; for `map_err`.
    pub(crate) fn io(attempt: impl Display) -> impl FnOnce(io::Error) -> Self {
        let attempt = attempt.to_string();
        move |source| Error::Io { attempt, source }
    }

    /// Wraps the error of a service that does not start; for `map_err`.
    pub(crate) fn service<E>(name: &str) -> impl FnOnce(E) -> Self
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        move |source| Error::Service {
            name: name.to_owned(),
            source: Box::new(source),
        }
    }

    /// Like [`Error::service`], for a replica, whose tuning comes from the configuration.
    pub(crate) fn replica(name: &str) -> impl FnOnce(ConsensusError) -> Self {
        move |error| match error {
            ConsensusError::Start(error @ StartError::Group(_)) => Error::service(name)(error),
            error => Error::Config(error.to_string()),
        }
    }

    /// Replaces the error of a service that does not start by that of its repair, if that is the cause; for `map_err`.
    pub(crate) fn or_repair(node: &quorate::Node) -> impl FnOnce(Self) -> Self {
        |error| match node.repair_error() {
            Some(RepairError::Refused(refusal)) => Error::Refused(refusal),
            Some(error) => Error::Repair(error),
            None => error,
        }
    }

    pub(crate) fn node(error: NodeError) -> Self {
        match error {
            NodeError::NotAMember(_) | NodeError::SameAddress(..) => {
                Error::Config(error.to_string())
            }
            NodeError::Listen { address, source } => Error::Listen {
                callers: "peers",
                address,
                source,
            },
            NodeError::Log(error) => Error::Data(error),
        }
    }
}

fn damage_advice(error: &OpenError) -> &'static str {
    match error {
        OpenError::Damaged { .. } => {
            ". Move the directory away and recover its data from the other members: quorate member restore. Do not use \
             an older copy of it: that lacks later votes and writes, and can lose data"
        }
        OpenError::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull => {
            ". Free space and start the member again. If its log is damaged, the repair needs up to twice the size of the \
             folder segments"
        }
        _ => "",
    }
}

fn repair_advice(error: &RepairError) -> &'static str {
    match error {
        RepairError::Lost {
            is_majority_intact: true,
            ..
        } => {
            "A majority of the members is intact, and works without this one. Move this data directory away, keep it, and \
             recover the member from the others: quorate member restore"
        }
        RepairError::NoSpace { .. } => {
            "Free space and start the member again. You may move the folder segments.damaged of its data directory to \
             another disk, but not the folder damaged"
        }
        RepairError::Lost { .. } => {
            "Keep the data directories of all members. To save everything else for a new cluster: quorate backup save \
             FILE --config CONFIG"
        }
        _ => {
            "Keep this data directory, which may have the only copy of other records. Start both members. If the other \
             one is gone for good, start this one, and restore the other on a new disk while this one waits: quorate member \
             restore. With Raft you can remove it instead"
        }
    }
}

/// Advice for a member that cannot take part.
pub(crate) fn remedy(error: &FoundingError) -> &'static str {
    match error {
        FoundingError::NoMemory { .. } => {
            "Start the member with the data directory that it had. If that is lost: quorate member restore"
        }
        FoundingError::Replaced { .. } => {
            "Start the member with its new data directory. If there is none yet: quorate member restore"
        }
        FoundingError::Outdated { .. } => {
            "Start the member with its latest data directory. If that is lost and the other members work: set this one aside, \
             then quorate member restore. If the directories of all members are refused or were put back, keep them, list all \
             members in each configuration, and then create the file accept-older-copy in each directory"
        }
        FoundingError::Duplicate { .. } => {
            "To rehearse a recovery: list all members in each configuration, with only the addresses of the copies, and write the word \
             `rehearsal` into the file accept-older-copy in each copy"
        }
        FoundingError::NotAdded { .. } => {
            "To let it join: start it with --join, and then quorate member add"
        }
        FoundingError::Removed { .. } => {
            "To let it join again: start it with --join (once more, if this run had that option), and then quorate \
             member add"
        }
        _ => "Nothing acknowledged is lost",
    }
}
