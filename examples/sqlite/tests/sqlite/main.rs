//! Tests of the store alone, of power failures, and of members as processes.

mod power;
mod processes;
mod random;
mod store;
