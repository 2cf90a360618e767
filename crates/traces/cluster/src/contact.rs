//! The file `contact.json`: what a node knew when it was last in contact with a majority.
//!
//! A recovery reads it, because the table cannot be read without a majority.

use crate::{LedgerId, Slots, checked};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

const FILE: &str = "contact.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Contact {
    pub(crate) cluster: String,
    /// The cluster from whose survivors this directory was recovered.
    pub(crate) former_cluster: Option<String>,
    /// The peer addresses of that cluster at which this one has never had a member.
    pub(crate) former_peers: Vec<String>,
    /// The peer addresses of the members.
    pub(crate) peers: Vec<String>,
    pub(crate) copies: Option<u8>,
    pub(crate) holding: Option<Holding>,
}

/// The slots of which a node had all traces, up to a certain ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Holding {
    pub(crate) complete: Slots,
    /// The first ledger that the node did not know.
    pub(crate) next_ledger: LedgerId,
}

impl Holding {
    /// The combined record of two nodes. A node that missed the later ledgers may lack traces in any slot.
    pub(crate) fn with(self, other: Holding) -> Holding {
        match self.next_ledger.cmp(&other.next_ledger) {
            std::cmp::Ordering::Less => other,
            std::cmp::Ordering::Greater => self,
            std::cmp::Ordering::Equal => Holding {
                complete: self.complete | other.complete,
                ..self
            },
        }
    }
}

impl Contact {
    /// `None` if the file is missing or damaged.
    pub(crate) fn read(dir: &Path) -> Option<Contact> {
        checked::read(&dir.join(FILE)).ok()
    }

    /// Removes all addresses from the file; blocks.
    pub(crate) fn forget_peers(dir: &Path) -> io::Result<()> {
        let Some(mut contact) = Contact::read(dir) else {
            return Ok(());
        };
        contact.peers.clear();
        contact.former_peers.clear();
        checked::write(&dir.join(FILE), &contact)
    }

    /// Replaces the file if it has other contents; blocks.
    pub(crate) fn write(mut self, dir: &Path) -> io::Result<()> {
        if let Some(earlier) = Contact::read(dir) {
            (self.former_cluster, self.former_peers) = match earlier.cluster == self.cluster {
                true => (earlier.former_cluster.clone(), earlier.former_peers.clone()),
                false => (Some(earlier.cluster.clone()), earlier.peers.clone()),
            };
            self.former_peers.retain(|it| !self.peers.contains(it));
            if self == earlier {
                return Ok(());
            }
        }
        checked::write(&dir.join(FILE), &self)
    }
}
