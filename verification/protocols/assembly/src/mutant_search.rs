//! Looks for a mutant of trace assembly: see `quorate_model::search_mutant`.

fn main() -> std::process::ExitCode {
    quorate_model::search_mutant(quorate_verify_assembly::scope)
}
