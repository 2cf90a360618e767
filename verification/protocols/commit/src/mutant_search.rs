//! Looks for a mutant of two-phase commit: see `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_commit::scope)
}
