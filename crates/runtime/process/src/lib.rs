//! What every Quorate process needs from its host.
//!
//! Members, the collector and the commands all use this crate, so that they read the same limits, accept the same files
//! and durations, and answer monitoring in the same way.

#![warn(missing_docs)]

#[cfg(feature = "net")]
pub mod connections;
pub mod descriptors;
pub mod disk;
pub mod duration;
#[cfg(feature = "http")]
pub mod exposition;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "net")]
pub mod listen;
pub mod memory;
#[cfg(feature = "http")]
pub mod metrics;
pub mod outcome;
#[cfg(feature = "net")]
#[doc(hidden)]
pub mod ports;
#[cfg(feature = "net")]
pub mod signals;
pub mod systemd;
#[cfg(feature = "task")]
#[doc(hidden)]
pub mod task;
pub mod text;
