//! Looks for a mutant of sagas: see `quorate_model::search_mutant`.

use quorate_model::{liveness_checks, search_mutant_with_liveness};
use quorate_verify_saga::scope;

fn main() -> std::process::ExitCode {
    search_mutant_with_liveness(scope, |size| liveness_checks(scope(size)))
}
