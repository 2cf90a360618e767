//! Ends `simulate` if a run does not return, and names its seed and the node whose step it is in.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate_check::run_time_max;
use quorate_model::{Abandoned, Activities, Watchdog};
use quorate_simulator::Runner;

use super::Simulated;
use crate::Outcome;

/// The runs of one simulation that are in progress.
pub(super) struct Watch<'a> {
    activities: Arc<Activities>,
    /// `None` for a user's own kind of task.
    watched: Option<Box<Runner>>,
    unwatched: &'a Runner,
    /// How long faults are injected in each run, in virtual seconds.
    seconds: u64,
    interrupt: Arc<AtomicBool>,
}

impl<'a> Watch<'a> {
    pub(super) fn new(
        simulated: &Simulated<'a>,
        seconds: u64,
        interrupt: &Arc<AtomicBool>,
    ) -> Self {
        let activities = Arc::default();
        Watch {
            watched: simulated.task.watched_runner(&activities),
            unwatched: simulated.run,
            activities,
            seconds,
            interrupt: Arc::clone(interrupt),
        }
    }

    pub(super) fn runner(&self) -> &Runner {
        self.watched.as_deref().unwrap_or(self.unwatched)
    }

    /// Prints `text` and ends the process if a run takes too long, or unless the result is dropped soon after the
    /// time limit `wall` or an interrupt.
    pub(super) fn exit_if_stuck(&self, wall: Option<Duration>, text: String) -> mpsc::Sender<()> {
        let watchdog = Watchdog {
            // A run that began before the limit is completed, which takes longer the more virtual time it has.
            timeout: wall.map(|wall| wall + Duration::from_secs(self.seconds)),
            rss_max_bytes: None,
            interrupt: Some(Arc::clone(&self.interrupt)),
            // A user who has set a time limit may have slow runs, so only that limit applies.
            activity_max: wall.map_or(run_time_max(self.seconds), |_| Duration::MAX),
            activities: Arc::clone(&self.activities),
        };
        let (running, ended) = mpsc::channel::<()>();
        let interrupt = Arc::clone(&self.interrupt);
        std::thread::spawn(move || {
            let Err(abandoned) = watchdog.run(Box::new(move || ended.recv())) else {
                return;
            };
            eprintln!("{text}");
            if let Abandoned::Stuck(_, Some(reason)) = abandoned {
                eprintln!("  {reason}");
            }
            std::process::exit(match interrupt.load(Ordering::Relaxed) {
                true => Outcome::Interrupted,
                false => Outcome::Refuted,
            } as i32);
        });
        running
    }
}

/// The message for a run that does not return.
pub(super) fn stuck(simulated: &Simulated<'_>) -> String {
    format!("undecided: a run of {} has not ended", simulated.name)
}
