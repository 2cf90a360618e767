//! Many writes and gets on one stream: the client's side.
//!
//! An HTTP/2 stream of its own costs a request more than everything else that a member does for it. So the concurrent
//! requests to one member share a stream, and those that are ready together share a frame.

mod available;

use super::STOPPED;
use crate::proto::extensions_client::ExtensionsClient;
use crate::proto::kv_client::KvClient;
use crate::proto::levels_client::LevelsClient;
use crate::proto::pipeline_request::Kind as Asked;
use crate::proto::pipeline_response::Kind as Answered;
use crate::proto::{
    Failure, GetRequest, GetResponse, PipelineAvailableRequest, PipelineRequest, PipelineResponse,
    WriteRequest, WriteResponse,
};
use crate::spaces::SIBLINGS_BYTES_MAX;
use crate::traced::{Traced, path_of};
use crate::{MESSAGE_BYTES_MAX, PIPELINE};
use futures_util::{Stream, StreamExt, TryFutureExt, TryStreamExt};
use parking_lot::Mutex;
use prost::Message;
use quorate::protocol::transport::SmallCodec;
use quorate_client::{Channel, cluster_id, describe, elsewhere};
use quorate_process::task::SpawnBoxed;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::time::{Instant, interval_at};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Response, Status};

/// A stream takes new requests for this long. Servers and proxies that shut down wait for open streams.
const LIFETIME: Duration = Duration::from_secs(1);

/// A longer write gets a call of its own, so that short requests do not wait behind it.
const WRITE_BYTES_MAX: usize = 16 << 10;

type Caller<R = PipelineRequest> = oneshot::Sender<Result<<R as Pipelined>::Answer, Status>>;
type Call<R = PipelineRequest> = (Traced<R>, Caller<R>);

/// The request of a stream whose responses are matched by number.
trait Pipelined {
    type Response;
    type Answer;

    fn with_id(self, id: u64) -> Self;

    /// The number of a response, and its result as a call of its own would have ended.
    fn open(response: Self::Response) -> (u64, Result<Self::Answer, Status>);
}

impl Pipelined for PipelineRequest {
    type Response = PipelineResponse;
    type Answer = Answered;

    fn with_id(self, id: u64) -> Self {
        PipelineRequest { id, ..self }
    }

    fn open(PipelineResponse { id, kind }: PipelineResponse) -> (u64, Result<Answered, Status>) {
        (id, outcome(kind))
    }
}

/// The generated client of one member, with writes and gets that are pipelined.
#[derive(Clone)]
pub(super) struct Stub {
    unary: KvClient<Channel>,
    /// For the streams. The generated clients cannot send a trace context with each request.
    channel: Arc<Channel>,
    extensions: Arc<ExtensionsClient<Channel>>,
    levels: Arc<LevelsClient<Channel>>,
    streams: Arc<Mutex<Streams>>,
    /// The runtime of the connection. That of a caller may stand still after its call.
    runtime: Handle,
}

/// The tasks of the latest streams. A stream presents one cluster id for all its writes.
struct Streams {
    /// For gets, and for writes in sessions of `cluster`.
    main: UnboundedSender<Call>,
    cluster: Option<u64>,
    /// For writes in available spaces.
    available: UnboundedSender<Call<PipelineAvailableRequest>>,
}

impl Stub {
    pub(super) fn new(channel: Channel) -> Self {
        Stub {
            channel: Arc::new(channel.clone()),
            extensions: Arc::new(ExtensionsClient::new(channel.clone())),
            levels: Arc::new(
                LevelsClient::new(channel.clone()).max_decoding_message_size(SIBLINGS_BYTES_MAX),
            ),
            unary: KvClient::new(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            streams: Arc::new(Mutex::new(Streams {
                main: unbounded_channel().0,
                cluster: None,
                available: unbounded_channel().0,
            })),
            runtime: Handle::current(),
        }
    }

    pub(super) fn extensions(&self) -> ExtensionsClient<Channel> {
        ExtensionsClient::clone(&self.extensions)
    }

    pub(super) fn levels(&self) -> LevelsClient<Channel> {
        LevelsClient::clone(&self.levels)
    }

    pub(super) async fn write(
        mut self,
        request: WriteRequest,
        cluster: Option<u64>,
    ) -> Result<Response<WriteResponse>, Status> {
        if request.encoded_len() > WRITE_BYTES_MAX {
            return Box::pin(self.unary.write(cluster_id::request(request, cluster))).await;
        }
        match self.call(Asked::Write(request), false, cluster).await? {
            Answered::Write(written) => Ok(Response::new(written)),
            _ => Err(mismatch()),
        }
    }

    pub(super) async fn get(
        self,
        request: &GetRequest,
        any_member: bool,
    ) -> Result<Response<GetResponse>, Status> {
        let get = Asked::Get(request.clone());
        match self.call(get, any_member, None).await? {
            Answered::Get(got) => Ok(Response::new(got)),
            _ => Err(mismatch()),
        }
    }

    async fn call(
        &self,
        kind: Asked,
        any_member: bool,
        cluster: Option<u64>,
    ) -> Result<Answered, Status> {
        let request = PipelineRequest {
            id: 0,
            kind: Some(kind),
            any_member,
        };
        let (caller, answer) = oneshot::channel();
        let path = path_of(&request);
        self.enqueue((Traced::of_caller(request, path), caller), cluster);
        match answer.await {
            Ok(answer) => answer,
            Err(_) => Err(Status::aborted("the client's runtime has shut down")),
        }
    }

    fn enqueue(&self, call: Call, cluster: Option<u64>) {
        let streams = &mut *self.streams.lock();
        if cluster.is_some() && cluster != streams.cluster {
            // The previous stream ends after its responses.
            (streams.main, streams.cluster) = (unbounded_channel().0, cluster);
        }
        let (stream, cluster) = (&mut streams.main, streams.cluster);
        if let Err(refused) = stream.send(call) {
            let (next, calls) = unbounded_channel();
            // The receiver is right here.
            let _ = next.send(refused.0);
            *stream = next;
            self.runtime
                .spawn_boxed(run(Channel::clone(&self.channel), PIPELINE, calls, cluster));
        }
    }
}

impl Deref for Stub {
    type Target = KvClient<Channel>;

    fn deref(&self) -> &Self::Target {
        &self.unary
    }
}

impl DerefMut for Stub {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.unary
    }
}

fn mismatch() -> Status {
    Status::internal("the response does not match the request")
}

/// One stream, from its first request to its last response.
async fn run<R>(
    channel: Channel,
    path: &'static str,
    calls: UnboundedReceiver<Call<R>>,
    cluster: Option<u64>,
) where
    R: Pipelined<Response: Message + Default + 'static> + Message + 'static,
{
    let (requests, outgoing) = unbounded_channel::<Traced<R>>();
    let mut outgoing = cluster_id::request(UnboundedReceiverStream::new(outgoing), cluster);
    let unsent = outgoing.cancellation_handle();
    // Once the stream is open its requests may have been applied, whatever the code that it ends with.
    let unknown = |status: Status| Status::aborted(describe(&status));
    let mut member = Grpc::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let opened = async move {
        let is_ready = member.ready().await;
        is_ready.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
        let (path, codec) = (PathAndQuery::from_static(path), SmallCodec::default());
        member.streaming(outgoing, path, codec).await
    };
    let responses = opened
        .map_ok(|opened| opened.into_inner().map_err(unknown))
        .try_flatten_stream();
    exchange(calls, requests, responses).await;
    // hyper would go on sending requests that their callers have abandoned.
    unsent.cancel();
}

/// Numbers the requests, and gives each caller its response or the reason why there is none.
async fn exchange<R: Pipelined>(
    mut calls: UnboundedReceiver<Call<R>>,
    requests: UnboundedSender<Traced<R>>,
    responses: impl Stream<Item = Result<R::Response, Status>>,
) {
    let (mut requests, mut responses) = (Some(requests), pin!(responses));
    let mut waiting = BTreeMap::<u64, Caller<R>>::new();
    let mut ticks = interval_at(Instant::now() + LIFETIME, LIFETIME);
    let mut id = 0;
    let ended = loop {
        tokio::select! {
            call = calls.recv(), if requests.is_some() => match (call, &requests) {
                (Some((mut traced, caller)), Some(requests)) => {
                    id += 1;
                    waiting.insert(id, caller);
                    traced.request = traced.request.with_id(id);
                    // An error means that the stream has ended, which its responses report.
                    let _ = requests.send(traced);
                }
                _ => requests = None,
            },
            response = responses.next() => match response {
                Some(Ok(response)) => {
                    let (id, outcome) = R::open(response);
                    if let Some(caller) = waiting.remove(&id) {
                        // An error means that the caller has given up, here and below.
                        let _ = caller.send(outcome);
                    }
                }
                Some(Err(status)) => break status,
                None => break Status::aborted(STOPPED),
            },
            _ = ticks.tick() => {
                calls.close();
                if requests.is_none() && waiting.values().all(oneshot::Sender::is_closed) {
                    return;
                }
            }
        }
    };
    calls.close();
    for caller in waiting.into_values() {
        let _ = caller.send(Err(ended.clone()));
    }
    while let Some((_, caller)) = calls.recv().await {
        let _ = caller.send(Err(ended.clone()));
    }
}

/// The response as a call of its own would have ended.
fn outcome(kind: Option<Answered>) -> Result<Answered, Status> {
    match kind.ok_or_else(mismatch)? {
        Answered::Failure(failure) => Err(to_status(failure)),
        answered => Ok(answered),
    }
}

fn to_status(failure: Failure) -> Status {
    match failure.leader {
        Some(leader) => elsewhere(failure.message, &leader),
        None => Status::new(failure.code.into(), failure.message),
    }
}

#[cfg(test)]
mod tests;
