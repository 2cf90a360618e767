//! Searches for an execution that exposes a mutant, which is a bug deliberately injected into two-phase commit. See
//! `quorate_model::search_mutant`.

use quorate_model::{Protocol, Scope, liveness_checks, search_mutant, search_mutant_with_liveness};
use quorate_verify_commit::{replacement, service};

fn main() -> std::process::ExitCode {
    let title = std::env::args().nth(2).unwrap_or_default();
    if has_configuration(&replacement::scope(Scope::Ci), &title) {
        search_mutant(replacement::scope)
    } else if has_configuration(&service::scope(Scope::Ci), &title) {
        let liveness = |scope| liveness_checks(service::scope(scope));
        search_mutant_with_liveness(service::scope, liveness)
    } else {
        search_mutant(quorate_verify_commit::scope)
    }
}

fn has_configuration(models: &[impl Protocol], title: &str) -> bool {
    models.iter().any(|model| title.ends_with(model.name()))
}
