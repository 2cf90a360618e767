//! The cases that the model does not have: a real recovery, a move, and an original that returns after either.

use super::*;
use crate::founding::{FoundingError, Introduced, Met, Next, View};
use crate::identity::Joiner;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn address(peer: &str) -> Address {
    Address {
        peer: peer.to_owned(),
        ..Address::default()
    }
}

/// Three members at the addresses `n1` to `n3`, whose starts are confirmed.
pub(super) fn founded() -> Roster {
    let entry = |id: u32| RosterEntry {
        incarnation: Incarnation::new(id.into()),
        start: confirmed(1),
        address: Some(address(&format!("n{id}"))),
        ..RosterEntry::default()
    };
    Roster {
        cluster_id: 1,
        seats: [1, 2, 3].map(|id| (NodeId(id), entry(id))).into(),
    }
}

pub(super) fn identity(member: u32, roster: Roster) -> Identity {
    Identity {
        cluster: String::new(),
        member: NodeId(member),
        incarnation: Incarnation::new(member.into()).unwrap(),
        stage: Stage::Founded(roster),
    }
}

impl Introduced {
    pub(crate) fn of(identity: Identity) -> Self {
        Introduced {
            identity,
            listed: BTreeSet::new(),
            address: Address::default(),
            joins: false,
        }
    }
}

pub(super) fn view<'a>(
    own: &'a Identity,
    address: &'a Address,
    met: &'a BTreeMap<NodeId, Met>,
) -> View<'a> {
    const NONE: &BTreeSet<NodeId> = &BTreeSet::new();
    View {
        own,
        address,
        joins: false,
        listed: NONE,
        without: NONE,
        met,
    }
}

pub(super) fn next(own: &Identity, peer: NodeId, met: Met) -> Next {
    view(own, &Address::default(), &[(peer, met)].into()).next()
}

fn confirmed(number: u32) -> Start {
    Start { number, nonce: 1 }
}

fn provisional(number: u32) -> Start {
    Start { number, nonce: 0 }
}

/// Member `own`, which knows `start` of `member`.
fn knowing(own: u32, member: u32, start: Start) -> Identity {
    let mut roster = founded();
    roster.seats.get_mut(&NodeId(member)).unwrap().start = start;
    identity(own, roster)
}

#[test]
fn a_restart_is_a_duplicate_only_if_the_confirmed_start_before_it_still_runs() {
    let (own, caller) = (knowing(1, 2, confirmed(2)), knowing(2, 2, provisional(5)));
    let restart = own.restart_of(&caller).unwrap();
    for (running, verdict) in [
        (confirmed(4), Some(Verdict::Duplicate)),
        (provisional(5), Some(Verdict::Believe)),
        // The caller has raised its start meanwhile, or it is an older copy.
        (confirmed(5), Some(Verdict::Ignore)),
        (confirmed(6), Some(Verdict::Ignore)),
        // The machine from which the member has moved is switched on again.
        (provisional(4), None),
        (confirmed(3), None),
        (confirmed(1), None),
    ] {
        let answer = knowing(2, 2, running);
        assert_eq!(restart.verdict(&answer), verdict, "{running:?}");
    }
    assert_eq!(restart.verdict(&knowing(3, 3, confirmed(4))), None);
}

#[test]
fn a_caller_is_believed_about_any_start_that_writes_alone_explain() {
    for number in [2, 1000, LEAP] {
        let witness = knowing(2, 1, confirmed(number));
        let reverted = identity(1, founded());
        assert_eq!(reverted.judge_caller(&witness), Verdict::Believe);
        assert_eq!(reverted.restart_of(&witness), None);
        assert_eq!(witness.judge_caller(&reverted), Verdict::Believe);
    }
}

#[test]
fn a_leap_is_separate_only_if_a_start_from_before_it_still_runs() {
    let own = knowing(1, 2, confirmed(2));
    let caller = knowing(2, 2, confirmed(ACCEPTED_STEP + 5));
    assert_eq!(own.judge_caller(&caller), Verdict::Believe);
    let leap = own.restart_of(&caller).unwrap();
    for (running, verdict) in [
        (confirmed(2), Some(Verdict::Separate)),
        (provisional(900), Some(Verdict::Separate)),
        (caller.start(), Some(Verdict::Believe)),
        // This member would refuse that directory, so it is not the original.
        (confirmed(1), None),
    ] {
        let answer = knowing(2, 2, running);
        assert_eq!(leap.verdict(&answer), verdict, "{running:?}");
    }
}

#[test]
fn fewer_than_32_recoveries_are_not_taken_for_a_rehearsal() {
    let reverted = identity(1, founded());
    let verdict = |count: u32| {
        let witness = knowing(2, 1, confirmed(1 + count * ACCEPTED_STEP));
        reverted.judge_caller(&witness)
    };
    assert_eq!([31, 32].map(verdict), [Verdict::Believe, Verdict::Separate]);
}

#[test]
fn a_rehearsal_of_a_rehearsal_is_refused_until_the_numbers_run_out() {
    let mut roster = founded();
    // The member that is copied has a low start of its own in every other round.
    for member in [1, 2].into_iter().cycle().take(15) {
        let copy = identity(member, roster.clone()).accepted_for_rehearsal();
        let (original, copy) = (identity(3, roster), copy.unwrap());
        assert_eq!(original.judge_caller(&copy), Verdict::Separate);
        roster = copy.stage.roster().unwrap().clone();
    }
    assert_eq!(identity(1, roster).accepted_for_rehearsal(), None);
}

#[test]
fn a_rehearsal_is_refused_after_its_copied_member_has_left() {
    let copy = identity(1, founded()).accepted_for_rehearsal().unwrap();
    let mut roster = copy.stage.roster().unwrap().clone();
    let removed = roster.seats[&NodeId(1)].marked_as_left();
    roster.seats.insert(NodeId(1), removed);
    let verdict = identity(1, founded()).judge_caller(&identity(4, roster));
    assert_eq!(verdict, Verdict::Separate);
}

#[test]
fn an_original_cannot_change_the_members_of_its_recovered_cluster() {
    let accepted = |id| identity(id, founded()).accepted_as_latest();
    let [first, second] = [accepted(1), accepted(2)];
    assert_eq!(first.judge_caller(&second), Verdict::Believe);
    let roster = |it: &Identity| it.stage.roster().unwrap().clone();
    let recovered = identity(1, roster(&first).merged(&roster(&second)));

    let mut later = founded();
    let removed = later.seats[&NodeId(1)].marked_as_left();
    later.seats.insert(NodeId(1), removed);
    later.admit(Joiner {
        member: NodeId(4),
        incarnation: Incarnation::new(4).unwrap(),
        address: address("n4"),
    });
    let verdict = |id| recovered.judge_caller(&identity(id, later.clone()));
    assert_eq!([2, 4].map(verdict), [Verdict::Ignore, Verdict::Separate]);
}

#[test]
fn a_refused_directory_overtakes_its_refuser_once_it_is_accepted() {
    let refuser = knowing(2, 1, confirmed(2 * ACCEPTED_STEP));
    let (peer, met) = (refuser.member, Met::Member(Introduced::of(refuser)));
    let own = identity(1, founded());
    let is_refused = |own: &Identity| {
        let next = next(own, peer, met.clone());
        matches!(next, Next::Refuse(FoundingError::Outdated { .. }))
    };
    assert!(is_refused(&own));
    assert!(!is_refused(&own.retired(Some(&met)).accepted_as_latest()));
}

#[test]
fn an_accepted_copy_keeps_the_names_of_certificates_and_learns_addresses_again() {
    let copy = identity(1, founded()).accepted_as_latest();
    let roster = copy.stage.roster().unwrap();
    let places = crate::places::Directions::default().places(NodeId(2), None, Some(roster));
    let expected = Place {
        address: String::new(),
        name: "n2".to_owned(),
    };
    assert_eq!(places, [expected]);
    let merged = roster.merged(&founded());
    assert_eq!(merged.seats[&NodeId(2)], founded().seats[&NodeId(2)]);
}
