//! Tests of the Raft machine through its public interface, without I/O.

mod backed;
mod behind;
mod cluster;
mod config;
mod golden;
mod learners;
mod long_logs;
mod memory;
mod nothing;
mod random;
mod released;
mod repairs;
mod slow_disks;
mod transfers;

/// Returns `full` if the environment variable `QUORATE_TEST_SCALE` is above 1, as in `.ci/release`, and `default` otherwise.
fn scaled<T>(default: T, full: T) -> T {
    let scale = std::env::var("QUORATE_TEST_SCALE").ok();
    match scale.and_then(|it| it.parse::<u64>().ok()) {
        Some(2..) => full,
        _ => default,
    }
}
