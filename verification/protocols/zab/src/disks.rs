//! The disks with which the nodes of a model begin. `specs/zab/MCZab.tla` has the same ones.

use quorate_machine::{Machine, NodeId};
use quorate_replicated::{Entry, Index, Payload, Replicated, SessionId, Snapshot, Term};
use quorate_verify_consensus::Digits;
use quorate_zab::{Durable, Record, Zab, Zxid};

/// The initial disks of three nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Disks {
    /// No node has run before.
    Empty,
    /// `n1` and `n2` have committed two transactions in epoch 2. `n3` has only accepted that epoch, and has a
    /// transaction of epoch 1 that must be discarded.
    Diverged,
    /// As [`Disks::Diverged`], but `n1` has replaced its first transaction by a snapshot in two parts.
    Compacted,
    /// `n3` has a transaction of epoch 1 that nobody else has. `n1` and `n2` have begun epoch 2 with an empty history.
    Abandoned,
}

/// A transaction of an unknown session. It leaves the replicated state unchanged, and `value` tells it from others.
fn transaction(epoch: u64, value: u64) -> Entry<u8> {
    let payload = Payload::Write {
        session: SessionId(1),
        sequence: value,
        command: 0,
    };
    let term = Term(epoch);
    Entry { term, payload }
}

impl Disks {
    /// The highest epoch on these disks.
    pub(crate) fn epoch(self) -> Term {
        Term(if self == Disks::Empty { 0 } else { 2 })
    }

    /// The transactions that are committed.
    pub(crate) fn committed(self) -> Vec<Entry<u8>> {
        match self {
            Disks::Empty | Disks::Abandoned => Vec::new(),
            Disks::Diverged | Disks::Compacted => vec![transaction(2, 11), transaction(2, 12)],
        }
    }

    /// The disk of `node`. `genesis` is the replicated state, which these transactions do not change.
    pub(crate) fn of(self, node: NodeId, genesis: &Replicated<Digits>) -> Durable<u8> {
        let mut disk = Durable::default();
        (disk.epochs.accepted, disk.epochs.current) = (self.epoch(), self.epoch());
        if self != Disks::Empty && node == NodeId(3) {
            disk.epochs.current = Term(1);
            disk.log.splice(Index(0), [transaction(1, 10)]);
            return disk;
        }
        disk.log.splice(Index(0), self.committed());
        if self == Disks::Compacted && node == NodeId(1) {
            let at: Zxid = disk.log.position(Index(1));
            let bytes = genesis.save(usize::MAX)[0].len();
            let parts = genesis.save(bytes.div_ceil(2));
            let snapshot = Snapshot { at, parts };
            let parts = snapshot.all_parts().map(Box::new).map(Record::SnapshotPart);
            let begun = Record::SnapshotBegun { at, is_own: true };
            for record in [begun].into_iter().chain(parts) {
                Zab::<Digits>::apply(&mut disk, &record);
            }
            Zab::<Digits>::apply(&mut disk, &Record::SnapshotComplete);
        }
        disk
    }
}
