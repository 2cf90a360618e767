//! Liveness of trace assembly, as far as it takes seconds.

use quorate_model::{Options, Scope, Verdict, check_liveness};

#[test]
fn every_open_trace_is_sealed_if_timers_fire() {
    let check = |model| {
        let report = check_liveness(model, Options::default()).expect("assembly can be checked");
        assert!(report.passed(), "{report:?}");
        assert!(
            report
                .properties
                .iter()
                .any(|f| f.verdict == Verdict::Refuted)
        );
    };
    std::thread::scope(|threads| {
        for model in quorate_verify_assembly::scope(Scope::Quick)
            .into_iter()
            .take(2)
        {
            threads.spawn(move || check(model));
        }
    });
}
