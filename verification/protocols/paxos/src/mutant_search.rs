//! Searches for the counterexample to a mutant of Paxos. See `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_paxos::scope)
}
