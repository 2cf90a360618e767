//! The reasons for which a driver takes no turns, and the pause that its owner can request.

use quorate_handoff::Signals;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Why a driver does not step its machine.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standstill {
    /// The driver has stopped for this reason, although nobody asked it to.
    Failed(String),
    /// The driver has been [paused](Condition::pause_while) for this time.
    Paused(Duration),
    /// The present turn has lasted for at least this time.
    LongTurn(Duration),
}

/// The state of a driver that can be read without its help, and after its end.
#[doc(hidden)]
#[derive(Default)]
pub struct Condition {
    failure: OnceLock<String>,
    pause: OnceLock<watch::Receiver<bool>>,
    paused_since: Mutex<Option<Instant>>,
    long_turn: Mutex<Option<Duration>>,
}

impl Condition {
    /// `None` if the driver works, or was shut down.
    pub fn standstill(&self) -> Option<Standstill> {
        let failed = self.failure.get().cloned().map(Standstill::Failed);
        let paused = lock(&self.paused_since).map(|since| Standstill::Paused(since.elapsed()));
        let long_turn = lock(&self.long_turn).map(Standstill::LongTurn);
        failed.or(paused).or(long_turn)
    }

    /// Lets the driver begin no turn while `is_requested` is true and has a sender. No timer fires either, so to the
    /// machine this is a pause of its process. A shutdown ends the pause. Only the first call has an effect.
    pub fn pause_while(&self, is_requested: watch::Receiver<bool>) {
        self.pause.get_or_init(|| is_requested);
    }

    /// Records why the driver stops, unless an earlier reason is known.
    pub(crate) fn fail(&self, why: impl Into<String>) {
        self.failure.get_or_init(|| why.into());
    }

    pub(crate) fn set_long_turn(&self, duration: Option<Duration>) {
        *lock(&self.long_turn) = duration;
    }

    #[inline]
    pub(crate) fn requested_pause(&self) -> Option<watch::Receiver<bool>> {
        self.pause.get().filter(|it| *it.borrow()).cloned()
    }

    /// Waits for the end of a requested pause, and returns its duration. A turn must follow, because this consumes signals.
    pub(crate) async fn pause(
        &self,
        mut is_requested: watch::Receiver<bool>,
        signals: &Signals,
    ) -> Duration {
        let began = Instant::now();
        *lock(&self.paused_since) = Some(began);
        while !signals.is_stopping() {
            tokio::select! {
                () = signals.told() => {}
                _ = is_requested.wait_for(|is_requested| !is_requested) => break,
            }
        }
        *lock(&self.paused_since) = None;
        began.elapsed()
    }
}

/// The driver's own reference, which records a panic of its task.
pub(crate) struct PanicGuard(pub(crate) Arc<Condition>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0
                .fail("its machine or the callback for its outputs has panicked");
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
