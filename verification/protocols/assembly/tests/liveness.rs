//! Liveness of trace assembly, as far as it takes seconds.

use quorate_model::{Options, Scope, Verdict, check_liveness};

#[test]
fn every_open_trace_is_sealed_if_timers_fire() {
    let model = quorate_verify_assembly::scope(Scope::Quick).remove(0);
    let report = check_liveness(model, Options::default()).expect("assembly can be checked");
    assert!(report.passed(), "{report:?}");
    let mut findings = report.properties.iter();
    assert!(findings.any(|finding| finding.verdict == Verdict::Refuted));
}
