//! Errors. Clients recognise etcd's errors by their texts, so those must not change.

use crate::KEY_BYTES_MAX;
use crate::log::Refusal;

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request that the state does not allow. It has changed nothing.
    #[error("etcdserver: {}", text(*.0))]
    Refused(Refusal),
    /// A request that no state allows.
    #[error("etcdserver: {0}")]
    Invalid(&'static str),
    #[error("a key of {0} bytes is too long: the limit is {KEY_BYTES_MAX}")]
    KeyTooLong(usize),
    #[error("{0}")]
    Unsupported(&'static str),
    /// The table or a snapshot file has contents that no correct program writes.
    #[error("the data is damaged: {0}")]
    Damaged(&'static str),
    /// The table cannot be read, although the disk works.
    #[error("the files are damaged: {0}")]
    Corrupt(String),
    #[error("the data has format {0}, which only a newer version can read")]
    Format(u32),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Error {
    /// Whether only an intact copy of the table can cure this error.
    pub fn is_damage(&self) -> bool {
        matches!(self, Error::Damaged(_) | Error::Corrupt(_))
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Error::Refused(refusal)
    }
}

impl From<prost::DecodeError> for Error {
    fn from(_: prost::DecodeError) -> Self {
        Error::Damaged("a record cannot be decoded")
    }
}

fn text(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::None => "request refused",
        Refusal::Compacted => "mvcc: required revision has been compacted",
        Refusal::FutureRevision => "mvcc: required revision is a future revision",
        Refusal::KeyNotFound => "key not found",
        Refusal::LeaseNotFound => "requested lease not found",
        Refusal::LeaseExists => "lease already exists",
        Refusal::PermissionDenied => "permission denied",
        Refusal::UserEmpty => "user name is empty",
        Refusal::InvalidToken => "invalid auth token",
        Refusal::OldToken => "revision of auth store is old",
        Refusal::UserNotFound => "user name not found",
        Refusal::UserExists => "user name already exists",
        Refusal::RoleEmpty => "role name is empty",
        Refusal::RoleNotFound => "role name not found",
        Refusal::RoleExists => "role name already exists",
        Refusal::RoleNotGranted => "role is not granted to the user",
        Refusal::PermissionNotGiven => "permission not given",
        Refusal::PermissionNotGranted => "permission is not granted to the role",
        Refusal::NoRootUser => "root user does not exist",
        Refusal::NoRootRole => "root user does not have root role",
        Refusal::InvalidManagement => "invalid auth management",
        Refusal::AccountsFull => "the users and roles would exceed their limit of 8 MiB",
        Refusal::MemberNotFound => "member not found",
    }
}
