//! Small configurations in which a node answers while some of its records are not durable.

use super::{base, disk, no_clients, noop};
use crate::{Limits, Op, RaftModel};
use quorate_machine::NodeId;
use quorate_raft::{Entry, Payload, SessionId, Term};

pub(super) fn all() -> Vec<RaftModel> {
    vec![
        RaftModel::new("answers and two unsynced batches", two_batches()).answering_early(),
        RaftModel::new("an answer from a replaced tail", replaced_tail()),
    ]
}

/// A node applies the first write while the second is not durable, and the leader answers a read in between.
fn two_batches() -> Limits {
    Limits {
        terms: 1,
        candidates: 1,
        in_flight: 1,
        unsynced: 2,
        scripts: vec![vec![Op::Append(1)], vec![Op::Append(2)], vec![Op::Read]],
        ..base()
    }
}

/// The third node has uncommitted entries of term 1. It replaces them by a committed write, and applies that write in the same
/// step, while its disk still has the old entry at that index.
fn replaced_tail() -> Limits {
    let write = Entry {
        term: Term(2),
        payload: Payload::Write {
            session: SessionId(1000),
            sequence: 0,
            command: 1,
        },
    };
    let current = disk(Term(2), Some(NodeId(2)), &[noop(1), write]);
    let stale = disk(Term(1), Some(NodeId(3)), &[noop(1), noop(1), noop(1)]);
    Limits {
        terms: 3,
        entries: 3,
        candidates: 1,
        unsynced: 2,
        batch: 1,
        disks: vec![current.clone(), current, stale],
        committed: vec![Term(1), Term(2)],
        ..no_clients()
    }
}
