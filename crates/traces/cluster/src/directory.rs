//! The file `cluster.json`, which binds a data directory to one node of one cluster.
//!
//! The table counts this node's log and store as copies. An emptied or exchanged one must not pass for the original, so
//! each has a file `node` with the same random token as `cluster.json`.

use crate::StartError;
use crate::call::Joined;
use quorate::NodeId;
use quorate_ownership::copies::Claim;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

pub(crate) const FILE: &str = "cluster.json";
const FORMAT: u32 = 1;

/// The folders that hold this node's copies, and the file that marks each.
const MARKED: [&str; 2] = ["log", "store"];
const MARK: &str = "node";

/// The folder of the Raft node.
pub(crate) const MEMBER: &str = "member";

/// Whether the data directory belongs to a node of a cluster. Such a directory must not be used by a single collector.
pub fn is_member(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// The contents of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Identity {
    format: u32,
    pub(crate) cluster: String,
    pub(crate) node: NodeId,
    token: u64,
    /// The nodes at the time of joining. They are used only until the Raft group has added this one.
    pub(crate) seeds: BTreeMap<u32, String>,
    /// Whether the Raft node has been created. From then on its folder must not be missing.
    has_member: bool,
    /// The members that had this node's address when it joined.
    #[serde(default)]
    pub(crate) replaces: Vec<Claim>,
    /// Set if the node has given up the empty cluster that it founded: a member of the cluster to join instead.
    #[serde(default)]
    pub(crate) superseded_by: Option<String>,
}

impl Identity {
    /// Binds `dir` to a node.
    pub(crate) fn create(
        dir: &Path,
        joined: Joined,
        replaces: Vec<Claim>,
    ) -> Result<Self, StartError> {
        let identity = Identity {
            format: FORMAT,
            cluster: joined.cluster,
            node: joined.node,
            token: rand::random(),
            seeds: joined.members,
            has_member: false,
            replaces,
            superseded_by: None,
        };
        for folder in MARKED {
            replace(&dir.join(folder).join(MARK), identity.mark().as_bytes())?;
        }
        identity.write(dir)?;
        Ok(identity)
    }

    /// The identity of `dir`; `None` if it belongs to no cluster.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, StartError> {
        let damaged = |problem: String| {
            StartError::Directory(format!(
                "{}: {problem}. Move the directory away and start the node with --join: it then copies its traces from \
                 the other nodes",
                dir.display()
            ))
        };
        let path = dir.join(FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(StartError::io(format!("reading {}", path.display()))(error));
            }
            Err(_) if dir.join(MEMBER).exists() => {
                return Err(damaged(format!("{FILE} is missing")));
            }
            Err(_) => return Ok(None),
        };
        let identity: Identity = serde_json::from_slice(&bytes)
            .map_err(|error| damaged(format!("{FILE} cannot be read ({error})")))?;
        if identity.format != FORMAT {
            return Err(StartError::directory(format!(
                "{} was written by a later release",
                path.display()
            )));
        }
        if identity.superseded_by.is_some() {
            return Ok(Some(identity));
        }
        let node = identity.node.0;
        let is_marked = |folder: &&str| {
            let mark = fs::read_to_string(dir.join(folder).join(MARK));
            mark.is_ok_and(|mark| mark == identity.mark())
        };
        let lacks_member = identity.has_member && !dir.join(MEMBER).join("identity").exists();
        let wrong = MARKED.into_iter().find(|folder| !is_marked(folder));
        match wrong.or(lacks_member.then_some(MEMBER)) {
            Some(folder) => Err(damaged(format!(
                "the folder `{folder}` of node {node} was deleted or exchanged"
            ))),
            None => Ok(Some(identity)),
        }
    }

    /// The cluster that the directory of a [member](is_member) belongs to, even if some of its folders are missing.
    pub(crate) fn cluster_of(dir: &Path) -> Result<String, StartError> {
        let path = dir.join(FILE);
        let read =
            fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<Identity>(&bytes)?));
        let identity = read.map_err(StartError::io(format!("reading {}", path.display())))?;
        Ok(identity.cluster)
    }

    /// Records that the Raft node exists.
    pub(crate) fn note_member(&mut self, dir: &Path) -> Result<(), StartError> {
        match std::mem::replace(&mut self.has_member, true) {
            true => Ok(()),
            false => self.write(dir),
        }
    }

    /// Records that the next start is to join the cluster of the member at `address`.
    pub(crate) fn supersede(mut self, dir: &Path, address: String) -> Result<(), StartError> {
        self.superseded_by = Some(address);
        self.write(dir)
    }

    /// Deletes the Raft node of a cluster that is given up.
    pub(crate) fn delete_member(dir: &Path) -> Result<(), StartError> {
        let member = dir.join(MEMBER);
        match fs::remove_dir_all(&member) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(StartError::io(format!(
                "deleting {}",
                member.display()
            ))(error)),
            _ => Ok(()),
        }
    }

    fn mark(&self) -> String {
        format!("{} {} {:016x}\n", self.cluster, self.node.0, self.token)
    }

    fn write(&self, dir: &Path) -> Result<(), StartError> {
        let text = serde_json::to_vec_pretty(self).map_err(StartError::directory)?;
        replace(&dir.join(FILE), &text)
    }
}

fn replace(path: &Path, contents: &[u8]) -> Result<(), StartError> {
    quorate_process::disk::replace(path, contents)
        .map_err(StartError::io(format!("writing {}", path.display())))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_log_or_store_is_refused() {
        for emptied in MARKED {
            let dir = tempfile::tempdir().unwrap();
            for folder in MARKED {
                fs::create_dir(dir.path().join(folder)).unwrap();
            }
            assert!(Identity::read(dir.path()).unwrap().is_none());
            let joined = Joined {
                cluster: "c".to_owned(),
                node: NodeId(2),
                members: BTreeMap::new(),
            };
            Identity::create(dir.path(), joined, Vec::new()).unwrap();
            assert_eq!(Identity::read(dir.path()).unwrap().unwrap().node, NodeId(2));
            fs::remove_dir_all(dir.path().join(emptied)).unwrap();
            let error = Identity::read(dir.path()).unwrap_err().to_string();
            assert!(error.contains(&format!("`{emptied}` of node 2")), "{error}");
        }
    }
}
