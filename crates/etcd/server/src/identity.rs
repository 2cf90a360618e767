//! The data directory, and the member's identity in it. As in etcd, the `--initial-*` flags count only at the first start.
//!
//! | path | contents |
//! |---|---|
//! | `identity.json` | the [`Identity`] |
//! | `log/` | the node: the Raft log, and images in transfer |
//! | `store/` | the [`Disk`](crate::disk::Disk) |

use crate::Fatal;
use crate::api::cluster;
use crate::config::{Config, Url};
use quorate::{NodeId, NodeOptions};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

const FILE: &str = "identity.json";

/// The id that clients see. `etcdctl` prints it in hexadecimal and the library logs decimal numbers, so it is chosen to
/// have the same digits in both.
pub(crate) fn member_id(node: NodeId) -> u64 {
    (0..10).fold(0, |id, digit| {
        id | u64::from(node.0 / 10_u32.pow(digit) % 10) << (4 * digit)
    })
}

/// The inverse of [`member_id`].
pub(crate) fn node_id(member: u64) -> Option<NodeId> {
    format!("{member:x}").parse().ok().map(NodeId)
}

/// Creates the directory if it is missing, and locks it until the result is dropped.
pub(crate) fn lock_directory(dir: &Path) -> Result<File, Fatal> {
    let name = dir.display();
    if ["member/snap", "member/wal", "snap/db"]
        .iter()
        .any(|path| dir.join(path).exists())
    {
        return Err(format!(
            "{name} is a data directory of etcd. To import it, run `etcdctl snapshot save FILE` against etcd, then \
             `quorate-etcd restore FILE --data-dir NEW` for each member, and start the members on the new directories"
        )
        .into());
    }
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

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    cluster: String,
    id: u32,
    /// The peer addresses of the members at the first start. The log has later changes.
    peers: BTreeMap<u32, String>,
    pub(crate) joins: bool,
}

impl Identity {
    /// `origin` identifies the snapshot that the store was restored from.
    pub(crate) async fn find(config: &Config, origin: Option<String>) -> Result<Self, Fatal> {
        let file = config.data.join(FILE);
        let unreadable = |why: &dyn std::fmt::Display| format!("{}: {why}", file.display());
        match fs::read(&file) {
            Ok(json) => {
                let stored: Self = serde_json::from_slice(&json).map_err(|it| unreadable(&it))?;
                return stored.check(config).map(|()| stored);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(unreadable(&error).into()),
        }
        let (name, own) = (&config.name, &config.advertise_peers);
        if config.initial_cluster.get(name) != Some(own) {
            let flags = "as --name and --initial-advertise-peer-urls say";
            return Err(format!("--initial-cluster must contain {name}={own}, {flags}").into());
        }
        match config.joins {
            true => Identity::of_joiner(config).await,
            false => Ok(Identity::of_founder(config, origin)),
        }
    }

    /// Checks that the directory is complete, and that the flags describe its member.
    fn check(&self, config: &Config) -> Result<(), Fatal> {
        let (dir, given) = (config.data.display(), &config.advertise_peers.address);
        if !config.data.join("log").exists() {
            let advice = "Replace the member, or rescue its data with `quorate-etcd save`";
            return Err(format!("{dir} has lost its directory `log`. {advice}").into());
        }
        let own = self.peers.get(&self.id).map_or("", String::as_str);
        if own != given && self.peers.values().any(|peer| peer == given) {
            return Err(
                format!("{dir} belongs to the member at {own}, not to that at {given}").into(),
            );
        }
        if own != given && self.peers.len() > 1 {
            tracing::warn!(
                "the other members reach this one at {own}, as at its first start, and not at {given}"
            );
        }
        Ok(())
    }

    /// Founders are numbered in the order of their names.
    fn of_founder(config: &Config, origin: Option<String>) -> Self {
        let names = config.initial_cluster.keys();
        let addresses = (config.initial_cluster.values()).map(|url| url.address.clone());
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
        }
    }

    /// Asks the other members which number `etcdctl member add` has given to this one.
    async fn of_joiner(config: &Config) -> Result<Self, Fatal> {
        let own = &config.advertise_peers;
        let mut failure = "--initial-cluster names no other member".to_owned();
        for peer in config.initial_cluster.values().filter(|url| *url != own) {
            let (cluster, members) = match cluster::ask_for_members(config, &peer.address).await {
                Ok(answer) => answer,
                Err(status) => {
                    failure = format!("{peer}: {}", status.message());
                    continue;
                }
            };
            let (mut id, mut peers) = (None, BTreeMap::new());
            for member in members {
                let url: Url = member.peer_urls.concat().parse()?;
                let NodeId(number) = node_id(member.id).ok_or("a member has an invalid id")?;
                let has_started = !member.name.is_empty();
                if url == *own && has_started {
                    let advice = "Run `etcdctl member remove` and `etcdctl member add` first";
                    let problem = "has run before, but its data directory is new";
                    return Err(format!("the member at {own} {problem}. {advice}").into());
                }
                if url == *own {
                    id = Some(number);
                }
                if url == *own || has_started {
                    peers.insert(number, url.address);
                }
            }
            let unknown = || format!("the cluster does not know {own}: run `etcdctl member add`");
            return Ok(Identity {
                cluster,
                id: id.ok_or_else(unknown)?,
                peers,
                joins: true,
            });
        }
        Err(format!("cannot join the cluster: {failure}").into())
    }

    pub(crate) fn node_options(&self, dir: &Path) -> NodeOptions {
        let peers = self.peers.iter().map(|(id, peer)| (NodeId(*id), peer));
        NodeOptions::new(&self.cluster, NodeId(self.id), peers, dir.join("log"))
    }

    /// A founder calls this only when it is ready, so that a mistake in the flags can be corrected until then.
    pub(crate) fn save(&self, dir: &Path) -> Result<(), Fatal> {
        if !dir.join(FILE).exists() {
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            file.write_all(&serde_json::to_vec_pretty(self)?)?;
            file.as_file().sync_all()?;
            file.persist(dir.join(FILE))?;
            File::open(dir)?.sync_all()?;
        }
        Ok(())
    }
}
