//! How a replica that began without data becomes a complete copy.
//!
//! A restored replica copies the disks of its peers before it starts. Any other replica that may lack data, such as a new
//! member, receives it by anti-entropy, and [`Gossip::has_caught_up`] decides when it has enough.
//!
//! A member catches up after each start, and whenever its log defines an AP space. It serves a space only after it has caught
//! up once since that definition, and records this in the file `key-spaces`.

use crate::{Config, Gossip, Part, Record, Snapshot, Token};
use quorate_machine::{NodeId, majority};
use std::collections::BTreeMap;

impl Gossip {
    /// Returns whether this replica is a complete copy, given the vectors that other members have reported since the
    /// question arose. It then has every write that was on a majority of the disks at that time, and every write of the
    /// reachable members that have reported.
    ///
    /// The vectors in gossip's own messages do not qualify, because a message can be arbitrarily old.
    pub fn has_caught_up(&self, reports: &BTreeMap<NodeId, Token>) -> bool {
        let is_covered = |id: &NodeId| reports.get(id).map(|theirs| self.vector().covers(theirs));
        let members = &self.peers.members;
        let copied = members.iter().filter(|id| is_covered(id) == Some(true));
        let mut reachable = self.peers.reachable();
        self.peers.is_member
            && 1 + copied.count() >= majority(1 + members.len())
            && reachable.all(|id| is_covered(&id) != Some(false))
    }
}

/// Returns the records that add the writes of `peer` to `own`, as a pull would.
pub(crate) fn copy(config: &Config, own: &Snapshot, peer: &Snapshot) -> Vec<Record> {
    let mut records = Vec::new();
    if own.token().covers(peer.token()) {
        return records;
    }
    let base = match own.token().covers(peer.purged()) {
        true => own.token().intersection(peer.token()),
        false => Token::default(),
    };
    // No peer stages parts under this replica's own id.
    let (from, delta, mut after) = (config.id, peer.delta(base), None);
    loop {
        let Part { items, is_last, .. } = peer.part(delta.clone(), after, config.part_bytes);
        if is_last {
            records.push(Record::Merge {
                delta,
                staged: after.map(|_| from),
                items,
            });
            return records;
        }
        after = items.last().map(|item| item.version.dot);
        records.push(Record::Stage { from, items });
    }
}
