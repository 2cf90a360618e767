//! Golden scripts and random runs of the outbox.

mod golden;
mod random;
