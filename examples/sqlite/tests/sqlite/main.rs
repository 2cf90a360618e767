//! Tests of the store alone, of power failures, and of members as processes.

mod members;
mod migration;
mod operations;
mod power;
mod processes;
mod random;
mod status;
mod store;
