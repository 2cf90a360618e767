//! The client's side, as a channel of tonic.

use crate::error::Side;
use crate::{HandshakeError, Tls};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codegen::{Service, http::Uri};
use tonic::transport::{Channel, Endpoint, Error};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

impl Tls {
    /// Connects to `endpoint`, an `http://` address, by TLS. The server's certificate has to be for `name`, or else for
    /// the host of the address. `connect_timeout` limits the time to connect; the endpoint's own connect timeout must
    /// not be set.
    ///
    /// # Errors
    ///
    /// If there is no connection: with a [`HandshakeError`] among its sources, if that was the reason.
    pub async fn connect(
        &self,
        endpoint: Endpoint,
        name: Option<&str>,
        connect_timeout: Duration,
    ) -> Result<Channel, Error> {
        let connector = self.connector(&endpoint, name, connect_timeout);
        secured(endpoint).connect_with_connector(connector).await
    }

    /// [`Tls::connect`], once the channel is first used.
    pub fn connect_lazy(
        &self,
        endpoint: Endpoint,
        name: Option<&str>,
        connect_timeout: Duration,
    ) -> Channel {
        let connector = self.connector(&endpoint, name, connect_timeout);
        secured(endpoint).connect_with_connector_lazy(connector)
    }

    /// A client configuration from the current files, for an HTTP client that makes its own connections. It
    /// accepts TLS 1.2 and 1.3. `None` without a CA.
    pub async fn of_http_client(&self) -> Option<ClientConfig> {
        let material = self.0.fresh().await;
        let mut config = ClientConfig::clone(material.http_client.as_ref()?);
        // The client has its own list.
        config.alpn_protocols.clear();
        Some(config)
    }

    fn connector(
        &self,
        endpoint: &Endpoint,
        name: Option<&str>,
        connect_timeout: Duration,
    ) -> Connector {
        let host = endpoint.uri().host().unwrap_or_default();
        let name = name.unwrap_or(without_brackets(host));
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        Connector {
            tls: self.clone(),
            name: name.to_owned(),
            tcp,
            connect_timeout,
        }
    }
}

/// The host of an address like `host:port`, as certificates have it: an IPv6 address without its brackets.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    without_brackets(host)
}

fn without_brackets(host: &str) -> &str {
    let inner = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    inner.unwrap_or(host)
}

/// Requests say by which scheme they come.
fn secured(endpoint: Endpoint) -> Endpoint {
    let authority = endpoint.uri().authority().map(ToString::to_string);
    let origin = format!("https://{}", authority.unwrap_or_default()).parse();
    match origin {
        Ok(origin) => endpoint.origin(origin),
        Err(_) => endpoint,
    }
}

/// Makes TCP connections, and TLS on them.
#[derive(Clone)]
struct Connector {
    tls: Tls,
    name: String,
    tcp: HttpConnector,
    connect_timeout: Duration,
}

impl Connector {
    async fn handshake(&self, stream: TcpStream) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let name = ServerName::try_from(self.name.clone())
            .map_err(|error| HandshakeError::Other(format!("{}: {error}", self.name)))?;
        let material = self.tls.0.fresh().await;
        let client = material.client.clone();
        let connector = TlsConnector::from(client.ok_or(HandshakeError::NoKeyPair)?);
        let failed = |error| HandshakeError::new(error, Side::Client);
        let mut stream = connector.connect(name, stream).await.map_err(failed)?;
        (self.tls.0.policy).admit(&material.revoked, stream.get_ref().1.peer_certificates())?;
        // In TLS 1.3 the client is done before the server has seen its certificate. A refusal comes in place of the
        // server's first frame; met later, it would look like a connection that broke with requests on it. Members send
        // that frame at once, but a proxy may wait for the client.
        if let Ok(greeting) = timeout(self.connect_timeout / 2, stream.fill_buf()).await
            && greeting.map_err(failed)?.is_empty()
        {
            return Err(HandshakeError::Ended);
        }
        Ok(stream)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(cx).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.tcp.call(uri);
        let connector = self.clone();
        Box::pin(async move {
            let stream = connecting.await?.into_inner();
            let handshake = timeout(connector.connect_timeout, connector.handshake(stream)).await;
            let stream = handshake.unwrap_or(Err(HandshakeError::Silent))?;
            Ok(TokioIo::new(stream))
        })
    }
}
