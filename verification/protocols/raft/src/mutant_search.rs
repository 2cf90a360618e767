//! The program that searches for a violation in a mutant of Raft. See `quorate_model::search_mutant`.

use quorate_model::{liveness_checks, search_mutant_with_liveness};
use quorate_verify_raft::{liveness, scope};

fn main() -> std::process::ExitCode {
    search_mutant_with_liveness(scope, |scope| liveness_checks(liveness::scope(scope)))
}
