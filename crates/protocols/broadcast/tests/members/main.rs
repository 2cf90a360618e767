//! Tests of small groups: random executions, golden scripts, recoveries, and a sender that ignores its window.

mod flood;
mod golden;
mod group;
mod random;
mod recovery;
#[cfg(feature = "wire")]
mod sizes;
