//! Accepts a CA's own certificate as that of a client. See [`Policy::accepts_authority`](crate::Policy::accepts_authority).

use crate::Validity;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

#[derive(Debug)]
pub(crate) struct AlsoAuthority {
    pub(crate) verifier: Arc<dyn ClientCertVerifier>,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
}

impl ClientCertVerifier for AlsoAuthority {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let is_valid = |it: &CertificateDer<'static>| {
            Validity::earliest(Path::new(""), std::slice::from_ref(it))
                .is_some_and(|it| it.has(SystemTime::now()))
        };
        match self.authorities.iter().any(|it| it == own && is_valid(it)) {
            true => Ok(ClientCertVerified::assertion()),
            false => self.verifier.verify_client_cert(own, intermediates, now),
        }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier
            .verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verifier
            .verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.verifier.supported_verify_schemes()
    }
}
