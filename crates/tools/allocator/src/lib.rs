//! When mimalloc returns freed memory to the system.
//!
//! This is the only crate with unsafe code: calls of mimalloc's C interface, which take no pointers.
//!
//! The programs use mimalloc 2, without huge pages. A request is allocated by one thread and freed by another, and both
//! mimalloc 3 and glibc retain such memory after a peak. Freed memory is kept for a second, because the next request
//! needs it again. `MIMALLOC_PURGE_DELAY` in the environment sets another time, in milliseconds.

#![expect(
    clippy::disallowed_methods,
    reason = "two tasks are not worth a dependency"
)]

use std::ffi::{c_int, c_long};
use std::time::Duration;

// Links the C library.
use mimalloc as _;

/// Positions in `mi_option_e` of `mimalloc.h`. A test checks them against the linked library.
const PURGE_DELAY: c_int = 15;
const ARENA_PURGE_MULT: c_int = 24;

const KEEP_MS: c_long = 1_000;
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// How many threads for blocking work one call of [`release_all_freed_memory`] reaches.
const BLOCKING_THREADS: usize = 4;

#[allow(unsafe_code)]
unsafe extern "C" {
    /// Writes the option without synchronisation. Has no effect if the environment sets it.
    fn mi_option_set_default(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

/// Keeps freed memory for a second instead of 10 ms. Each request would otherwise fault in the pages that the one before
/// has just returned. `MIMALLOC_PURGE_DELAY` in the environment takes precedence.
///
/// Has no effect if the process has other threads already, or if the system does not list its threads.
pub fn keep_freed_memory() {
    set_purge_delay(KEEP_MS);
}

/// Returns freed memory at once, for a process that has none to spare. With any delay, a thread that has become idle keeps what
/// it has freed last. The conditions are those of [`keep_freed_memory`].
pub fn keep_no_freed_memory() {
    set_purge_delay(0);
}

fn set_purge_delay(delay_ms: c_long) {
    if quorate_process::processes::thread_count() == Some(1) {
        // SAFETY: No other thread exists that could read the options.
        #[allow(unsafe_code)]
        unsafe {
            mi_option_set_default(PURGE_DELAY, delay_ms);
            // Arenas would keep their memory for ten times the delay.
            mi_option_set_default(ARENA_PURGE_MULT, 1);
        }
    }
}

/// Makes the workers of the current runtime return unused memory every few seconds. Never ends.
///
/// mimalloc has no thread of its own. Memory stays with the thread that allocated it until that thread allocates again,
/// so an idle process would not shrink.
pub async fn release_unused_memory() {
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        collect_on_workers(false);
    }
}

/// Makes the threads of the current runtime return all that they have freed, also between blocks that are still in use.
/// This visits every page of their heaps.
pub fn release_all_freed_memory() {
    collect_on_workers(true);
    // Snapshots are allocated on the threads for blocking work, which take their turns in order.
    for _ in 0..BLOCKING_THREADS {
        tokio::task::spawn_blocking(|| collect(true));
    }
}

fn collect_on_workers(force: bool) {
    for _ in 0..tokio::runtime::Handle::current().metrics().num_workers() {
        tokio::spawn(async move { collect(force) });
    }
}

fn collect(force: bool) {
    mi_collect(force);
    // Occupies this thread for a moment, so that the other tasks go to other threads.
    std::thread::sleep(Duration::from_millis(1));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[allow(unsafe_code)]
    unsafe extern "C" {
        safe fn mi_option_get(option: c_int) -> c_long;
    }

    #[test]
    fn the_options_are_those_that_mimalloc_reads_from_the_environment() {
        if std::env::var("MIMALLOC_PURGE_DELAY").is_ok_and(|delay| delay == "123") {
            assert_eq!(
                [PURGE_DELAY, ARENA_PURGE_MULT].map(|it| mi_option_get(it)),
                [123, 45]
            );
            return;
        }
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.envs([
            ("MIMALLOC_PURGE_DELAY", "123"),
            ("MIMALLOC_ARENA_PURGE_MULT", "45"),
        ]);
        let output = again.output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stdout)
        );
    }
}
