//! The connection to the backend. OpenTelemetry's exporter reads most of its variables itself, but has no TLS settings.
//!
//! If `OTEL_EXPORTER_OTLP_TRACES_HEADERS` is set but empty, that exporter ignores `OTEL_EXPORTER_OTLP_HEADERS`. The same holds for
//! the two `INSECURE` variables. So this module reads both settings itself, and treats an empty variable as unset.

use crate::variables::{headers, setting};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use opentelemetry_otlp::{
    Protocol, RetryPolicy, WithExportConfig, WithHttpConfig, WithTonicConfig,
};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use percent_encoding::percent_decode_str;
use prost::Message;
use quorate_http_client::HttpClient;
use quorate_process::secrets::{public_url, quotable_secrets};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, thread};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::metadata::MetadataMap;
use tonic::transport::{ClientTlsConfig, Identity};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The default of `OTEL_EXPORTER_OTLP_TIMEOUT`.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A backend's answer has at most an error message.
const ANSWER_BYTES_MAX: usize = 64 << 10;

const WRONG_SCHEME: &str = "the endpoint must begin with http:// or https://";

/// The file that a [`setting`] names.
fn file(name: &str) -> Result<Option<Vec<u8>>> {
    let read = |path: String| std::fs::read(&path).map_err(|error| format!("{path}: {error}"));
    Ok(setting(name).map(read).transpose()?)
}

/// The spans of a batch that the backend has not accepted.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) spans: usize,
    pub(crate) reason: String,
}

/// The latest request over HTTP. OpenTelemetry's exporter reports neither its address, nor its result, nor a partial success.
type LastRequest = Arc<Mutex<Option<Loss>>>;

/// An exporter with a runtime of its own, so that it needs none of the program's threads.
#[derive(Debug)]
pub(crate) struct Exporter {
    otlp: opentelemetry_otlp::SpanExporter,
    runtime: Handle,
    timeout: Duration,
    last_request: LastRequest,
    /// The runtime's thread ends when this is dropped.
    _running: oneshot::Sender<()>,
}

impl Exporter {
    pub(crate) fn new(grpc_endpoint: Option<&str>) -> Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (handle, (running, ended)) = (runtime.handle().clone(), oneshot::channel());
        let thread = thread::Builder::new().name("span export".to_owned());
        thread.spawn(move || runtime.block_on(ended))?;
        let _entered = handle.enter();

        let milliseconds = setting("TIMEOUT").and_then(|it| it.parse().ok());
        let timeout = milliseconds.map_or(TIMEOUT, Duration::from_millis);
        let endpoint = grpc_endpoint
            .map(str::to_owned)
            .or_else(|| setting("ENDPOINT"));
        let protocol =
            grpc_endpoint.map_or_else(|| setting("PROTOCOL"), |_| Some("grpc".to_owned()));
        let scheme = endpoint.as_deref().map(|it| {
            it.split_once("://")
                .map(|(scheme, _)| scheme.to_lowercase())
        });
        if let Some(endpoint) = &endpoint {
            check_endpoint(endpoint)?;
        }
        // OpenTelemetry's errors quote the endpoint.
        let whole = endpoint.clone().filter(|it| !it.is_empty());
        let public = |error: opentelemetry_otlp::ExporterBuildError| match &whole {
            Some(url) => (error.to_string()).replace(url, &public_url(url)),
            None => error.to_string(),
        };
        // Only the timeout ends the retries. By default they last a second, which is too short for a backend's restart.
        let retries = RetryPolicy::default().with_max_retries(usize::MAX);
        let (builder, last_request) = (
            opentelemetry_otlp::SpanExporter::builder(),
            LastRequest::default(),
        );
        let otlp = match protocol.map(|it| it.to_lowercase()).as_deref() {
            Some("grpc") => {
                let builder = builder.with_tonic().with_protocol(Protocol::Grpc);
                let mut builder = builder.with_metadata(grpc_headers());
                let is_insecure =
                    setting("INSECURE").is_some_and(|it| it.eq_ignore_ascii_case("true"));
                if let Some(endpoint) = endpoint {
                    builder = builder.with_endpoint(match scheme {
                        Some(None) if is_insecure => format!("http://{endpoint}"),
                        _ => endpoint,
                    });
                }
                // An address without a scheme has TLS by default.
                if scheme.is_some_and(|it| it.map_or(!is_insecure, |it| it == "https")) {
                    builder = builder.with_tls_config(grpc_tls()?);
                }
                builder.with_retry_policy(retries).build().map_err(public)?
            }
            Some("http/protobuf") | None => {
                let client = match scheme.as_ref().map(Option::as_deref) {
                    Some(Some("https")) => HttpClient::secured(timeout, http_tls()?),
                    Some(Some("http")) | None => HttpClient::new(timeout),
                    Some(_) => {
                        return Err(WRONG_SCHEME.into());
                    }
                };
                let builder = builder.with_http().with_protocol(Protocol::HttpBinary);
                builder
                    .with_headers(headers())
                    .with_retry_policy(retries)
                    .with_http_client(Http(client, last_request.clone()))
                    .build()
                    .map_err(public)?
            }
            Some(other) => {
                return Err(
                    format!("the protocol must be grpc or http/protobuf, not {other}").into(),
                );
            }
        };
        Ok(Exporter {
            otlp,
            runtime: handle.clone(),
            timeout,
            last_request,
            _running: running,
        })
    }

    /// Blocks until the backend has answered, or the timeout has ended the retries.
    pub(crate) fn send(&self, batch: Vec<SpanData>) -> Option<Loss> {
        let spans = batch.len();
        let sent = async { tokio::time::timeout(self.timeout, self.otlp.export(batch)).await };
        let result = self.runtime.block_on(sent);
        let request = self.last_request.lock().ok().and_then(|mut it| it.take());
        match result.unwrap_or(Err(OTelSdkError::Timeout(self.timeout))) {
            Ok(()) => request.filter(|it| it.spans > 0),
            Err(error) => {
                let reason = request.map_or_else(|| error.to_string(), |it| it.reason);
                Some(Loss { spans, reason })
            }
        }
    }

    pub(crate) fn set_resource(&mut self, resource: &Resource) {
        self.otlp.set_resource(resource);
    }
}

/// Refuses the endpoints that OpenTelemetry's exporter accepts but cannot use.
fn check_endpoint(endpoint: &str) -> Result<()> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or(("http", endpoint));
    if !["http", "https", "unix"].contains(&&*scheme.to_lowercase()) {
        return Err(WRONG_SCHEME.into());
    }
    match rest
        .split(['/', '?'])
        .next()
        .is_some_and(|it| it.contains('@'))
    {
        true => Err(
            "the endpoint must have no user name or password: use OTEL_EXPORTER_OTLP_HEADERS"
                .into(),
        ),
        false => Ok(()),
    }
}

/// OpenTelemetry's exporter decodes the values that it is given only for HTTP.
fn grpc_headers() -> MetadataMap {
    let decode = |(name, value): (String, String)| {
        let value = HeaderValue::try_from(Vec::from_iter(percent_decode_str(&value)));
        Some((HeaderName::try_from(name).ok()?, value.ok()?))
    };
    MetadataMap::from_headers(HeaderMap::from_iter(
        headers().into_iter().filter_map(decode),
    ))
}

/// The CAs of the variable `CERTIFICATE`, or else those of the system.
fn roots() -> Result<RootCertStore> {
    let certificates = match file("CERTIFICATE")? {
        Some(pem) => Vec::from_iter(CertificateDer::pem_slice_iter(&pem).flatten()),
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = RootCertStore::empty();
    match roots.add_parsable_certificates(certificates) {
        (0, _) => Err(
            "no CA certificate was found: set OTEL_EXPORTER_OTLP_CERTIFICATE to a PEM file".into(),
        ),
        _ => Ok(roots),
    }
}

/// This client's certificate and key, as PEM.
fn identity() -> Result<Option<(Vec<u8>, Vec<u8>)>> {
    match (file("CLIENT_CERTIFICATE")?, file("CLIENT_KEY")?) {
        (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
        (None, None) => Ok(None),
        _ => Err("a client certificate and its key must both be set".into()),
    }
}

fn grpc_tls() -> Result<ClientTlsConfig> {
    let tls = ClientTlsConfig::new().trust_anchors(roots()?.roots);
    Ok(match identity()? {
        Some((certificate, key)) => tls.identity(Identity::from_pem(certificate, key)),
        None => tls,
    })
}

fn http_tls() -> Result<ClientConfig> {
    // `ClientConfig::builder` panics in a program that enables two providers and installs none. tonic makes the same choice for gRPC.
    let installed = CryptoProvider::get_default().cloned();
    let provider = installed.unwrap_or_else(|| Arc::new(aws_lc_rs::default_provider()));
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots()?);
    let Some((certificate, key)) = identity()? else {
        return Ok(tls.with_no_client_auth());
    };
    let chain =
        CertificateDer::pem_slice_iter(&certificate).collect::<std::result::Result<_, _>>()?;
    Ok(tls.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&key)?)?)
}

/// The number of spans that a successful answer rejects, and the reason.
fn rejected(answer: &[u8]) -> (usize, String) {
    let answer = ExportTraceServiceResponse::decode(answer).unwrap_or_default();
    let partial = answer.partial_success.unwrap_or_default();
    let spans = usize::try_from(partial.rejected_spans).unwrap_or(0);
    (
        spans,
        format!("{spans} rejected: {:?}", partial.error_message),
    )
}

struct Http(HttpClient, LastRequest);

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Http")
    }
}

#[tonic::async_trait]
impl opentelemetry_http::HttpClient for Http {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let uri = request.uri().clone();
        let answer = self.0.send_truncating(request, ANSWER_BYTES_MAX).await;
        let (spans, result) = match &answer {
            Ok(answer) if answer.status.is_success() => rejected(&answer.body),
            Ok(answer) => (0, answer.status.to_string()),
            Err(error) => (0, error.to_string()),
        };
        // The query and a long path can contain secrets.
        let address = uri.authority().map_or("", |it| it.as_str());
        let is_plain = quotable_secrets(uri.path()).next().is_none();
        let path = if is_plain { uri.path() } else { "" };
        let reason = format!("{address}{path}: {result}");
        if let Ok(mut last) = self.1.lock() {
            *last = Some(Loss { spans, reason });
        }
        let answer = answer?;
        let mut response = Response::new(answer.body);
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        Ok(response)
    }
}
