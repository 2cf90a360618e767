//! Runs unchanged programs deterministically, in virtual time, with simulated links and disks.
//!
//! This crate is internal. Users reach it through `quorate::testing::simulate`.
//!
//! A supervisor traces a program, and all programs that it starts, with `ptrace`. One thread of them all runs at a time,
//! until its next system call that involves time, chance, a socket or a file. The seed chooses which thread continues. When
//! all threads wait, the clock jumps to the earliest deadline. So the same seed gives the same run.
//!
//! - Outside: [`simulate`] runs the calling test again under the supervisor, and [`Simulation`] runs any program.
//! - Inside: each thread belongs to a [`Host`], whose methods inject faults.
//!
//! The supervisor needs Linux on x86-64, but neither root nor namespaces. `docs/design/simulation.md` describes it.

mod host;
mod request;
mod simulation;
#[cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]
mod supervisor;
mod test;

pub use host::{Host, is_simulated, seed, set_names};
pub use simulation::{Report, Simulation};
pub use test::{simulate, simulate_async};

/// Whether this system can run the simulation.
pub const IS_SUPPORTED: bool = cfg!(all(
    target_os = "linux",
    target_arch = "x86_64",
    target_env = "gnu"
));
