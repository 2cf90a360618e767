//! The check that the node's disk has space for client writes.

use crate::{MemoryFull, Node, NodeId};

/// The node's disk is nearly full. What it has promised is safe; a service should refuse writes until there is space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of member {} is nearly full ({} MiB free, {} MiB needed): free space on it, and writes are accepted again",
    member.0,
    free_bytes >> 20,
    needed_bytes.div_ceil(1 << 20)
)]
pub struct DiskFull {
    /// The node.
    pub member: NodeId,
    /// Space that is left.
    pub free_bytes: u64,
    /// Space that has to be free.
    pub needed_bytes: u64,
}

/// Why a service should refuse client writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRoom {
    /// The disk is nearly full.
    #[error(transparent)]
    Disk(#[from] DiskFull),
    /// Half of the memory is in use.
    #[error(transparent)]
    Memory(#[from] MemoryFull),
}

impl Node {
    /// Both [`Node::check_space`] and [`Node::check_memory`].
    ///
    /// # Errors
    ///
    /// If a service should store nothing more for clients.
    pub fn check_room(&self) -> Result<(), NoRoom> {
        self.check_space()?;
        Ok(self.check_memory()?)
    }

    /// Checks that there is enough disk space; call it before accepting a client's write. Cheap: free space is measured
    /// once a second.
    ///
    /// A service that does not check goes on writing until the disk is full; its writes then wait until there is space.
    ///
    /// # Errors
    ///
    /// If the disk is nearly full.
    pub fn check_space(&self) -> Result<(), DiskFull> {
        match self.0.log.shortage() {
            None => Ok(()),
            Some(shortage) => Err(DiskFull {
                member: self.id(),
                free_bytes: shortage.free_bytes,
                needed_bytes: shortage.needed_bytes,
            }),
        }
    }
}
