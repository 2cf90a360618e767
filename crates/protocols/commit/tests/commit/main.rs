//! Golden scripts and random runs of two-phase commit.

mod golden;
mod random;
