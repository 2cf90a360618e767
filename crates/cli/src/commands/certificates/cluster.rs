//! The servers that a configuration describes, and the hosts that their certificates must name.
//!
//! A configuration is not validated as a start would: it may lack TLS, or name files that do not exist yet.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use quorate::protocol::transport::tls::host;
use quorate_access::parse_secret_toml;
use quorate_tool_support::Failure;
use serde::{Deserialize, Serialize};

use super::Folder;
use super::authority::Role;

/// Every server is also valid for these, so that commands on its machine work with their default addresses.
const LOOPBACK: [&str; 2] = ["localhost", "127.0.0.1"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Members,
    Collectors,
}

/// The cluster to which a pair of authorities belongs. Clusters that shared them would accept each other's peers and clients.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Owner {
    pub(super) kind: Kind,
    /// Collectors may have no name, or get it from the command line.
    name: Option<String>,
}

impl Owner {
    pub(super) fn may_be(&self, other: &Owner) -> bool {
        let names = self.name.as_ref().zip(other.name.as_ref());
        self.kind == other.kind && names.is_none_or(|(own, other)| own == other)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            Kind::Members => "members",
            Kind::Collectors => "collectors",
        })?;
        (self.name.iter()).try_for_each(|name| write!(f, " of the cluster {name:?}"))
    }
}

pub(super) struct Cluster {
    pub(super) owner: Owner,
    /// The folder of each server, by its name.
    pub(super) folders: BTreeMap<String, Folder>,
    /// Whether this is a collector without peers.
    pub(super) is_single: bool,
    pub(super) unknown: Option<Unknown>,
}

/// The hosts that a collector's configuration needs, but does not name.
#[derive(Clone, Copy)]
#[cfg_attr(not(feature = "collector"), expect(dead_code))]
pub(super) enum Unknown {
    /// The nodes get their peer addresses from the command line.
    Nodes,
    /// A single collector listens on all addresses of its machine.
    Host,
}

#[derive(Deserialize)]
struct MemberFile {
    cluster: String,
    members: BTreeMap<String, Member>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Member {
    peer: String,
    client: String,
    certificate_name: Option<String>,
}

impl Cluster {
    /// `nodes` are the hosts of further collectors.
    pub(super) fn read(path: &Path, nodes: &[String]) -> Result<Self, Failure> {
        let text = quorate_process::text::read(path)
            .map_err(Failure::local(format!("reading {}", path.display())))?;
        let cluster = Self::parse(&text, nodes);
        cluster.map_err(|why| Failure::usage(format!("{}: {why}", path.display())))
    }

    fn parse(text: &str, nodes: &[String]) -> Result<Self, String> {
        let table: toml::Table = parse_secret_toml(text)?;
        if !table.contains_key("members") && !table.contains_key("id") {
            return Self::of_collectors(text, nodes);
        }
        if !nodes.is_empty() {
            return Err("--node is for collectors; list a new member under [members]".to_owned());
        }
        Self::of_members(parse_secret_toml(text)?)
    }

    fn of_members(file: MemberFile) -> Result<Self, String> {
        if file.members.is_empty() {
            return Err("members: at least one is needed".to_owned());
        }
        let (mut folders, mut identities) = (BTreeMap::new(), BTreeMap::new());
        for (key, member) in &file.members {
            let Ok(id @ 1..) = key.parse::<u32>() else {
                return Err(format!("members.{key}: an id is a number from 1"));
            };
            let identity = member.certificate_name.as_deref();
            let identity = canonical(identity.unwrap_or_else(|| host(&member.peer)));
            if let Some(other) = identities.insert(identity.clone(), id) {
                return Err(format!(
                    "members.{key}: a certificate for {identity} could be that of members.{other}, too; give each member \
                     a name of its own in all configurations, such as certificate_name = \"n{id}\""
                ));
            }
            let folder = folder(Some(identity), [canonical(host(&member.client))]);
            if folders.insert(format!("member-{id}"), folder).is_some() {
                return Err(format!("members.{key}: the id {id} is there twice"));
            }
        }
        Ok(Cluster {
            owner: Owner {
                kind: Kind::Members,
                name: Some(file.cluster),
            },
            folders,
            is_single: false,
            unknown: None,
        })
    }

    #[cfg(feature = "collector")]
    fn of_collectors(text: &str, nodes: &[String]) -> Result<Self, String> {
        let settings: quorate_collector::Settings = parse_secret_toml(text)?;
        let (cluster, listen) = (settings.cluster, settings.listen);
        let listens = [listen.grpc, listen.http, listen.query].map(|address| address.ip());
        let named = listens.iter().filter(|ip| !ip.is_unspecified());
        let named = Vec::from_iter(named.map(IpAddr::to_string));
        let own = cluster.peer.as_deref().map(|peer| canonical(host(peer)));
        let seeds = cluster.join.iter().map(|seed| host(seed));
        let others = seeds.chain(nodes.iter().map(String::as_str)).map(canonical);

        let mut folders = BTreeMap::new();
        for node in others.chain(own.clone()) {
            // The listen addresses are those of the node that the file is for.
            let more = named.iter().filter(|_| own.as_ref() == Some(&node));
            let hosts = more.cloned().chain([node.clone()]);
            // `scp` and Kubernetes do not take the colons of an IPv6 address in a name.
            let name = format!("collector-{}", node.replace(':', "_"));
            folders.insert(name, folder(Some(node.clone()), hosts));
        }
        let unknown = match settings.tls.peers {
            Some(_) => Some(Unknown::Nodes),
            None => (named.len() < listens.len()).then_some(Unknown::Host),
        };
        let is_single = folders.is_empty();
        if is_single {
            folders.insert("collector".to_owned(), folder(None, named));
        }
        Ok(Cluster {
            owner: Owner {
                kind: Kind::Collectors,
                name: cluster.name,
            },
            folders,
            is_single,
            unknown: unknown.filter(|_| is_single),
        })
    }

    #[cfg(not(feature = "collector"))]
    fn of_collectors(_text: &str, _nodes: &[String]) -> Result<Self, String> {
        Err(
            "it has no [members], and this program was built without the feature `collector`"
                .into(),
        )
    }
}

/// The folder of a server. Its certificate for peers names only `identity`, because that is what authenticates it.
fn folder(identity: Option<String>, hosts: impl IntoIterator<Item = String>) -> Folder {
    let hosts = hosts.into_iter().chain(LOOPBACK.map(str::to_owned));
    let mut folder = Folder::from([(Role::Server, hosts.collect())]);
    folder.extend(identity.map(|name| (Role::Peer, BTreeSet::from([name]))));
    folder
}

/// One spelling for all forms of a host that TLS treats as equal.
pub(super) fn canonical(host: &str) -> String {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_string(),
        Err(_) => host.trim_end_matches('.').to_ascii_lowercase(),
    }
}
