//! Decides whether the simulation can start on this machine.

use crate::{Simulation, is_simulated};
use std::sync::OnceLock;

/// Needs every privilege of the supervisor, which traces a child and copies the descriptor of a file.
const PROBE: &str = r#"(echo probe >"$TMPDIR/probe")"#;

/// Returns the reason why the simulation cannot start here, with the remedy if one is known, or `None` if it can.
///
/// The first call simulates a short script, because only an attempt shows what a container or a kernel refuses.
pub fn unavailable() -> Option<&'static str> {
    static REASON: OnceLock<Option<String>> = OnceLock::new();
    REASON.get_or_init(probe).as_deref()
}

fn probe() -> Option<String> {
    if is_simulated() {
        return None;
    }
    // The seed is part of the name of the run's directory, so the probes of different processes do not wait for each other.
    let mut simulation = Simulation::new("/bin/sh", std::process::id().into());
    simulation.arguments = vec!["-c".into(), PROBE.into()];
    simulation.repeats = false;
    simulation.trace_file = None;
    simulation.run().failure
}
