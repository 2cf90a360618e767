//! etcd's lock service. The server runs the recipe of the Go client (`concurrency.Mutex`), which saves the client its round trips.
//!
//! Field numbers are those of etcd's `rpc.proto` and `v3lock.proto`.

use std::time::Duration;

use bytes::Bytes;
use http::uri::PathAndQuery;
use prost::Message;
use quorate_client::Channel;
use quorate_tool_support::Failure;
use tonic::client::Grpc;
use tonic_prost::ProstCodec;

use super::Locker;
use crate::endpoint::{Endpoint, describe};
use crate::etcd::Etcd;

#[derive(Message)]
struct LeaseGrantRequest {
    #[prost(int64, tag = "1")]
    ttl_seconds: i64,
}

#[derive(Message)]
struct LeaseGrantResponse {
    #[prost(int64, tag = "2")]
    id: i64,
}

#[derive(Message)]
struct LeaseRevokeRequest {
    #[prost(int64, tag = "1")]
    id: i64,
}

#[derive(Message)]
struct LockRequest {
    #[prost(bytes = "bytes", tag = "1")]
    name: Bytes,
    #[prost(int64, tag = "2")]
    lease: i64,
}

#[derive(Message)]
struct LockResponse {
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

#[derive(Message)]
struct UnlockRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

/// A connection to the leader.
pub(super) async fn connect(endpoints: &[Endpoint]) -> Result<Channel, Failure> {
    let leader = Etcd::new(endpoints).find_leader().await?;
    let channel = leader.connect().await;
    channel.map_err(|why| Failure::Cluster(format!("{leader} {why}")))
}

#[derive(Clone)]
pub(super) struct Lease {
    channel: Channel,
    id: i64,
}

impl Lease {
    pub(super) async fn grant(channel: &Channel, ttl: Duration) -> Result<Self, Failure> {
        let request = LeaseGrantRequest {
            ttl_seconds: ttl.as_secs() as i64,
        };
        let LeaseGrantResponse { id } =
            call(channel, "/etcdserverpb.Lease/LeaseGrant", request).await?;
        let channel = channel.clone();
        Ok(Lease { channel, id })
    }
}

impl Locker for Lease {
    type Held = Bytes;

    async fn acquire(&self, name: Bytes) -> Result<Bytes, Failure> {
        let request = LockRequest {
            name,
            lease: self.id,
        };
        let LockResponse { key } = call(&self.channel, "/v3lockpb.Lock/Lock", request).await?;
        Ok(key)
    }

    async fn release(&self, key: Bytes) -> Result<(), Failure> {
        call(
            &self.channel,
            "/v3lockpb.Lock/Unlock",
            UnlockRequest { key },
        )
        .await
    }

    async fn end(self) -> Result<(), Failure> {
        let request = LeaseRevokeRequest { id: self.id };
        call(&self.channel, "/etcdserverpb.Lease/LeaseRevoke", request).await
    }
}

async fn call<R: Message + Default + 'static>(
    channel: &Channel,
    method: &'static str,
    request: impl Message + 'static,
) -> Result<R, Failure> {
    let failed = |why: String| Failure::Cluster(format!("{method}: {why}"));
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready()
        .await
        .map_err(|error| failed(error.to_string()))?;
    let (request, path) = (
        tonic::Request::new(request),
        PathAndQuery::from_static(method),
    );
    let response = grpc.unary(request, path, ProstCodec::default()).await;
    Ok(response
        .map_err(|status| failed(describe(&status)))?
        .into_inner())
}
