//! The search for safety: its options, its limits, and the checks that it makes of the code that it runs.

pub(crate) mod check;
pub(crate) mod checkpoint;
pub(crate) mod coverage;
pub(crate) mod determinism;
pub(crate) mod identity;
pub(crate) mod memory;
pub(crate) mod mutant_search;
pub(crate) mod shorten;
pub(crate) mod tuning;
pub(crate) mod watchdog;
