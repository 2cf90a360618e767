//! Requests with metrics, logs or profiles: passed on to their destination, or else dropped with a partial success.
//!
//! Nothing is queued. The client waits for the destination's answer, and retries when that answer asks for it. Between gRPC
//! and HTTP, statuses are translated so that a client retries in the same cases (OTLP specification, "Failures").

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, Response, StatusCode};
use http_body::Body;
use tonic::{Code, Status};

use crate::body::BUSY_RETRY;
use crate::compression::Encoding;
use crate::grpc::GRPC_ENCODING;
use crate::http::{ExportResponse, Format};
use crate::limits::Budget;
use crate::problem::{Problem, message_of, retry_delay_of};
use crate::request::{Shared, grpc_message};
use crate::{Outcome, Signal, Sink, TENANT, Transport, items};

/// The number of collectors that have passed a request on. It ends a request whose destinations form a circle.
const HOPS: HeaderName = HeaderName::from_static("quorate-hops");
const HOPS_MAX: u32 = 8;

/// The maximum size of a destination's answer after decompression.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The characters of a destination's error message that the client gets.
const MESSAGE_CHARS_MAX: usize = 1_000;

/// The future of [`Destination::send`].
pub type Sending<'a> = Pin<Box<dyn Future<Output = io::Result<Response<Bytes>>> + Send + 'a>>;

/// Another OTLP backend, which receives one signal.
pub trait Destination: Send + Sync {
    /// Whether the backend is reached over gRPC, which cannot carry JSON.
    fn is_grpc(&self) -> bool;

    /// Sends an uncompressed message with `headers` in addition to the usual ones. Returns the response, with its trailers among
    /// the headers, or an error if none arrives in time.
    fn send(&self, message: Bytes, headers: HeaderMap) -> Sending<'_>;
}

impl<S: Sink> Shared<S> {
    /// Answers a request with another signal than traces. Returns the message of the response, in the client's format.
    pub(crate) async fn relay<B>(
        &self,
        signal: Signal,
        headers: &HeaderMap,
        body: B,
        encoding: Encoding,
        from: Transport,
    ) -> Result<Bytes, Problem>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (limits, stats) = (&self.options.limits, &self.options.stats);
        // A message is in memory both compressed and decompressed.
        let fitted = |bytes: usize| bytes.min(limits.relayed_bytes() / 2);
        let bytes_max = (
            fitted(limits.message_bytes),
            fitted(limits.decompressed_bytes),
        );
        let mut share = self.relay_budget.share();
        let received = self
            .message(body, encoding, from, bytes_max, &mut share)
            .await;
        let message = received.map(|(message, _)| message);
        let format = match from {
            Transport::HttpJson => Format::Json,
            Transport::Grpc | Transport::HttpProtobuf => Format::Protobuf,
        };
        let Some(destination) = self.sink.destination(signal) else {
            if stats.dropped[signal as usize].fetch_add(1, Ordering::Relaxed) == 0 {
                tracing::warn!("{}", advice(signal));
            }
            return Ok(dropped(signal, format, message.ok()));
        };
        let answer = match message {
            Ok(message) => {
                let mut waiting = self.waiting_budgets[signal as usize].share();
                match waiting.grow(message.len()) {
                    true => pass_on(destination, signal, headers, format, message).await,
                    false => Err(Problem::Busy {
                        retry_after: BUSY_RETRY,
                    }),
                }
            }
            Err(Problem::TooLarge { limit } | Problem::Bomb { limit })
                if limit == fitted(usize::MAX) =>
            {
                Err(Problem::TooLargeToRelay { limit })
            }
            Err(problem) => Err(problem),
        };
        let outcome = answer
            .as_ref()
            .map_or_else(Problem::outcome, |_| Outcome::Accepted);
        stats.relayed[signal as usize][outcome as usize].fetch_add(1, Ordering::Relaxed);
        stats.ended(Some(signal), answer.as_ref().err());
        answer
    }
}

fn advice(signal: Signal) -> String {
    let (name, variable) = (signal.name(), signal.name().to_uppercase());
    let destination = match signal {
        Signal::Metrics | Signal::Logs => {
            format!(", or give the collector a destination in [relay.{name}]")
        }
        Signal::Profiles => String::new(),
    };
    format!(
        "{name} are dropped, because this collector stores only traces: set OTEL_{variable}_EXPORTER=none in the client{destination}"
    )
}

/// The response to a request without a destination. Even one that cannot be read succeeds, because a retry would be in vain.
fn dropped(signal: Signal, format: Format, message: Option<Bytes>) -> Bytes {
    let items = message.and_then(|message| items::count(signal, format, &message));
    let rejected = match signal {
        Signal::Metrics => "rejectedDataPoints",
        Signal::Logs => "rejectedLogRecords",
        Signal::Profiles => "rejectedProfiles",
    };
    ExportResponse::rejecting(items.unwrap_or(0), advice(signal)).encoded(format, rejected)
}

async fn pass_on(
    destination: &dyn Destination,
    signal: Signal,
    received: &HeaderMap,
    format: Format,
    message: Bytes,
) -> Result<Bytes, Problem> {
    let hops = number(received, &HOPS).unwrap_or(0);
    if hops >= HOPS_MAX {
        let problem = format!(
            "{hops} collectors have passed this request on; their destinations form a circle"
        );
        return Err(Problem::Malformed(problem));
    }
    let mut headers = HeaderMap::from_iter([(HOPS, (hops + 1).into())]);
    headers.extend(received.get(TENANT).map(|tenant| (TENANT, tenant.clone())));
    if format == Format::Json {
        if destination.is_grpc() {
            return Err(Problem::ContentType(
                "JSON cannot be passed on over gRPC: send protobuf, or give the collector a destination with protocol = \"http\"",
            ));
        }
        headers.insert(CONTENT_TYPE, format.content_type());
    }
    let unreachable = || Problem::Relayed {
        code: Code::Unavailable,
        status: StatusCode::SERVICE_UNAVAILABLE,
        message: format!(
            "the destination for {} does not answer; try again",
            signal.name()
        ),
        retry_after: Some(BUSY_RETRY),
    };
    let response = destination.send(message, headers).await;
    let (head, body) = response.map_err(|_| unreachable())?.into_parts();
    if !head.status.is_success() {
        return Err(http_refusal(head.status, &head.headers, &body));
    }
    if !destination.is_grpc() {
        let is_readable = Format::of(&head.headers) == Some(format) && !body.is_empty();
        return Ok(match is_readable {
            true => body,
            false => ExportResponse::default().encoded(format, ""),
        });
    }
    match Status::from_header_map(&head.headers).ok_or_else(unreachable)? {
        // The data was accepted, even if the rest of the answer cannot be read.
        status if status.code() == Code::Ok => {
            Ok(grpc_answer(&head.headers, body).await.unwrap_or_default())
        }
        status => Err(grpc_refusal(&status)),
    }
}

fn number(headers: &HeaderMap, name: &HeaderName) -> Option<u32> {
    headers.get(name)?.to_str().ok()?.trim().parse().ok()
}

async fn grpc_answer(headers: &HeaderMap, body: Bytes) -> Result<Bytes, Problem> {
    let (message, encoding) = grpc_message(body, Encoding::parse(headers.get(GRPC_ENCODING))?)?;
    let mut share = Budget::new(usize::MAX).share();
    encoding
        .decompress(message, ANSWER_BYTES_MAX, &mut share)
        .await
}

fn grpc_refusal(status: &Status) -> Problem {
    let retry_after = retry_delay_of(status.details());
    Problem::Relayed {
        code: status.code(),
        status: match status.code() {
            Code::ResourceExhausted if retry_after.is_some() => StatusCode::TOO_MANY_REQUESTS,
            Code::ResourceExhausted | Code::OutOfRange => StatusCode::PAYLOAD_TOO_LARGE,
            Code::Unavailable | Code::Aborted | Code::Cancelled | Code::DataLoss => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::Unimplemented | Code::NotFound => StatusCode::NOT_FOUND,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        },
        message: status.message().chars().take(MESSAGE_CHARS_MAX).collect(),
        retry_after,
    }
}

fn http_refusal(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Problem {
    let asked = quorate_http_client::retry_after(headers);
    let (code, retry_after) = match status.as_u16() {
        // Without a delay, gRPC clients would not retry this code.
        429 => (Code::ResourceExhausted, asked.or(Some(BUSY_RETRY))),
        502..=504 => (Code::Unavailable, asked),
        413 => (Code::ResourceExhausted, None),
        401 => (Code::Unauthenticated, None),
        403 => (Code::PermissionDenied, None),
        300..=399 | 404 | 405 | 501 => (Code::Unimplemented, None),
        400..=499 => (Code::InvalidArgument, None),
        _ => (Code::Internal, None),
    };
    let message = match Format::of(headers) {
        Some(Format::Protobuf) => message_of(body),
        Some(Format::Json) => serde_json::from_slice(body)
            .ok()
            .and_then(|status: serde_json::Value| Some(status["message"].as_str()?.to_owned())),
        None => None,
    };
    let message = message.unwrap_or_else(|| {
        format!(
            "the destination answered {status}: {}",
            String::from_utf8_lossy(body)
        )
    });
    Problem::Relayed {
        code,
        // A client could not follow a redirection, whose target is the destination's.
        status: if status.is_redirection() {
            StatusCode::NOT_FOUND
        } else {
            status
        },
        message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
        retry_after,
    }
}
