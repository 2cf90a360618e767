//! A check on a thread of its own, whose progress the page polls.

use super::{Searched, Searching};
use crate::text::panic_text;
use crate::{CheckError, Options};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

type Checked = Result<Searched, CheckError>;

/// A check that has its findings only at its end.
pub(crate) struct Background {
    check: Option<JoinHandle<Checked>>,
    interrupt: Arc<AtomicBool>,
    states: Arc<AtomicUsize>,
}

impl Background {
    /// Starts `check`. Its argument returns the options of a search that reports its progress and can be stopped.
    pub(crate) fn begin(
        check: impl FnOnce(&dyn Fn() -> Options) -> Checked + Send + 'static,
    ) -> Box<dyn Searching> {
        let (interrupt, states) = (Arc::default(), Arc::<AtomicUsize>::default());
        let (flag, seen) = (Arc::clone(&interrupt), Arc::clone(&states));
        let options = move || {
            let seen = Arc::clone(&seen);
            Options {
                interrupt: Some(Arc::clone(&flag)),
                progress: Some(Box::new(move |progress| {
                    seen.store(progress.unique, Ordering::Relaxed)
                })),
                ..Options::default()
            }
        };
        Box::new(Background {
            check: Some(thread::spawn(move || check(&options))),
            interrupt,
            states,
        })
    }
}

impl Searching for Background {
    fn progress(&mut self) -> Searched {
        let failed = |error: CheckError| Searched {
            done: true,
            stopped: true,
            reason: Some(error.to_string()),
            ..Searched::default()
        };
        let finished = self.check.take_if(|check| check.is_finished());
        match finished.map(JoinHandle::join) {
            Some(Ok(Ok(searched))) => searched,
            Some(Ok(Err(error))) => failed(error),
            Some(Err(panic)) => failed(CheckError::Worker(panic_text(&*panic))),
            None => Searched {
                states: self.states.load(Ordering::Relaxed),
                ..Searched::default()
            },
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.interrupt.store(true, Ordering::Relaxed);
    }
}
