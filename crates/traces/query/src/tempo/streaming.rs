//! Tempo's queries over gRPC, as Grafana's data source sends them if it is set to *Streaming*. Grafana takes the host and
//! the port from the address of the data source and leaves out the path.
//!
//! Each request is translated to the parameters that it would have over HTTP.

use prost::Message;
use tokio_stream::Iter;
use tonic::{Request, Response, Status};

use super::{Handler, metrics, search, tags};
use crate::engine::Answer;
use crate::error::Error;
use crate::parameters::Parameters;
use crate::source::{Asker, Limits, Source};
use crate::tempopb::streaming_querier_server::StreamingQuerier;
use crate::tempopb::{
    QueryInstantRequest, QueryInstantResponse, QueryRangeRequest, QueryRangeResponse,
    SearchRequest, SearchResponse, SearchTagValuesRequest, SearchTagValuesResponse,
    SearchTagValuesV2Response, SearchTagsRequest, SearchTagsResponse, SearchTagsV2Response,
};
use crate::warnings;

/// The size of a message, unless a single item is larger. It is Tempo's; Grafana refuses messages above 4 MiB.
const MESSAGE_BYTES: usize = 2 << 20;

type Messages<T> = Iter<std::vec::IntoIter<Result<T, Status>>>;
type Streamed<T> = Result<Response<Messages<T>>, Status>;

/// Finds the list in a response.
type List<T, I> = fn(&mut T) -> &mut Vec<I>;

pub(crate) struct Streaming(pub(crate) Asker);

impl Streaming {
    async fn stream<T: Clone + Send + 'static, I: Message + 'static>(
        &self,
        list: List<T, I>,
        work: impl FnOnce(&dyn Source, &Limits) -> Result<Answer<T>, Error> + Send + 'static,
    ) -> Streamed<T> {
        let Answer { value, report } = self.0.ask(work).await?;
        let messages = tokio_stream::iter(split(value, list));
        Ok(warnings::grpc(messages, &report.warnings))
    }

    async fn handle<T: Clone + Send + 'static, I: Message + 'static>(
        &self,
        handler: Handler<T>,
        list: List<T, I>,
        parameters: Parameters,
    ) -> Streamed<T> {
        let work = move |source: &dyn Source, limits: &Limits| handler(source, limits, &parameters);
        self.stream(list, work).await
    }
}

/// Divides the list of a response among one or more messages. Each repeats the other fields.
fn split<T: Clone, I: Message>(mut response: T, list: List<T, I>) -> Vec<Result<T, Status>> {
    let items = std::mem::take(list(&mut response));
    let (mut messages, mut last, mut bytes) = (Vec::new(), response.clone(), 0);
    for item in items {
        let length = item.encoded_len();
        let item_bytes = 1 + prost::length_delimiter_len(length) + length;
        if bytes > 0 && bytes + item_bytes > MESSAGE_BYTES {
            messages.push(Ok(std::mem::replace(&mut last, response.clone())));
            bytes = 0;
        }
        bytes += item_bytes;
        list(&mut last).push(item);
    }
    messages.push(Ok(last));
    messages
}

#[tonic::async_trait]
impl StreamingQuerier for Streaming {
    type SearchStream = Messages<SearchResponse>;
    type SearchTagsStream = Messages<SearchTagsResponse>;
    type SearchTagsV2Stream = Messages<SearchTagsV2Response>;
    type SearchTagValuesStream = Messages<SearchTagValuesResponse>;
    type SearchTagValuesV2Stream = Messages<SearchTagValuesV2Response>;
    type MetricsQueryRangeStream = Messages<QueryRangeResponse>;
    type MetricsQueryInstantStream = Messages<QueryInstantResponse>;

    async fn search(&self, request: Request<SearchRequest>) -> Streamed<SearchResponse> {
        let request = request.into_inner();
        let tags = request.tags.iter().map(|(key, value)| {
            let escaped = value.replace('\\', r"\\").replace('"', "\\\"");
            ("tags", format!("{key}=\"{escaped}\""))
        });
        let others = [
            ("q", request.query),
            ("minDuration", set(request.min_duration_ms, "ms")),
            ("maxDuration", set(request.max_duration_ms, "ms")),
            ("limit", set(request.limit, "")),
            ("start", set(request.start, "")),
            ("end", set(request.end, "")),
            ("spss", set(request.spans_per_span_set, "")),
        ];
        let parameters = Parameters::of(tags.chain(others));
        self.handle(search::answer, |it| &mut it.traces, parameters)
            .await
    }

    async fn search_tags(
        &self,
        request: Request<SearchTagsRequest>,
    ) -> Streamed<SearchTagsResponse> {
        self.handle(tags::names, |it| &mut it.tag_names, of_names(request))
            .await
    }

    async fn search_tags_v2(
        &self,
        request: Request<SearchTagsRequest>,
    ) -> Streamed<SearchTagsV2Response> {
        self.handle(tags::names_v2, |it| &mut it.scopes, of_names(request))
            .await
    }

    async fn search_tag_values(
        &self,
        request: Request<SearchTagValuesRequest>,
    ) -> Streamed<SearchTagValuesResponse> {
        let (tag, parameters) = of_values(request);
        self.stream(
            |it: &mut SearchTagValuesResponse| &mut it.tag_values,
            move |source, _| tags::values(source, &tag, &parameters),
        )
        .await
    }

    async fn search_tag_values_v2(
        &self,
        request: Request<SearchTagValuesRequest>,
    ) -> Streamed<SearchTagValuesV2Response> {
        let (tag, parameters) = of_values(request);
        self.stream(
            |it: &mut SearchTagValuesV2Response| &mut it.tag_values,
            move |source, _| tags::values_v2(source, &tag, &parameters),
        )
        .await
    }

    async fn metrics_query_range(
        &self,
        request: Request<QueryRangeRequest>,
    ) -> Streamed<QueryRangeResponse> {
        let request = request.into_inner();
        let parameters = Parameters::of([
            ("q", request.query),
            ("start", time(request.start)),
            ("end", time(request.end)),
            ("step", set(request.step, "ns")),
            ("exemplars", set(request.exemplars, "")),
            ("maxSeries", set(request.max_series, "")),
            ("instant", request.instant.to_string()),
        ]);
        self.handle(metrics::range, |it| &mut it.series, parameters)
            .await
    }

    async fn metrics_query_instant(
        &self,
        request: Request<QueryInstantRequest>,
    ) -> Streamed<QueryInstantResponse> {
        let request = request.into_inner();
        let parameters = Parameters::of([
            ("q", request.query),
            ("start", time(request.start)),
            ("end", time(request.end)),
        ]);
        self.handle(metrics::instant, |it| &mut it.series, parameters)
            .await
    }
}

/// A number with a unit; empty for 0, which means "not set".
fn set(number: impl Into<u64>, unit: &str) -> String {
    match number.into() {
        0 => String::new(),
        number => format!("{number}{unit}"),
    }
}

/// Nanoseconds, with enough digits not to be taken for seconds.
fn time(ns: u64) -> String {
    match ns {
        0 => String::new(),
        ns => format!("{ns:019}"),
    }
}

fn of_names(request: Request<SearchTagsRequest>) -> Parameters {
    let request = request.into_inner();
    let scope = Some(request.scope).filter(|scope| !scope.is_empty());
    Parameters::of([
        ("scope", scope.unwrap_or_else(|| "none".to_owned())),
        ("q", request.query),
        ("start", set(request.start, "")),
        ("end", set(request.end, "")),
        ("limit", set(request.max_tags_per_scope, "")),
        ("maxStaleValues", set(request.stale_values_threshold, "")),
    ])
}

fn of_values(request: Request<SearchTagValuesRequest>) -> (String, Parameters) {
    let request = request.into_inner();
    let parameters = Parameters::of([
        ("q", request.query),
        ("start", set(request.start, "")),
        ("end", set(request.end, "")),
        ("limit", set(request.max_tag_values, "")),
        ("maxStaleValues", set(request.stale_value_threshold, "")),
    ]);
    (request.tag_name, parameters)
}
