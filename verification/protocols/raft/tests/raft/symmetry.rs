//! Tests that symmetry reduction visits fewer states of Raft's models, but finds the same verdicts and traces.

use quorate_model::{Options, Tuning, check_covered};
use quorate_verify_raft::{Limits, RaftModel};

/// Checks that symmetry reduction changes no verdict or trace, and returns the factor by which it reduces the number of
/// states.
fn reduction(limits: &Limits) -> f64 {
    let mut plain = Tuning::default();
    plain.ignore_symmetry();
    let [reduced, whole] = [Tuning::default(), plain].map(|tuning| {
        let options = Options {
            threads: 1,
            ..Options::default()
        };
        let model = RaftModel::new("raft", limits.clone());
        check_covered(model, options, &tuning).expect("a result")
    });
    assert!(
        reduced.notes[0].starts_with("symmetry of"),
        "{:?}",
        reduced.notes
    );
    assert!(whole.report.complete());
    assert_eq!(reduced.report.properties, whole.report.properties);
    whole.report.unique as f64 / reduced.report.unique as f64
}

fn elections() -> Limits {
    Limits {
        terms: 1,
        entries: 1,
        in_flight: 1,
        scripts: Vec::new(),
        ..Limits::default()
    }
}

#[test]
fn three_candidates_have_a_fifth_of_the_states_or_fewer() {
    let ratio = reduction(&Limits {
        candidates: 3,
        crashes: 1,
        ..elections()
    });
    assert!((5.0..=6.0).contains(&ratio), "{ratio}");
}

#[test]
fn commands_that_name_a_node_are_renamed() {
    let ratio = reduction(&Limits {
        candidates: 1,
        hand_overs: 1,
        terms: 2,
        entries: 2,
        ..elections()
    });
    assert!((1.9..=2.0).contains(&ratio), "{ratio}");
}
