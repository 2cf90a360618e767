//! A member recognises data of a later version of the state machine, and does not take it for its own.

use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use quorate_multi_paxos::{Ballot, Consensus, Durable, Message, MultiPaxos, Record, Run, Timer};
use quorate_replicated::{Config, Index, Output, Part, Payload, Position, Term, versions};
use quorate_scripts::consensus::{Op, Register};

type Member = MultiPaxos<Register>;

const AT: Position = Position {
    term: Term(0),
    index: Index(1),
};

fn config() -> Config<Register> {
    Config {
        pre_vote: false,
        ..Config::new(NodeId(2), (1..=3).map(NodeId), Register::default())
    }
}

/// The messages and outputs of a step.
fn step(member: &mut Member, event: Event<Member>) -> Vec<Promise<Member>> {
    let mut fx = Effects::new();
    member.step(&config(), event, &mut fx);
    fx.immediate()
        .iter()
        .chain(fx.promises())
        .cloned()
        .collect()
}

fn receive(member: &mut Member, from: u32, message: Message<Op>) -> Vec<Promise<Member>> {
    let from = NodeId(from);
    step(member, Event::Receive { from, message })
}

fn sent_to(id: u32, promises: Vec<Promise<Member>>) -> Message<Op> {
    let mut messages = promises.into_iter().filter_map(|promise| match promise {
        Promise::Send { to, message } if to == NodeId(id) => Some(message),
        _ => None,
    });
    messages.next().expect("a message is sent")
}

/// The only part of a snapshot of version 2.
fn later_snapshot() -> Box<Part> {
    let data = vec![3, 2, 0].into();
    Box::new(Part {
        at: AT,
        number: 0,
        last: true,
        data,
    })
}

#[test]
fn votes_promises_and_proposals_report_a_change_of_version() {
    let (ballot, chosen, nonce) = (Ballot(1), Index(0), versions::nonce(2));
    let run = Run::new(ballot, chosen, vec![Payload::Open { nonce, limit: 1 }]);
    let records = [
        Record::Promised { ballot, chosen },
        Record::Accepted { run, chosen },
    ];
    assert_eq!(records.each_ref().map(Member::version_in_record), [1, 2]);
    let mut disk = Durable::default();
    records
        .iter()
        .for_each(|record| Member::apply(&mut disk, record));
    let mut member = Member::start(&config(), &disk, &mut Effects::new());

    let prepare = Message::Prepare {
        ballot,
        after: chosen,
    };
    assert_eq!(Member::version_in_message(&prepare), 1);
    let promise = sent_to(1, receive(&mut member, 1, prepare));
    assert_eq!(Member::version_in_message(&promise), 2);

    let own = sent_to(2, step(&mut member, Event::Timeout(Timer::Election)));
    receive(&mut member, 2, own.clone());
    let proposal = sent_to(1, receive(&mut member, 3, own));
    assert_eq!(Member::version_in_message(&proposal), 2);
}

#[test]
fn a_snapshot_of_a_later_version_is_reported_and_not_installed() {
    let record = Record::SnapshotPart(later_snapshot());
    assert_eq!(Member::version_in_record(&record), 2);
    let (ballot, part) = (Ballot(1), later_snapshot());
    let install = Message::Install { ballot, part };
    assert_eq!(Member::version_in_message(&install), 2);

    let mut member = Member::start(&config(), &Durable::default(), &mut Effects::new());
    let unreadable = Promise::Output(Output::Unreadable { at: AT });
    assert!(receive(&mut member, 1, install).contains(&unreadable));
    assert_eq!((member.commit(), member.snapshot()), (Index(0), None));

    let mut disk = Durable::default();
    for record in [
        Record::SnapshotBegun { at: AT.index },
        record,
        Record::SnapshotComplete,
    ] {
        Member::apply(&mut disk, &record);
    }
    let mut fx = Effects::new();
    Member::start(&config(), &disk, &mut fx);
    assert!(fx.promises().eq([&unreadable]));
}
