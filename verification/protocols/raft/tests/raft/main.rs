//! Tests of Raft's model: its assumptions, liveness, simulation, symmetry and refinement.

mod assumptions;
mod liveness;
#[cfg(feature = "refinement")]
mod refinement;
mod simulation;
mod symmetry;
