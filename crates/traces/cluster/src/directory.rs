//! The file `cluster.json`, which binds a data directory to one node of one cluster.
//!
//! The table counts this node's log and store as copies. An emptied or exchanged one must not pass for the original, so
//! each has a file `node` with the same random token as `cluster.json`. If one of the three files is damaged, the other two restore it.

use crate::call::Joined;
use crate::{StartError, checked};
use quorate::NodeId;
use quorate_ownership::copies::Claim;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

pub(crate) const FILE: &str = "cluster.json";
const FORMAT: u32 = 1;

/// The folders that hold this node's copies, and the file that marks each.
pub const MARKED: [&str; 2] = ["log", "store"];
pub(crate) const MARK: &str = "node";

/// The folder of the Raft node.
pub(crate) const MEMBER: &str = "member";

/// Whether the data directory belongs to a node of a cluster. Such a directory must not be used by a single collector.
pub fn is_member(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Whether the Raft node's identity exists, or the copy from which the node restores it.
pub(crate) fn has_member_files(dir: &Path) -> bool {
    let exists = |name: &&str| dir.join(MEMBER).join(name).exists();
    ["identity", "copies/identity"].iter().any(exists)
}

/// The contents of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    pub(crate) cluster: String,
    /// The node's id in its cluster.
    pub node: NodeId,
    token: u64,
    /// The nodes at the time of joining. They are used only until the Raft group has added this one.
    pub seeds: BTreeMap<u32, String>,
    /// Whether the Raft node has been created. From then on its folder must not be missing.
    has_member: bool,
    /// The members that had this node's address when it joined.
    #[serde(default)]
    pub(crate) replaces: Vec<Claim>,
    /// Set if the node has given up the empty cluster that it founded: a member of the cluster to join instead.
    #[serde(default)]
    pub(crate) superseded_by: Option<String>,
    /// Whether the Raft node was damaged, and has not been restored yet.
    #[serde(default)]
    pub(crate) is_restoring: bool,
}

impl Identity {
    /// Binds `dir` to a node.
    pub fn create(dir: &Path, joined: Joined, replaces: Vec<Claim>) -> Result<Self, StartError> {
        let identity = Identity {
            format: FORMAT,
            cluster: joined.cluster,
            node: joined.node,
            token: rand::random(),
            seeds: joined.members,
            has_member: false,
            replaces,
            superseded_by: None,
            is_restoring: false,
        };
        for folder in MARKED {
            replace(&dir.join(folder).join(MARK), identity.mark().as_bytes())?;
        }
        identity.write(dir)?;
        Ok(identity)
    }

    /// The identity of `dir`; `None` if it belongs to no cluster.
    pub fn read(dir: &Path) -> Result<Option<Self>, StartError> {
        let damaged = |problem: String| {
            StartError::Directory(format!(
                "{}: {problem}. Move the directory away and start the node with --join: it then copies its traces from \
                 the other nodes",
                dir.display()
            ))
        };
        let path = dir.join(FILE);
        let identity: Identity = match Identity::load(dir) {
            Ok(identity) => identity,
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return Err(damaged(format!("{FILE} cannot be read ({error})")));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(StartError::io(format!("reading {}", path.display()))(error));
            }
            Err(_) if dir.join(MEMBER).exists() => {
                return Err(damaged(format!("{FILE} is missing")));
            }
            Err(_) => return Ok(None),
        };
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
        let mut wrong = None;
        for folder in MARKED {
            let (path, expected) = (dir.join(folder).join(MARK), identity.mark());
            match fs::read(&path) {
                Ok(mark) if mark == expected.as_bytes() => {}
                read if is_damaged(&read, expected.as_bytes()) => {
                    tracing::warn!(path = %path.display(), "a damaged file is written again");
                    replace(&path, expected.as_bytes())?;
                }
                _ => wrong = wrong.or(Some(folder)),
            }
        }
        let needs_member = identity.has_member && !identity.is_restoring;
        let lacks_member = needs_member && !has_member_files(dir);
        match wrong.or(lacks_member.then_some(MEMBER)) {
            Some(folder) => Err(damaged(format!(
                "the folder `{folder}` of node {node} was deleted or exchanged"
            ))),
            None => Ok(Some(identity)),
        }
    }

    /// Reads the file. If it is damaged and the marks agree, it is written again from them.
    fn load(dir: &Path) -> io::Result<Identity> {
        let path = dir.join(FILE);
        let error = match checked::read(&path) {
            Err(error) if checked::is_damage(&error) => error,
            read => return read,
        };
        let identity = Identity::from_marks(dir).ok_or(error)?;
        tracing::warn!(path = %path.display(), "a damaged file is written again");
        checked::write(&path, &identity)?;
        Ok(identity)
    }

    fn from_marks(dir: &Path) -> Option<Identity> {
        let [mark, other] = MARKED.map(|it| fs::read_to_string(dir.join(it).join(MARK)).ok());
        let mark = mark.filter(|mark| Some(mark) == other.as_ref())?;
        let mut fields = mark.trim_end().rsplitn(3, ' ');
        Some(Identity {
            format: FORMAT,
            token: u64::from_str_radix(fields.next()?, 16).ok()?,
            node: NodeId(fields.next()?.parse().ok()?),
            cluster: fields.next()?.to_owned(),
            seeds: BTreeMap::new(),
            has_member: true,
            replaces: Vec::new(),
            superseded_by: None,
            is_restoring: false,
        })
    }

    /// The cluster that the directory of a [member](is_member) belongs to, even if some of its folders are missing.
    pub(crate) fn cluster_of(dir: &Path) -> Result<String, StartError> {
        let path = dir.join(FILE);
        let read = Identity::load(dir);
        let identity = read.map_err(StartError::io(format!("reading {}", path.display())))?;
        Ok(identity.cluster)
    }

    /// Records that the Raft node exists. The file of an earlier release gets its checksum.
    pub(crate) fn note_member(&mut self, dir: &Path) -> Result<(), StartError> {
        match std::mem::replace(&mut self.has_member, true) {
            // A full disk must not keep the node from starting.
            true if !checked::has_checksum(&dir.join(FILE)) => self.write(dir).or(Ok(())),
            true => Ok(()),
            false => self.write(dir),
        }
    }

    /// Records that the restore of the Raft node begins or has ended.
    pub(crate) fn set_restoring(&mut self, dir: &Path, is_on: bool) -> Result<(), StartError> {
        match std::mem::replace(&mut self.is_restoring, is_on) == is_on {
            true => Ok(()),
            false => self.write(dir),
        }
    }

    /// Records that the next start is to join the cluster of the member at `address`.
    pub(crate) fn supersede(mut self, dir: &Path, address: String) -> Result<(), StartError> {
        self.superseded_by = Some(address);
        self.write(dir)
    }

    /// Records the `running` members as seeds, and returns whether that is a change. A seed at whose address another member
    /// answers is dropped, because the Raft node takes each address only once.
    pub fn move_seeds(
        mut self,
        dir: &Path,
        running: BTreeMap<u32, String>,
    ) -> Result<bool, StartError> {
        let before = self.seeds.clone();
        let is_taken = |address: &String| running.values().any(|it| it == address);
        self.seeds.retain(|_, address| !is_taken(address));
        self.seeds.extend(running);
        if self.seeds == before {
            return Ok(false);
        }
        self.write(dir).map(|()| true)
    }

    pub(crate) fn forget_seeds(&mut self, dir: &Path) -> Result<(), StartError> {
        self.seeds.clear();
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
        let path = dir.join(FILE);
        checked::write(&path, self).map_err(StartError::io(format!("writing {}", path.display())))
    }
}

/// Whether a mark has a bad sector or a few wrong bytes, or was zeroed. The mark of another node differs in nearly all 16 digits of
/// its token.
fn is_damaged(read: &io::Result<Vec<u8>>, expected: &[u8]) -> bool {
    let mark = match read {
        Ok(mark) => mark,
        Err(error) => return checked::is_damage(error),
    };
    let wrong = mark
        .iter()
        .zip(expected)
        .filter(|(one, other)| one != other);
    mark.len() == expected.len() && (wrong.count() <= 3 || mark.iter().all(|byte| *byte == 0))
}

fn replace(path: &Path, contents: &[u8]) -> Result<(), StartError> {
    quorate_process::disk::replace(path, contents)
        .map_err(StartError::io(format!("writing {}", path.display())))
}
