//! What every Quorate process needs from its host.
//!
//! Members, the collector and the commands all use this crate, so that they read the same limits, accept the same files
//! and durations, and answer monitoring in the same way.
//!
//! | modules | contents |
//! |---|---|
//! | `memory`, `disk`, `descriptors` | the limits on these resources, and the atomic replacement of files |
//! | `task`, `backoff`, `log` | named tasks, pauses between attempts, and the queue for standard error |
//! | `listen`, `signals`, `systemd` | listening ports, signals, and notifications to systemd |
//! | `pages`, `secrets` | the guard of HTTP ports against web pages, and URLs without their tokens |
//! | `metrics`, `exposition` | the endpoint `/metrics` |
//! | `text`, `duration` | reading files that people edit, and durations |
//!
//! Code for a single operating system belongs here, which `cargo xtask tidy` checks. Each such function says what it does on
//! the other systems. The features need Unix. Without them the crate also compiles for Windows, as the checker requires.

#![warn(missing_docs)]

#[cfg(all(not(unix), any(feature = "clock", feature = "net")))]
compile_error!(
    "Quorate's runtime needs Unix. On Windows, use WSL 2, or only the checker (`quorate-lite`)."
);

#[cfg(feature = "task")]
pub mod backoff;
#[cfg(feature = "clock")]
#[doc(hidden)]
pub mod clock;
#[cfg(feature = "net")]
pub mod connections;
#[cfg(feature = "task")]
#[doc(hidden)]
pub mod deadline;
#[cfg(unix)]
pub mod descriptors;
#[cfg(unix)]
pub mod disk;
pub mod duration;
#[cfg(feature = "http")]
pub mod exposition;
#[cfg(feature = "net")]
#[doc(hidden)]
pub mod host;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "net")]
pub mod listen;
#[doc(hidden)]
pub mod log;
pub mod memory;
#[cfg(feature = "http")]
pub mod metrics;
pub mod outcome;
pub mod pages;
#[cfg(feature = "net")]
#[doc(hidden)]
pub mod ports;
#[doc(hidden)]
pub mod processes;
#[doc(hidden)]
pub mod secrets;
#[cfg(feature = "net")]
pub mod signals;
pub mod spans;
#[cfg(unix)]
pub mod systemd;
#[cfg(feature = "task")]
#[doc(hidden)]
pub mod task;
#[doc(hidden)]
pub mod testing;
pub mod text;
