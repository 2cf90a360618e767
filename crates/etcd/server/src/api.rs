//! The routes of each port.

mod auth;
pub(crate) mod cluster;
mod http;
mod kv;
mod lease;
mod maintenance;
pub(crate) mod watch;

use crate::server::{Reply, Server};
use futures_util::stream::BoxStream;
use services::auth_server::AuthServer;
use services::cluster_server::ClusterServer;
use services::kv_server::KvServer;
use services::lease_server::LeaseServer;
use services::maintenance_server::MaintenanceServer;
use services::watch_server::WatchServer;
use tonic::Response;
use tonic::service::Routes;

#[allow(unreachable_pub)]
mod services {
    tonic::include_proto!("etcdserverpb");
}

/// The result of a call.
type Answer<T> = Reply<Response<T>>;

/// The responses of a streaming call.
type Responses<T> = BoxStream<'static, Reply<T>>;

/// Requests may exceed `--max-request-bytes` by this much, so that they get etcd's error and not that of gRPC.
const REQUEST_SLACK_BYTES: usize = 4 << 20;

/// The routes of the client URLs.
pub(crate) fn routes(server: &Server) -> Routes {
    let bytes_max = server.config.request_bytes_max + REQUEST_SLACK_BYTES;
    let (_, health) = tonic_health::server::health_reporter();
    monitoring(server)
        .add_service(KvServer::new(server.clone()).max_decoding_message_size(bytes_max))
        .add_service(WatchServer::new(server.clone()))
        .add_service(LeaseServer::new(server.clone()))
        .add_service(ClusterServer::new(server.clone()))
        .add_service(MaintenanceServer::new(server.clone()))
        .add_service(AuthServer::new(server.clone()))
        .add_service(health)
}

/// The routes of the metrics URLs.
pub(crate) fn monitoring(server: &Server) -> Routes {
    http::router(server.clone()).into()
}

/// Joining members ask for the list of members here, and followers forward calls to the leader.
pub(crate) fn for_peers(server: &Server) -> Routes {
    Routes::new(ClusterServer::new(server.clone())).add_service(LeaseServer::new(server.clone()))
}
