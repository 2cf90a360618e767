//! Looks for a mutant of the applier: see `quorate_model::search_mutant`.

use quorate_model::{liveness_checks, search_mutant_with_liveness};
use quorate_verify_stored::{liveness_scope, scope};

fn main() -> std::process::ExitCode {
    search_mutant_with_liveness(scope, |size| liveness_checks(liveness_scope(size)))
}
