//! Disks on which earlier ballots have left votes.
//!
//! A search from empty disks needs dozens of steps before two ballots have voted. A configuration that begins with these
//! disks spends its states on what follows. Each of them is the result of a run that the protocol allows.

use quorate_machine::{Machine, NodeId};
use quorate_multi_paxos::{Ballot, Durable, MultiPaxos, Record, Run};
use quorate_replicated::{Index, Payload};
use quorate_verify_consensus::Digits;

/// A member's promise, its chosen prefix, and its votes as pairs of slot and ballot.
pub(crate) type Disk = (u64, u64, &'static [(u64, u64)]);

/// Ballot 1 has proposed three slots. Slots 1 and 3 are chosen, which no member knows, and slot 2 has reached no disk
/// but the leader's. The members other than `n1` therefore have a gap, and each needs a vote of the other.
pub(crate) const GAP: &[Disk] = &[
    (1, 0, &[(1, 1), (2, 1), (3, 1)]),
    (1, 0, &[(1, 1)]),
    (1, 0, &[(3, 1)]),
];

/// Both slots of ballot 1 are chosen. The votes of `n3` begin after those of `n2` end.
pub(crate) const OFFSETS: &[Disk] = &[
    (1, 0, &[(1, 1), (2, 1)]),
    (1, 0, &[(1, 1)]),
    (1, 0, &[(2, 1)]),
];

/// Ballot 1 has proposed a value that only `n1` has accepted. Ballot 2 has chosen another, which no member knows.
pub(crate) const RIVALS: &[Disk] = &[(1, 0, &[(1, 1)]), (2, 0, &[(1, 2)]), (2, 0, &[(1, 2)])];

/// As [`RIVALS`] among five members, where the next candidate has no vote of its own.
pub(crate) const FIVE_RIVALS: &[Disk] = &[
    (1, 0, &[(1, 1)]),
    (2, 0, &[(1, 2)]),
    (2, 0, &[]),
    (2, 0, &[(1, 2)]),
    (2, 0, &[(1, 2)]),
];

/// `n1` and `n3` know that slot 1 is chosen, and have accepted slot 2. `n2` has only promised.
pub(crate) const BEHIND: &[Disk] = &[
    (1, 1, &[(1, 1), (2, 1)]),
    (1, 0, &[]),
    (1, 1, &[(1, 1), (2, 1)]),
];

/// As [`BEHIND`], but `n3` has missed the slots, and the next candidate has them.
pub(crate) const LAGGING: &[Disk] = &[BEHIND[0], BEHIND[2], BEHIND[1]];

/// Ballot 3 has chosen two slots, which `n2` and `n3` know. The next candidate, `n1`, has other values of ballot 1 there.
pub(crate) const OUTDATED: &[Disk] = &[
    (1, 0, &[(1, 1), (2, 1)]),
    (3, 2, &[(1, 3), (2, 3)]),
    (3, 2, &[(1, 3), (2, 3)]),
];

/// The value that `ballot` has proposed in `slot`. It opens a session that no client uses, so the digits do not change.
pub(crate) fn value(slot: u64, ballot: u64) -> Payload<u8> {
    let (nonce, limit) = (100 * ballot + slot, u32::MAX);
    Payload::Open { nonce, limit }
}

/// The disk of `node`; empty if `past` has none for it.
pub(crate) fn disk(past: &[Disk], node: NodeId) -> Durable<u8> {
    let mut disk = Durable::default();
    if let Some(&(promised, chosen, votes)) = past.get(node.0 as usize - 1) {
        let (ballot, chosen) = (Ballot(promised), Index(chosen));
        MultiPaxos::<Digits>::apply(&mut disk, &Record::Promised { ballot, chosen });
        for &(slot, ballot) in votes {
            let run = Run::new(Ballot(ballot), Index(slot - 1), vec![value(slot, ballot)]);
            MultiPaxos::<Digits>::apply(&mut disk, &Record::Accepted { run, chosen });
        }
    }
    disk
}

/// The values that some member of `past` knows to be chosen.
pub(crate) fn chosen(past: &[Disk]) -> Vec<Payload<u8>> {
    let longest = past.iter().max_by_key(|(_, chosen, _)| *chosen);
    let votes = longest.map_or(&[][..], |(_, chosen, votes)| &votes[..*chosen as usize]);
    Vec::from_iter(votes.iter().map(|&(slot, ballot)| value(slot, ballot)))
}
