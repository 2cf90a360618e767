//! Shares the process's descriptors among concurrent tests. A cluster in the test's own process needs 60 to 160 of them.

use quorate_process::descriptors::{limit, raise_open_files_limit};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

/// The limit that is enough for the usual four tests at a time.
const AMPLE: u64 = 1024;

static ARE_SCARCE: LazyLock<bool> = LazyLock::new(|| {
    raise_open_files_limit();
    limit().is_some_and(|limit| limit < AMPLE)
});

static TURN: Mutex<()> = Mutex::new(());

thread_local! {
    static OWN_TURN: MutexGuard<'static, ()> = TURN.lock().unwrap_or_else(PoisonError::into_inner);
}

/// Call this on a test's thread before it starts nodes. If the limit on open files is low and cannot be raised, it waits until
/// the other tests that have called it have ended.
pub fn reserve_descriptors() {
    if *ARE_SCARCE {
        OWN_TURN.with(|_| ());
    }
}
