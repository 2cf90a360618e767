//! A member recognises data of a later version of the state machine, and does not take it for its own.

use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use quorate_replicated::{Entry, Index, Part, Payload, Term, versions};
use quorate_scripts::consensus::Register;
use quorate_zab::{Config, Consensus, Durable, Epoch, Message, Output, Record, Zab, Zxid};

type Member = Zab<Register>;

const EPOCH: Epoch = Term(1);
const AT: Zxid = Zxid {
    term: EPOCH,
    index: Index(1),
};

#[test]
fn transactions_report_a_change_of_version() {
    for (nonce, version) in [(7, 1), (versions::nonce(2), 2)] {
        let (epoch, prev, payload) = (EPOCH, Zxid::default(), Payload::Open { nonce, limit: 1 });
        let entries = vec![Entry {
            term: epoch,
            payload,
        }];
        let messages = [
            Message::Diff {
                epoch,
                prev,
                entries: entries.clone(),
            },
            Message::Propose {
                epoch,
                prev,
                entries: entries.clone(),
                commit: Index(0),
                round: 0,
            },
        ];
        assert_eq!(
            messages.each_ref().map(Member::version_in_message),
            [version; 2]
        );
        let after = prev.index;
        assert_eq!(
            Member::version_in_record(&Record::Append { after, entries }),
            version
        );
    }
}

#[test]
fn a_snapshot_of_a_later_version_is_reported_and_not_installed() {
    // The header of a snapshot of version 2.
    let data = vec![3, 2, 0].into();
    let part = Box::new(Part {
        at: AT,
        number: 0,
        last: true,
        data,
    });
    let record = Record::SnapshotPart(part.clone());
    assert_eq!(Member::version_in_record(&record), 2);
    let (from, message) = (NodeId(1), Message::Snap { epoch: EPOCH, part });
    assert_eq!(Member::version_in_message(&message), 2);

    let config = Config::new(NodeId(2), (1..=3).map(NodeId), Register::default());
    let mut member = Member::start(&config, &Durable::default(), &mut Effects::new());
    let mut fx = Effects::new();
    member.step(&config, Event::Receive { from, message }, &mut fx);
    let unreadable = Promise::Output(Output::Unreadable { at: AT });
    assert!(fx.promises().any(|promise| *promise == unreadable));
    assert_eq!((member.commit(), member.snapshot()), (Index(0), None));

    let mut disk = Durable::default();
    let begun = Record::SnapshotBegun {
        at: AT,
        is_own: true,
    };
    for record in [begun, record, Record::SnapshotComplete] {
        Member::apply(&mut disk, &record);
    }
    let mut fx = Effects::new();
    Member::start(&config, &disk, &mut fx);
    assert!(fx.promises().eq([&unreadable]));
}
