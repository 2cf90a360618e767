//! The rules file: parsing, validation, and finding a client in it.

use crate::parse_secret_toml;
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;

use crate::identity::{TokenHash, hash};
use crate::right::Grants;
use crate::{CertificateNames, Right};

/// The name of the client that stands for all callers without an identity.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// Why a rules file cannot be used. The message never quotes a token that was put into the file by mistake.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RulesError {
    /// The file cannot be read.
    #[error("reading {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The contents are invalid.
    #[error("{}: {reason}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The line or the key, and what is wrong with it.
        reason: String,
    },
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    clients: BTreeMap<String, FileClient>,
    anonymous: Option<FileClient>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FileClient {
    certificate_names: Vec<String>,
    token_sha256: Vec<String>,
    roles: Vec<String>,
    read: Vec<String>,
    write: Vec<String>,
}

/// A client that the rules list.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) name: Arc<str>,
    pub(crate) grants: Grants,
}

/// One version of the rules.
#[derive(Default)]
pub(crate) struct Rules {
    by_token: HashMap<TokenHash, Arc<Client>>,
    by_certificate: HashMap<String, Arc<Client>>,
    anonymous: Option<Arc<Client>>,
    /// See [`Access::checksum`](crate::Access::checksum).
    pub(crate) checksum: u32,
}

impl Rules {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let file: File = parse_secret_toml(text)?;
        // An editor may truncate the file before it writes it.
        if file.clients.is_empty() && file.anonymous.is_none() {
            return Err("no client is listed: add [clients.NAME]".to_owned());
        }
        let [a, b, c, d, ..] = hash(format!("{file:?}").as_bytes());
        let mut rules = Rules {
            checksum: u32::from_le_bytes([a, b, c, d]).max(1),
            ..Rules::default()
        };
        for (name, written) in &file.clients {
            let added = rules.add(name, written);
            added.map_err(|why| format!("clients.{name}: {why}"))?;
        }
        if let Some(written) = &file.anonymous {
            if written.is_identifiable() {
                return Err("anonymous: this section takes only roles, read and write".to_owned());
            }
            let client = written.client(ANONYMOUS);
            rules.anonymous = Some(client.map_err(|why| format!("anonymous: {why}"))?);
        }
        Ok(rules)
    }

    fn add(&mut self, name: &str, written: &FileClient) -> Result<(), String> {
        if name == ANONYMOUS {
            return Err("this name is reserved for the section [anonymous]".to_owned());
        }
        if !written.is_identifiable() {
            return Err("certificate_names or token_sha256 is needed".to_owned());
        }
        let client = written.client(name)?;
        for text in &written.token_sha256 {
            if let Some(other) = self.by_token.insert(parse_hash(text)?, client.clone()) {
                return Err(format!("clients.{} already has this token", other.name));
            }
        }
        for name in &written.certificate_names {
            if name.is_empty() || name.contains('*') {
                return Err(
                    "a certificate name is compared exactly, and has no wildcard".to_owned(),
                );
            }
            if let Some(other) = self.by_certificate.insert(name.clone(), client.clone()) {
                return Err(format!(
                    "clients.{} already has the name {name}",
                    other.name
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn by_token(&self, token: &TokenHash) -> Option<&Arc<Client>> {
        self.by_token.get(token)
    }

    /// The client of the first name that is listed, or else the anonymous client.
    pub(crate) fn by_certificate(&self, names: &CertificateNames) -> Option<&Arc<Client>> {
        let mut listed = names.0.iter().filter_map(|it| self.by_certificate.get(it));
        listed.next().or(self.anonymous.as_ref())
    }
}

impl FileClient {
    fn is_identifiable(&self) -> bool {
        !(self.certificate_names.is_empty() && self.token_sha256.is_empty())
    }

    fn client(&self, name: &str) -> Result<Arc<Client>, String> {
        let mut prefixes = self.read.iter().chain(&self.write);
        if let Some(prefix) = prefixes.find(|prefix| prefix.ends_with('*')) {
            return Err(format!(
                "{prefix:?}: a prefix needs no wildcard, and \"\" stands for all keys"
            ));
        }
        let roles = self.roles.iter().map(|role| Right::of_role(role));
        let grants = Grants {
            roles: roles.collect::<Result<_, _>>()?,
            read: self.read.clone(),
            write: self.write.clone(),
        };
        let name = name.into();
        Ok(Arc::new(Client { name, grants }))
    }
}

fn parse_hash(text: &str) -> Result<TokenHash, &'static str> {
    let parsed: TokenHash = hex::FromHex::from_hex(text)
        .map_err(|_| "token_sha256 takes the SHA-256 of a token, as 64 hexadecimal digits")?;
    match parsed == hash(b"") {
        true => Err("token_sha256 has the hash of an empty token"),
        false => Ok(parsed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named_without_quoting_a_token() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        let named = "[clients.a]\ncertificate_names = ['a']\n";
        for (text, expected) in [
            (String::new(), "no client is listed"),
            ("[clients.a]".into(), "clients.a: certificate_names or"),
            (
                format!("{named}token = 's3cret'"),
                "line 3, `token`: unknown",
            ),
            (
                format!("{named}token_sha256 = 's3cret'"),
                "line 3, `token_sha256`: expected a list",
            ),
            (
                format!("{named}token_sha256 = ['s3cret']"),
                "64 hexadecimal",
            ),
            (format!("{named}token_sha256 = [s3cret]"), "line 3"),
            (format!("{named}token_sha256 = ['{empty}']"), "empty token"),
            (
                format!("{named}roles = ['root']"),
                "use admin, submit-sagas",
            ),
            (format!("{named}write = ['a/*']"), "no wildcard"),
            (
                format!("{named}[clients.b]\ncertificate_names = ['a']"),
                "clients.a already has",
            ),
            (
                "[anonymous]\ncertificate_names = ['a']".into(),
                "only roles",
            ),
        ] {
            let why = Rules::parse(&text).err().unwrap();
            assert!(why.contains(expected) && !why.contains("s3cret"), "{why}");
        }
    }
}
