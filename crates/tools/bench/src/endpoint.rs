//! Addresses of the services under load, and connections to them.

use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use quorate::protocol::transport::Gathering;
use quorate_client::{Channel, Credentials};
use quorate_process::secrets::public_url;
use quorate_tool_support::{Failure, TlsArgs};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::{self, Uri};

/// How long a member may take to accept a connection or to tell its status.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The address of a member, and how it is spoken to.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// Without a scheme.
    pub(super) address: String,
    pub(super) credentials: Credentials,
}

/// Checks `host:port`, `http://host:port` or `https://host:port`.
pub(super) fn parse_endpoint(text: &str) -> Result<String, String> {
    match parse_uri(text)?.scheme_str() {
        Some("http" | "https") => Ok(text.to_owned()),
        _ => Err("only http:// and https:// are supported".into()),
    }
}

/// Reads an address with a scheme, or one of `http://` without.
pub(super) fn parse_uri(text: &str) -> Result<Uri, String> {
    let absolute = if text.contains("://") {
        text.to_owned()
    } else {
        format!("http://{text}")
    };
    let uri: Uri = absolute
        .parse()
        .map_err(|error| format!("not an address: {error}"))?;
    if uri.port_u16().is_none() {
        return Err("a port is missing; write host:port".into());
    }
    if uri.path() != "/" || uri.query().is_some() {
        return Err("an address has no path; write host:port".into());
    }
    Ok(uri)
}

/// The members under load. Reads the files that `tls` names.
pub(super) fn open(endpoints: &[String], tls: &TlsArgs) -> Result<Vec<Endpoint>, Failure> {
    let credentials = tls.credentials()?;
    let endpoints = endpoints.iter().map(|endpoint| {
        let address = quorate_client::address(endpoint, credentials.tls.is_some());
        let shown = public_url(endpoint);
        let address = address.map_err(|why| Failure::usage(format!("{shown}: {why}")))?;
        Ok(Endpoint {
            address: address.trim_end_matches('/').to_owned(),
            credentials: credentials.clone(),
        })
    });
    endpoints.collect()
}

impl Endpoint {
    /// A connection of its own.
    pub(super) async fn connect(&self) -> Result<Channel, String> {
        let endpoint = transport::Endpoint::from_shared(format!("http://{}", self.address));
        let endpoint = endpoint.map_err(|error| error.to_string())?;
        let Credentials { tls, token, .. } = &self.credentials;
        if let (None, Some(token)) = (tls, token) {
            token.warn_of_plain_text(&self.address);
        }
        let connected = match tls {
            None => {
                let endpoint = endpoint.connect_timeout(CONNECT_TIMEOUT);
                endpoint.connect_with_connector(Connector).await
            }
            Some(tls) => tls.connect(endpoint, None, CONNECT_TIMEOUT).await,
        };
        let connected = connected.map(|channel| Channel::new(channel, token.clone()));
        connected.map_err(|error| format!("is not reachable: {}", root_cause(&error)))
    }
}

/// Makes connections that send concurrent calls together, as gRPC's clients in Go and C do. A system call for each would
/// take CPU time from the servers on the same machine.
struct Connector;

impl Service<Uri> for Connector {
    type Response = TokioIo<Gathering<TcpStream>>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        let connected = tcp.call(address);
        Box::pin(async { Ok(TokioIo::new(Gathering::new(connected.await?.into_inner()))) })
    }
}

impl Display for Endpoint {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let scheme = if self.credentials.tls.is_some() {
            "https"
        } else {
            "http"
        };
        write!(out, "{scheme}://{}/", self.address)
    }
}

/// A refusal with its cause.
pub(super) fn describe(refusal: &Status) -> String {
    match refusal.source() {
        Some(cause) => format!("{:?}: {}", refusal.code(), root_cause(cause)),
        None => format!("{:?}: {}", refusal.code(), refusal.message()),
    }
}

/// The innermost cause: tonic's own message for any failed connection is "transport error".
fn root_cause(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_put_in_the_words_of_the_server() {
        let refusal = Status::resource_exhausted("etcdserver: mvcc: database space exceeded");
        assert_eq!(
            describe(&refusal),
            "ResourceExhausted: etcdserver: mvcc: database space exceeded"
        );
    }

    #[test]
    fn a_broken_connection_is_put_in_the_words_of_its_cause() {
        let cause = std::io::Error::other("reset by peer");
        assert_eq!(
            describe(&Status::from_error(cause.into())),
            "Unknown: reset by peer"
        );
    }
}
