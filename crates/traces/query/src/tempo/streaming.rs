//! Search over gRPC, as Grafana's Tempo data source asks if it is set to *Streaming*. It takes the host and the port from
//! the address of the data source and leaves out the path.

use std::pin::Pin;

use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use super::search::{self, Wanted};
use crate::parameters::Parameters;
use crate::source::Asker;
use crate::tempopb::streaming_querier_server::StreamingQuerier;
use crate::tempopb::{SearchRequest, SearchResponse};

pub(crate) struct Streaming(pub(crate) Asker);

#[tonic::async_trait]
impl StreamingQuerier for Streaming {
    type SearchStream = Pin<Box<dyn Stream<Item = Result<SearchResponse, Status>> + Send>>;

    async fn search(
        &self,
        request: Request<SearchRequest>,
    ) -> Result<Response<Self::SearchStream>, Status> {
        let parameters = parameters(request.into_inner());
        let wanted = Wanted::read(&parameters, self.0.limits.traces)?;
        let found = self
            .0
            .ask(move |source, limits| search::answer(source, limits, &wanted));
        let found = found.await?;
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(found)))))
    }
}

/// The parameters that the request would have over HTTP.
fn parameters(request: SearchRequest) -> Parameters {
    let number = |number: u32| match number {
        0 => String::new(),
        number => number.to_string(),
    };
    let duration = |ms: u32| match ms {
        0 => String::new(),
        ms => format!("{ms}ms"),
    };
    let tags = request.tags.iter();
    let tags = tags.map(|(key, value)| ("tags", format!("{key}=\"{value}\"")));
    let others = [
        ("q", request.query),
        ("minDuration", duration(request.min_duration_ms)),
        ("maxDuration", duration(request.max_duration_ms)),
        ("limit", number(request.limit)),
        ("start", number(request.start)),
        ("end", number(request.end)),
        ("spss", number(request.spans_per_span_set)),
    ];
    Parameters::of(tags.chain(others))
}
