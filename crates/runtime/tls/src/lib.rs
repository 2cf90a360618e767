//! TLS for members and clients, from PEM files that may change at any time.
//!
//! [`Tls`] has what a connection needs: the own certificate with its key, and the authorities (CAs) whose certificates
//! are accepted. Each new connection uses the files as they are, at most a second old. Files that cannot be used keep the
//! earlier ones in force, with a warning.
//!
//! ```text
//! files ─► Tls ─┬─► Tls::accept        the server's side of a connection
//!               ├─► Tls::accept_http   the same for HTTP, with failures in the log
//!               └─► Tls::connect       the client's side, as a channel of tonic
//! ```
//!
//! A failed handshake returns a [`HandshakeError`], whose message says how to fix the problem.
//!
//! Members speak TLS 1.3 only. Sessions are not resumed: a certificate is checked at every connection.
//!
//! Quorate has its own TLS layer, because tonic reads certificates only once. This one can also name a faulty file.

mod authority;
mod connect;
mod error;
#[doc(hidden)]
pub mod exposure;
mod files;
mod material;
mod policy;
mod usage;
mod validity;
mod web;

#[cfg(test)]
mod tests;

pub use connect::host;
pub use error::{HandshakeError, TlsError, check_name, reason};
pub use policy::{Policy, common_name};
pub use tokio_rustls::rustls::ClientConfig;
pub use tokio_rustls::rustls::pki_types::CertificateDer;
pub use tokio_rustls::server::TlsStream;
#[doc(hidden)]
pub use validity::Expiry;
pub use validity::Validity;

use error::Side;
use files::Latest;
use quorate_process::task;
use std::convert::Infallible;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use usage::Usage;

/// The time that the other side may take for a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between two looks at the files while nobody connects.
const WATCH_EVERY: Duration = Duration::from_secs(10);

/// The beginning of a member's answer to a client in plain text.
pub const SPEAKS_TLS: &str = "this member speaks TLS here";

/// The answer of a server that has no room for another connection: the alert `internal_error`, in plain text as all that
/// comes before a handshake.
pub const BUSY: [u8; 7] = quorate_process::descriptors::TLS_BUSY;

/// A certificate and its private key, in PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPair {
    /// The certificate; after it those of intermediate CAs, if there are any.
    pub cert: PathBuf,
    /// The private key, not encrypted.
    pub key: PathBuf,
}

/// One side of TLS connections. Cheap to clone; the clones share what they have read.
#[derive(Clone)]
pub struct Tls(Arc<Latest>);

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.0.own).finish()
    }
}

impl Tls {
    /// TLS between members: both sides show a certificate of the same CA.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used, or if peers would refuse the certificate as that of a server or of a client.
    pub fn of_member(ca: PathBuf, own: KeyPair) -> Result<Self, TlsError> {
        Self::open(Some(ca), Some(own), Usage::Member)
    }

    /// TLS of a server. With a `ca` it accepts only clients that show a certificate of it.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used, or if the certificate's extended key usage excludes servers.
    pub fn of_server(own: KeyPair, ca: Option<PathBuf>) -> Result<Self, TlsError> {
        Self::open(ca, Some(own), Usage::Server)
    }

    /// [`Tls::of_server`] for programs of all kinds: they may speak HTTP/1.1, and TLS 1.2.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used, or if the certificate's extended key usage excludes servers.
    pub fn of_web_server(own: KeyPair, ca: Option<PathBuf>) -> Result<Self, TlsError> {
        Self::open(ca, Some(own), Usage::WebServer)
    }

    /// TLS of a client that accepts servers with a certificate of `ca`, and shows its `own` certificate if it has one.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used.
    pub fn of_client(ca: PathBuf, own: Option<KeyPair>) -> Result<Self, TlsError> {
        Self::open(Some(ca), own, Usage::Client)
    }

    fn open(ca: Option<PathBuf>, own: Option<KeyPair>, usage: Usage) -> Result<Self, TlsError> {
        let latest = Latest::open(ca, own, usage, Policy::default())?;
        Ok(Tls(Arc::new(latest)))
    }

    /// TLS from the same files, restricted by `policy`.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or used, or if the policy leaves no version or cipher suite.
    pub fn restricted(&self, policy: Policy) -> Result<Self, TlsError> {
        let latest = Latest::open(self.0.ca.clone(), self.0.own.clone(), self.0.usage, policy)?;
        Ok(Tls(Arc::new(latest)))
    }

    /// Performs the server's TLS handshake on an accepted connection.
    ///
    /// # Errors
    ///
    /// If the client refuses, is refused, or takes longer than ten seconds.
    pub async fn accept<T>(&self, stream: T) -> Result<TlsStream<T>, HandshakeError>
    where
        T: AsyncRead + AsyncWrite + Unpin,
    {
        let material = self.0.fresh().await;
        let server = material.server.clone().ok_or(HandshakeError::NoKeyPair)?;
        let handshake = TlsAcceptor::from(server).accept(stream);
        let accepted = timeout(HANDSHAKE_TIMEOUT, handshake).await;
        let accepted = accepted.map_err(|_| HandshakeError::Silent)?;
        let stream = accepted.map_err(|error| HandshakeError::new(error, Side::Server))?;
        (self.0.policy).admit(&material.revoked, stream.get_ref().1.peer_certificates())?;
        Ok(stream)
    }

    /// Checks that this side's certificate is for `name`, a DNS name or an IP address. If it is, certificates loaded
    /// later must be for that name too.
    ///
    /// # Errors
    ///
    /// [`HandshakeError::Name`] with the names that it is for.
    pub fn check_name(&self, name: &str) -> Result<(), HandshakeError> {
        let material = self.0.get();
        let own = material.own.as_ref().ok_or(HandshakeError::NoKeyPair)?;
        check_name(own, name)?;
        self.0.name.get_or_init(|| name.to_owned());
        Ok(())
    }

    /// The validity of the certificates in use.
    pub fn validities(&self) -> Vec<Validity> {
        self.0.get().validities.clone()
    }

    /// The certificates in use by any of `all` that have expired, soon will, or have an unusable replacement. A file that several
    /// use is listed once.
    #[doc(hidden)]
    pub fn expiries(all: &[&Tls]) -> Vec<Expiry> {
        let (now, mut expiries) = (SystemTime::now(), Vec::new());
        for tls in all {
            for validity in &tls.0.get().validities {
                let expiry = validity.expiry(now);
                expiries.extend(expiry.filter(|it| !expiries.contains(it)));
            }
            let refusal = tls.0.refusal.lock().as_ref().map(|error| {
                let why =
                    format!("changed TLS files cannot be used, so a restart may fail: {error}");
                Expiry::Unusable(why)
            });
            expiries.extend(refusal.filter(|it| !expiries.contains(it)));
        }
        expiries
    }

    /// Reads the files now, on a thread for blocking work, and logs the result if they have changed. Must be called within
    /// a tokio runtime.
    pub fn reload(&self) {
        let latest = self.0.clone();
        task::spawn_blocking(move || latest.refresh());
    }

    /// Reads files that have changed, and warns of certificates that expire soon. Never ends.
    pub async fn watch(&self) -> Infallible {
        let mut reminder = validity::Reminder::default();
        loop {
            let material = self.0.fresh().await;
            reminder.remind(&material.validities);
            sleep(WATCH_EVERY).await;
        }
    }
}
