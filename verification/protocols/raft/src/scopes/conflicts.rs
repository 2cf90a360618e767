//! Small configurations in which two of Raft's features conflict.
//!
//! An overlap (`overlaps.rs`) shows only that two features were in progress at once. A bug between them may still do no
//! harm within the bounds. Each configuration here has the bounds that one such bug needs, and that bug is a mutant.

use super::{PART_BYTES, base, configuration, disk, members, no_clients, noop};
use crate::{Limits, Op, RaftModel};
use quorate_machine::NodeId;
use quorate_raft::{Entry, Term};

pub(super) fn all() -> Vec<RaftModel> {
    let joint = || configuration(1, members(&[1, 2, 3]).learning(&members(&[1, 3])).joint());
    let all = [
        (
            "a lease, and a hand-over that arrives late",
            late_hand_over(),
        ),
        ("a learner, a read and two leaders", read_with_learner()),
        (
            "a snapshot that replaces a later change",
            replaced_change(&[noop(1), noop(1), joint()]),
        ),
        (
            "a snapshot that replaces a change at its last index",
            replaced_change(&[noop(1), joint()]),
        ),
    ];
    all.map(|(name, limits)| RaftModel::new(name, limits))
        .into()
}

/// With two messages in flight, `HandOver` can arrive after the leader has abandoned the transfer and asked for a lease.
fn late_hand_over() -> Limits {
    Limits {
        hand_overs: 1,
        leases: 1,
        candidates: 1,
        ..no_clients()
    }
}

/// Three voters and a learner. A deposed leader may still reach the learner, while its successor commits a write.
fn read_with_learner() -> Limits {
    let learning = members(&[1, 2, 3]).learning(&members(&[1, 2, 3, 4]));
    Limits {
        nodes: 4,
        joins: 1,
        terms: 3,
        entries: 4,
        in_flight: 1,
        disks: vec![disk(Term(1), Some(NodeId(1)), &[configuration(1, learning)]); 4],
        committed: vec![Term(1)],
        scripts: vec![vec![Op::Append(1), Op::Read]],
        ..base()
    }
}

/// The third node, the leader of term 1, has the log `tail`, which ends with a change that it never replicated. The other
/// two nodes have committed an entry of term 2 at index 2, and the first has replaced its log by a snapshot.
fn replaced_change(tail: &[Entry<u8>]) -> Limits {
    let others = || disk(Term(2), Some(NodeId(2)), &[noop(1), noop(2)]);
    Limits {
        terms: 3,
        candidates: 1,
        in_flight: 1,
        part_bytes: PART_BYTES,
        disks: vec![others(), others(), disk(Term(1), Some(NodeId(3)), tail)],
        saved: vec![2],
        committed: vec![Term(1), Term(2)],
        scripts: vec![Vec::new()],
        ..base()
    }
}
