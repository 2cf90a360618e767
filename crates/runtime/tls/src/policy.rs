//! Rules beyond the CA: versions, cipher suites, revoked certificates and names.

use crate::material::provider;
use crate::{HandshakeError, TlsError, check_name};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::rustls::SupportedCipherSuite;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_cert::Certificate;
use x509_cert::crl::CertificateList;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// The rules for [`Tls::restricted`](crate::Tls::restricted). The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// A [web server](crate::Tls::of_web_server) refuses TLS 1.2.
    pub refuses_tls12: bool,
    /// A web server refuses TLS 1.3.
    pub refuses_tls13: bool,
    /// The cipher suites that a web server offers for TLS 1.2, out of [`Policy::tls12_suites`]. `None` offers all.
    pub tls12_suites: Option<Vec<String>>,
    /// A file with revocation lists in PEM, or one in DER. A certificate whose serial number it lists is refused. The file is
    /// trusted like that of the CA, so its signature is not checked.
    pub revocations: Option<PathBuf>,
    /// Unless this is empty, the other side's certificate must have one of these common names.
    pub common_names: Vec<String>,
    /// Unless this is empty, the other side's certificate must be valid for one of these hosts.
    pub hosts: Vec<String>,
    /// A server also accepts a client whose certificate is one of the CA file, as programs in Go do. Whoever has the key of
    /// that certificate could issue another one anyway.
    pub accepts_authority: bool,
}

/// The IANA name of a suite of TLS 1.2.
fn tls12_name(suite: &SupportedCipherSuite) -> Option<&'static str> {
    suite.suite().as_str().filter(|_| suite.tls13().is_none())
}

impl Policy {
    /// The IANA names of the supported cipher suites of TLS 1.2.
    pub fn tls12_suites() -> Vec<&'static str> {
        let suites = &provider().cipher_suites;
        suites.iter().filter_map(tls12_name).collect()
    }

    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = Arc::unwrap_or_clone(provider());
        if let Some(names) = &self.tls12_suites {
            let is_listed = |name: &str| names.iter().any(|it| it == name);
            (provider.cipher_suites).retain(|suite| tls12_name(suite).is_none_or(is_listed));
        }
        Arc::new(provider)
    }

    /// Checks the other side's certificates after a handshake. `revoked` has serial numbers.
    pub(crate) fn admit(
        &self,
        revoked: &[Vec<u8>],
        chain: Option<&[CertificateDer<'_>]>,
    ) -> Result<(), HandshakeError> {
        let refuse = |why: String| Err(HandshakeError::Other(why));
        let chain = chain.unwrap_or_default();
        // A certificate that cannot be parsed here might be a revoked one.
        let is_revoked = |der: &CertificateDer<'_>| match Certificate::from_der(der) {
            Ok(parsed) => {
                let serial = parsed.tbs_certificate().serial_number().as_bytes();
                revoked.iter().any(|it| it == serial)
            }
            Err(_) => true,
        };
        if !revoked.is_empty() && chain.iter().any(is_revoked) {
            return refuse("its certificate is revoked".to_owned());
        }
        if !self.common_names.is_empty() {
            let name = chain.first().and_then(common_name).unwrap_or_default();
            if !self.common_names.contains(&name) {
                return refuse(format!("its common name {name:?} is not allowed"));
            }
        }
        let is_for = |host: &String| chain.first().is_some_and(|it| check_name(it, host).is_ok());
        match self.hosts.is_empty() || self.hosts.iter().any(is_for) {
            true => Ok(()),
            false => refuse("its certificate is for none of the allowed hosts".to_owned()),
        }
    }
}

/// The last common name in the subject of `certificate`, if it is in UTF-8 or ASCII.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let attributes = certificate.tbs_certificate().subject().iter();
    let name = attributes.filter(|it| it.oid == COMMON_NAME).last()?;
    String::from_utf8(AnyRef::from(&name.value).value().to_vec()).ok()
}

/// The serial numbers in the revocation lists of `file`.
pub(crate) fn revoked(contents: &[u8], file: &Path) -> Result<Vec<Vec<u8>>, TlsError> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(contents).collect();
    let mut lists = lists.map_err(|error| TlsError::unusable(file, error))?;
    if lists.is_empty() {
        lists.push(contents.to_vec().into());
    }
    let mut serials = Vec::new();
    for list in lists {
        let list: CertificateList = CertificateList::from_der(&list).map_err(|error| {
            TlsError::unusable(
                file,
                format!("it is not a revocation list of version 2: {error}"),
            )
        })?;
        let entries = list.tbs_cert_list.revoked_certificates.iter().flatten();
        serials.extend(entries.map(|entry| entry.serial_number.as_bytes().to_vec()));
    }
    Ok(serials)
}
