//! Many writes and gets on one stream: the member's side.

use super::levels::{LevelsService, bad_request};
use super::{KvService, invalid};
use crate::owners::Identify;
use crate::proto::levels_server::Levels;
use crate::proto::pipeline_available_response::Kind as Written;
use crate::proto::pipeline_request::Kind as Asked;
use crate::proto::pipeline_response::Kind as Answered;
use crate::proto::{
    Failure, PipelineAvailableRequest, PipelineAvailableResponse, PipelineRequest,
    PipelineResponse, WriteAvailableRequest, WriteAvailableResponse,
};
use crate::traced::{Traced, WRITE_AVAILABLE, path_of};
use crate::wire::Invalid;
use crate::{MESSAGE_BYTES_MAX, PIPELINE, PIPELINE_AVAILABLE};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use quorate::protocol::transport::SmallCodec;
use quorate::spans::rpc::CallStatus;
use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::{Service, StdError, http};
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status, Streaming};
use tracing::{Instrument, Span};

/// Unanswered requests of one stream. Further ones are not read, so flow control holds their sender back.
const IN_FLIGHT_MAX: usize = 4096;

/// The longest pipelined write in an available space. It bounds the memory of a stream whose writes wait for their tokens.
const AVAILABLE_BYTES_MAX: usize = 64 << 10;

pub(super) type Responses<R = PipelineResponse> = BoxStream<'static, Result<R, Status>>;

pub(super) type Requests<R> = BoxStream<'static, Result<Traced<R>, Status>>;

/// The decision of a [`PipelineFilter`]: the request is executed unless the future fails. `None` admits it without the
/// cost of a future.
pub type Admission = Option<BoxFuture<'static, Result<(), Status>>>;

/// Checks each request of a pipeline. A layer in front of the service puts it into the extensions of the call, because
/// a layer cannot refuse one request without ending the stream that others share.
#[derive(Clone)]
pub struct PipelineFilter(Arc<dyn Fn(&PipelineRequest) -> Admission + Send + Sync>);

impl PipelineFilter {
    /// A filter that calls `admit` for each request.
    pub fn new(admit: impl Fn(&PipelineRequest) -> Admission + Send + Sync + 'static) -> Self {
        PipelineFilter(Arc::new(admit))
    }
}

type AdmitKey = dyn Fn(&Bytes) -> Result<(), Status> + Send + Sync;

/// Like a [`PipelineFilter`], for the key of each pipelined write in an available space.
#[derive(Clone)]
pub struct AvailableFilter(Arc<AdmitKey>);

impl AvailableFilter {
    /// A filter that calls `admit` for each write.
    pub fn new(admit: impl Fn(&Bytes) -> Result<(), Status> + Send + Sync + 'static) -> Self {
        AvailableFilter(Arc::new(admit))
    }
}

/// The requests of a stream that the generated server has decoded, without their trace contexts.
pub(super) fn untraced<R: 'static>(request: Request<Streaming<R>>) -> Request<Requests<R>> {
    request.map(|requests| requests.map_ok(Traced::without_context).boxed())
}

/// Serves one shared stream in place of the generated server, whose requests have no room for a trace context.
struct Stream<R, A>(Arc<Answer<R, A>>);

type Answer<R, A> = dyn Fn(Request<Requests<R>>) -> Result<Responses<A>, Status> + Send + Sync;

impl<R, A> Clone for Stream<R, A> {
    fn clone(&self) -> Self {
        Stream(self.0.clone())
    }
}

impl<R: 'static, A> tonic::server::StreamingService<Traced<R>> for Stream<R, A> {
    type Response = A;
    type ResponseStream = Responses<A>;
    type Future = std::future::Ready<Result<Response<Responses<A>>, Status>>;

    fn call(&mut self, request: Request<Streaming<Traced<R>>>) -> Self::Future {
        ready((self.0)(request.map(StreamExt::boxed)).map(Response::new))
    }
}

impl<R, A, B> Service<http::Request<B>> for Stream<R, A>
where
    R: prost::Message + Default + 'static,
    A: prost::Message + 'static,
    B: tonic::codegen::Body<Error: Into<StdError> + Send> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        let (stream, most) = (self.clone(), Some(MESSAGE_BYTES_MAX));
        let mut grpc = tonic::server::Grpc::new(SmallCodec::<A, Traced<R>>::default())
            .apply_max_message_size_config(most, most);
        Box::pin(async move { Ok(grpc.streaming(stream, request).await) })
    }
}

fn with_route<R, A>(routes: Routes, path: &str, stream: Stream<R, A>) -> Routes
where
    R: prost::Message + Default + 'static,
    A: prost::Message + 'static,
{
    Routes::from(routes.into_axum_router().route_service(path, stream))
}

/// Awaits the `result` of a request in its span.
async fn in_span<T>(
    span: Span,
    result: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let status = CallStatus::of(&span);
    let result = result.instrument(span).await;
    status.end(result.as_ref().err().map_or(Code::Ok, Status::code));
    result
}

impl LevelsService {
    /// Adds the stream of writes to `routes`.
    pub(super) fn route_pipeline(self, routes: Routes) -> Routes {
        let answer = move |request| Ok(self.write_all(request));
        with_route(routes, PIPELINE_AVAILABLE, Stream(Arc::new(answer)))
    }

    /// Answers writes as they complete, until the client has no more or the replica stops.
    pub(super) fn write_all(
        &self,
        request: Request<Requests<PipelineAvailableRequest>>,
    ) -> Responses<PipelineAvailableResponse> {
        let filter = request.extensions().get::<AvailableFilter>().cloned();
        let requests = request.into_inner();
        let (service, replica) = (Arc::new(self.clone()), self.kv.replica.clone());
        let respond = move |traced: Traced<PipelineAvailableRequest>| {
            let span = traced.begin_call(WRITE_AVAILABLE);
            let PipelineAvailableRequest { id, write } = traced.request;
            let (service, filter) = (service.clone(), filter.clone());
            async move {
                let kind = Some(
                    match in_span(span, service.write_one(write, filter)).await {
                        Ok(written) => Written::Written(written),
                        Err(status) => Written::Failure(failure(&status)),
                    },
                );
                Ok(PipelineAvailableResponse { id, kind })
            }
        };
        requests
            .take_until(async move { replica.stopped().await })
            .map_ok(respond)
            .try_buffer_unordered(IN_FLIGHT_MAX)
            .boxed()
    }

    async fn write_one(
        &self,
        write: Option<WriteAvailableRequest>,
        filter: Option<AvailableFilter>,
    ) -> Result<WriteAvailableResponse, Status> {
        let write = write.ok_or_else(|| invalid(Invalid::Missing("a write")))?;
        if let Some(AvailableFilter(admit)) = filter {
            admit(&write.key)?;
        }
        if prost::Message::encoded_len(&write) > AVAILABLE_BYTES_MAX {
            return Err(bad_request(format!(
                "a pipelined write has at most {AVAILABLE_BYTES_MAX} bytes: use WriteAvailable"
            )));
        }
        let written = self.write_available(Request::new(write)).await?;
        Ok(written.into_inner())
    }
}

impl KvService {
    /// Adds the stream of writes and gets to `routes`.
    pub(crate) fn route_pipeline(self, routes: Routes) -> Routes {
        let answer = move |request| self.answer_all(request);
        with_route(routes, PIPELINE, Stream(Arc::new(answer)))
    }

    /// Answers requests as they complete, until the client has no more or the replica stops.
    pub(super) fn answer_all(
        &self,
        request: Request<Requests<PipelineRequest>>,
    ) -> Result<Responses, Status> {
        let filter = request.extensions().get::<PipelineFilter>().cloned();
        let client = request.extensions().get::<Identify>().cloned();
        let cluster = quorate_client::cluster_id::parse(request.metadata())?;
        let requests = request.into_inner();
        let (service, replica) = (Arc::new(self.clone()), self.replica.clone());
        let respond = move |traced: Traced<PipelineRequest>| {
            let span = traced.begin_call(path_of(&traced.request));
            let request = traced.request;
            let (id, service) = (request.id, service.clone());
            let admission = filter.as_ref().and_then(|filter| (filter.0)(&request));
            // Every future is moved several times, so the large ones are boxed.
            let answer = match request.kind {
                Some(Asked::Write(write)) if admission.is_none() && span.is_disabled() => {
                    let begun = quorate_client::cluster_id::compare(cluster, service.cluster_id())
                        .and_then(|()| service.check_write(write))
                        .and_then(|write| service.begin_write(client.as_ref(), write));
                    ready(begun)
                        .try_flatten()
                        .map_ok(Answered::Write)
                        .left_future()
                }
                _ => {
                    let client = client.clone();
                    let answer = async move {
                        in_span(span, service.answer(request, admission, client, cluster)).await
                    };
                    Box::pin(answer).right_future()
                }
            };
            answer.map(move |answer| {
                let kind =
                    Some(answer.unwrap_or_else(|status| Answered::Failure(failure(&status))));
                Ok(PipelineResponse { id, kind })
            })
        };
        let requests = requests.take_until(async move { replica.stopped().await });
        let responses = requests.map_ok(respond).try_buffer_unordered(IN_FLIGHT_MAX);
        Ok(responses.boxed())
    }

    async fn answer(
        &self,
        request: PipelineRequest,
        admission: Admission,
        client: Option<Identify>,
        cluster: Option<u64>,
    ) -> Result<Answered, Status> {
        if let Some(admission) = admission {
            admission.await?;
        }
        match request.kind {
            Some(Asked::Write(write)) => {
                // Gets have no numbers of a cluster, so they share the stream whatever its id.
                quorate_client::cluster_id::compare(cluster, self.cluster_id())?;
                let written = self.write_for(client.as_ref(), write).await?;
                Ok(Answered::Write(written))
            }
            Some(Asked::Get(get)) => Ok(Answered::Get(self.item(get, request.any_member).await?)),
            None => Err(invalid(Invalid::Missing("a write or a get"))),
        }
    }
}

fn failure(status: &Status) -> Failure {
    Failure {
        code: status.code().into(),
        message: status.message().to_owned(),
        leader: quorate_client::named_leader(status).map(str::to_owned),
    }
}
