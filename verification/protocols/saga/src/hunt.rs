//! Looks for a mutant of sagas: see `quorate_model::hunt`.

use quorate_model::{hunt_with_liveness, lively};
use quorate_verify_saga::scope;

fn main() -> std::process::ExitCode {
    hunt_with_liveness(scope, |size| lively(scope(size)))
}
