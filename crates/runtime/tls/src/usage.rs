//! Verification of this side's own certificate, by the rules that the other side applies.

use crate::Validity;
use crate::material::provider;
use std::sync::Arc;
use std::time::SystemTime;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

/// The use that a certificate is configured for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// A member is a server for some of its peers and a client of the others.
    Member,
    /// A server for members and programs of this project.
    Server,
    /// A server for programs of all kinds, some with an older TLS or HTTP.
    WebServer,
    Client,
}

/// The side of a connection on which a certificate is presented.
#[derive(Clone, Copy)]
enum Role {
    Server,
    Client,
}

impl Usage {
    fn roles(self) -> &'static [Role] {
        match self {
            Usage::Member => &[Role::Server, Role::Client],
            Usage::Server | Usage::WebServer => &[Role::Server],
            Usage::Client => &[Role::Client],
        }
    }

    /// The reason why the other side would refuse `chain`, whichever CAs it trusts and whatever the time is.
    pub(crate) fn defect(
        self,
        chain: &[CertificateDer<'static>],
        roots: Option<&Arc<RootCertStore>>,
        validity: Option<&Validity>,
    ) -> Option<String> {
        // Only members share one CA file. For the others the chain is verified as far as it goes; a verifier needs
        // some trust anchor for that, and the certificate itself serves as one.
        let roots = match roots {
            Some(roots) if self == Usage::Member => roots.clone(),
            _ => {
                let mut roots = RootCertStore::empty();
                roots.add(chain.first()?.clone()).ok()?;
                Arc::new(roots)
            }
        };
        // Verification stops at the first error, so an expired certificate would hide a wrong usage.
        let now = SystemTime::now();
        let time = validity.map_or(now, |valid| now.max(valid.not_before).min(valid.not_after));
        let time = UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).ok()?);
        let defect = |role: &Role| self.explain(*role, role.verify(chain, &roots, time).err()?);
        self.roles().iter().find_map(defect)
    }

    fn explain(self, role: Role, error: Error) -> Option<String> {
        use CertificateError::*;
        let Error::InvalidCertificate(error) = error else {
            return None;
        };
        let role = match role {
            Role::Server => "server",
            Role::Client => "client",
        };
        match error {
            InvalidPurpose | InvalidPurposeContext { .. } => {
                let needed = match self {
                    Usage::Member => "serverAuth and clientAuth, as members connect to each other",
                    Usage::Server | Usage::WebServer => "serverAuth",
                    Usage::Client => "clientAuth",
                };
                Some(format!(
                    "the extended key usage of the certificate, or of an intermediate CA, lacks {role}Auth: \
                     have it issued with {needed}"
                ))
            }
            // The other side may trust more CAs, and expiry has its own warnings.
            UnknownIssuer | BadSignature | Expired | NotValidYet => None,
            ExpiredContext { .. } | NotValidYetContext { .. } => None,
            // Other TLS libraries accept certificates that rustls refuses, such as that of a CA.
            _ if self != Usage::Member => None,
            error => Some(format!(
                "the other members would refuse the certificate as that of a {role}: {error}"
            )),
        }
    }
}

impl Role {
    fn verify(
        self,
        chain: &[CertificateDer<'_>],
        roots: &Arc<RootCertStore>,
        time: UnixTime,
    ) -> Result<(), Error> {
        let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        match self {
            Role::Server => verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(own)?,
                roots,
                intermediates,
                time,
                provider().signature_verification_algorithms.all,
            ),
            Role::Client => {
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(roots.clone(), provider());
                let verifier = verifier
                    .build()
                    .map_err(|error| Error::General(error.to_string()))?;
                verifier
                    .verify_client_cert(own, intermediates, time)
                    .map(drop)
            }
        }
    }
}

/// Whether none of `roots` has issued `chain`.
pub(crate) fn is_foreign(chain: &[CertificateDer<'_>], roots: &Arc<RootCertStore>) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer};
    // A certificate for one role fails in the other before its issuer is looked at.
    [Role::Server, Role::Client].into_iter().any(|role| {
        let verified = role.verify(chain, roots, UnixTime::now());
        matches!(
            verified,
            Err(Error::InvalidCertificate(UnknownIssuer | BadSignature))
        )
    })
}
