//! The errors that clients get, with etcd's codes and texts.

use quorate::RequestError;
use quorate::replica::NotReady;
use quorate_etcd_core::Error;
use quorate_etcd_core::log::Refusal;
use tonic::{Code, Status};

pub(crate) type Reply<T> = Result<T, Status>;

/// Makes an error with etcd's prefix. Clients recognise the errors by their code and text.
pub(crate) fn etcd_error(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

/// The error after which a write may or may not take effect.
pub(crate) fn timed_out() -> Status {
    etcd_error(Code::Unavailable, "request timed out")
}

pub(crate) fn no_leader() -> Status {
    etcd_error(Code::Unavailable, "no leader")
}

pub(crate) fn stopped() -> Status {
    etcd_error(Code::Unavailable, "server stopped")
}

pub(crate) fn not_for_learners() -> Status {
    etcd_error(Code::FailedPrecondition, "rpc not supported for learner")
}

pub(crate) fn status_of(error: impl Into<Error>) -> Status {
    use Refusal::*;
    let error = error.into();
    let code = match &error {
        Error::Refused(refusal) => match refusal {
            Compacted | FutureRevision => Code::OutOfRange,
            LeaseNotFound | MemberNotFound => Code::NotFound,
            PermissionDenied => Code::PermissionDenied,
            InvalidToken => Code::Unauthenticated,
            AccountsFull => Code::ResourceExhausted,
            LeaseExists | UserNotFound | UserExists | RoleNotFound | RoleExists
            | RoleNotGranted | PermissionNotGranted | NoRootUser | NoRootRole => {
                Code::FailedPrecondition
            }
            None | KeyNotFound | UserEmpty | OldToken | RoleEmpty | PermissionNotGiven
            | InvalidManagement => Code::InvalidArgument,
        },
        Error::Invalid(_) | Error::KeyTooLong(_) => Code::InvalidArgument,
        Error::Unsupported(_) => Code::Unimplemented,
        _ if error.is_damage() => Code::DataLoss,
        _ => Code::Internal,
    };
    Status::new(code, error.to_string())
}

/// etcd's clients try another member only after `Unavailable`, and end a watch for good after other codes.
pub(crate) fn unavailable(error: RequestError) -> Status {
    tracing::debug!(%error, "a request has failed");
    match error {
        RequestError::TooLong { .. } => etcd_error(Code::InvalidArgument, "request is too large"),
        RequestError::Stopped => stopped(),
        RequestError::NotReady(NotReady::NoLeader { .. }) => no_leader(),
        RequestError::NotReady(why @ NotReady::DirectoryLost(_)) => {
            etcd_error(Code::DataLoss, &why.to_string())
        }
        _ => timed_out(),
    }
}
