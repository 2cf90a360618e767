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
        assert_eq!(reverted.judge_caller(&witness, true), Verdict::Believe);
        assert_eq!(reverted.restart_of(&witness), None);
        assert_eq!(witness.judge_caller(&reverted, true), Verdict::Believe);
    }
}

#[test]
fn a_leap_is_separate_only_if_a_start_from_before_it_still_runs() {
    let own = knowing(1, 2, confirmed(2));
    let caller = knowing(2, 2, provisional(ACCEPTED_STEP + 5));
    assert_eq!(own.judge_caller(&caller, true), Verdict::Believe);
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

/// The copy of `member`, once it was accepted at `peer` and has started.
fn accepted_at(member: u32, peer: &str) -> Identity {
    let accepted = identity(member, founded()).accepted(peer, false);
    accepted.unwrap().started(address(peer))
}

fn after_meeting(own: &Identity, peer: &Identity) -> Identity {
    let (ours, theirs) = own.rosters_with(peer).unwrap();
    identity(own.member.0, ours.merged(theirs))
}

#[test]
fn members_that_are_recovered_in_place_join_those_that_move_in_any_order() {
    let [first, second, third] =
        [(1, "n1"), (2, "n2"), (3, "c3")].map(|(id, at)| accepted_at(id, at));
    let (stayed, knows_second) = (
        after_meeting(&second, &first),
        after_meeting(&first, &second),
    );
    let knows_all = after_meeting(&knows_second, &third);
    for (one, other) in [(&first, &third), (&stayed, &third), (&stayed, &knows_all)] {
        assert_eq!(one.judge_caller(other, true), Verdict::Believe);
        assert_eq!(other.judge_caller(one, true), Verdict::Believe);
    }
}

#[test]
fn a_recovered_cluster_that_still_misses_a_member_does_not_join_its_own_copy() {
    let recovered = after_meeting(&accepted_at(1, "n1"), &accepted_at(2, "n2"));
    let copy = after_meeting(&accepted_at(3, "c3"), &accepted_at(2, "c2"));
    assert!(recovered.is_separate_from(&copy) && copy.is_separate_from(&recovered));
}

#[test]
fn a_copy_in_place_answers_an_original_only_if_it_cannot_dial_that_member() {
    let (copy, original) = (accepted_at(3, "n3"), identity(1, founded()));
    let verdicts = [true, false].map(|is_listed| copy.judge_caller(&original, is_listed));
    assert_eq!(verdicts, [Verdict::Separate, Verdict::Believe]);
    let dialled = after_meeting(&original, &copy);
    assert_eq!(copy.judge_caller(&dialled, true), Verdict::Believe);
}

#[test]
fn a_volume_at_its_members_address_is_reverted_until_the_leaps_look_like_a_rehearsal() {
    let reverted = identity(1, founded());
    let verdict = |count: u32| {
        let witness = knowing(2, 1, confirmed(1 + count * ACCEPTED_STEP));
        reverted.judge_caller(&witness, true)
    };
    assert_eq!([31, 32].map(verdict), [Verdict::Believe, Verdict::Separate]);
}

#[test]
fn a_member_that_joins_a_copied_cluster_takes_over_its_leap() {
    let copy = accepted_at(1, "c1");
    let mut roster = copy.stage.roster().unwrap().clone();
    roster.seats.retain(|id, _| *id == copy.member);
    let place = address("c4");
    roster.admit(Joiner {
        member: NodeId(4),
        incarnation: Incarnation::new(4).unwrap(),
        address: place.clone(),
    });
    let met = Met::Member(Introduced::of(identity(1, roster.clone())));
    let (newcomer, met) = (identity(4, roster), [(copy.member, met)].into());
    let raised = view(&newcomer, &place, &met).raise(false, 1).unwrap();
    assert!(raised.start().number > MOVED_STEP);
}

#[test]
fn a_rehearsal_of_a_rehearsal_is_refused_until_the_numbers_run_out() {
    let mut roster = founded();
    // The member that is copied has a low start of its own in every other round.
    for member in [1, 2].into_iter().cycle().take(15) {
        let copy = identity(member, roster.clone()).accepted("copy", true);
        let (original, copy) = (identity(3, roster), copy.unwrap());
        assert_eq!(original.judge_caller(&copy, true), Verdict::Separate);
        roster = copy.stage.roster().unwrap().clone();
    }
    assert_eq!(identity(1, roster).accepted("copy", true), None);
}

#[test]
fn a_rehearsal_is_refused_after_its_copied_member_has_left() {
    let copy = identity(1, founded()).accepted("copy", true).unwrap();
    let mut roster = copy.stage.roster().unwrap().clone();
    let removed = roster.seats[&NodeId(1)].marked_as_left();
    roster.seats.insert(NodeId(1), removed);
    let verdict = identity(1, founded()).judge_caller(&identity(4, roster), true);
    assert_eq!(verdict, Verdict::Separate);
}

#[test]
fn an_original_cannot_change_the_members_of_its_recovered_cluster() {
    let accepted = |id| identity(id, founded()).accepted_as_latest();
    let [first, second] = [accepted(1), accepted(2)];
    assert_eq!(first.judge_caller(&second, true), Verdict::Believe);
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
    let verdict = |id| recovered.judge_caller(&identity(id, later.clone()), true);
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
fn a_copy_that_was_first_started_without_the_file_is_not_believed_by_running_originals() {
    let (original, started) = (
        identity(2, founded()),
        identity(1, founded()).started(address("c1")),
    );
    let refuser = Met::Member(Introduced::of(knowing(2, 1, confirmed(9))));
    let copy = started.retired(Some(&refuser)).accepted("c1", false);
    assert!(original.is_separate_from(&copy.unwrap()));

    // Without a stored refusal, the copy is accepted in place, and its peers confirm its start.
    let leap = original.restart_of(&knowing(1, 1, confirmed(ACCEPTED_STEP + 5)));
    let verdict = leap.unwrap().verdict(&identity(1, founded()));
    assert_eq!(verdict, Some(Verdict::Separate));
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
