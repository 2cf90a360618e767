//! An HTTP client: one request, one answer, both of limited size and time.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_client::ClientConfig;

/// Bytes of an answer that are read at most: a trace of a million spans.
const ANSWER_MAX: usize = 1 << 30;

/// A client that keeps its connections open for the next request.
#[derive(Clone)]
pub(crate) struct HttpClient {
    client: Connections,
    timeout: Duration,
}

#[derive(Clone)]
enum Connections {
    Plain(Client<HttpConnector, Full<Bytes>>),
    Secured(Client<HttpsConnector<HttpConnector>, Full<Bytes>>),
}

/// What came back.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// When to ask again, if the other side says so in seconds.
    pub(super) retry_after: Option<Duration>,
    pub(crate) body: Bytes,
}

/// Why nothing came back.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    #[error("{0}")]
    Connection(String),
    #[error("no answer within {} seconds", .0.as_secs())]
    Slow(Duration),
    #[error("an answer of more than {ANSWER_MAX} bytes")]
    TooLong,
}

impl HttpClient {
    /// A client whose requests take at most so long, from connecting to the last byte of the answer.
    pub(crate) fn new(timeout: Duration) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        HttpClient {
            client: Connections::Plain(client),
            timeout,
        }
    }

    /// [`HttpClient::new`] for `https://` addresses.
    pub(crate) fn secured(timeout: Duration, tls: ClientConfig) -> Self {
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
            timeout,
        }
    }

    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Answer, HttpError> {
        let answer = self.send_truncating(request, ANSWER_MAX + 1).await?;
        match answer.body.len() > ANSWER_MAX {
            true => Err(HttpError::TooLong),
            false => Ok(answer),
        }
    }

    /// [`HttpClient::send`] that reads only the first `bytes` of the body.
    pub(crate) async fn send_truncating(
        &self,
        request: Request<Bytes>,
        bytes: usize,
    ) -> Result<Answer, HttpError> {
        let exchange = self.exchange(request.map(Full::new), bytes);
        tokio::time::timeout(self.timeout, exchange)
            .await
            .map_err(|_| HttpError::Slow(self.timeout))?
    }

    async fn exchange(
        &self,
        request: Request<Full<Bytes>>,
        bytes: usize,
    ) -> Result<Answer, HttpError> {
        let answer = match &self.client {
            Connections::Plain(client) => client.request(request).await,
            Connections::Secured(client) => client.request(request).await,
        };
        let answer = answer.map_err(|error| HttpError::Connection(innermost(&error)))?;
        let status = answer.status();
        let retry_after = answer.headers().get(header::RETRY_AFTER);
        let retry_after = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        let (mut frames, mut body) = (answer.into_body(), Vec::new());
        while body.len() < bytes
            && let Some(frame) = frames.frame().await
        {
            let frame = frame.map_err(|error| HttpError::Connection(innermost(&error)))?;
            let data = frame.into_data().unwrap_or_default();
            body.extend_from_slice(&data[..data.len().min(bytes - body.len())]);
        }
        Ok(Answer {
            status,
            retry_after: retry_after.map(Duration::from_secs),
            body: body.into(),
        })
    }
}

/// The system's own words: what wraps them says only that something failed.
fn innermost(error: &(dyn Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
