//! openraft's messages over tonic, in postcard's encoding and with the HTTP/2 settings of Quorate's transport.

use super::{Raft, Types};
use bytes::{Buf, BufMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::Snapshot;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::net::SocketAddr;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::{self, uri::PathAndQuery};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Request, Response, Status, Streaming, client, server};
use tower::service_fn;

const APPEND: &str = "/bench.Raft/Append";
pub(super) const APPEND_ONCE: &str = "/bench.Raft/AppendOnce";
pub(super) const VOTE: &str = "/bench.Raft/Vote";
pub(super) const SNAPSHOT: &str = "/bench.Raft/Snapshot";

const STREAM_WINDOW: u32 = 8 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;
const FRAME_BYTES: u32 = 32 << 10;

/// Encodes `E` and decodes `D`.
struct Postcard<E, D>(PhantomData<fn(E) -> D>);

fn postcard<E, D>() -> Postcard<E, D> {
    Postcard(PhantomData)
}

impl<E: Serialize + Send + 'static, D: DeserializeOwned + Send + 'static> Codec for Postcard<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        postcard()
    }

    fn decoder(&mut self) -> Self {
        postcard()
    }
}

impl<E: Serialize, D> Encoder for Postcard<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, item: E, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        postcard::to_io(&item, out.writer())
            .map(drop)
            .map_err(failed)
    }
}

impl<E, D: DeserializeOwned> Decoder for Postcard<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let bytes = bytes.copy_to_bytes(bytes.remaining());
        postcard::from_bytes(&bytes).map(Some).map_err(failed)
    }
}

fn failed(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

pub(super) fn channel(address: SocketAddr) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a valid address");
    endpoint
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .connect_lazy()
}

pub(super) async fn append(
    channel: Channel,
    requests: BoxStream<'static, AppendEntriesRequest<Types>>,
) -> Result<Streaming<StreamAppendResult<Types>>, Status> {
    let (mut client, path) = (
        client::Grpc::new(channel),
        PathAndQuery::from_static(APPEND),
    );
    client.ready().await.map_err(failed)?;
    let answers = client.streaming(Request::new(Appends(requests)), path, postcard());
    Ok(answers.await?.into_inner())
}

/// Hides the lifetime of a boxed stream. With it, the compiler cannot prove that the call's future is `Send`.
struct Appends(BoxStream<'static, AppendEntriesRequest<Types>>);

impl futures_util::Stream for Appends {
    type Item = AppendEntriesRequest<Types>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

pub(super) async fn call<E, D>(
    channel: Channel,
    path: &'static str,
    request: E,
) -> Result<D, Status>
where
    E: Serialize + Send + Sync + 'static,
    D: DeserializeOwned + Send + Sync + 'static,
{
    let (mut client, path) = (client::Grpc::new(channel), PathAndQuery::from_static(path));
    client.ready().await.map_err(failed)?;
    Ok(client
        .unary(Request::new(request), path, postcard())
        .await?
        .into_inner())
}

pub(super) async fn serve(raft: Raft, address: SocketAddr) -> crate::Result {
    let server = Server::builder()
        .tcp_nodelay(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_BYTES);
    let service = service_fn(move |request| route(raft.clone(), request));
    Ok(server.serve(address, service).await?)
}

async fn route(
    raft: Raft,
    request: http::Request<Body>,
) -> Result<http::Response<Body>, Infallible> {
    Ok(match request.uri().path() {
        APPEND => {
            let method = service_fn(move |call| on_append(raft.clone(), call));
            server::Grpc::new(postcard())
                .streaming(method, request)
                .await
        }
        APPEND_ONCE => {
            let method = service_fn(move |call| on_append_once(raft.clone(), call));
            server::Grpc::new(postcard()).unary(method, request).await
        }
        VOTE => {
            let method = service_fn(move |call| on_vote(raft.clone(), call));
            server::Grpc::new(postcard()).unary(method, request).await
        }
        SNAPSHOT => {
            let method = service_fn(move |call| on_snapshot(raft.clone(), call));
            server::Grpc::new(postcard()).unary(method, request).await
        }
        _ => Status::unimplemented("no such method").into_http(),
    })
}

async fn on_append(
    raft: Raft,
    call: Request<Streaming<AppendEntriesRequest<Types>>>,
) -> Result<Response<BoxStream<'static, Result<StreamAppendResult<Types>, Status>>>, Status> {
    let requests = call
        .into_inner()
        .scan((), |(), request| std::future::ready(request.ok()));
    let answers = raft.stream_append(requests);
    let answers = answers.map(|answer| answer.map_err(failed));
    Ok(Response::new(answers.boxed()))
}

async fn on_append_once(
    raft: Raft,
    call: Request<AppendEntriesRequest<Types>>,
) -> Result<Response<AppendEntriesResponse<Types>>, Status> {
    raft.append_entries(call.into_inner())
        .await
        .map(Response::new)
        .map_err(failed)
}

async fn on_vote(
    raft: Raft,
    call: Request<VoteRequest<Types>>,
) -> Result<Response<VoteResponse<Types>>, Status> {
    raft.vote(call.into_inner())
        .await
        .map(Response::new)
        .map_err(failed)
}

async fn on_snapshot(
    raft: Raft,
    call: Request<(VoteOf<Types>, SnapshotMetaOf<Types>, u64)>,
) -> Result<Response<SnapshotResponse<Types>>, Status> {
    let (vote, meta, snapshot) = call.into_inner();
    let installed = raft.install_full_snapshot(vote, Snapshot { meta, snapshot });
    installed.await.map(Response::new).map_err(failed)
}
