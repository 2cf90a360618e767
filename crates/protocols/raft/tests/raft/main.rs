//! Tests of the Raft machine through its public interface, without I/O.

mod backed;
mod behind;
mod cluster;
mod config;
mod golden;
mod learners;
mod long_logs;
mod nothing;
mod random;
mod released;
mod repairs;
mod slow_disks;
