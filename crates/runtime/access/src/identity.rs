//! What a client presents: a token in a header, or the names in its certificate.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use axum::http::HeaderValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::{DirectoryString, GeneralName};
use x509_cert::name::Name;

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

/// The names in a client's certificate: its DNS names, URIs and email addresses in their order, then its last common name.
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
        let common = common_name(certificate.subject());
        CertificateNames(alternative.chain(common).collect())
    }
}

/// The last common name, which is the most specific one. In `DC=org, CN=Users, CN=ops`, as Active Directory writes a subject,
/// the first one names a container that all its users share. Go's `crypto/x509` also takes the last.
fn common_name(subject: &Name) -> Option<String> {
    let last = subject
        .iter()
        .filter(|part| part.oid == COMMON_NAME)
        .last()?;
    let name = DirectoryString::try_from(&last.value).ok()?;
    Some(name.value().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_common_name_is_the_identity() {
        // The text form lists the parts of a subject in reverse order.
        let common = |subject: &str| common_name(&subject.parse().unwrap());
        assert_eq!(common("CN=ops,CN=Users,DC=org").as_deref(), Some("ops"));
        assert_eq!(common("OU=dev,CN=ops").as_deref(), Some("ops"));
        assert_eq!(common("OU=dev,DC=org"), None);
    }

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
