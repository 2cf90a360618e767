//! What tests leave to chance, and how much they do.
//!
//! The member that is killed, the moment and the clients' requests come from a seed that a failing test prints. In a
//! simulation, that seed replays the run exactly. In real time it gives the same choices, but not the same timing.

use std::env;
use std::fmt::Display;
use std::str::FromStr;

/// Names the seed of a test in real time, in place of a random one.
const SEED: &str = "QUORATE_TEST_SEED";

/// How many times as much as by default a test is to do.
const SCALE: &str = "QUORATE_TEST_SCALE";

/// The seed of the simulation. In real time it is a random one, printed so that a failure shows it.
///
/// # Panics
///
/// If the environment names one that is no number.
pub fn seed() -> u64 {
    if let Some(seed) = quorate_lockstep::seed() {
        return seed;
    }
    let seed = variable(SEED).unwrap_or_else(rand::random);
    eprintln!("{SEED}={seed}");
    seed
}

/// How many times as much as by default a test is to do: 1 unless the environment says otherwise.
///
/// # Panics
///
/// If it says what is no number.
pub fn scale() -> usize {
    variable(SCALE).unwrap_or(1)
}

/// The part of `items` that party `turn` of `turns` checks. The parts cover each item once, unless [`scale`] is above 1: then
/// every party checks all.
pub fn share<T>(
    items: impl IntoIterator<Item = T>,
    turn: usize,
    turns: usize,
) -> impl Iterator<Item = T> {
    let (first, step) = if scale() > 1 { (0, 1) } else { (turn, turns) };
    items.into_iter().skip(first).step_by(step)
}

fn variable<T: FromStr<Err: Display>>(name: &str) -> Option<T> {
    let text = env::var(name).ok()?;
    match text.parse() {
        Ok(value) => Some(value),
        Err(error) => panic!("{name}={text}: {error}"),
    }
}
