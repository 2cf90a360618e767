//! Lets the sealers sleep while there are no open traces.

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(crate) struct Idle {
    lock: Mutex<()>,
    changed: Condvar,
}

impl Idle {
    /// Blocks while `is_idle` holds. A thread that changes its result must call [`Idle::wake`] afterwards.
    pub(crate) fn sleep_while(&self, is_idle: impl Fn() -> bool) {
        self.changed
            .wait_while(&mut self.lock.lock(), |()| is_idle());
    }

    pub(crate) fn wake(&self) {
        // A thread that has seen the earlier state is asleep once the lock is free.
        drop(self.lock.lock());
        self.changed.notify_all();
    }
}
