//! The section `[region]` of the configuration.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::Uri;
use bytesize::ByteSize;
use quorate_client::{Credentials, Token};
use quorate_tls::{KeyPair, Tls};
use serde::Deserialize;

use crate::config::ConfigError;

const NAME_BYTES_MAX: usize = 63;

/// The settings for replicating traces between regions. All nodes of a cluster need the same ones.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RegionSettings {
    /// The name of this collector's region. Without it, the collector neither sends nor takes traces of other regions.
    pub name: Option<String>,
    /// The regions that get this one's traces.
    #[serde(rename = "peer")]
    pub peers: Vec<RegionPeer>,
    /// The size of the outbox on disk. Traces that do not fit are sent from the store later.
    pub outbox: ByteSize,
    /// How long after their delivery traces are compared with the other region's copies.
    #[serde(deserialize_with = "crate::duration::deserialize")]
    pub compare_after: Duration,
    /// How long another region may take for an answer.
    #[serde(deserialize_with = "crate::duration::deserialize")]
    pub timeout: Duration,
}

/// Another region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RegionPeer {
    /// The name that the region has in its own configuration.
    pub name: String,
    /// The URLs of the query ports of some of its nodes. The next one is tried when one fails.
    pub endpoints: Vec<String>,
    /// The CA of the certificates of `https://` endpoints.
    pub ca: Option<PathBuf>,
    /// The certificate to show, if the endpoints ask for one.
    pub cert: Option<PathBuf>,
    /// The key of that certificate.
    pub key: Option<PathBuf>,
    /// A file with a token that has the role `send-spans` there.
    pub token_file: Option<PathBuf>,
}

impl Default for RegionSettings {
    fn default() -> Self {
        RegionSettings {
            name: None,
            peers: Vec::new(),
            outbox: ByteSize::gib(2),
            compare_after: Duration::from_secs(120),
            timeout: Duration::from_secs(30),
        }
    }
}

impl RegionSettings {
    /// Checks the settings that a collector starts with.
    pub(crate) fn check_complete(&self) -> Result<(), ConfigError> {
        if self.name.is_none() && *self != RegionSettings::default() {
            return Err(ConfigError::Invalid(
                "--region-peer and [region] need the name of this collector's own region: --region (region.name)".to_owned(),
            ));
        }
        self.check()
    }

    /// Checks the values that are set. A file may leave `name` to the command line.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.problem().map_err(ConfigError::Invalid)
    }

    fn problem(&self) -> Result<(), String> {
        let names: Vec<&String> = self
            .name
            .iter()
            .chain(self.peers.iter().map(|it| &it.name))
            .collect();
        for (at, name) in names.iter().enumerate() {
            if !is_name(name) {
                return Err(format!(
                    "the name of a region must have 1 to {NAME_BYTES_MAX} letters, digits, dots, dashes or underscores, not {name:?}"
                ));
            }
            if names[..at].contains(name) {
                return Err(format!(
                    "the region {name} is named twice. List only the other regions as peers, each once with all its endpoints"
                ));
            }
        }
        if self.outbox < ByteSize::kib(1) || self.timeout.is_zero() {
            return Err(
                "region.outbox must be at least 1 KiB, and region.timeout more than zero"
                    .to_owned(),
            );
        }
        let check = |peer: &RegionPeer| {
            peer.check()
                .map_err(|it| format!("region.peer {}: {it}", peer.name))
        };
        self.peers.iter().try_for_each(check)
    }
}

pub(super) fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl RegionPeer {
    /// A region that is reached without TLS or a token.
    pub fn new(name: String, endpoints: Vec<String>) -> Self {
        RegionPeer {
            name,
            endpoints,
            ..RegionPeer::default()
        }
    }

    fn check(&self) -> Result<(), String> {
        if self.endpoints.is_empty() {
            return Err("it needs at least one endpoint".to_owned());
        }
        for endpoint in &self.endpoints {
            let uri = endpoint.parse::<Uri>().ok();
            let uri = uri.filter(|uri| uri.host().is_some() && uri.query().is_none());
            let shown = quorate_process::secrets::public_url(endpoint);
            match uri.as_ref().and_then(Uri::scheme_str) {
                _ if endpoint.contains('@') => {
                    return Err(
                        "an endpoint cannot have a user or password; use token_file".to_owned()
                    );
                }
                Some("http") if self.ca.is_none() => {}
                Some("https") if self.ca.is_some() => {}
                Some("http") => {
                    return Err(format!("{shown} is plain text, but the peer has a ca"));
                }
                Some("https") => {
                    return Err(format!(
                        "{shown} needs the key ca in the configuration file"
                    ));
                }
                _ => {
                    return Err(format!(
                        "the endpoint at {shown} is not the URL of a query port, such as http://host:16686"
                    ));
                }
            }
        }
        self.credentials().map(drop)
    }

    /// Reads the certificates and the token.
    pub(crate) fn credentials(&self) -> Result<Credentials, String> {
        let own = match (&self.ca, self.cert.clone(), self.key.clone()) {
            (_, None, None) => None,
            (Some(_), Some(cert), Some(key)) => Some(KeyPair { cert, key }),
            _ => return Err("a certificate needs all of ca, cert and key".to_owned()),
        };
        let tls = self
            .ca
            .clone()
            .map(|ca| Tls::of_client(ca, own))
            .transpose();
        let token = self.token_file.as_ref().map(Token::read).transpose();
        Ok(Credentials::new(
            tls.map_err(|it| it.to_string())?,
            token.map_err(|it| it.to_string())?,
        ))
    }
}
