//! The service `Auth`, as etcd answers it while authentication is off.

use super::Answer;
use super::services::auth_server::Auth;
use crate::server::{Server, etcd_error};
use quorate_etcd_core::pb;
use tonic::{Code, Request, Response};

#[tonic::async_trait]
impl Auth for Server {
    async fn auth_status(&self, request: Request<pb::Empty>) -> Answer<pb::AuthStatusResponse> {
        self.admit("Auth/AuthStatus", request)?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: self.latest_header(),
            enabled: false,
            auth_revision: 1,
        }))
    }

    /// Clients that have a password continue without a token after this error.
    async fn authenticate(&self, request: Request<pb::Empty>) -> Answer<pb::Done> {
        self.admit("Auth/Authenticate", request)?;
        Err(etcd_error(
            Code::FailedPrecondition,
            "authentication is not enabled",
        ))
    }
}
