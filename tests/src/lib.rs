//! Tests over real processes, and what they need.
//!
//! The tests are in `tests/processes`: members of the `quorate` binary on loopback ports, with their disks
//! in temporary directories, killed, stopped, damaged and talked nonsense to. This library is what they
//! share:
//!
//! - [`cluster`]: members as processes that end with the test, whatever becomes of it, and whose logs are
//!   printed when it fails.
//! - [`consensus`]: the tests that every consensus protocol must pass, also one of your own.
//! - [`load`]: writers that remember what was acknowledged, and [`history`]: clients that record
//!   what they asked and were answered.
//! - [`registers`]: the same for write-once registers.
//! - [`feed`]: what readers were told, held against what publishers had read.
//! - [`chance`]: the seed of what is left to chance, and how much is done.
//! - [`linearizability`]: the check of such a record by `quorate-history`.
//! - [`namespaces`]: a network of the kernel's for each member, and what happens to it.
//! - [`nemesis`]: a cluster with kills, pauses, partitions and clock jumps; [`process`]: a client as a process.
//! - [`collector`]: a trace collector as a process, and [`spans`] for it.
//! - [`collector_cluster`]: several of them as a cluster.
//! - [`operations`]: the test that plays the operator, for any kind of cluster.
//! - [`released`]: the program of an earlier release.
//! - [`disks`]: full and slow disks.
//! - [`throttle`]: links with a limited rate.
//! - [`manual`]: the code blocks and links of the manual.
//! - [`wait`]: nothing sleeps and hopes; what is expected is waited for, with a deadline.

pub mod binary;
pub mod chance;
pub mod cluster;
pub mod collector;
pub mod collector_cluster;
pub mod consensus;
pub mod console;
pub mod disks;
pub mod feed;
pub mod history;
pub mod linearizability;
pub mod load;
pub mod manual;
pub mod namespaces;
pub mod nemesis;
pub mod operations;
pub mod process;
pub mod registers;
pub mod released;
pub mod s3;
pub mod spans;
pub mod throttle;
pub mod wait;
