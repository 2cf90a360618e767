//! Tests of the Multi-Paxos machine. The exhaustive checks are in `verification/protocols/multi-paxos`.

mod golden;
#[cfg(feature = "wire")]
mod messages;
mod repairs;
mod steps;
mod versions;
