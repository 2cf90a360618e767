//! How a client proves its identity: a certificate, a bearer token, or both.

use quorate_process::spans::{self, TraceContext};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_tls::Tls;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request};
use tonic::transport;

/// The longest token. Servers limit the size of headers.
const TOKEN_BYTES_MAX: usize = 1024;

/// The interval at which the file of a [followed](Token::follow) token is read.
const FOLLOW_EVERY: Duration = Duration::from_secs(1);

/// A secret that identifies a client to servers with access rules. `Debug` does not show it.
#[derive(Clone)]
pub struct Token {
    header: HeaderValue,
    /// The latest valid contents of a followed file.
    latest: Option<Arc<Mutex<HeaderValue>>>,
}

/// Why a token cannot be used. The message never contains the token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The token is empty, too long, or has a character that a header cannot carry.
    #[error("a token is 1 to {TOKEN_BYTES_MAX} printable ASCII characters without spaces")]
    Malformed,
    /// The token's file cannot be read.
    #[error("reading {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
}

impl Token {
    /// Parses a token. White space around it is ignored.
    ///
    /// # Errors
    ///
    /// [`TokenError::Malformed`].
    pub fn new(secret: &str) -> Result<Self, TokenError> {
        let secret = secret.trim();
        if !(1..=TOKEN_BYTES_MAX).contains(&secret.len())
            || !secret.bytes().all(|byte| byte.is_ascii_graphic())
        {
            return Err(TokenError::Malformed);
        }
        let header = HeaderValue::try_from(format!("Bearer {secret}"));
        let mut header = header.map_err(|_| TokenError::Malformed)?;
        header.set_sensitive(true);
        Ok(Token {
            header,
            latest: None,
        })
    }

    /// Reads a file that contains only the token.
    ///
    /// # Errors
    ///
    /// See [`TokenError`].
    pub fn read(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref();
        let text = quorate_process::text::read(path).map_err(|source| TokenError::Unreadable {
            path: path.to_owned(),
            source,
        })?;
        Token::new(&text)
    }

    /// Like [`Token::read`], for a token that may be replaced while its client runs. A thread reads the file once a
    /// second until all clones are dropped, and every [`Channel`] sends the latest token. A file that cannot be used
    /// keeps the earlier token in use, with a warning. A pipe is read only once.
    ///
    /// # Errors
    ///
    /// See [`TokenError`].
    pub fn follow(path: impl AsRef<Path>) -> Result<Self, TokenError> {
        let path = path.as_ref();
        let mut token = Token::read(path)?;
        if path.is_file() {
            let latest = Arc::new(Mutex::new(token.header.clone()));
            let (followed, file) = (Arc::downgrade(&latest), path.to_owned());
            let thread = std::thread::Builder::new().name("token".to_owned());
            let spawned = thread.spawn(move || follow_file(&file, &followed));
            spawned.map_err(|source| TokenError::Unreadable {
                path: path.to_owned(),
                source,
            })?;
            token.latest = Some(latest);
        }
        Ok(token)
    }

    /// The value of the header `authorization`. For a [followed](Token::follow) file, this is the first one.
    pub fn header(&self) -> &HeaderValue {
        &self.header
    }

    fn latest_header(&self) -> HeaderValue {
        let latest = self.latest.as_ref();
        latest.map_or_else(|| self.header.clone(), |latest| latest.lock().clone())
    }

    /// Call this before the token is sent to `address` (`host:port`) without TLS. Logs a warning, once per process,
    /// unless the host is a loopback address.
    pub fn warn_of_plain_text(&self, address: &str) {
        static WARNED: Once = Once::new();
        if !is_loopback(quorate_tls::host(address)) {
            WARNED.call_once(|| {
                tracing::warn!(
                    "the token is sent to {address} in plain text, and anyone in the network can copy it: use TLS"
                );
            });
        }
    }
}

fn follow_file(path: &Path, latest: &Weak<Mutex<HeaderValue>>) {
    let mut warned = false;
    loop {
        std::thread::sleep(FOLLOW_EVERY);
        let Some(latest) = latest.upgrade() else {
            return;
        };
        match Token::read(path) {
            Ok(Token { header, .. }) => {
                warned = false;
                if std::mem::replace(&mut *latest.lock(), header.clone()) != header {
                    tracing::info!("the changed token in {} is in use", path.display());
                }
            }
            Err(error) if !std::mem::replace(&mut warned, true) => tracing::warn!(
                "the token file {} cannot be used, the earlier token stays in use: {error}",
                path.display()
            ),
            Err(_) => {}
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// A client's TLS and token. The default is an anonymous client in plain text.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Credentials {
    /// See [`Tls::of_client`]; `None` for plain text.
    pub tls: Option<Tls>,
    /// Sent with every request, also to members that are learnt from redirects.
    pub token: Option<Token>,
}

impl Credentials {
    /// Credentials with either part, both or none.
    pub fn new(tls: Option<Tls>, token: Option<Token>) -> Self {
        Credentials { tls, token }
    }
}

/// A channel for generated gRPC clients that adds the client's token, and the context of the caller's span, to every request.
#[derive(Clone, Debug)]
pub struct Channel {
    transport: transport::Channel,
    token: Option<Token>,
}

impl Channel {
    /// Wraps a channel of tonic.
    pub fn new(transport: transport::Channel, token: Option<Token>) -> Self {
        Channel { transport, token }
    }
}

impl Service<Request<Body>> for Channel {
    type Response = <transport::Channel as Service<Request<Body>>>::Response;
    type Error = transport::Error;
    type Future = <transport::Channel as Service<Request<Body>>>::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.transport.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(token) = &self.token {
            let header = token.latest_header();
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        let caller = spans::caller();
        if !caller.is_disabled() {
            crate::note_method(request.uri().path());
        }
        if let Some(context) = TraceContext::of(&caller) {
            for (name, value) in context.headers() {
                // A context has only printable characters. One that the caller has set itself stays.
                if let Ok(value) = HeaderValue::from_str(value) {
                    request.headers_mut().entry(name).or_insert(value);
                }
            }
        }
        self.transport.call(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_one_printable_word_and_is_never_shown() {
        let token = Token::new(" s3cret\r\n").unwrap();
        assert_eq!(token.header(), "Bearer s3cret");
        assert!(!format!("{token:?} {:?}", token.header()).contains("s3cret"));
        for text in ["", "two words", "a\nb", "größer", &"x".repeat(1025)] {
            assert!(Token::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_this_host_counts_as_loopback() {
        for host in ["localhost", "127.0.0.2", "::1", "::ffff:127.0.0.1"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["localhost.example", "192.0.2.1", ""] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
