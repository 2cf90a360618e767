//! Tests of the repair of damaged logs.

use quorate_machine::{Machine, NodeId, Piece, Remains, Repair};
use quorate_raft::{
    Config, Durable, Entry, Index, Members, Payload, Position, Raft, Record, SessionId, Term,
};
use quorate_scripts::consensus::{Op, Register};
use std::sync::Arc;

quorate_scripts::repair_tests!(crate::cluster::RaftScript);

type Pieces = Vec<Piece<Record<Op>>>;

fn vote(term: u64, vote: u32) -> Piece<Record<Op>> {
    let (term, vote) = (Term(term), Some(NodeId(vote)));
    Piece::Record(Record::Vote { term, vote })
}

fn append(after: u64, term: u64, payload: Payload<Op>) -> Piece<Record<Op>> {
    let (after, term) = (Index(after), Term(term));
    let entries = vec![Entry { term, payload }];
    Piece::Record(Record::Append { after, entries })
}

fn noop(after: u64, term: u64) -> Piece<Record<Op>> {
    append(after, term, Payload::Noop)
}

/// Repairs node 1, and returns the result. `logs` has the records on the disks of node 1, node 2 and so on. The nodes 1
/// to `founders` are the group's initial members.
fn repair(founders: u32, logs: &[Pieces]) -> Repair<Record<Op>> {
    let config = Config::new(NodeId(1), (1..=founders).map(NodeId), Register(0));
    let mut logs = (1..)
        .zip(logs)
        .map(|(id, log)| Remains::of(NodeId(id), log.clone()));
    let own = logs.next().expect("an own log");
    Raft::repair(&config, own, logs.collect())
}

fn applied(records: &[Record<Op>]) -> Durable<Op> {
    let mut disk = Durable::default();
    records
        .iter()
        .for_each(|record| Raft::<Register>::apply(&mut disk, record));
    disk
}

fn complete(repair: Repair<Record<Op>>) -> Durable<Op> {
    match repair {
        Repair::Complete(records) => applied(&records),
        other => panic!("{other:?}"),
    }
}

fn lost(repair: Repair<Record<Op>>) -> (String, Durable<Op>) {
    match repair {
        Repair::Lost { what, rest } => (what, applied(&rest)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_known_vote_is_kept_and_an_unknown_one_is_an_abstention() {
    let peer = vec![vote(3, 2), noop(0, 3)];
    let own = vec![Piece::Gap, vote(3, 2), noop(0, 3)];
    let disk = complete(repair(3, &[own, peer.clone(), peer.clone()]));
    assert_eq!((disk.term, disk.vote), (Term(3), Some(NodeId(2))));
    let disk = complete(repair(3, &[vec![Piece::Gap], peer.clone(), peer]));
    assert_eq!((disk.term, disk.vote), (Term(3), Some(NodeId(1))));
}

#[test]
fn logs_without_outlines_are_repaired_if_each_has_appended_after_its_gap() {
    let log = |damaged: usize| {
        let mut log = vec![vote(1, 1), noop(0, 1), noop(1, 1), noop(2, 1), noop(3, 1)];
        log[damaged] = Piece::Gap;
        log
    };
    let disk = complete(repair(3, &[log(1), log(2), log(3)]));
    assert_eq!(disk.log.last().index, Index(4));
    let (what, _) = lost(repair(3, &[log(4), log(2), log(3)]));
    assert_eq!(what, "the latest term and vote");
}

/// The repair must not replace a lost entry with an outdated one. Two nodes have lost the entry at index 1, but still
/// have an entry of term 3 at index 2. The third node's entry at index 1 has term 1. The repair cannot use it, because
/// the lost entry may have been a committed entry of term 2.
#[test]
fn an_old_entry_does_not_replace_an_unknown_predecessor() {
    let damaged = vec![Piece::Gap, vote(3, 1), noop(1, 3)];
    let (what, rest) = lost(repair(
        3,
        &[damaged.clone(), damaged, vec![vote(1, 3), noop(0, 1)]],
    ));
    assert_eq!(what, "possibly entry 1");
    assert_eq!(rest.log.last().index, Index(2));
}

#[test]
fn majorities_are_those_of_the_voters() {
    let (old, new) = (
        Members::new([1, 2, 3].map(NodeId), [].as_slice().into()),
        [1, 4, 5].map(NodeId),
    );
    let learning = old.learning(&Members::new(new, old.context.clone()));
    let joint = learning.joint();
    let change = |after, members| append(after, 1, Payload::Members(Arc::new(members)));
    let intact = vec![vote(1, 2), change(0, learning), change(1, joint)];
    let logs = |damaged: [usize; 2]| {
        let log = |node| {
            if damaged.contains(&node) {
                vec![Piece::Gap]
            } else {
                intact.clone()
            }
        };
        Vec::from_iter((1..=5).map(log))
    };
    // The repair fails if the damaged nodes are a majority of the old voters (1 and 2) or of the new voters (1 and 5).
    assert_eq!(lost(repair(3, &logs([1, 2]))).0, "any entries after 2");
    assert_eq!(lost(repair(3, &logs([1, 5]))).0, "any entries after 2");
    assert_eq!(
        complete(repair(3, &logs([1, 1]))).log.last().index,
        Index(2)
    );
    // The repair also fails if only node 1 is damaged, but the log of node 5, another new voter, is not available.
    assert_eq!(lost(repair(3, &logs([1, 1])[..4])).0, "any entries after 2");
}

#[test]
fn the_writes_after_a_lost_snapshot_of_a_long_log_are_saved() {
    let (term, index) = (Term(1), Index(5_000_000_000));
    let (at, own) = (Position { term, index }, true);
    let begun = Record::SnapshotBegun {
        at,
        own,
        term,
        vote: None,
    };
    let (session, command) = (SessionId(7), Op::Add(3));
    let write = append(
        index.0,
        1,
        Payload::Write {
            session,
            sequence: 1,
            command,
        },
    );
    let (what, rest) = lost(repair(1, &[vec![Piece::Record(begun), Piece::Gap, write]]));
    assert_eq!(what, "entries 1 to 5000000000");
    assert_eq!(
        rest.last_state(Register(0)),
        Some((Register(3), index.next()))
    );
}

#[test]
fn members_that_a_finished_change_has_removed_are_not_needed() {
    let members = |voters: [u32; 3]| Members::new(voters.map(NodeId), Default::default());
    let learning = members([1, 4, 5]).learning(&members([1, 2, 3]));
    let (joint, settled) = (learning.joint(), learning.settled());
    let changes = (0..).zip([learning, joint, settled]);
    let changes = changes.map(|(after, it)| append(after, 1, Payload::Members(Arc::new(it))));
    let intact = Vec::from_iter([vote(1, 1)].into_iter().chain(changes));
    let disk = complete(repair(3, &[vec![Piece::Gap], intact.clone(), intact]));
    assert_eq!(disk.log.last().index, Index(3));
}
