//! Golden scripts and random runs of two-phase commit.

mod external;
mod golden;
mod random;
