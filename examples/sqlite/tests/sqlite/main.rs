//! Tests of the store alone, and of members as processes.

mod processes;
mod store;
