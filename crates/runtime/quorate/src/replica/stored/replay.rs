//! Names a command that ends the process, and so leaves no fault.
//!
//! Such a command is in the log at the next start. While the store applies that part of the log, a file has the index of the
//! current command. The file needs no sync, because it only has to outlast the process. A power failure or a full disk can
//! lose it.

use crate::node::GroupFile;
use crate::{GroupId, Index, Node};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

pub(super) struct Replay(PathBuf);

/// The file during one batch. Dropping this deletes it. All errors are ignored, because the file is only a hint.
pub(super) struct Trail(PathBuf, File);

impl Replay {
    /// Logs the command at which the last process has ended, if there is one.
    pub(super) fn of(node: &Node, group: GroupId) -> Self {
        let dir = GroupFile::Images.path(&node.options().data, group);
        let path = dir.join("applying");
        if let Some(bytes) = fs::read(&path).ok().and_then(|it| it.try_into().ok()) {
            let index = u64::from_le_bytes(bytes);
            tracing::error!(node = %node.id(), %group, "the last process ended while its store applied the command at index {index}. If that repeats on all members, reject the command");
            let _ = fs::remove_file(&path);
        }
        Replay(path)
    }

    pub(super) fn trail(&self) -> Option<Trail> {
        fs::create_dir_all(self.0.parent()?).ok()?;
        let file = quorate_process::disk::create_private_file(&self.0).ok()?;
        Some(Trail(self.0.clone(), file))
    }
}

impl Trail {
    pub(super) fn mark(&self, Index(index): Index) {
        let _ = self.1.write_all_at(&index.to_le_bytes(), 0);
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}
