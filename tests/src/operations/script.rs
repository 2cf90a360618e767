//! The dice of a run, and its transcript on standard error.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use std::fmt;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The promises that hold for every deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// While the status is green, nothing is amiss: every node returns all data, also when any one node is stopped.
    GreenIsTrue,
    /// A command that exits with 0 has done all that it says, and one that fails can be run again.
    CommandsAreTrue,
    /// An answer that lacks something says so.
    AnswersAreTrue,
    /// After the circumstances end, the status becomes green by itself, or names what the operator must do.
    Recovers,
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Check::GreenIsTrue => "a green status is true",
            Check::CommandsAreTrue => "a command does what it says",
            Check::AnswersAreTrue => "an answer that lacks something says so",
            Check::Recovers => "the cluster recovers, or says what to do",
        })
    }
}

/// A late fault begins within this time, which most procedures outlast.
const LATE_MS_MAX: u64 = 1_500;

/// The source of all choices of a run.
pub struct Script {
    seed: u64,
    dice: StdRng,
    begun: Instant,
    has_late_faults: bool,
    /// The thread that waits to begin a fault. It ends when the sender is dropped.
    late_fault: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl Script {
    /// A script whose faults begin before their procedures.
    pub fn new(seed: u64) -> Self {
        Script {
            seed,
            dice: StdRng::seed_from_u64(seed),
            begun: Instant::now(),
            has_late_faults: false,
            late_fault: None,
        }
    }

    /// A script in which half of the faults begin during their procedures.
    pub fn with_late_faults(seed: u64) -> Self {
        Script {
            has_late_faults: true,
            ..Script::new(seed)
        }
    }

    /// Calls `fault` now and returns true, or calls it at a drawn moment unless [`Script::cancel_fault`] comes first.
    pub fn begin_fault(&mut self, fault: impl FnOnce() + Send + 'static) -> bool {
        if !(self.has_late_faults && self.dice.random()) {
            fault();
            return true;
        }
        let delay = Duration::from_millis(self.dice.random_range(0..LATE_MS_MAX));
        self.note(&format!("the fault begins in {delay:?}"));
        let (cancel, cancelled) = mpsc::sync_channel(0);
        let thread = thread::spawn(move || {
            if cancelled.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) {
                fault();
            }
        });
        self.late_fault = Some((cancel, thread));
        false
    }

    /// Keeps a fault that has not begun from beginning.
    ///
    /// # Panics
    ///
    /// If the fault has panicked.
    pub fn cancel_fault(&mut self) {
        if let Some((cancel, thread)) = self.late_fault.take() {
            drop(cancel);
            thread.join().expect("a fault can be injected");
        }
    }

    /// Draws an item.
    ///
    /// # Panics
    ///
    /// If there is none.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *items.choose(&mut self.dice).expect("an item to choose")
    }

    /// Sleeps for a random time of less than `most_ms`, to choose the moment of an interruption.
    pub fn sleep_up_to(&mut self, most_ms: u64) {
        let time = Duration::from_millis(self.dice.random_range(0..most_ms));
        self.step(&format!("sleep {:.3}", time.as_secs_f64()));
        std::thread::sleep(time);
    }

    /// Prints a step as a shell command.
    pub fn step(&self, command: &str) {
        eprintln!("{command}  # {:.1} s", self.begun.elapsed().as_secs_f64());
    }

    /// Prints a comment.
    pub fn note(&self, text: &str) {
        eprintln!("# {:.1} s: {text}", self.begun.elapsed().as_secs_f64());
    }

    /// Fails the test.
    ///
    /// # Panics
    ///
    /// Always.
    pub fn violation(&self, check: Check, finding: &str) -> ! {
        panic!("seed {} violates \"{check}\": {finding}", self.seed)
    }
}
