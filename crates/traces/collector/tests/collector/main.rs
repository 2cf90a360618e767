//! A collector in this process: what its operator meets.

#![allow(clippy::unwrap_used)]

mod disk;
mod forward;
mod large;
mod open;
mod ports;
mod relay;
mod reported;
mod sampled;
mod support;
mod tenants;
