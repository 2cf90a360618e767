//! Decides whether a port that gives out data or control may open.
//!
//! Beyond loopback, such a port must authenticate its callers, unless the operator has declared the network trusted. Members,
//! collectors, a bare node and `config check` all call [`check`], before a data directory is opened.

use crate::material::provider;
use crate::{CertificateDer, Tls};
use std::net::ToSocketAddrs;
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};

/// A port that is about to open.
#[derive(Clone, Copy, Debug)]
pub struct Port<'a> {
    /// The listen address, `host:port`.
    pub address: &'a str,
    /// `None` for plain text.
    pub tls: Option<&'a Tls>,
    /// The kind of its callers.
    pub callers: Callers<'a>,
}

/// The callers of a port, and what identifies them.
#[derive(Clone, Copy, Debug)]
pub enum Callers<'a> {
    /// Members, whose certificates must have the names that the cluster knows.
    Members,
    /// Collectors. Any certificate of the CA may join, so that CA must not also be the clients'.
    Collectors {
        /// The TLS of the ports for clients, each with its key below `[tls]`.
        clients: &'a [(&'a str, &'a Tls)],
    },
    /// Clients, who show a certificate, or a token if there are access rules.
    Clients {
        /// The port's key below `[tls]`.
        section: &'a str,
        /// Whether the server has access rules. Rights for anonymous callers in them are the operator's decision.
        has_rules: bool,
    },
}

/// Ports that would serve other hosts without authentication. The message has the remedies for a configuration file.
#[derive(Debug, thiserror::Error)]
#[error(
    "other hosts could get data or control without permission: {}. `quorate certificates CONFIG` creates what TLS needs. Or, if \
     the network is trusted, put plain_text = true at the top of the configuration",
    .0.join("; ")
)]
pub struct Exposed(Vec<String>);

/// Checks that each of `ports` is on loopback or authenticates its callers. `plain_text` accepts all. Resolving a name blocks.
///
/// # Errors
///
/// With all ports that must not open.
pub fn check(ports: &[Port<'_>], plain_text: bool) -> Result<(), Exposed> {
    if plain_text {
        return Ok(());
    }
    // The address comes last, so that a protected port does not wait for DNS.
    let exposed = |port: &Port<'_>| port.defect().filter(|_| !is_loopback(port.address));
    let defects = Vec::from_iter(ports.iter().filter_map(exposed));
    match defects.is_empty() {
        true => Ok(()),
        false => Err(Exposed(defects)),
    }
}

impl Port<'_> {
    /// The reason why the port does not authenticate its callers.
    fn defect(&self) -> Option<String> {
        let address = self.address;
        let mutual = self.tls.filter(|tls| tls.0.ca.is_some());
        match (self.callers, mutual) {
            // Without TLS, anyone in the network can copy a token.
            (Callers::Clients { has_rules, .. }, None) if has_rules && self.tls.is_some() => None,
            (Callers::Clients { section, .. }, None) => Some(format!(
                "the port {address} needs [tls.{section}] with a ca or with [access]"
            )),
            (_, None) => Some(format!("the peer port {address} needs [tls.peers]")),
            (Callers::Collectors { clients }, Some(peers)) => {
                let (section, _) = clients.iter().find(|(_, tls)| accepts_ca_of(peers, tls))?;
                Some(format!(
                    "the peer port {address} needs another ca than that of [tls.{section}], whose clients could join the cluster"
                ))
            }
            (Callers::Members | Callers::Clients { .. }, Some(_)) => None,
        }
    }
}

/// A name counts only if it resolves, and to nothing but loopback addresses.
fn is_loopback(address: &str) -> bool {
    let resolved = Vec::from_iter(address.to_socket_addrs().into_iter().flatten());
    !resolved.is_empty() && (resolved.iter()).all(|it| it.ip().to_canonical().is_loopback())
}

/// Whether `peers` accepts the certificates of one of the CAs that `clients` accepts.
fn accepts_ca_of(peers: &Tls, clients: &Tls) -> bool {
    let [peers, clients] = [peers, clients].map(|tls| tls.0.get());
    let is_accepted = |ca| peers.cas.iter().any(|root| is_or_has_issued(root, ca));
    clients.cas.iter().any(is_accepted)
}

/// Compares keys, because two CAs may have one name, and a renewed CA has another certificate.
fn is_or_has_issued(root: &CertificateDer<'_>, ca: &CertificateDer<'_>) -> bool {
    let (Ok(parsed_root), Ok(ca)) = (Certificate::from_der(root), Certificate::from_der(ca)) else {
        return root == ca;
    };
    let key = parsed_root.tbs_certificate().subject_public_key_info();
    let signed = ca.tbs_certificate().to_der().unwrap_or_default();
    let algorithms = provider().signature_verification_algorithms.all;
    key == ca.tbs_certificate().subject_public_key_info()
        || algorithms.iter().any(|algorithm| {
            let (key, signature) = (&key.subject_public_key, ca.signature());
            let verified =
                algorithm.verify_signature(key.raw_bytes(), &signed, signature.raw_bytes());
            verified.is_ok()
        })
}

#[cfg(test)]
mod tests;
