//! The gRPC service through which `quorate cluster init` founds a cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::{Node, NodeId};
use quorate_access::Right;
use quorate_admin::proto::founding_server::{Founding, FoundingServer};
use quorate_admin::proto::{self, InitRequest, InitResponse};
use quorate_client::{check_founded, elsewhere};
use quorate_process::task;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::Service;

/// The time that the other members get to accept the roster. It is shorter than a client's attempt, so that the
/// client learns which of them have not.
const ACCEPTANCE: Duration = Duration::from_secs(1);

pub(crate) fn service(node: &Node) -> Service {
    Service::new("founding")
        .grpc(FoundingServer::new(FoundingService(node.clone())))
        .descriptors(proto::FILE_DESCRIPTOR_SET)
        .requires(Right::Admin)
}

struct FoundingService(Node);

#[tonic::async_trait]
impl Founding for FoundingService {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        let node = &self.0;
        if node.cluster_id().is_none() {
            let without = BTreeSet::from_iter(request.into_inner().without.into_iter().map(NodeId));
            let listed = &node.options().members;
            if let Some(NodeId(id)) = without.iter().find(|id| !listed.contains_key(id)) {
                return Err(Status::invalid_argument(format!("there is no member {id}")));
            }
            if without.contains(&node.id()) {
                return Err(elsewhere("this member is to be left out", ""));
            }
            let transport = node.transport().clone();
            if let Some(roster) = transport.identity().stage.roster()
                && let Some(NodeId(id)) =
                    without.iter().find(|id| roster.incarnation(**id).is_some())
            {
                return Err(Status::failed_precondition(format!(
                    "the founding has begun with member {id}: start it, or begin again with empty data directories"
                )));
            }
            let proposed = task::spawn_blocking(move || transport.init(&without));
            let stopped = || elsewhere("the member has stopped", "");
            check_founded(proposed.finish().await.ok_or_else(stopped)?)?;
            drop(timeout(ACCEPTANCE, node.founded()).await);
        }
        check_founded(node.check_founded())?;
        Ok(Response::new(InitResponse {}))
    }
}
