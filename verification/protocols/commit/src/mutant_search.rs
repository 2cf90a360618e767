//! Searches for an execution that exposes a mutant, which is a bug deliberately injected into two-phase commit. See
//! `quorate_model::search_mutant`.

use quorate_model::{Protocol, Scope, search_mutant};
use quorate_verify_commit::replacement;

fn main() -> std::process::ExitCode {
    let title = std::env::args().nth(2).unwrap_or_default();
    let replacements = replacement::scope(Scope::Ci);
    match replacements.iter().any(|one| title.ends_with(one.name())) {
        true => search_mutant(replacement::scope),
        false => search_mutant(quorate_verify_commit::scope),
    }
}
