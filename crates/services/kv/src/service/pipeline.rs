//! Many writes and gets on one stream: the member's side.

use super::{KvService, invalid};
use crate::proto::kv_server::Kv;
use crate::proto::pipeline_request::Kind as Asked;
use crate::proto::pipeline_response::Kind as Answered;
use crate::proto::{Failure, PipelineRequest, PipelineResponse};
use crate::wire::Invalid;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use std::sync::Arc;
use tonic::{Request, Status, Streaming};

/// Unanswered requests of one stream. Further ones are not read, so flow control holds their sender back.
const IN_FLIGHT_MAX: usize = 4096;

pub(super) type Responses = BoxStream<'static, Result<PipelineResponse, Status>>;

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

impl KvService {
    /// Answers requests as they complete, until the client has no more or the replica stops.
    pub(super) fn answer_all(
        &self,
        requests: Streaming<PipelineRequest>,
        filter: Option<PipelineFilter>,
        cluster: Option<u64>,
    ) -> Responses {
        let (service, replica) = (Arc::new(self.clone()), self.replica.clone());
        let respond = move |request: PipelineRequest| {
            let service = service.clone();
            let admission = filter.as_ref().and_then(|filter| (filter.0)(&request));
            async move {
                let id = request.id;
                let kind = Some(
                    service
                        .answer(request, admission, cluster)
                        .await
                        .unwrap_or_else(failure),
                );
                Ok(PipelineResponse { id, kind })
            }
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
        cluster: Option<u64>,
    ) -> Result<Answered, Status> {
        if let Some(admission) = admission {
            admission.await?;
        }
        match request.kind {
            Some(Asked::Write(write)) => {
                // Gets have no numbers of a cluster, so they share the stream whatever its id.
                quorate_client::cluster_id::compare(cluster, self.cluster_id())?;
                let written = self.write(Request::new(write)).await?;
                Ok(Answered::Write(written.into_inner()))
            }
            Some(Asked::Get(get)) => Ok(Answered::Get(self.item(get, request.any_member).await?)),
            None => Err(invalid(Invalid::Missing("a write or a get"))),
        }
    }
}

fn failure(status: Status) -> Answered {
    Answered::Failure(Failure {
        code: status.code().into(),
        message: status.message().to_owned(),
        leader: quorate_client::named_leader(&status).map(str::to_owned),
    })
}
