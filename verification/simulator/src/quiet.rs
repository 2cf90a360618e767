//! Silence for repeated panics. A failure is run hundreds of times while it is minimised, and its first run has printed it.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local!(static IS_QUIET: Cell<bool> = const { Cell::new(false) });

/// Calls `repeat`, during which the panics of this thread do not reach the process's panic hook. `None` if it panics itself.
pub fn quietly<T>(repeat: impl FnOnce() -> T) -> Option<T> {
    let was_quiet = begin();
    let result = panic::catch_unwind(AssertUnwindSafe(repeat));
    IS_QUIET.set(was_quiet);
    result.ok()
}

fn begin() -> bool {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_QUIET.get() {
                earlier(panic);
            }
        }));
    });
    IS_QUIET.replace(true)
}
