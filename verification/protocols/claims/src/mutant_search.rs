//! Looks for a mutant of leases, locks and barriers: see `quorate_model::search_mutant`.

use quorate_verify_claims::{leases, liveness, scope};

fn main() -> std::process::ExitCode {
    match std::env::args().any(|argument| argument == leases::NAME) {
        true => quorate_model::search_mutant(|_| vec![leases::scenario()]),
        false => quorate_model::search_mutant_with_liveness(scope, liveness),
    }
}
