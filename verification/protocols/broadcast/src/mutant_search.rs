//! A program that searches for the bug in a mutant of causal broadcast. See `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    match std::env::args().any(|argument| argument.contains("histories: ")) {
        true => quorate_model::search_mutant(quorate_verify_broadcast::histories::scope),
        false => quorate_model::search_mutant(quorate_verify_broadcast::scope),
    }
}
