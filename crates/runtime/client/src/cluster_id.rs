//! The cluster's unique id in the metadata of requests and responses.
//!
//! Sessions, leases, revisions and feed positions mean something only in the cluster that issued them, and a cluster that
//! is rebuilt at the same addresses issues the same ones again. So a response that issues such a number has the cluster's
//! id, the client sends that id with the number, and another cluster refuses the request. Requests without an id are
//! accepted.

use crate::Failed;
use crate::reason::OTHER_CLUSTER;
use std::sync::OnceLock;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status};

/// The metadata key. Its value is the id in hexadecimal.
pub const KEY: &str = "quorate-cluster-id";

fn insert(metadata: &mut MetadataMap, id: Option<u64>) {
    if let Some(Ok(value)) = id.map(|id| MetadataValue::try_from(format!("{id:016x}"))) {
        metadata.insert(KEY, value);
    }
}

/// The id in `metadata`, if there is one.
///
/// # Errors
///
/// `INVALID_ARGUMENT` if the value is not an id.
pub fn parse(metadata: &MetadataMap) -> Result<Option<u64>, Status> {
    let Some(value) = metadata.get(KEY) else {
        return Ok(None);
    };
    match u64::from_str_radix(value.to_str().unwrap_or_default(), 16) {
        Ok(id) => Ok(Some(id)),
        Err(_) => Err(Status::invalid_argument(format!(
            "the metadata {KEY} must have at most 16 hexadecimal digits"
        ))),
    }
}

/// A request that only the cluster with this id accepts; any cluster for `None`.
pub fn request<T>(message: T, id: Option<u64>) -> Request<T> {
    let mut request = Request::new(message);
    insert(request.metadata_mut(), id);
    request
}

/// A response of the cluster with this id.
pub fn response<T>(message: T, id: Option<u64>) -> Response<T> {
    let mut response = Response::new(message);
    insert(response.metadata_mut(), id);
    response
}

/// Pairs the message of a response with the id of its cluster, if the member has sent one.
pub fn with_issuer<T>(response: Response<T>) -> Response<(T, Option<u64>)> {
    let id = parse(response.metadata()).ok().flatten();
    response.map(|message| (message, id))
}

/// Checks the id of a request on a member of the cluster `own`.
///
/// # Errors
///
/// As [`parse`] and [`compare`].
pub fn check<T>(request: &Request<T>, own: Option<u64>) -> Result<(), Status> {
    compare(parse(request.metadata())?, own)
}

/// Checks that the id which a client has `presented` is that of the cluster `own`, if both are known.
///
/// # Errors
///
/// `FAILED_PRECONDITION` if they differ.
pub fn compare(presented: Option<u64>, own: Option<u64>) -> Result<(), Status> {
    match presented.zip(own) {
        Some((presented, own)) if presented != own => Err(OTHER_CLUSTER.status(Code::FailedPrecondition, format_args!(
            "{OTHER_CLUSTER} answers at this address: the request belongs to the cluster with id {presented:016x}, and this one \
             has id {own:016x}; if the cluster was rebuilt or restored, start the client again"
        ))),
        _ => Ok(()),
    }
}

/// The member's message, if the last attempt of an operation was refused by another cluster.
pub fn refusal(failed: &Failed) -> Option<&str> {
    let answer = &failed.tried.last()?.answer;
    let is_refusal = failed.code == Some(Code::FailedPrecondition) && OTHER_CLUSTER.matches(answer);
    is_refusal.then_some(answer)
}

/// The id of the first cluster that has answered a client.
#[derive(Debug, Default)]
pub struct Pinned(OnceLock<u64>);

impl Pinned {
    /// A request that only that cluster accepts.
    pub fn request<T>(&self, message: T) -> Request<T> {
        request(message, self.0.get().copied())
    }

    /// Passes the result of a call on, and keeps the id in its response if it is the first.
    ///
    /// # Errors
    ///
    /// If `result` is an error.
    pub fn learn<T>(&self, result: Result<Response<T>, Status>) -> Result<Response<T>, Status> {
        let response = result?;
        if let Ok(Some(id)) = parse(response.metadata()) {
            self.0.get_or_init(|| id);
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_or_a_malformed_id_is_refused() {
        let code = |request: &Request<()>, own| check(request, own).err().map(|it| it.code());
        assert_eq!(code(&request((), Some(7)), Some(7)), None);
        assert_eq!(code(&request((), None), Some(7)), None);
        assert_eq!(code(&request((), Some(7)), None), None);
        assert_eq!(
            code(&request((), Some(8)), Some(7)),
            Some(Code::FailedPrecondition)
        );
        let mut malformed = Request::new(());
        malformed
            .metadata_mut()
            .insert(KEY, MetadataValue::from_static("seven"));
        assert_eq!(code(&malformed, Some(7)), Some(Code::InvalidArgument));
    }
}
