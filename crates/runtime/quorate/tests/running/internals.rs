//! Tests that need private items of the library.

mod disk_failure;
mod snapshots;
