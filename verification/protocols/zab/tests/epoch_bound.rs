//! The bound on epochs never causes a liveness violation, and never hides a run that exceeds it.

use quorate_model::{LivenessReport, Options, Scope, Verdict};
use quorate_verify_zab::liveness;

#[test]
fn properties_are_undecided_if_a_run_needs_more_epochs() {
    let check = |epochs| -> LivenessReport {
        let mut all = liveness::scope(Scope::Quick).into_iter();
        let found = all.find(|one| one.title() == "two nodes and a premature timeout");
        let mut configuration = found.unwrap();
        assert!(configuration.change_bound("new epochs", epochs));
        configuration.check_liveness(Options::default()).unwrap()
    };

    let narrow = check(1);
    assert_eq!(narrow.properties.len(), 3);
    for finding in &narrow.properties {
        assert_eq!(finding.verdict, Verdict::Undecided, "{}", finding.name);
        assert!(finding.reason().unwrap().contains("`new epochs: 1`"));
    }

    let wide = check(8);
    assert!(wide.passed() && !wide.cut);
}
