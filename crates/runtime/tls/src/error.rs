//! TLS errors, with messages that say how to fix them.

use crate::validity::span;
use crate::{KeyPair, SPEAKS_TLS};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Why a certificate or key file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{}: {reason}", file.display())]
    Unreadable { file: PathBuf, reason: String },
    /// A file does not contain a usable certificate or key.
    #[error("{}: {reason}", file.display())]
    Unusable {
        file: PathBuf,
        /// The problem with its content.
        reason: String,
    },
    /// The private key does not match the certificate.
    #[error("the key in {} is not that of the certificate in {}", .0.key.display(), .0.cert.display())]
    Mismatch(KeyPair),
}

impl TlsError {
    pub(crate) fn unusable(file: &Path, reason: impl ToString) -> Self {
        TlsError::Unusable {
            file: file.to_owned(),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn unusable_pair(own: &KeyPair, error: Error) -> Self {
        match error {
            Error::InconsistentKeys(_) => TlsError::Mismatch(own.clone()),
            Error::InvalidCertificate(_) => TlsError::unusable(&own.cert, error),
            error => TlsError::unusable(&own.key, error),
        }
    }
}

/// Why a TLS handshake failed. In the messages, *it* is the other side.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The other side does not speak TLS.
    #[error("it speaks plain text, not TLS: use TLS on both sides or on neither")]
    PlainText,
    /// The certificate was issued by a CA that this side does not know.
    #[error(
        "its certificate is not from the CA that is configured here: both sides need the same CA"
    )]
    UnknownCa,
    /// The certificate has expired.
    #[error("its certificate expired {} ago: renew it, or set the clock of this machine", span(*.0))]
    Expired(Duration),
    /// The certificate is not valid yet.
    #[error("its certificate is valid only in {}: one of the two machines has a wrong clock", span(*.0))]
    NotValidYet(Duration),
    /// The certificate is for another name.
    #[error("its certificate is for {}, not for {expected}", names(.presented))]
    Name {
        /// The expected name.
        expected: String,
        /// The names in the certificate.
        presented: Vec<String>,
    },
    /// The certificate's extended key usage does not allow this role (client or server).
    #[error("its certificate may not be used by a {0}: its extended key usage lacks {0}Auth")]
    Purpose(&'static str),
    /// The server requires a client certificate, and this client has presented none.
    #[error("it accepts only clients with a certificate of its CA, and this client has shown none")]
    CertificateNeeded,
    /// The client has shown no certificate.
    #[error("it has shown no certificate")]
    NoCertificate,
    /// The other side refuses the certificate of this one.
    #[error("it refuses this side's certificate: {0}")]
    Refused(&'static str),
    /// The server has too many connections, or another internal error.
    #[error("it cannot take the connection now: it may have too many")]
    Busy,
    /// The other side has ended the connection.
    #[error("it ended the connection during the TLS handshake")]
    Ended,
    /// The handshake timed out.
    #[error("it does not answer in the TLS handshake")]
    Silent,
    /// A server without a certificate, or a client without a CA.
    #[error("no certificate is configured for this side")]
    NoKeyPair,
    /// Any other failure.
    #[error("the TLS handshake failed: {0}")]
    Other(String),
}

/// A human-readable reason for `error`, if its cause is a failed handshake or plain text sent to a TLS port.
pub fn reason(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    if let Some(handshake) = HandshakeError::behind(error) {
        return Some(handshake.to_string());
    }
    // The text of an error has in quotes the reason that a member gives as it ends an HTTP/2 connection.
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| {
        let text = cause.to_string();
        let said = &text[text.find(SPEAKS_TLS)?..];
        Some(said.split('"').next().unwrap_or(said).to_owned())
    })
}

/// This side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Client,
    Server,
}

impl HandshakeError {
    /// The handshake error in the source chain of `error`, if any.
    pub fn behind<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |error| error.source())
            .find_map(|error| error.downcast_ref())
    }

    /// Whether the error is permanent: retries fail until files or configurations are changed.
    pub fn is_lasting(&self) -> bool {
        !matches!(
            self,
            HandshakeError::Busy
                | HandshakeError::Ended
                | HandshakeError::Silent
                | HandshakeError::NotValidYet(_)
                | HandshakeError::Other(_)
        )
    }

    pub(crate) fn new(error: io::Error, side: Side) -> Self {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        match cause {
            Some(error) => Self::of(error, side),
            None if error.kind() == io::ErrorKind::UnexpectedEof => HandshakeError::Ended,
            None => HandshakeError::Other(error.to_string()),
        }
    }

    fn of(error: &Error, side: Side) -> Self {
        match error {
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => HandshakeError::PlainText,
            Error::InvalidCertificate(error) => Self::of_certificate(error, side),
            Error::NoCertificatesPresented => HandshakeError::NoCertificate,
            Error::AlertReceived(alert) => match alert {
                AlertDescription::CertificateRequired => HandshakeError::CertificateNeeded,
                // A CA that was made anew has the name of the old one, so the signature is what does not fit.
                AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                    HandshakeError::Refused("it does not know its CA")
                }
                AlertDescription::InternalError => HandshakeError::Busy,
                AlertDescription::CertificateExpired => HandshakeError::Refused("it has expired"),
                AlertDescription::BadCertificate
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnsupportedCertificate => {
                    HandshakeError::Refused("it is not valid there, by its names or its usage")
                }
                _ => HandshakeError::Other(error.to_string()),
            },
            _ => HandshakeError::Other(error.to_string()),
        }
    }

    fn of_certificate(error: &CertificateError, side: Side) -> Self {
        let between = |later: &UnixTime, earlier: &UnixTime| {
            Duration::from_secs(later.as_secs().saturating_sub(earlier.as_secs()))
        };
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => {
                HandshakeError::UnknownCa
            }
            CertificateError::ExpiredContext { time, not_after } => {
                HandshakeError::Expired(between(time, not_after))
            }
            CertificateError::NotValidYetContext { time, not_before } => {
                HandshakeError::NotValidYet(between(not_before, time))
            }
            CertificateError::NotValidForNameContext {
                expected,
                presented,
            } => HandshakeError::Name {
                expected: expected.to_str().into_owned(),
                presented: presented.iter().map(|name| plain(name)).collect(),
            },
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                HandshakeError::Purpose(match side {
                    Side::Client => "server",
                    Side::Server => "client",
                })
            }
            error => HandshakeError::Other(error.to_string()),
        }
    }
}

/// A name as rustls has it from a certificate, `DnsName("n1")` or `IpAddress(10.0.0.1)`, without its type.
fn plain(name: &str) -> String {
    let inner = name
        .split_once('(')
        .and_then(|(_, name)| name.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"').to_owned()
}

fn names(names: &[String]) -> String {
    match names {
        [] => "no name at all (it needs a subjectAltName)".to_owned(),
        names => names.join(", "),
    }
}

/// Whether `certificate` is for `name`, a DNS name or an IP address.
///
/// # Errors
///
/// [`HandshakeError::Name`] with the names that it is for.
pub fn check_name(certificate: &CertificateDer<'_>, name: &str) -> Result<(), HandshakeError> {
    let other = |error: &dyn ToString| HandshakeError::Other(error.to_string());
    let name = ServerName::try_from(name).map_err(|error| other(&error))?;
    let certificate = ParsedCertificate::try_from(certificate).map_err(|error| other(&error))?;
    let checked = verify_server_name(&certificate, &name);
    checked.map_err(|error| HandshakeError::of(&error, Side::Server))
}
