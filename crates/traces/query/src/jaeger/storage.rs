//! Jaeger's remote storage, over gRPC: with it Jaeger's own query service, and so its UI, reads the traces that are
//! here. Jaeger writes by OTLP, to the ports for spans.
//!
//! A search is for spans, as over HTTP. Traces are loaded one by one as Jaeger reads them.

use std::pin::Pin;

use bytes::Bytes;
use prost::Message;
use quorate_trace::TraceId;
use quorate_trace::wire::{Span, SpanKind, Value, encode};
use quorate_trace_store::{Query, Summary};
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::{LIMIT, span_kind};
use crate::error::Error;
use crate::jaeger_storage as proto;
use crate::load::load_spans;
use crate::search;
use crate::source::Asker;
use proto::any_value::Value as Any;
use proto::capabilities_server::Capabilities;
use proto::dependency_reader_server::DependencyReader;
use proto::trace_reader_server::TraceReader;

/// Bytes of spans in a message: Jaeger takes 4 MiB by default.
const CHUNK_BYTES: usize = 1 << 20;
/// Messages that are ready before Jaeger reads them.
const CHUNKS_WAITING: usize = 2;
const SECOND_NS: u64 = 1_000_000_000;

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[derive(Clone)]
pub(crate) struct Storage(pub(crate) Asker);

#[tonic::async_trait]
impl TraceReader for Storage {
    type GetTracesStream = Answers<proto::TracesData>;
    type FindTracesStream = Answers<proto::TracesData>;
    type FindTraceSummariesStream = Answers<proto::FindTraceSummariesResponse>;

    async fn get_traces(
        &self,
        request: Request<proto::GetTracesRequest>,
    ) -> Result<Response<Self::GetTracesStream>, Status> {
        let wanted = request.into_inner().query.into_iter();
        let ids = wanted.map(|wanted| {
            let id = TraceId::try_from(&wanted.trace_id[..]);
            id.map_err(|error| Status::invalid_argument(format!("trace_id: {error}")))
        });
        Ok(self.load(ids.collect::<Result<_, _>>()?))
    }

    async fn find_traces(
        &self,
        request: Request<proto::FindRequest>,
    ) -> Result<Response<Self::FindTracesStream>, Status> {
        let found = self.find(request).await?;
        Ok(self.load(found.iter().map(|trace| trace.trace_id).collect()))
    }

    async fn find_trace_i_ds(
        &self,
        request: Request<proto::FindRequest>,
    ) -> Result<Response<proto::FindTraceIDsResponse>, Status> {
        let found = self.find(request).await?;
        let found = found.iter().map(|trace| proto::FoundTraceId {
            trace_id: Bytes::copy_from_slice(trace.trace_id.bytes()),
            start: Some(time(trace.start_ns)),
            end: Some(time(trace.start_ns.saturating_add(trace.duration_ns))),
        });
        let trace_ids = found.collect();
        Ok(Response::new(proto::FindTraceIDsResponse { trace_ids }))
    }

    async fn find_trace_summaries(
        &self,
        request: Request<proto::FindRequest>,
    ) -> Result<Response<Self::FindTraceSummariesStream>, Status> {
        let found = self.find(request).await?;
        let summaries = found.iter().map(summary).collect();
        let answer = proto::FindTraceSummariesResponse { summaries };
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(answer)))))
    }

    async fn get_services(
        &self,
        _: Request<proto::GetServicesRequest>,
    ) -> Result<Response<proto::GetServicesResponse>, Status> {
        let services = self.0.ask(|source, _| Ok(search::services(source)));
        let services = services.await?;
        Ok(Response::new(proto::GetServicesResponse { services }))
    }

    async fn get_operations(
        &self,
        request: Request<proto::GetOperationsRequest>,
    ) -> Result<Response<proto::GetOperationsResponse>, Status> {
        let proto::GetOperationsRequest {
            service,
            span_kind: kind,
        } = request.into_inner();
        let kind = Some(kind.as_str()).filter(|kind| !kind.is_empty());
        let kind = kind.map(span_kind).transpose();
        let kind =
            kind.map_err(|reason| Status::invalid_argument(format!("span_kind: {reason}")))?;
        let operations = self
            .0
            .ask(move |source, _| Ok(search::operations(source, &service, kind)));
        let operation = |(name, kind): (String, SpanKind)| proto::Operation {
            name,
            span_kind: match kind {
                SpanKind::Unspecified => String::new(),
                kind => kind.name().to_owned(),
            },
        };
        let operations = operations.await?.into_iter().map(operation).collect();
        Ok(Response::new(proto::GetOperationsResponse { operations }))
    }
}

#[tonic::async_trait]
impl DependencyReader for Storage {
    async fn get_dependencies(
        &self,
        request: Request<proto::GetDependenciesRequest>,
    ) -> Result<Response<proto::GetDependenciesResponse>, Status> {
        let request = request.into_inner();
        let start = request.start_time.and_then(nanoseconds).unwrap_or(0);
        let end = request.end_time.and_then(nanoseconds).unwrap_or(u64::MAX);
        let links = self
            .0
            .ask(move |source, _| Ok(source.service_graph().links(start, end)));
        let links = links.await?.into_iter();
        let dependencies = links.map(|link| proto::Dependency {
            parent: link.parent,
            child: link.child,
            call_count: link.call_count,
        });
        Ok(Response::new(proto::GetDependenciesResponse {
            dependencies: dependencies.collect(),
        }))
    }
}

#[tonic::async_trait]
impl Capabilities for Storage {
    async fn get_capabilities(
        &self,
        _: Request<proto::GetCapabilitiesRequest>,
    ) -> Result<Response<proto::GetCapabilitiesResponse>, Status> {
        let search = proto::SearchCapabilities {
            without_service_name: true,
            same_span_conjunction: true,
        };
        Ok(Response::new(proto::GetCapabilitiesResponse {
            search: Some(search),
        }))
    }
}

impl Storage {
    async fn find(&self, request: Request<proto::FindRequest>) -> Result<Vec<Summary>, Status> {
        let wanted = request.into_inner().query.unwrap_or_default();
        let query = query(wanted, self.0.limits.traces)?;
        let found = self.0.ask(move |source, _| search::spans(source, &query));
        Ok(found.await?.summaries)
    }

    /// The spans of these traces, without those that are not there.
    fn load(&self, ids: Vec<TraceId>) -> Response<Answers<proto::TracesData>> {
        let (chunks, answers) = mpsc::channel(CHUNKS_WAITING);
        let asker = self.0.clone();
        tokio::spawn(async move {
            for id in ids {
                let loaded = asker.ask(move |source, limits| {
                    let loaded = load_spans(source, limits, id)?;
                    split(&loaded.spans())
                });
                let answers = match loaded.await {
                    Ok(parts) => parts.into_iter().map(Ok).collect(),
                    Err(Error::NotFound) => Vec::new(),
                    Err(error) => vec![Err(Status::from(error))],
                };
                for answer in answers {
                    let has_failed = answer.is_err();
                    // An error means that the client has gone.
                    if chunks.send(answer).await.is_err() || has_failed {
                        return;
                    }
                }
            }
        });
        Response::new(Box::pin(ReceiverStream::new(answers)))
    }
}

/// The spans of a trace as messages of about [`CHUNK_BYTES`], or more for a longer span.
fn split(spans: &[Span<'_>]) -> Result<Vec<proto::TracesData>, Error> {
    let mut bytes = spans.first().map_or(0, |span| span.bytes().len());
    let parts = spans.chunk_by(|_, next| {
        bytes += next.bytes().len();
        let fits = bytes <= CHUNK_BYTES;
        if !fits {
            bytes = next.bytes().len();
        }
        fits
    });
    let read = |part| proto::TracesData::decode(encode(part));
    let parts = parts.map(read).collect::<Result<_, _>>();
    parts.map_err(|error| Error::Internal(error.to_string()))
}

fn query(wanted: proto::TraceQueryParameters, most: usize) -> Result<Query, Error> {
    if !wanted.filter.is_empty() {
        return Err(Error::Parameter {
            name: "filter",
            reason: "expressions are not supported; attributes are".to_owned(),
        });
    }
    let text = |text: String| Some(text).filter(|text| !text.is_empty());
    let tag = |proto::KeyValue { key, value }| {
        let value = value.and_then(|value| value.value);
        let value = match value.as_ref() {
            Some(Any::StringValue(text)) => Value::String(text),
            Some(Any::BoolValue(value)) => Value::Bool(*value),
            Some(Any::IntValue(value)) => Value::Int(*value),
            Some(Any::DoubleValue(value)) => Value::Double(*value),
            None => Value::Empty,
        };
        let value = value.to_text().ok_or_else(|| Error::Parameter {
            name: "attributes",
            reason: format!("the value of '{key}' is not a string, a number or a boolean"),
        })?;
        Ok::<_, Error>((key, value.into_owned()))
    };
    let depth = usize::try_from(wanted.search_depth).unwrap_or(0);
    let duration = |time: Option<proto::Time>| time.and_then(nanoseconds).filter(|ns| *ns > 0);
    Ok(Query {
        service: text(wanted.service_name),
        operation: text(wanted.operation_name),
        tags: wanted
            .attributes
            .into_iter()
            .map(tag)
            .collect::<Result<_, _>>()?,
        min_duration_ns: duration(wanted.duration_min),
        max_duration_ns: duration(wanted.duration_max),
        start_ns: wanted.start_time_min.and_then(nanoseconds),
        end_ns: wanted.start_time_max.and_then(nanoseconds),
        limit: if depth == 0 { LIMIT } else { depth }.min(most),
        ..Query::default()
    })
}

/// Nanoseconds, since 1970 if it is a point in time. None before that: Go's time that is not set is in the year 1.
fn nanoseconds(time: proto::Time) -> Option<u64> {
    let seconds = u64::try_from(time.seconds).ok()?;
    let nanos = u64::try_from(time.nanos).ok()?;
    seconds.checked_mul(SECOND_NS)?.checked_add(nanos)
}

fn time(ns: u64) -> proto::Time {
    proto::Time {
        seconds: (ns / SECOND_NS) as i64,
        nanos: (ns % SECOND_NS) as i32,
    }
}

fn summary(summary: &Summary) -> proto::TraceSummary {
    let services = summary
        .services
        .iter()
        .map(|service| proto::ServiceSummary {
            name: service.service.clone(),
            span_count: service.spans as i32,
            error_span_count: service.errors as i32,
        });
    proto::TraceSummary {
        trace_id: Bytes::copy_from_slice(summary.trace_id.bytes()),
        root_service_name: summary.root_service.clone(),
        root_operation_name: summary.root_name.clone(),
        min_start_time_unix_nano: summary.start_ns,
        max_end_time_unix_nano: summary.start_ns.saturating_add(summary.duration_ns),
        span_count: summary.spans as i32,
        error_span_count: summary.errors as i32,
        orphan_span_count: summary.completeness.missing_count as i32,
        services: services.collect(),
    }
}
