//! Procedures that several deployments share. Each puts a cluster into a situation for which it has a guard, and requires that
//! the guard neither lets harm through nor stops work that should succeed.

pub(crate) mod copies;
pub(crate) mod overload;
pub(crate) mod space;

use crate::features::Feature;
use crate::world::World;

const PROCEDURES: [(Feature, &str); 3] = [
    (Feature::UnequalVolumes, space::NAME),
    (Feature::Overload, overload::NAME),
    (Feature::Copies, copies::NAME),
];

/// The procedures of this run's features. Only the simulation can limit a disk, and has hosts for copies.
pub(crate) fn required(world: &World) -> Vec<&'static str> {
    let drawn = PROCEDURES.into_iter();
    let drawn = drawn.filter(|(feature, _)| world.has(*feature) && world.site().is_none());
    drawn.map(|(_, name)| name).collect()
}
