//! The pool of connections to the backend, with or without TLS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::uri::Scheme;
use http::{Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Builder, Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use quorate_tls::Tls;
use tokio::sync::OnceCell;

use super::{Config, ForwardError, Protocol};

/// A connection that was silent for this long is sent a ping.
const KEEP_ALIVE: Duration = Duration::from_secs(20);

/// The system's CAs in Debian and Alpine, in Fedora and RHEL, in openSUSE, and in macOS.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

#[derive(Clone, Debug)]
pub(super) struct Connections {
    builder: Builder,
    tcp: HttpConnector,
    protocol: Protocol,
    tls: Option<Tls>,
    /// Created by the first request, because the TLS configuration is only available asynchronously.
    pool: Arc<OnceCell<Pool>>,
}

#[derive(Debug)]
enum Pool {
    Plain(Client<HttpConnector, Full<Bytes>>),
    Secured(Client<HttpsConnector<HttpConnector>, Full<Bytes>>),
}

impl Connections {
    pub(super) fn new(config: &Config, uri: &Uri) -> Result<Self, ForwardError> {
        let tls = (uri.scheme() == Some(&Scheme::HTTPS)).then(trust);
        let tls = tls.transpose().map_err(|problem| ForwardError::Endpoint {
            endpoint: config.public_endpoint(),
            problem,
        })?;
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(config.timeout));
        tcp.set_nodelay(true);
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .http2_only(config.protocol == Protocol::Grpc)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .http2_keep_alive_timeout(config.timeout);
        Ok(Connections {
            builder,
            tcp,
            protocol: config.protocol,
            tls,
            pool: Arc::default(),
        })
    }

    pub(super) async fn request(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Error> {
        match self.pool.get_or_init(|| self.pool()).await {
            Pool::Plain(client) => client.request(request).await,
            Pool::Secured(client) => client.request(request).await,
        }
    }

    async fn pool(&self) -> Pool {
        let mut tcp = self.tcp.clone();
        // A plain connector refuses `https://`, so a request for TLS is never sent without it.
        if let Some(tls) = &self.tls
            && let Some(config) = tls.of_http_client().await
        {
            tcp.enforce_http(false);
            let secured = HttpsConnectorBuilder::new()
                .with_tls_config(config)
                .https_only();
            return Pool::Secured(self.builder.build(match self.protocol {
                Protocol::Grpc => secured.enable_http2().wrap_connector(tcp),
                Protocol::Http => secured.enable_all_versions().wrap_connector(tcp),
            }));
        }
        Pool::Plain(self.builder.build(tcp))
    }
}

/// Trusts the CAs in `SSL_CERT_FILE`, as Go and OpenSSL do, or else those of the system.
fn trust() -> Result<Tls, String> {
    let named = std::env::var_os("SSL_CERT_FILE").filter(|name| !name.is_empty());
    let mut system = SYSTEM_CA_FILES.into_iter().map(PathBuf::from);
    let file = named
        .map(PathBuf::from)
        .or_else(|| system.find(|file| file.exists()));
    let file = file.ok_or(
        "the system has no CA certificates; install them, or name a PEM file in SSL_CERT_FILE",
    )?;
    Tls::of_client(file, None).map_err(|error| error.to_string())
}
