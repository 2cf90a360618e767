//! An HTTP client of a running collector.

use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri, header};
use quorate_analysis::incident::Incident;
use quorate_process::secrets::public_url;
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Limits};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::report::{Report, Summary};
use quorate_client::Credentials;
use quorate_http_client::{Answer, HttpClient};

/// Time for one answer; a search may read a great deal.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A collector that answers questions.
pub struct Collector {
    http: HttpClient,
    base: String,
}

/// The answer to a search.
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct Found {
    pub traces: Vec<Summary>,
    pub examined: u64,
    /// Whether everything was looked at.
    pub complete: bool,
    /// The reasons why the answer is not complete.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The body of the collector's error responses.
#[derive(Deserialize)]
struct Refusal {
    error: RefusalText,
}

#[derive(Deserialize)]
struct RefusalText {
    message: String,
}

impl Collector {
    /// At this address, such as `http://127.0.0.1:16686`.
    pub async fn new(from: &Uri, credentials: &Credentials) -> Result<Self, Error> {
        let (http, base) = connect(from, credentials, TIMEOUT).await?;
        Ok(Collector { http, base })
    }

    /// A trace and what the collector knows about it.
    pub async fn trace(&self, id: TraceId) -> Result<Option<(Batch, Report)>, Error> {
        let path = format!("/api/quorate/traces/{id}");
        let Some(report) = self.json(&path).await? else {
            return Ok(None);
        };
        let batch = self.spans(id).await?;
        Ok(batch.map(|batch| (batch, report)))
    }

    /// The spans of a trace. Those of a very large trace may be cut; [`Collector::export`] reports that.
    pub async fn spans(&self, id: TraceId) -> Result<Option<Batch>, Error> {
        Ok(self.export(id).await?.map(|(batch, _)| batch))
    }

    /// The spans of a trace, and the collector's warnings if they are not all of them. The warnings are not sanitised.
    pub async fn export(&self, id: TraceId) -> Result<Option<(Batch, Vec<String>)>, Error> {
        let path = format!("/api/quorate/traces/{id}/otlp");
        let Some(answer) = self.get(&path, "application/x-protobuf").await? else {
            return Ok(None);
        };
        // The collector has applied its own limits already.
        let limits = Limits {
            attributes: u32::MAX,
            nesting: 100,
        };
        let batch = Batch::scan(answer.body, &limits).map_err(|error| self.unexpected(error))?;
        let warnings = answer.headers.get_all("quorate-warning").iter();
        let warnings = warnings.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        Ok(Some((batch, warnings.collect())))
    }

    /// Traces that match; `query` is of the form `service=cart&limit=5`.
    pub async fn search(&self, query: &str) -> Result<Found, Error> {
        let found = self.json(&format!("/api/quorate/search?{query}")).await?;
        found.ok_or_else(|| self.unexpected("no search endpoint"))
    }

    /// The services that changed in an incident; `query` is of the form `start=2025-03-01T14:05:00Z`.
    pub async fn incident(&self, query: &str) -> Result<Incident, Error> {
        let found = self.json(&format!("/api/quorate/incident?{query}")).await?;
        found.ok_or_else(|| self.unexpected("no incident endpoint"))
    }

    async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        let Some(answer) = self.get(path, "application/json").await? else {
            return Ok(None);
        };
        let value = serde_json::from_slice(&answer.body);
        value.map(Some).map_err(|error| self.unexpected(error))
    }

    /// Calls a route that answers with JSON, and for which "not found" is an error.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
    ) -> Result<T, Error> {
        let answer = self.send(method, path, "application/json").await?;
        let value = serde_json::from_slice(&answer.map_err(Error::Invalid)?.body);
        value.map_err(|error| self.unexpected(error))
    }

    async fn get(&self, path: &str, accepted: &str) -> Result<Option<Answer>, Error> {
        Ok(self.send(Method::GET, path, accepted).await?.ok())
    }

    /// The answer, or the collector's message if it has not found what was asked for.
    async fn send(
        &self,
        method: Method,
        path: &str,
        accepted: &str,
    ) -> Result<Result<Answer, String>, Error> {
        let (url, shown) = (format!("{}{path}", self.base), public_url(&self.base));
        let request = Request::builder().method(method).uri(&url);
        let request = request.header(header::ACCEPT, accepted).body(Bytes::new());
        let request = request.map_err(|error| Error::Invalid(format!("{shown}{path}: {error}")))?;
        let answer = self.http.send(request).await;
        let answer = answer.map_err(|error| Error::Unavailable(format!("{shown}: {error}")))?;
        if answer.status == StatusCode::OK {
            return Ok(Ok(answer));
        }
        let Ok(refusal) = serde_json::from_slice::<Refusal>(&answer.body) else {
            return Err(self.unexpected(format_args!("HTTP status {}", answer.status)));
        };
        let message = refusal.error.message;
        match answer.status {
            StatusCode::NOT_FOUND => Ok(Err(message)),
            StatusCode::CONFLICT => Err(Error::Unavailable(message)),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(Error::Denied(message)),
            status if status.is_client_error() => Err(Error::Invalid(message)),
            _ => Err(Error::Unavailable(format!("{shown}: {message}"))),
        }
    }

    fn unexpected(&self, what: impl std::fmt::Display) -> Error {
        let base = public_url(&self.base);
        Error::Unavailable(format!(
            "{base} does not answer as a collector does: {what}"
        ))
    }
}

/// An address without its user and password, which are not sent.
fn without_user(address: &Uri) -> String {
    let user = address
        .authority()
        .and_then(|authority| authority.as_str().rsplit_once('@'));
    match user {
        Some((user, _)) => address.to_string().replacen(&format!("{user}@"), "", 1),
        None => address.to_string(),
    }
}

/// A client for this address, and the address without a slash at its end.
pub async fn connect(
    address: &Uri,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<(HttpClient, String), Error> {
    let client = match address.scheme_str() {
        _ if address.host().is_none() || address.query().is_some() => None,
        Some("http") => Some(HttpClient::new(timeout)),
        Some("https") => {
            let tls = credentials.tls.as_ref().ok_or(Error::MissingCa)?;
            let config = tls.of_http_client().await;
            config.map(|config| HttpClient::secured(timeout, config))
        }
        _ => None,
    };
    let mut client = client.ok_or_else(|| Error::Address(public_url(&address.to_string())))?;
    if let Some(token) = &credentials.token {
        if address.scheme_str() == Some("http") {
            let (host, port) = (address.host().unwrap_or_default(), address.port_u16());
            token.warn_of_plain_text(&format!("{host}:{}", port.unwrap_or(80)));
        }
        client = client.authorized(token.header().clone());
    }
    Ok((
        client,
        without_user(address).trim_end_matches('/').to_owned(),
    ))
}
