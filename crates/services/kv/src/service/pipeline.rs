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
use crate::wire::Invalid;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use std::future::ready;
use std::sync::Arc;
use tonic::{Request, Status, Streaming};

/// Unanswered requests of one stream. Further ones are not read, so flow control holds their sender back.
const IN_FLIGHT_MAX: usize = 4096;

/// The longest pipelined write in an available space. It bounds the memory of a stream whose writes wait for their tokens.
const AVAILABLE_BYTES_MAX: usize = 64 << 10;

pub(super) type Responses<R = PipelineResponse> = BoxStream<'static, Result<R, Status>>;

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

impl LevelsService {
    /// Answers writes as they complete, until the client has no more or the replica stops.
    pub(super) fn write_all(
        &self,
        requests: Streaming<PipelineAvailableRequest>,
        filter: Option<AvailableFilter>,
    ) -> Responses<PipelineAvailableResponse> {
        let (service, replica) = (Arc::new(self.clone()), self.kv.replica.clone());
        let respond = move |PipelineAvailableRequest { id, write }| {
            let (service, filter) = (service.clone(), filter.clone());
            async move {
                let kind = Some(match service.write_one(write, filter).await {
                    Ok(written) => Written::Written(written),
                    Err(status) => Written::Failure(failure(&status)),
                });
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
    /// Answers requests as they complete, until the client has no more or the replica stops.
    pub(super) fn answer_all(
        &self,
        requests: Streaming<PipelineRequest>,
        filter: Option<PipelineFilter>,
        client: Option<Identify>,
        cluster: Option<u64>,
    ) -> Responses {
        let (service, replica) = (Arc::new(self.clone()), self.replica.clone());
        let respond = move |request: PipelineRequest| {
            let (id, service) = (request.id, service.clone());
            let admission = filter.as_ref().and_then(|filter| (filter.0)(&request));
            // Every future is moved several times, so the large ones are boxed.
            let answer = match request.kind {
                Some(Asked::Write(write)) if admission.is_none() => {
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
                    let answer =
                        async move { service.answer(request, admission, client, cluster).await };
                    Box::pin(answer).right_future()
                }
            };
            answer.map(move |answer| {
                let kind =
                    Some(answer.unwrap_or_else(|status| Answered::Failure(failure(&status))));
                Ok(PipelineResponse { id, kind })
            })
        };
        requests
            .take_until(async move { replica.stopped().await })
            .map_ok(respond)
            .try_buffer_unordered(IN_FLIGHT_MAX)
            .boxed()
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
