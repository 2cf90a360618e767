//! Looks for a mutant of causal broadcast: see `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_broadcast::scope)
}
