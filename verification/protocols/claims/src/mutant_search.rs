//! Looks for a mutant of leases, locks and barriers: see `quorate_model::search_mutant`.

use quorate_verify_claims::{attendance, leases, liveness, rebuilt, scope};

fn main() -> std::process::ExitCode {
    let is_named = |name| std::env::args().any(|argument| argument == name);
    if is_named(leases::NAME) {
        quorate_model::search_mutant(|_| vec![leases::scenario()])
    } else if is_named(attendance::NAME) {
        quorate_model::search_mutant(|_| vec![attendance::scenario()])
    } else if is_named(rebuilt::NAME) {
        quorate_model::search_mutant(|_| vec![rebuilt::scenario()])
    } else {
        quorate_model::search_mutant_with_liveness(scope, liveness)
    }
}
