//! The gRPC service for programs. See `proto/query.proto`.

use std::pin::Pin;

use bytes::Bytes;
use quorate_trace::wire::encode;
use quorate_trace::{TraceId, Verdict};
use quorate_trace_store::{Query, Summary};
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status};

use crate::engine::{Answer, Search};
use crate::error::Error;
use crate::load::load;
use crate::own::{severity, verdict};
use crate::proto;
use crate::source::Asker;
use crate::warnings;

/// Bytes of a chunk: far below the 4 MiB that clients accept by default.
const CHUNK_BYTES: usize = 1 << 20;
const LIMIT: usize = 50;

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(crate) struct Service(pub(crate) Asker);

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let message = error.to_string();
        match error {
            Error::Parameter { .. } | Error::Missing(_) => Status::invalid_argument(message),
            Error::NotFound => Status::not_found(message),
            Error::Busy | Error::NoMemory | Error::TooLarge { .. } => {
                Status::resource_exhausted(message)
            }
            Error::Store(_) | Error::Incomplete(_) => Status::unavailable(message),
            Error::Unreadable(_) => Status::data_loss(message),
            Error::Internal(_) => Status::internal(message),
        }
    }
}

#[tonic::async_trait]
impl proto::query_server::Query for Service {
    type GetTraceStream = Answers<proto::TraceChunk>;
    type SearchStream = Answers<proto::SearchResponse>;

    async fn get_trace(
        &self,
        request: Request<proto::GetTraceRequest>,
    ) -> Result<Response<Self::GetTraceStream>, Status> {
        let id = TraceId::try_from(&request.get_ref().trace_id[..])
            .map_err(|error| Status::invalid_argument(format!("trace_id: {error}")))?;
        let answer = self.0.ask(move |source, limits| {
            let loaded = load(source, limits, id)?;
            let info = proto::TraceInfo {
                phase: loaded.phase.to_owned(),
                summary: loaded.summary.as_ref().map(summary),
            };
            let otlp = source.query_memory().hold(encode(&loaded.spans()))?;
            Ok((info, otlp, loaded.warnings))
        });
        let (info, otlp, warnings) = answer.await?;
        let mut info = Some(info);
        let chunks = chunks(otlp).map(move |otlp| {
            Ok(proto::TraceChunk {
                info: info.take(),
                otlp,
            })
        });
        Ok(warnings::grpc(
            Box::pin(tokio_stream::iter(chunks)),
            &warnings,
        ))
    }

    async fn search(
        &self,
        request: Request<proto::SearchRequest>,
    ) -> Result<Response<Self::SearchStream>, Status> {
        use proto::search_response::Kind;
        let search = search(request.into_inner())?;
        let found = self.0.ask(move |source, limits| search.run(source, limits));
        let Answer { value, report } = found.await?;
        let summaries = value.into_iter();
        let summaries = summaries.map(|hit| Kind::Summary(summary(&hit.summary)));
        let end = Kind::End(proto::SearchEnd {
            examined: report.candidates,
            complete: report.is_complete(),
        });
        let messages = summaries.chain([end]);
        let messages = messages.map(|kind| proto::SearchResponse { kind: Some(kind) });
        let stream = Box::pin(tokio_stream::iter(messages).map(Ok));
        Ok(warnings::grpc(stream, &report.warnings))
    }
}

/// At least one, so that the first can tell about the trace.
fn chunks(mut bytes: Bytes) -> impl Iterator<Item = Bytes> {
    let mut is_first = true;
    std::iter::from_fn(move || {
        let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES));
        let some = is_first || !chunk.is_empty();
        is_first = false;
        some.then_some(chunk)
    })
}

fn search(request: proto::SearchRequest) -> Result<Search, Error> {
    let text = |text: String| Some(text).filter(|text| !text.is_empty());
    let number = |number: u64| Some(number).filter(|number| *number > 0);
    fn named<T>(
        name: &'static str,
        text: &str,
        read: fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Error> {
        let given = Some(text).filter(|text| !text.is_empty());
        let read = given.map(read).transpose();
        read.map_err(|reason| Error::Parameter { name, reason })
    }
    let limit = match request.limit {
        0 => LIMIT,
        limit => limit as usize,
    };
    let (verdict, only_open) = named("verdict", &request.verdict, verdict)?.unwrap_or_default();
    let query = Query {
        service: text(request.service),
        operation: text(request.operation),
        tags: request.tags.into_iter().collect(),
        min_duration_ns: number(request.min_duration_ns),
        max_duration_ns: number(request.max_duration_ns),
        start_ns: number(request.start_ns),
        end_ns: number(request.end_ns),
        verdict,
        min_severity: named("min_severity", &request.min_severity, severity)?,
        has_error: request.errors.then_some(true),
        limit,
    };
    Ok(Search {
        only_open,
        ..Search::from(&query)
    })
}

fn verdict_name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Complete => "complete",
        Verdict::Incomplete => "incomplete",
        Verdict::Evicted => "evicted",
    }
}

fn summary(summary: &Summary) -> proto::Summary {
    let completeness = &summary.completeness;
    let bytes = |id: &quorate_trace::SpanId| Bytes::copy_from_slice(id.bytes());
    proto::Summary {
        trace_id: Bytes::copy_from_slice(summary.trace_id.bytes()),
        revision: summary.revision,
        root_service: summary.root_service.clone(),
        root_name: summary.root_name.clone(),
        start_ns: summary.start_ns,
        duration_ns: summary.duration_ns,
        spans: summary.spans,
        errors: summary.errors,
        verdict: match summary.is_open() {
            true => String::new(),
            false => verdict_name(completeness.verdict).to_owned(),
        },
        missing: completeness.missing.iter().map(bytes).collect(),
        missing_count: completeness.missing_count,
        root_cause: summary.root_cause.clone().unwrap_or_default(),
    }
}
