//! The explorer's search for examples and counterexamples of state properties.

use super::{AnySystem, Lasso, Searching};
use crate::search::check::Watched;
use crate::text::panic_text;
use crate::watchdog::memory::used_bytes;
use crate::{CheckError, Counterexample, Stop, default_memory_limit};
use serde::Serialize;
use stateright::{Checker, Model};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// How often the workers and the memory are checked.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(50);

/// The progress and the findings of a search.
#[derive(Clone, Default, Serialize)]
pub(crate) struct Searched {
    /// Whether the search has ended.
    pub(crate) done: bool,
    /// Whether it has ended before it had seen all states.
    pub(crate) stopped: bool,
    /// The limit, error or finding that has ended it, if any.
    pub(crate) reason: Option<String>,
    pub(crate) states: usize,
    /// For each property, the steps of its example or counterexample.
    pub(crate) found: Vec<Option<Vec<String>>>,
    /// For each liveness property that a bound leaves undecided, the steps that show why.
    pub(crate) stalls: Vec<Option<Vec<String>>>,
    /// For each property, the verdict in words, and whether it is the expected one. The text is empty for a property of
    /// states unless the bounds leave it undecided.
    pub(crate) verdicts: Vec<(String, bool)>,
    /// The steps in `found` and `stalls` that end in a cycle.
    #[serde(skip)]
    pub(crate) lassos: Vec<Lasso>,
}

/// A search in the background.
struct Search<C: Checker<AnySystem>> {
    checker: Arc<C>,
    /// Locked while the system is stopped at the memory limit, because paths cannot be followed then.
    status: Arc<Mutex<Status>>,
}

/// The state of the workers. stateright's `is_done` cannot replace this, because it is also true after a worker has panicked.
#[derive(Default)]
struct Status {
    have_ended: bool,
    /// The limit or the panic that has ended the workers before they had seen all states.
    failure: Option<String>,
}

/// Starts a search. It needs a system of its own, because a stopped system has no successors any more.
pub(super) fn begin(system: AnySystem) -> Box<dyn Searching> {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let system = system.counting();
    let mut checker = system.checker().threads(threads).spawn_bfs();
    let workers = checker.handles();
    let search = Search {
        checker: Arc::new(checker),
        status: Arc::default(),
    };
    let (checker, status) = (Arc::clone(&search.checker), Arc::clone(&search.status));
    // The server may be busy with a request, so the memory limit needs a thread of its own.
    thread::spawn(move || supervise(workers, checker.model(), &status));
    Box::new(search)
}

impl<C: Checker<AnySystem>> Searching for Search<C> {
    fn progress(&mut self) -> Searched {
        let status = self.status.lock().unwrap_or_else(PoisonError::into_inner);
        Searched {
            done: status.have_ended,
            stopped: status.failure.is_some(),
            reason: status.failure.clone(),
            ..findings(&*self.checker)
        }
    }
}

impl<C: Checker<AnySystem>> Drop for Search<C> {
    fn drop(&mut self) {
        self.checker.model().stop();
    }
}

/// Waits for the workers, stops them at the memory limit, and records why they have ended.
fn supervise(workers: Vec<JoinHandle<()>>, system: &AnySystem, status: &Mutex<Status>) {
    let limit = default_memory_limit();
    let mut failure = None;
    while !workers.iter().all(JoinHandle::is_finished) {
        if used_bytes() >= limit {
            failure = Some(Stop::Memory.text().to_owned());
            break;
        }
        thread::sleep(SUPERVISION_INTERVAL);
    }
    let mut status = status.lock().unwrap_or_else(PoisonError::into_inner);
    system.stop();
    for panic in workers.into_iter().filter_map(|worker| worker.join().err()) {
        failure = Some(CheckError::Worker(panic_text(&*panic)).to_string());
    }
    system.resume();
    *status = Status {
        have_ended: true,
        failure,
    };
}

fn findings(search: &impl Checker<AnySystem>) -> Searched {
    let system = search.model();
    let mut paths = search.discoveries();
    let listed = system.listed();
    let found = listed.iter().enumerate().map(|(slot, (name, _))| {
        let (_, example) = system.example(slot, paths.remove(name)?.into_vec(), true);
        Some(Counterexample::new("", "", &example.trace?).steps)
    });
    let outcome = system.outcome();
    let verdicts = listed.iter().map(|(name, _)| match outcome.vacuity(name) {
        Some(reason) => (format!("undecided: {reason}"), false),
        None => (String::new(), true),
    });
    Searched {
        verdicts: verdicts.collect(),
        found: found.collect(),
        states: search.unique_state_count(),
        ..Searched::default()
    }
}
