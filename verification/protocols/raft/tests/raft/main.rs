//! Tests of Raft's model: its assumptions, liveness, symmetry and refinement.

mod assumptions;
mod liveness;
#[cfg(feature = "refinement")]
mod refinement;
mod symmetry;
