//! Long runs of sagas, drawn from a seed.

use crate::scopes::saga;
use crate::system::Node;
use quorate_check::SimulatedModel;
use quorate_model::{Bounds, Scenario};
use quorate_simulator::Random;

/// A saga of up to six steps.
pub fn drawn(random: &mut Random) -> SimulatedModel<Scenario<Node>> {
    let steps = random.within(1..=6) as u32;
    let refuses = random
        .percent(70)
        .then(|| random.within(0..=u64::from(steps) - 1) as u32);
    SimulatedModel::new(saga("a saga", steps, refuses, Bounds::default()))
}
