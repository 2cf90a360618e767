//! A program that searches for the bug in a mutant of causal broadcast. See `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_broadcast::scope)
}
