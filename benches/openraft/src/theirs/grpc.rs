//! openraft's messages over tonic, with the HTTP/2 settings of Quorate's transport. postcard encodes all but the stream of appends.

use super::{Raft, Types, encoding};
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

/// A codec from its two halves.
#[derive(Clone, Copy)]
struct Halves<E, D>(E, D);

impl<E, D> Codec for Halves<E, D>
where
    E: Encoder<Item: Send, Error = Status> + Copy + Send + 'static,
    D: Decoder<Item: Send, Error = Status> + Copy + Send + 'static,
{
    type Encode = E::Item;
    type Decode = D::Item;
    type Encoder = E;
    type Decoder = D;

    fn encoder(&mut self) -> E {
        self.0
    }

    fn decoder(&mut self) -> D {
        self.1
    }
}

struct Postcard<T>(PhantomData<fn() -> T>);

impl<T> Clone for Postcard<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Postcard<T> {}

fn postcard<E, D>() -> Halves<Postcard<E>, Postcard<D>> {
    Halves(Postcard(PhantomData), Postcard(PhantomData))
}

impl<T: Serialize> Encoder for Postcard<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&postcard::to_stdvec(&item).map_err(failed)?);
        Ok(())
    }
}

impl<T: DeserializeOwned> Decoder for Postcard<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        let bytes = bytes.copy_to_bytes(bytes.remaining());
        postcard::from_bytes(&bytes).map(Some).map_err(failed)
    }
}

/// The [`encoding`] of appends.
#[derive(Clone, Copy)]
struct FixedWidth;

impl Encoder for FixedWidth {
    type Item = AppendEntriesRequest<Types>;
    type Error = Status;

    fn encode(&mut self, item: Self::Item, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.reserve(128 + encoding::entries_bytes(&item.entries));
        encoding::write_append(item, out).map_err(failed)
    }
}

impl Decoder for FixedWidth {
    type Item = AppendEntriesRequest<Types>;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        let bytes = bytes.copy_to_bytes(bytes.remaining());
        encoding::read_append(&bytes).map(Some).map_err(failed)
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
    let codec = Halves(FixedWidth, Postcard(PhantomData));
    let answers = client.streaming(Request::new(Appends(requests)), path, codec);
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
            server::Grpc::new(Halves(Postcard(PhantomData), FixedWidth))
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
