//! Looks for a mutant of membership changes: see `quorate_model::hunt`.

fn main() -> std::process::ExitCode {
    quorate_model::hunt(quorate_verify_views::scope)
}
