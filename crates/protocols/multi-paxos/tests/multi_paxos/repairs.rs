//! The repair of damaged logs.

use quorate_machine::{Machine, NodeId, Piece, Remains, Repair};
use quorate_multi_paxos::{Ballot, MultiPaxos, Record, Run};
use quorate_replicated::{Config, Index, Payload};
use quorate_scripts::consensus::{Op, Register};

quorate_scripts::repair_tests!(crate::golden::Paxos);

type Pieces = Vec<Piece<Record<Op>>>;

fn promise(ballot: u64) -> Piece<Record<Op>> {
    let (ballot, chosen) = (Ballot(ballot), Index(0));
    Piece::Record(Record::Promised { ballot, chosen })
}

fn vote(ballot: u64, slot: u64, chosen: u64) -> Piece<Record<Op>> {
    let run = Run::new(Ballot(ballot), Index(slot - 1), vec![Payload::Noop]);
    Piece::Record(Record::Accepted {
        run,
        chosen: Index(chosen),
    })
}

fn outline(promised: u64, last: u64) -> Piece<Record<Op>> {
    Piece::Outline([promised, last, 0, 0, 0])
}

/// The loss that the repair of the first of these members reports, if any.
fn loss(logs: &[Pieces]) -> Option<String> {
    let config = Config::new(NodeId(1), (1..=logs.len() as u32).map(NodeId), Register(0));
    let mut logs = (1..)
        .zip(logs)
        .map(|(id, log)| Remains::of(NodeId(id), log.clone()));
    let own = logs.next().expect("an own log");
    match MultiPaxos::repair(&config, own, logs.collect()) {
        Repair::Complete(_) => None,
        Repair::Lost { what, .. } => Some(what),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_old_vote_does_not_stand_in_for_the_votes_of_a_later_ballot() {
    let damaged = vec![promise(2), Piece::Gap, outline(2, 1)];
    let with = |ballot| {
        loss(&[
            damaged.clone(),
            damaged.clone(),
            vec![promise(ballot), vote(ballot, 1, 0)],
        ])
    };
    assert_eq!(with(1).as_deref(), Some("possibly entry 1"));
    assert_eq!(with(2), None);
}

/// The log begins with leftovers from before a snapshot, and the gap holds all of that snapshot.
#[test]
fn a_chosen_slot_whose_vote_was_released_is_not_a_hole() {
    let log = vec![vote(1, 3, 3), Piece::Gap, vote(1, 4, 3), outline(1, 4)];
    assert_eq!(loss(&[log]).as_deref(), Some("entries 1 to 2"));
}

#[test]
fn a_vote_after_a_gap_does_not_limit_the_slots_in_the_gap() {
    let intact = vec![promise(1), vote(1, 1, 0), vote(1, 2, 0)];
    let damaged = vec![promise(1), Piece::Gap, vote(1, 2, 0)];
    let what = loss(&[damaged.clone(), damaged, intact]);
    assert_eq!(what.as_deref(), Some("any entries after 2"));
}

#[test]
fn a_hole_that_the_member_itself_vouches_for_is_no_loss() {
    let own = vec![Piece::Gap, outline(1, 0), vote(1, 2, 0)];
    let damaged = vec![promise(1), Piece::Gap, vote(1, 2, 0)];
    assert_eq!(loss(&[own, damaged.clone(), damaged]), None);
}
