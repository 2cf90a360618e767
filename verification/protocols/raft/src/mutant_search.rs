//! Looks for a mutant of Raft: see `quorate_model::search_mutant`.

use quorate_model::{liveness_checks, search_mutant_with_liveness};
use quorate_verify_raft::{liveness, scope};

fn main() -> std::process::ExitCode {
    search_mutant_with_liveness(scope, |scope| liveness_checks(liveness::scope(scope)))
}
