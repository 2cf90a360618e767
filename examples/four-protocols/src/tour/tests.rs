//! The tour fits on a screen, and fails unless every property has its expected verdict.

use super::protocols::{ALL, BROADCAST, Protocol, Searches, broadcast_liveness, broadcast_safety};
use super::{Checks, Failure, Outcome, tour, unsaved_vote};
use quorate_model::{Bounds, KnownBadDesign, boxed, liveness_checks};

fn run(protocols: &[Protocol], bug: Checks) -> (Result<Outcome, Failure>, String) {
    let mut out = Vec::new();
    let outcome = tour(protocols, bug, false, &mut out);
    (outcome, String::from_utf8(out).unwrap())
}

const SMALL_SEARCHES: Searches = Searches {
    liveness: |_| liveness_checks(vec![broadcast_liveness(2, &[1])]),
    ..BROADCAST.actors
};

/// A protocol that passes quickly.
const SMALL: Protocol = Protocol {
    own: SMALL_SEARCHES,
    actors: SMALL_SEARCHES,
    ..BROADCAST
};

/// Asserts that the tour reports `violation`, whichever of the two models has the searches `wrong`.
fn assert_fails(wrong: Searches, violation: &str) {
    let (mut in_own, mut in_actors) = (SMALL, SMALL);
    (in_own.own, in_actors.actors) = (wrong, wrong);
    for protocol in [in_own, in_actors] {
        let (outcome, text) = run(&[protocol], unsaved_vote::checks());
        assert_eq!(outcome.unwrap(), Outcome::Refuted, "{text}");
        assert!(text.contains(&format!("violated: {violation}")), "{text}");
        assert!(!text.contains("  ok  "), "{text}");
        assert!(text.lines().last().unwrap().starts_with("FAILED"), "{text}");
    }
}

#[test]
fn the_tour_passes_and_fits_on_one_screen() {
    let (outcome, text) = run(&ALL, unsaved_vote::checks());
    assert_eq!(outcome.unwrap(), Outcome::Holds, "{text}");
    assert!(text.lines().count() <= 36, "{text}");
    let is_narrow = |line: &str| line.chars().count() <= 100;
    assert!(text.lines().all(is_narrow), "{text}");
    let with_crash = |line: &&str| line.contains("ok  safety") && line.contains("3 nodes, 1 crash");
    assert_eq!(text.lines().filter(with_crash).count(), 4, "{text}");
    assert_eq!(text.matches("ok  liveness").count(), 4, "{text}");
    for row in text.lines().filter(|line| line.starts_with("  ok  ")) {
        let faults = row.matches(" crash ").count() + row.matches(" loss").count();
        assert_eq!(faults, 2, "each model has a fault: {row}");
    }
    assert!(text.contains("a simplified Raft"), "{text}");
    assert!(text.contains("   8. "), "{text}");
    assert!(text.contains("n3  voted_for: n1 → None"), "{text}");
    assert_eq!(text.matches("Candidate → Leader").count(), 2, "{text}");
}

#[test]
fn the_verbose_tour_lists_the_bound_on_members_that_crash() {
    let mut out = Vec::new();
    tour(&[SMALL], unsaved_vote::checks(), true, &mut out).unwrap();
    let text = String::from_utf8(out).unwrap();
    let bounds = text.lines().find(|line| line.starts_with("  within "));
    assert!(bounds.unwrap().contains("members that crash: 1"), "{text}");
}

#[test]
fn a_violated_invariant_fails_the_tour() {
    // The table does not name this invariant, and the main properties hold.
    let wrong = Searches {
        safety: |_| {
            let mut all = boxed(vec![broadcast_safety(1)]);
            all.extend(boxed(vec![unsaved_vote::scenario()]));
            all
        },
        ..SMALL.own
    };
    assert_fails(wrong, unsaved_vote::ONE_LEADER);
}

#[test]
fn a_violated_liveness_property_fails_the_tour() {
    // No member repairs in this configuration, so a message that is lost never arrives.
    let wrong = Searches {
        liveness: |_| liveness_checks(vec![broadcast_liveness(2, &[])]),
        ..SMALL.own
    };
    assert_fails(wrong, BROADCAST.liveness.name);
}

#[test]
fn an_undecided_tour_gives_the_reason_and_advises_no_option() {
    let mut protocol = SMALL;
    protocol.own.safety = |_| boxed(vec![broadcast_safety(0)]);
    let (outcome, text) = run(&[protocol], unsaved_vote::checks());
    assert_eq!(outcome.unwrap(), Outcome::Refuted, "{text}");
    assert!(text.contains("the bound `messages in flight: 0`"), "{text}");
    assert!(!text.contains("--bound"), "{text}");
}

#[test]
fn a_main_property_that_no_search_decides_fails_the_tour() {
    let mut protocol = SMALL;
    protocol.safety.name = "a property that the model lacks";
    let (outcome, text) = run(&[protocol], unsaved_vote::checks());
    let error = outcome.unwrap_err().to_string();
    assert!(error.contains(protocol.safety.name), "{error}");
    assert!(!text.contains("  ok  "), "{text}");
}

#[test]
fn a_bug_that_is_not_found_fails_the_tour() {
    let without_crash = unsaved_vote::scenario().bounds(Bounds {
        crashes: 0,
        in_flight: 1,
        duplications: 0,
        ..Bounds::default()
    });
    let bug = Checks::new(unsaved_vote::NAME).safety(KnownBadDesign {
        protocol: without_crash,
        breaks: unsaved_vote::ONE_LEADER,
    });
    let (outcome, text) = run(&[SMALL], bug);
    assert_eq!(outcome.unwrap(), Outcome::Refuted, "{text}");
    assert!(text.contains("not refuted: "), "{text}");
}
