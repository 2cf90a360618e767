//! Messages and records survive their encoding, and damaged bytes never cause a panic.

#![cfg(feature = "wire")]

use proptest::prelude::*;
use quorate_machine::NodeId;
use quorate_replicated::{Entry, Index, Part, Payload, SessionId, Term};
use quorate_wire::{Bytes, BytesMut, Wire};
use quorate_zab::{Credentials, Epochs, Message, Record, Report, Timer, Zxid};
use std::fmt::Debug;

fn check<T: Wire + PartialEq + Debug>(value: &T, (place, byte): (usize, u8)) {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes);
    let decoded = T::decode(bytes.clone().freeze());
    assert_eq!(decoded.ok().as_ref(), Some(value));
    let place = place % bytes.len();
    bytes[place] = byte;
    let bytes = bytes.freeze();
    let _ = (T::decode(bytes.slice(..place)), T::decode(bytes));
}

proptest! {
    #[test]
    fn every_kind_round_trips(n: [u64; 8], flag: bool, data: Vec<u8>, damage: (usize, u8)) {
        let zxid = |slot: usize| Zxid { term: Term(n[slot]), index: Index(n[slot + 1]) };
        let (epoch, last, at, round) = (Term(n[0]), zxid(1), zxid(3), n[5]);
        let (data, credentials) = (Bytes::from(data), Credentials::new(Term(n[6]), last));
        let payload = Payload::Write { session: SessionId(n[6]), sequence: n[7], command: data.clone() };
        let entries = vec![Entry { term: at.term, payload }; usize::from(damage.1 % 3)];
        let part = Box::new(Part { at, number: n[7], last: flag, data });
        let (mut report, mut epochs) = (Report::default(), Epochs::default());
        (report.credentials, report.receiving) = (credentials, flag.then_some((at, n[7])));
        (epochs.accepted, epochs.current) = (epoch, at.term);
        epochs.promised = flag.then_some(NodeId(n[7] as u32));
        for message in [
            Message::Notification { accepted: epoch, credentials },
            Message::FollowerInfo { accepted: epoch, reply_to: at.term },
            Message::NewEpoch { epoch, is_discovered: flag },
            Message::AckEpoch { epoch, report },
            Message::Rejected { accepted: epoch },
            Message::Trunc { epoch, last, to: at },
            Message::Diff { epoch, prev: last, entries: entries.clone() },
            Message::Snap { epoch, part: part.clone() },
            Message::NewLeader { epoch, last },
            Message::Propose { epoch, prev: last, entries: entries.clone(), commit: at.index, round },
            Message::Ack { epoch, matched: at.index, round },
        ] {
            check(&message, damage);
        }
        for record in [
            Record::Epochs(epochs),
            Record::Append { after: at.index, entries },
            Record::SnapshotBegun { at, is_own: flag },
            Record::SnapshotPart(part),
            Record::SnapshotComplete,
        ] {
            check(&record, damage);
        }
        for timer in [Timer::Election, Timer::Heartbeat, Timer::Quorum, Timer::Propose] {
            check(&timer, damage);
        }
    }
}
