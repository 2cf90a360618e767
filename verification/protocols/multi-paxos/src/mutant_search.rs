//! Looks for a mutant of Multi-Paxos: see `quorate_model::search_mutant`.

use quorate_verify_multi_paxos::{liveness, scope};

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant_with_liveness(scope, liveness)
}
