//! Looks for a mutant of ZAB: see `quorate_model::search_mutant`.

use quorate_verify_zab::{liveness, scope};

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant_with_liveness(scope, liveness::scope)
}
