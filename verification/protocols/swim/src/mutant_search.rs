//! Looks for a mutant of SWIM: see `quorate_model::search_mutant`.

use quorate_verify_swim::{liveness, scope};

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant_with_liveness(scope, liveness)
}
