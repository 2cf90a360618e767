//! The data directory, and the member's identity in it. As in etcd, the `--initial-*` flags decide the members only at the first
//! start. Later, `--initial-cluster` adds addresses.
//!
//! | path | contents |
//! |---|---|
//! | `identity.json` | the [`Identity`] |
//! | `log/` | the node: the Raft log, and images in transfer |
//! | `member` | a plain file, at which etcd stops |
//! | `fixtures/` | the certificates of `--auto-tls` and `--peer-auto-tls` |
//! | `store/` | the [`Disk`](crate::disk::Disk) |

use crate::Fatal;
use crate::config::Config;
use crate::disk::{Disk, GUARD};
use crate::ids::{GROUP, member_id, node_id};
use crate::peers::{address_of, ask_for_members};
use crate::url::Url;
use quorate::replica::ObserverOptions;
use quorate::{Node, NodeId, NodeOptions};
use quorate_etcd_core::pb;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

pub(crate) const FILE: &str = "identity.json";
pub(crate) const LOG: &str = "log";

/// The field of [`FILE`] with the checksum of the other fields. Files of releases before 0.6 lack it.
const CHECKSUM: &str = "crc32";

const GUARD_TEXT: &str = "This directory has data of quorate-etcd, which etcd cannot read. This file keeps etcd from starting here with an \
    empty store.\nTo go back to etcd, run `quorate-etcd save FILE --data-dir DIR`, and `etcdutl snapshot restore FILE` into a new directory.\n";

/// Fails if etcd has written to the directory.
pub(crate) fn check_not_of_etcd(dir: &Path) -> Result<(), Fatal> {
    let (name, of_etcd) = (dir.display(), ["member/snap", "member/wal", "snap/db"]);
    if !of_etcd.iter().any(|path| dir.join(path).exists()) {
        return Ok(());
    }
    Err(match Disk::exists(dir) {
        true => format!(
            "{name} has data of both quorate-etcd and etcd. etcd was started on it with an empty store, and has in `member` only \
             what clients wrote since. To continue with the data of quorate-etcd, move `member` out of the directory"
        ),
        false => format!(
            "{name} is a data directory of etcd. To import it, run `etcdctl snapshot save FILE` against etcd, then \
             `quorate-etcd restore FILE --data-dir NEW` for each member, and start the members on the new directories"
        ),
    }
    .into())
}

/// Keeps etcd from starting on the directory. All releases of this program ignore the file.
pub(crate) fn guard_against_etcd(dir: &Path) -> Result<(), Fatal> {
    let guard = dir.join(GUARD);
    let write = || {
        if guard.is_dir() {
            fs::remove_dir(&guard)?;
        }
        if !guard.exists() {
            let mut file = File::create_new(&guard)?;
            file.write_all(GUARD_TEXT.as_bytes())?;
            file.sync_all()?;
        }
        File::open(dir)?.sync_all()
    };
    Ok(write().map_err(|why| {
        format!(
            "cannot create the file {}, which keeps etcd from starting there: {why}",
            guard.display()
        )
    })?)
}

/// Creates the directory if it is missing, and locks it until the result is dropped.
pub(crate) fn lock_directory(dir: &Path) -> Result<File, Fatal> {
    let name = dir.display();
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    let lock = created.and_then(|()| File::open(dir));
    let lock = lock.map_err(|why| format!("cannot open the data directory {name}: {why}"))?;
    (lock.try_lock()).map_err(|why| format!("{name} is used by another process: {why}"))?;
    // A new directory survives a power failure only if its parents are synced. Those of other users may be unreadable.
    for parent in dir.canonicalize()?.ancestors().skip(1) {
        let _ = File::open(parent).and_then(|parent| parent.sync_all());
    }
    Ok(lock)
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Identity {
    cluster: String,
    id: u32,
    /// The peer addresses of the members at the first start. The log and the store have later changes.
    pub(crate) peers: BTreeMap<u32, String>,
    pub(crate) joins: bool,
    /// A learner has no log yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_learner: bool,
}

/// The checksum of JSON that does not depend on its layout, or on the order of its fields.
fn checksum(mut json: Value) -> Value {
    json.sort_all_objects();
    crc32fast::hash(json.to_string().as_bytes()).into()
}

impl Identity {
    /// A flipped bit in an address would leave valid JSON, and a member that never reaches one of the others.
    fn decode(json: &[u8]) -> Result<Self, Fatal> {
        let mut fields: Map<String, Value> = serde_json::from_slice(json)?;
        let (stored, json) = (fields.remove(CHECKSUM), Value::from(fields));
        if stored.is_some_and(|it| it != checksum(json.clone())) {
            return Err(
                "the file is damaged, because its checksum does not match. Replace the member"
                    .into(),
            );
        }
        Ok(serde_json::from_value(json)?)
    }

    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let mut json = serde_json::to_value(self)?;
        json[CHECKSUM] = checksum(json.clone());
        serde_json::to_vec_pretty(&json)
    }

    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Fatal> {
        let file = dir.join(FILE);
        let unreadable = |why: &dyn std::fmt::Display| format!("{}: {why}", file.display());
        match fs::read(&file) {
            Ok(json) => Ok(Some(Identity::decode(&json).map_err(|it| unreadable(&it))?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(unreadable(&error).into()),
        }
    }

    pub(crate) async fn find(config: &Config, disk: &Disk) -> Result<Self, Fatal> {
        if let Some(stored) = Identity::read(&config.data)? {
            let members = disk.shared.state.lock().members.clone();
            return stored.check(config, &members).map(|()| stored);
        }
        let (name, own, origin) = (&config.name, &config.advertise_peers[0], disk.origin()?);
        let is_forced = origin.as_ref().is_some_and(|it| it.starts_with("forced"));
        let founders = match &config.discovery {
            _ if is_forced || config.forces_new_cluster => [(name.clone(), own.clone())].into(),
            Some(discovery) => {
                discovery
                    .founders(&config.name, &config.advertise_peers[0])
                    .await?
            }
            None => config.initial_cluster.clone(),
        };
        let is_own = |url: &Url| {
            config
                .advertise_peers
                .iter()
                .any(|own| own.is_same_port(url))
        };
        if !founders.get(name).is_some_and(is_own) {
            let flags = "as --name and --initial-advertise-peer-urls say";
            return Err(format!("--initial-cluster must contain {name}={own}, {flags}").into());
        }
        // As in etcd, a restored member founds its cluster, whatever the flag says.
        match config.joins && origin.is_none() {
            true => Identity::of_joiner(config).await,
            false => Ok(Identity::of_founder(config, &founders, origin)),
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        NodeId(self.id)
    }

    /// The address that `MemberUpdate` has given to this member.
    fn moved_to(&self, members: &[pb::Member]) -> Option<String> {
        let own = members
            .iter()
            .find(|it| it.id == member_id(self.id()) && it.is_moved);
        own.and_then(address_of)
    }

    /// Checks that the directory is complete, and that the flags describe its member.
    fn check(&self, config: &Config, members: &[pb::Member]) -> Result<(), Fatal> {
        let (dir, given) = (config.data.display(), &config.advertise_peers[0].address);
        if !self.is_learner && !config.data.join(LOG).exists() {
            let advice = "Replace the member, or rescue its data with `quorate-etcd save`";
            return Err(format!("{dir} has lost its directory `log`. {advice}").into());
        }
        let own = self
            .moved_to(members)
            .or(self.peers.get(&self.id).cloned())
            .unwrap_or_default();
        if config.advertise_peers.iter().any(|url| url.address == own) {
            return Ok(());
        }
        if (self.peers.iter()).any(|(id, peer)| *id != self.id && peer == given) {
            return Err(
                format!("{dir} belongs to the member at {own}, not to that at {given}").into(),
            );
        }
        // The directory has the addresses of the originals, to which a copied cluster would pass its clients' requests on.
        if self
            .node_options(&config.data, members)
            .accepts_older_copy()
        {
            return Err(format!(
                "{dir} belongs to the member at {own}, and cannot be accepted at {given}. To accept it, start it with \
                 --initial-advertise-peer-urls at {own}. For a cluster at other addresses, run \
                 `quorate-etcd save FILE --data-dir {dir}`, then `quorate-etcd restore FILE --data-dir NEW` for each member"
            )
            .into());
        }
        tracing::warn!(
            "other members reach this one at {own}, and not at {given}. `etcdctl member update` changes that"
        );
        Ok(())
    }

    /// Founders are numbered in the order of their names.
    fn of_founder(
        config: &Config,
        founders: &BTreeMap<String, Url>,
        origin: Option<String>,
    ) -> Self {
        let names = founders.keys();
        let addresses = founders.values().map(|url| url.address.clone());
        Identity {
            // The library cannot compare the data that members begin with. With this name, members that were restored
            // from different snapshots, or not at all, refuse each other.
            cluster: match origin {
                Some(origin) => format!("{}-from-snapshot-{origin}", config.token),
                None => config.token.clone(),
            },
            id: 1 + names.take_while(|name| **name != config.name).count() as u32,
            peers: (1..).zip(addresses).collect(),
            joins: false,
            is_learner: false,
        }
    }

    /// Asks the other members which number `etcdctl member add` has given to this one.
    async fn of_joiner(config: &Config) -> Result<Self, Fatal> {
        let own = &config.advertise_peers[0];
        let is_own = |url: &Url| {
            config
                .advertise_peers
                .iter()
                .any(|own| own.is_same_port(url))
        };
        let mut failure = "--initial-cluster names no other member".to_owned();
        for peer in config.initial_cluster.values().filter(|url| !is_own(url)) {
            let (cluster, members) = match ask_for_members(config, &peer.address).await {
                Ok(answer) => answer,
                Err(status) => {
                    failure = format!("{peer}: {}", status.message());
                    continue;
                }
            };
            let (mut found, mut peers) = (None, BTreeMap::new());
            for member in members {
                let url: Url = member
                    .peer_urls
                    .first()
                    .ok_or("a member has no URL")?
                    .parse()?;
                let NodeId(number) = node_id(member.id).ok_or("a member has an invalid id")?;
                let has_started = !member.name.is_empty();
                if is_own(&url) && has_started {
                    let advice = "Run `etcdctl member remove` and `etcdctl member add` first";
                    let problem = "has run before, but its data directory is new";
                    return Err(format!("the member at {own} {problem}. {advice}").into());
                }
                if is_own(&url) {
                    found = Some((number, member.is_learner));
                }
                if is_own(&url) || has_started && !member.is_learner {
                    peers.insert(number, url.address);
                }
            }
            let unknown = || format!("the cluster does not know {own}: run `etcdctl member add`");
            let (id, is_learner) = found.ok_or_else(unknown)?;
            if is_learner && config.data.join(LOG).exists() {
                let dir = config.data.display();
                return Err(format!("{dir} is left from a start with other flags. A new learner needs an empty directory").into());
            }
            return Ok(Identity {
                cluster,
                id,
                peers,
                joins: true,
                is_learner,
            });
        }
        Err(format!("cannot join the cluster: {failure}").into())
    }

    /// The addresses of the first start, with the later ones in the `members` of the store.
    fn addresses(
        &self,
        members: &[pb::Member],
        is_news: fn(&pb::Member) -> bool,
    ) -> BTreeMap<NodeId, String> {
        let mut addresses: BTreeMap<_, _> = self
            .peers
            .iter()
            .map(|(id, it)| (NodeId(*id), it.clone()))
            .collect();
        for member in members.iter().filter(|it| is_news(it)) {
            // The library refuses two members at one address, even if one of them has left.
            if let (Some(id), Some(address)) = (node_id(member.id), address_of(member))
                && !addresses.values().any(|it| *it == address)
            {
                addresses.insert(id, address);
            }
        }
        addresses
    }

    pub(crate) fn node_options(&self, dir: &Path, members: &[pb::Member]) -> NodeOptions {
        let mut addresses = self.addresses(members, |it| it.is_moved);
        addresses.retain(|id, _| self.peers.contains_key(&id.0));
        NodeOptions::new(&self.cluster, self.id(), addresses, dir.join(LOG))
    }

    /// Passes on the addresses in `--initial-cluster`, for a member that has missed a replacement or a move.
    pub(crate) fn suggest_addresses(&self, config: &Config, members: &[pb::Member], node: &Node) {
        for (name, Url { address, .. }) in &config.initial_cluster {
            if *name == config.name {
                continue;
            }
            // A new member may have the name or the address of the one that it replaces.
            node.transport().suggest_address(None, address);
            let member = members.iter().find(|it| it.name == *name && !it.is_moved);
            let is_new = !self.peers.values().any(|it| it == address);
            if let Some(id) = member.and_then(|it| node_id(it.id)).filter(|_| is_new) {
                node.transport().suggest_address(Some(id), address);
            }
        }
    }

    pub(crate) fn observer_options(&self, members: &[pb::Member]) -> ObserverOptions {
        let mut addresses = self.addresses(members, |it| !it.name.is_empty() && !it.is_learner);
        addresses.remove(&self.id());
        ObserverOptions::new(&self.cluster, GROUP, addresses)
    }

    /// A founder calls this only when it is ready, so that a mistake in the flags can be corrected until then.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), Fatal> {
        if Identity::read(dir)?.as_ref() != Some(self) {
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            file.write_all(&self.encode()?)?;
            file.as_file().sync_all()?;
            file.persist(dir.join(FILE))?;
            File::open(dir)?.sync_all()?;
        }
        Ok(())
    }
}
