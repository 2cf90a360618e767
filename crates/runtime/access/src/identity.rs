//! What a client presents: a token in a header, or the names in its certificate.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::HeaderValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// The SHA-256 of a token. Only hashes are stored and compared, so neither the rules file nor the time of a comparison
/// reveals a token.
pub(crate) type TokenHash = [u8; 32];

pub(crate) fn hash(token: &[u8]) -> TokenHash {
    let mut hash = TokenHash::default();
    hash.copy_from_slice(digest(&SHA256, token).as_ref());
    hash
}

/// Hashes the token in an `authorization` header: `Bearer TOKEN`, or `Basic` with the token as the password, which is
/// what a browser can send. `None` for any other form.
pub(crate) fn presented_token(header: &HeaderValue) -> Option<TokenHash> {
    let (scheme, value) = header.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        Some(hash(value.trim().as_bytes()))
    } else if scheme.eq_ignore_ascii_case("basic") {
        let pair = STANDARD.decode(value.trim()).ok()?;
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some(hash(&pair[colon + 1..]))
    } else {
        None
    }
}

/// The names in a client's certificate: its DNS names, URIs and email addresses in their order, then its common name.
///
/// A server that does not use tonic's transport puts this into the extensions of each request of the connection.
#[derive(Clone, Debug, Default)]
pub struct CertificateNames(pub(crate) Arc<[String]>);

impl CertificateNames {
    /// Reads a certificate in DER that TLS has already verified. A certificate that cannot be parsed has no names.
    pub fn of(der: &[u8]) -> Self {
        let Ok(certificate) = Certificate::from_der(der) else {
            return CertificateNames::default();
        };
        let certificate = certificate.tbs_certificate();
        let extension = certificate.get_extension::<SubjectAltName>().ok().flatten();
        let alternative = extension.into_iter().flat_map(|(_, names)| names.0);
        let alternative = alternative.filter_map(|name| match name {
            GeneralName::DnsName(name)
            | GeneralName::UniformResourceIdentifier(name)
            | GeneralName::Rfc822Name(name) => Some(name.to_string()),
            _ => None,
        });
        let common = certificate.subject().common_name().ok().flatten();
        let common = common.map(|name| name.value().into_owned());
        CertificateNames(alternative.chain(common).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_a_bearer_token_or_a_basic_password() {
        let presented = |text| presented_token(&HeaderValue::from_static(text));
        // The Basic value is "user:a:b".
        for text in ["Bearer a:b", "bearer  a:b", "Basic dXNlcjphOmI="] {
            assert_eq!(presented(text), Some(hash(b"a:b")), "{text}");
        }
        for text in ["", "a:b", "Digest a:b", "Basic !", "Basic dXNlcg=="] {
            assert_eq!(presented(text), None, "{text}");
        }
    }
}
