//! The liveness of one small configuration of each model. `quorate-checker check claims` decides all of them.

use quorate_model::{LivenessCheck, Options, Scope, liveness_checks};
use quorate_verify_claims::{leases, liveness};

fn assert_passes(model: Box<dyn LivenessCheck>) {
    let report = model.check_liveness(Options::default()).expect("a result");
    assert!(report.passed() && report.states > 20, "{report:?}");
}

#[test]
fn no_client_starves_and_every_client_finishes() {
    for title in [
        "a lock whose holder dies",
        "a writer among readers, for ever",
    ] {
        let mut all = liveness(Scope::Quick).into_iter();
        assert_passes(all.find(|model| model.title() == title).expect(title));
    }
}

#[test]
fn the_lease_of_a_silent_client_expires() {
    assert_passes(liveness_checks(vec![leases::silent_from(500)]).remove(0));
}
