//! Looks for a mutant of the ownership table: see `quorate_model::search_mutant`.

use quorate_model::search_mutant;
use quorate_verify_ownership::operations::{
    Addresses, Founders, Logs, Repairs, Scenario, Stores, configurations,
};
use quorate_verify_ownership::{liveness, scope};

fn main() -> std::process::ExitCode {
    match std::env::args().next_back().as_deref() {
        Some(Addresses::NAME) => search_mutant(|_| configurations::<Addresses>()),
        Some(Founders::NAME) => search_mutant(|_| configurations::<Founders>()),
        Some(Stores::NAME) => search_mutant(|_| configurations::<Stores>()),
        Some(Repairs::NAME) => search_mutant(|_| configurations::<Repairs>()),
        Some(Logs::NAME) => search_mutant(|_| configurations::<Logs>()),
        _ => quorate_model::search_mutant_with_liveness(scope, liveness),
    }
}
