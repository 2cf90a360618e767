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
        awaits_init: None,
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

#[test]
fn the_leap_of_a_clone_is_checked_even_after_other_clones_have_confirmed_it() {
    let clone = knowing(1, 1, confirmed(ACCEPTED_STEP + 5));
    let leap = identity(2, founded()).restart_of(&clone).unwrap();
    let verdict = leap.verdict(&identity(1, founded()));
    assert_eq!(verdict, Some(Verdict::Separate));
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
    let accepted = |id| accepted_at(id, &format!("n{id}"));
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
    assert!(!is_refused(
        &own.retired(Some(&met)).accepted("n1", false).unwrap()
    ));
}

/// The three members of `snapshot`, once they were accepted at the addresses `PREFIX1` to `PREFIX3`, and have met.
fn accepted_cluster(snapshot: &Roster, prefix: char, is_rehearsal: bool) -> Roster {
    let accepted = |id: u32| {
        let peer = format!("{prefix}{id}");
        let own = identity(id, snapshot.clone()).accepted(&peer, is_rehearsal);
        let own = own.unwrap().started(address(&peer));
        own.stage.roster().unwrap().clone()
    };
    accepted(1).merged(&accepted(2)).merged(&accepted(3))
}

/// [`founded`], after all members have restarted at the addresses `PREFIX1` to `PREFIX3`.
fn moved_to(prefix: char) -> Roster {
    let mut roster = founded();
    for (id, entry) in &mut roster.seats {
        entry.start = confirmed(3);
        entry.address = Some(address(&format!("{prefix}{}", id.0)));
    }
    roster
}

#[test]
fn a_copy_at_the_addresses_that_it_has_recorded_is_separate_from_an_original_elsewhere() {
    for (snapshot, original) in [
        // The copies had started before they were accepted.
        (moved_to('c'), founded()),
        // The copies run on the machines that the originals have left since the snapshot.
        (moved_to('c'), moved_to('m')),
    ] {
        let copy = identity(2, accepted_cluster(&snapshot, 'c', false));
        let original = identity(1, original);
        assert_eq!(original.judge_caller(&copy, true), Verdict::Separate);
        assert_eq!(copy.judge_caller(&original, true), Verdict::Separate);
    }
}

#[test]
fn a_successor_at_the_address_of_a_removed_member_is_no_reverted_volume() {
    let mut snapshot = founded();
    let removed = snapshot.seats[&NodeId(3)].marked_as_left();
    snapshot.seats.insert(NodeId(3), removed);
    let copy = identity(1, snapshot.clone()).accepted("c1", false).unwrap();
    snapshot.admit(Joiner {
        member: NodeId(3),
        incarnation: Incarnation::new(3).unwrap(),
        address: address("n3"),
    });
    assert!(copy.is_separate_from(&identity(3, snapshot)));
}

/// Release 0.7 ended the volume in each of these rows.
#[test]
fn a_reverted_volume_exits_or_takes_no_part_wherever_it_starts() {
    let outcome = |snapshot: &Roster, peer: &str, present: &Roster| {
        let reverted = identity(1, snapshot.clone()).started(address(peer));
        let witness = identity(2, present.clone());
        if reverted.is_separate_from(&witness) {
            let waits = reverted.lacks_recovery(witness.highest_start())
                && reverted.may_be_reverted(witness.member, &BTreeMap::new());
            return if waits { "waits" } else { "is the original" };
        }
        match next(&reverted, NodeId(2), Met::Member(Introduced::of(witness))) {
            Next::Refuse(FoundingError::Outdated { .. }) => "exits",
            _ => "serves",
        }
    };
    let written = |mut roster: Roster| {
        let own = roster.seats.get_mut(&NodeId(1)).unwrap();
        own.start = confirmed(own.start.number + 5);
        roster
    };
    // The volume starts at its member's present address, at that of the snapshot, and at a third one.
    for (prefix, is_rehearsal, expected) in [
        ('n', None, ["exits", "exits", "exits"]),
        ('n', Some(false), ["exits", "exits", "exits"]),
        ('c', Some(false), ["exits", "waits", "waits"]),
        ('c', Some(true), ["is the original"; 3]),
    ] {
        let accepted = is_rehearsal.map(|it| accepted_cluster(&founded(), prefix, it));
        let after = written(accepted.unwrap_or_else(founded));
        let (present, own) = (written(after.clone()), format!("{prefix}1"));
        let outcomes = |of: &Roster| [own.as_str(), "n1", "x1"].map(|at| outcome(of, at, &present));
        assert_eq!(outcomes(&founded()), expected, "{prefix} {is_rehearsal:?}");
        assert_eq!(outcomes(&after), ["exits"; 3], "{prefix} {is_rehearsal:?}");
    }
}

#[test]
fn an_original_takes_part_if_it_has_run_is_alone_or_has_a_peer() {
    let restarted = |id, peer| identity(id, founded()).started(address(peer));
    let waits = |own: &Identity, peer: &Identity, rival| {
        let met = [(peer.member, Met::Member(Introduced::of(peer.clone())))];
        own.may_be_reverted(NodeId(rival), &met.into())
    };
    let (mut stayed, moved) = (restarted(1, "n1"), restarted(2, "x2"));
    // A random nonce could look like that of a move.
    let Stage::Founded(roster) = &mut stayed.stage else {
        unreachable!()
    };
    roster.seats.get_mut(&NodeId(1)).unwrap().start.nonce = 1 << 16;
    assert!(!waits(&stayed, &moved, 3) && !waits(&moved, &stayed, 3));
    let also_moved = restarted(3, "x3").started(address("x3"));
    assert!(waits(&moved, &also_moved, 1) && !waits(&moved, &also_moved, 3));

    let mut alone = founded();
    alone.seats.retain(|id, _| id.0 == 1);
    let alone = identity(1, alone).started(address("x1"));
    for own in [identity(1, founded()), alone] {
        assert!(!own.may_be_reverted(NodeId(2), &BTreeMap::new()));
    }
}

#[test]
fn an_accepted_copy_keeps_the_names_of_certificates_and_learns_addresses_again() {
    let copy = accepted_at(1, "n1");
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
