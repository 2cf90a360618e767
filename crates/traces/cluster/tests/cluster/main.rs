//! Tests of single modules of the library. Whole clusters are tested with the collector.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod aside;
#[path = "../../../trace-store/tests/store/bad_disk.rs"]
mod bad_disk;
mod cadence;
mod checked;
mod commits;
mod directory;
mod epochs;
mod failures;
mod impairment;
mod journal;
mod recover;
mod slots;
