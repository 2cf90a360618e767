//! Searches for a counterexample after a mutant (a patch with a deliberate bug) has been applied to Paxos. See
//! `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_paxos::scope)
}
