//! Counterexamples that are kept, and what comes of them when the protocol changes.

use crate::checked;
use crate::results::takeover;
use crate::toys::*;
use quorate_model::*;

const KEPT: &str = "a new primary has what was answered";

/// The steps by which a hasty primary loses what it has answered, as a file has them.
fn kept() -> Counterexample {
    let report = checked(takeover::<true>());
    let trace = report.property(KEPT).expect("judged").trace.clone();
    let counterexample = Counterexample::new(&report.protocol, KEPT, &trace.expect("violated"));
    let text = "configuration: toy\n\
                violates: a new primary has what was answered\n\
                \n\
                client 1 asks n1: 1\n\
                n1 disk has synced\n\
                n2 timer fires: ()\n";
    assert!(
        counterexample.to_string().ends_with(text),
        "{counterexample}"
    );
    text.parse().expect("a counterexample")
}

#[test]
fn a_counterexample_is_violated_until_the_protocol_is_mended() {
    let Ok(Replay::Violated(trace)) = replay(takeover::<true>(), &kept()) else {
        panic!("the hasty primary passes");
    };
    assert_eq!(trace.steps.len(), 3);
    let mended = replay(takeover::<false>(), &kept()).unwrap();
    let Replay::Passed {
        taken, prevented, ..
    } = &mended
    else {
        panic!("{mended}");
    };
    assert_eq!((*taken, prevented), (3, &None));
    assert!(
        mended
            .to_string()
            .starts_with("passed: all 3 steps replayed"),
        "{mended}"
    );
}

#[test]
fn a_step_whose_values_have_changed_is_found_again() {
    let mut other = kept();
    other.steps[0] = "client 1 asks n1: 7".to_owned();
    assert!(!replay(takeover::<true>(), &other).unwrap().passed());
}

#[test]
fn a_step_more_does_not_hide_the_violation() {
    let mut without_a_sync = kept();
    without_a_sync.steps.remove(1);
    let replayed = replay(takeover::<true>(), &without_a_sync).unwrap();
    assert!(!replayed.passed(), "{replayed}");
}

#[test]
fn what_the_protocol_does_not_do_any_more_is_told_from_what_it_cannot() {
    // A primary that waits sends its answer after its backup's.
    let mut steps = kept();
    steps
        .steps
        .insert(1, "n2 → n1: Stored { value: 1 }".to_owned());
    let mended = replay(takeover::<false>(), &steps).unwrap();
    let text = "passed: step 2 is not possible any more (`n2 → n1: Stored { value: 1 }`)";
    assert!(mended.to_string().starts_with(text), "{mended}");

    for gone in [
        "n1 → n2: Forget { value: 1 }",
        "n3 disk has synced",
        "client 2 asks n1: 1",
        "gibberish",
    ] {
        steps.steps[1] = gone.to_owned();
        let mismatch = replay(takeover::<false>(), &steps).unwrap_err();
        assert!(
            matches!(&mismatch, ReplayMismatch::Step { number: 2, step, .. } if step == gone),
            "{mismatch}"
        );
    }
}

#[test]
fn a_counterexample_of_something_else_is_refused() {
    let other = Counterexample {
        configuration: "three nodes".to_owned(),
        ..kept()
    };
    let mismatch = replay(takeover::<false>(), &other).unwrap_err();
    assert!(
        matches!(mismatch, ReplayMismatch::Configuration(..)),
        "{mismatch}"
    );
    let renamed = Counterexample {
        violates: "renamed".to_owned(),
        ..kept()
    };
    let mismatch = replay(takeover::<false>(), &renamed).unwrap_err();
    assert_eq!(mismatch, ReplayMismatch::Property("renamed".to_owned()));
}

#[test]
fn a_crash_is_taken_whatever_the_bounds_are() {
    let crash = Counterexample {
        steps: vec!["n1 crashes".to_owned()],
        ..kept()
    };
    let toy = || {
        Toy::<Inert>::new(2).properties(|| {
            vec![Of::<Inert>::always(KEPT, |state, _| {
                state.nodes().all(|node| node.up().is_some())
            })]
        })
    };
    assert_eq!(checked(toy()).violations().count(), 0);
    assert!(!replay(toy(), &crash).unwrap().passed());
}

#[test]
fn steps_that_leave_the_bounds_are_no_pass() {
    let config = |me, all: &[_]| Group {
        me,
        all: all.to_vec(),
    };
    let counts = Scenario::<Endless>::new("toy", 1, config)
        .bound("ticks", 1, |state| state.machines().all(|one| one.0 <= 1))
        .always(KEPT, |_| true);
    let ticks = Counterexample {
        steps: vec!["n1 timer fires: ()".to_owned(); 2],
        ..kept()
    };
    let mismatch = replay(counts, &ticks).unwrap_err();
    assert!(
        matches!(mismatch, ReplayMismatch::Bounds { number: 2, .. }),
        "{mismatch}"
    );
}
