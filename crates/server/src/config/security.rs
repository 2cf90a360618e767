//! Security of a member's connections: its TLS files, and whether its network is trusted.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate::NodeId;
use quorate::node::{KeyPair, Member, PeerTls, Tls};
use quorate::protocol::transport::tls::host;
use serde::Deserialize;

use crate::Error;

/// The part `[tls]` of a configuration.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FileTls {
    peers: Option<FilePeers>,
    clients: Option<FileClients>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FilePeers {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileClients {
    cert: PathBuf,
    key: PathBuf,
    ca: Option<PathBuf>,
}

/// The security of a member's connections.
#[derive(Debug)]
pub(crate) struct Security {
    peers: Option<FilePeers>,
    clients: Option<FileClients>,
    /// This member.
    id: NodeId,
    /// The names in the certificates of all members.
    names: BTreeMap<NodeId, String>,
    /// Whether ports beyond loopback may open without authentication.
    pub(crate) plain_text: bool,
}

impl FileTls {
    /// `names` are those that differ from the hosts of the members' addresses.
    pub(crate) fn check(
        self,
        id: NodeId,
        members: &BTreeMap<NodeId, Member>,
        mut names: BTreeMap<NodeId, String>,
        plain_text: bool,
    ) -> Result<Security, String> {
        for (id, member) in members {
            let host = || host(&member.peer).to_owned();
            names.entry(*id).or_insert_with(host);
        }
        let mut owners: BTreeMap<&str, u32> = BTreeMap::new();
        for (id, name) in names.iter().filter(|_| self.peers.is_some()) {
            if let Some(other) = owners.insert(name, id.0) {
                return Err(format!(
                    "members.{}: a certificate for {name} could be that of members.{other}, too; give each of them a \
                     certificate_name of its own",
                    id.0
                ));
            }
        }
        Ok(Security {
            peers: self.peers,
            clients: self.clients,
            id,
            names,
            plain_text,
        })
    }
}

impl Security {
    pub(crate) fn has_client_ca(&self) -> bool {
        self.clients
            .as_ref()
            .is_some_and(|files| files.ca.is_some())
    }

    pub(crate) fn has_client_tls(&self) -> bool {
        self.clients.is_some()
    }

    /// TLS between this member and its peers; `None` for plain text.
    pub(crate) fn peers(&self) -> Result<Option<PeerTls>, Error> {
        let Some(FilePeers { ca, cert, key }) = &self.peers else {
            return Ok(None);
        };
        let own = key_pair(cert, key);
        let tls = Tls::of_member(ca.clone(), own);
        let tls = tls.map_err(|error| Error::Config(format!("tls.peers: {error}")))?;
        // The others would say so, too, but each in its own log.
        if let Some(name) = self.names.get(&self.id)
            && let Err(error) = tls.check_name(name)
        {
            let (id, cert) = (self.id.0, cert.display());
            return Err(Error::Config(format!(
                "tls.peers: {cert} is not the certificate of member {id}: {error}"
            )));
        }
        let names = self.names.clone();
        Ok(Some(PeerTls { tls, names }))
    }

    /// TLS between this member and its clients; `None` for plain text.
    pub(crate) fn clients(&self) -> Result<Option<Tls>, Error> {
        let Some(FileClients { cert, key, ca }) = &self.clients else {
            return Ok(None);
        };
        let tls = Tls::of_server(key_pair(cert, key), ca.clone());
        let tls = tls.map_err(|error| Error::Config(format!("tls.clients: {error}")))?;
        Ok(Some(tls))
    }
}

fn key_pair(cert: &std::path::Path, key: &std::path::Path) -> KeyPair {
    KeyPair {
        cert: cert.to_owned(),
        key: key.to_owned(),
    }
}
