//! An HTTP client: one request, one answer, both of limited size and time.

use std::error::Error;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_process::task::Boxed;
use quorate_tls::ClientConfig;
use tokio::time::timeout;

/// Bytes of an answer that are read at most: a trace of a million spans.
const ANSWER_MAX: usize = 1 << 30;

/// The time for a body that only explains its status.
const BODY_TIMEOUT: Duration = Duration::from_millis(500);

/// A client that keeps its connections open for the next request.
#[derive(Clone)]
pub struct HttpClient {
    client: Connections,
    authorization: Option<HeaderValue>,
    timeout: Duration,
}

#[derive(Clone)]
enum Connections {
    Plain(Client<HttpConnector, Full<Bytes>>),
    Secured(Client<HttpsConnector<HttpConnector>, Full<Bytes>>),
}

/// An HTTP response.
#[derive(Debug)]
#[non_exhaustive]
pub struct Answer {
    pub status: StatusCode,
    /// When to ask again, if the response has a valid `Retry-After` header.
    pub retry_after: Option<Duration>,
    /// All headers of the response.
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// No connection could be made, so the request was not sent.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Connection(String),
    #[error("no answer within {} seconds", .0.as_secs())]
    Slow(Duration),
    #[error("an answer of more than {ANSWER_MAX} bytes")]
    TooLong,
}

impl HttpClient {
    /// A client whose requests take at most so long, from connecting to the last byte of the answer.
    pub fn new(timeout: Duration) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        HttpClient {
            client: Connections::Plain(client),
            authorization: None,
            timeout,
        }
    }

    /// [`HttpClient::new`] for `https://` addresses.
    pub fn secured(timeout: Duration, tls: ClientConfig) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.enforce_http(false);
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_only()
            .enable_all_versions()
            .wrap_connector(connector);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        HttpClient {
            client: Connections::Secured(client),
            authorization: None,
            timeout,
        }
    }

    /// Sends `value` as the header `authorization` of every request.
    #[must_use]
    pub fn authorized(mut self, value: HeaderValue) -> Self {
        self.authorization = Some(value);
        self
    }

    /// Sends a request and reads the whole response.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Answer, HttpError> {
        let exchange = async {
            let (answer, frames) = self.head(request).await?;
            let mut body = Vec::new();
            read(frames, &mut body, ANSWER_MAX + 1).await?;
            match body.len() > ANSWER_MAX {
                true => Err(HttpError::TooLong),
                false => Ok(Answer {
                    body: body.into(),
                    ..answer
                }),
            }
        };
        timeout(self.timeout, exchange)
            .await
            .map_err(|_| HttpError::Slow(self.timeout))?
    }

    /// [`HttpClient::send`] where the status decides: the body has at most `bytes`, as far as they arrive soon.
    pub async fn send_truncating(
        &self,
        request: Request<Bytes>,
        bytes: usize,
    ) -> Result<Answer, HttpError> {
        let head = timeout(self.timeout, self.head(request)).await;
        let (answer, frames) = head.map_err(|_| HttpError::Slow(self.timeout))??;
        let mut body = Vec::new();
        // A body that breaks off does not change the status.
        let _ = timeout(BODY_TIMEOUT, read(frames, &mut body, bytes)).await;
        Ok(Answer {
            body: body.into(),
            ..answer
        })
    }

    /// The answer without its body, which is still to be read.
    fn head(
        &self,
        mut request: Request<Bytes>,
    ) -> Boxed<'_, Result<(Answer, Incoming), HttpError>> {
        Box::pin(async move {
            if let Some(value) = &self.authorization {
                request
                    .headers_mut()
                    .insert(header::AUTHORIZATION, value.clone());
            }
            let answer = match &self.client {
                Connections::Plain(client) => client.request(request.map(Full::new)).await,
                Connections::Secured(client) => client.request(request.map(Full::new)).await,
            };
            let answer = answer.map_err(|error| match error.is_connect() {
                true => HttpError::Unreachable(innermost(&error)),
                false => HttpError::Connection(innermost(&error)),
            })?;
            let (parts, body) = answer.into_parts();
            let head = Answer {
                status: parts.status,
                retry_after: retry_after(&parts.headers),
                headers: parts.headers,
                body: Bytes::new(),
            };
            Ok((head, body))
        })
    }
}

/// The delay in a response's `Retry-After`, which has seconds or a date (RFC 9110, section 10.2.3). The delay has no upper limit.
pub fn retry_after(headers: &http::HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    text.parse().map(Duration::from_secs).ok().or_else(|| {
        let date = httpdate::parse_http_date(text).ok()?;
        Some(date.duration_since(SystemTime::now()).unwrap_or_default())
    })
}

/// Reads a body up to its end, or up to a length of `bytes`.
async fn read(mut frames: Incoming, body: &mut Vec<u8>, bytes: usize) -> Result<(), HttpError> {
    while body.len() < bytes
        && let Some(frame) = frames.frame().await
    {
        let frame = frame.map_err(|error| HttpError::Connection(innermost(&error)))?;
        let data = frame.into_data().unwrap_or_default();
        body.extend_from_slice(&data[..data.len().min(bytes - body.len())]);
    }
    Ok(())
}

/// The innermost cause. The errors that wrap it say only that something failed.
fn innermost(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
