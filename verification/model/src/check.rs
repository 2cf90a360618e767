//! Running a check, and watching it.

use crate::erased::Erased;
use crate::protocol::{Bound, Expectation};
use crate::report::{PropertyReport, Report, Stop, Verdict};
use crate::step::panic_text;
use crate::trace::PathStep;
use crate::{LivenessError, Protocol, State, System, Trace};
use stateright::{Checker, CheckerBuilder, HasDiscoveries, Model, Path};
use std::collections::HashMap;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How often a search is looked at: short, so that a small one ends at once.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often progress is told.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The longest example of a `sometimes` property that a report holds; counterexamples have no limit.
const EXAMPLE_STEPS_MAX: usize = 200;

/// In which order states are visited. Both orders visit all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Search {
    /// Breadth first, the default: with one thread, every counterexample and example is a shortest
    /// one; with more, nearly so.
    #[default]
    Bfs,
    /// Depth first: holds few states at a time if no path is long. But stateright keeps a path with
    /// each of them, and a protocol that can go in circles (timers that only move messages about)
    /// has paths as long as its states are many: memory then grows with their square.
    Dfs,
}

/// Threads, limits and listeners of a check.
pub struct Options {
    /// Worker threads.
    pub threads: usize,
    /// The search order.
    pub search: Search,
    /// Limit on the number of generated states.
    pub states_max: Option<usize>,
    /// Time limit of a search.
    pub timeout: Option<Duration>,
    /// Limit on the resident memory of the process.
    pub rss_max_bytes: Option<u64>,
    /// States that a second, breadth-first search may generate to shorten a counterexample.
    pub shorten_states_max: usize,
    /// Flag that stops the search; set by a signal handler, for example.
    pub interrupt: Option<Arc<AtomicBool>>,
    /// Called with the progress, about five times a second and once at the end of each search.
    pub progress: Option<ProgressFn>,
    /// Called for each violated property with its first counterexample, before a search for a shorter one.
    pub violation: Option<ViolationFn>,
}

/// A listener to violated properties and their counterexamples.
pub type ViolationFn = Box<dyn FnMut(&str, &Trace) + Send>;

/// A listener to [`Progress`].
pub type ProgressFn = Box<dyn FnMut(&Progress) + Send>;

impl Default for Options {
    fn default() -> Self {
        Options {
            threads: thread::available_parallelism().map_or(1, |n| n.get()),
            search: Search::default(),
            states_max: None,
            timeout: None,
            rss_max_bytes: None,
            shorten_states_max: 3_000_000,
            interrupt: None,
            progress: None,
            violation: None,
        }
    }
}

/// The progress of a search.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Progress {
    /// Whether a counterexample is being shortened.
    pub shortening: bool,
    /// States generated, repetitions included.
    pub states: usize,
    /// Distinct states.
    pub unique: usize,
    /// States generated per second since the previous progress report.
    pub rate: f64,
    /// Steps on the longest path explored.
    pub depth: usize,
    /// Resident memory of the process.
    pub rss_bytes: Option<u64>,
    /// Time since the search began.
    pub elapsed: Duration,
}

/// Why a check gave no result.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum CheckError {
    /// A property, or another of the protocol's functions that judge states, panicked.
    #[error("a worker of the search panicked: {0}")]
    Worker(String),
    /// The bounds exclude the initial state.
    #[error("the initial state is not within the bounds, so nothing was checked")]
    NothingExplored,
    /// There are no worker threads to search with.
    #[error("a search needs at least one thread")]
    NoThreads,
    /// Liveness could not be decided.
    #[error(transparent)]
    Liveness(#[from] LivenessError),
}

/// Explores every state of `protocol` within its bounds.
///
/// A violation ends the search. If it was found depth first or with several threads, a second search, breadth first and
/// on one thread, looks for a shortest counterexample, and gives up after
/// [`shorten_states_max`](Options::shorten_states_max).
///
/// # Errors
///
/// See [`CheckError`]. A violated property is no error.
///
/// # Panics
///
/// As [`System::new`].
pub fn check<P: Protocol>(protocol: P, options: Options) -> Result<Report, CheckError> {
    // Without optimisation, the time to compile a search is most of its cost.
    #[cfg(debug_assertions)]
    return check_few(protocol, options);
    #[cfg(not(debug_assertions))]
    check_many(protocol, options)
}

/// With a search that is compiled for this protocol.
#[cfg_attr(debug_assertions, allow(dead_code))]
fn check_many<P: Protocol>(protocol: P, options: Options) -> Result<Report, CheckError> {
    let protocol = Arc::new(protocol);
    let begin = |plan: &Plan| match plan.search {
        Search::Bfs => {
            let system = System::new(Arc::clone(&protocol)).stopping_at_violation();
            Box::new(Searching::new(plan.of(system).spawn_bfs()))
        }
        Search::Dfs => plan.erased(&protocol),
    };
    judge(&*protocol, &begin, options)
}

/// Explores every state of a protocol with few of them: slower than [`check`], and compiled in a fraction of the time.
pub(crate) fn check_few<P: Protocol>(protocol: P, options: Options) -> Result<Report, CheckError> {
    let protocol = Arc::new(protocol);
    judge(&*protocol, &|plan| plan.erased(&protocol), options)
}

fn judge<P: Protocol>(
    protocol: &P,
    begin: &dyn Fn(&Plan) -> Box<dyn Running>,
    options: Options,
) -> Result<Report, CheckError> {
    let bounds = protocol.bounds().list(protocol.nodes().len());
    let threads = options.threads;
    let found = search(begin, options)?;
    Ok(found.report(protocol.name().to_owned(), bounds, threads))
}

fn search(
    begin: &dyn Fn(&Plan) -> Box<dyn Running>,
    mut options: Options,
) -> Result<Found, CheckError> {
    if options.threads == 0 {
        return Err(CheckError::NoThreads);
    }
    let first = Plan {
        search: options.search,
        threads: options.threads,
        states_max: options.states_max,
        timeout: options.timeout,
        shortening: false,
    };
    let mut found = first.watch(begin(&first), &mut options)?;
    let shortest = options.search == Search::Bfs && options.threads == 1;
    if found.stopped == Some(Stop::Violation) && !shortest && options.shorten_states_max > 0 {
        if let Some(listener) = &mut options.violation {
            found
                .counterexamples()
                .for_each(|(name, trace)| listener(name, trace));
        }
        let second = Plan {
            search: Search::Bfs,
            threads: 1,
            states_max: Some(options.shorten_states_max),
            timeout: options.timeout,
            shortening: true,
        };
        found.shorten(second.watch(begin(&second), &mut options)?);
    }
    Ok(found)
}

/// What one search found.
struct Found {
    states: usize,
    unique: usize,
    depth: usize,
    elapsed: Duration,
    peak_rss_bytes: Option<u64>,
    initial_rss_bytes: Option<u64>,
    stopped: Option<Stop>,
    properties: Vec<(&'static str, Expectation)>,
    examples: Examples,
}

/// For a property that was decided by an example or counterexample: its steps, and how it goes.
type Examples = HashMap<&'static str, (usize, Option<Trace>)>;

/// A search that goes on in other threads, whatever it searches.
trait Running {
    fn workers(&mut self) -> Vec<JoinHandle<()>>;
    /// States generated, distinct states, steps on the longest path.
    fn counts(&self) -> [usize; 3];
    fn stop(&self);
    fn properties(&self) -> Vec<(&'static str, Expectation)>;
    /// Examples and counterexamples, once the search has ended.
    fn examples(&self) -> Examples;
}

/// A model that can be searched and told about.
trait Searched: Model {
    fn listed(&self) -> Vec<(&'static str, Expectation)>;
    fn stop(&self);
    fn resume(&self);
    fn trace(&self, path: Vec<(Self::State, Option<Self::Action>)>) -> Trace;
    fn reason(&self, name: &str, state: &Self::State) -> Option<String>;
    fn culprit(&self, slot: usize, state: &Self::State) -> &'static str;
}

impl<P: Protocol> Searched for System<P> {
    fn listed(&self) -> Vec<(&'static str, Expectation)> {
        System::listed(self)
    }

    fn stop(&self) {
        System::stop(self);
    }

    fn resume(&self) {
        System::resume(self);
    }

    fn trace(&self, path: Vec<PathStep<P>>) -> Trace {
        Trace::new(self.protocol(), &path)
    }

    fn reason(&self, name: &str, state: &State<P>) -> Option<String> {
        System::reason(self, name, state)
    }

    fn culprit(&self, slot: usize, state: &Self::State) -> &'static str {
        System::culprit(self, slot, state)
    }
}

impl Searched for Erased {
    fn listed(&self) -> Vec<(&'static str, Expectation)> {
        Erased::listed(self).to_vec()
    }

    fn stop(&self) {
        Erased::stop(self);
    }

    fn resume(&self) {
        Erased::resume(self);
    }

    fn trace(&self, path: Vec<(Self::State, Option<Self::Action>)>) -> Trace {
        Erased::trace(self, path)
    }

    fn reason(&self, name: &str, state: &Self::State) -> Option<String> {
        Erased::reason(self, name, state)
    }

    fn culprit(&self, slot: usize, state: &Self::State) -> &'static str {
        Erased::culprit(self, slot, state)
    }
}

struct Searching<M, C> {
    checker: C,
    model: PhantomData<M>,
}

impl<M: Searched, C: Checker<M>> Searching<M, C> {
    fn new(checker: C) -> Self {
        Searching {
            checker,
            model: PhantomData,
        }
    }
}

impl<M, C: Checker<M>> Running for Searching<M, C>
where
    M: Searched<State: Clone + PartialEq, Action: Clone + PartialEq>,
{
    fn workers(&mut self) -> Vec<JoinHandle<()>> {
        self.checker.handles()
    }

    fn counts(&self) -> [usize; 3] {
        let checker = &self.checker;
        [
            checker.state_count(),
            checker.unique_state_count(),
            checker.max_depth(),
        ]
    }

    fn stop(&self) {
        self.checker.model().stop();
    }

    fn properties(&self) -> Vec<(&'static str, Expectation)> {
        self.checker.model().listed()
    }

    fn examples(&self) -> Examples {
        let model = self.checker.model();
        // Paths are found again by following actions, which a stopped system does not have.
        model.resume();
        let mut paths = self.checker.discoveries();
        let mut examples = Examples::new();
        for (slot, (name, expectation)) in model.listed().into_iter().enumerate() {
            let Some(path) = paths.remove(name).map(Path::into_vec) else {
                continue;
            };
            let steps = path.len() - 1;
            let violated = expectation == Expectation::Always;
            let last = path.last().filter(|_| violated);
            let name = last.map_or(name, |(state, _)| model.culprit(slot, state));
            let reason = last.and_then(|(state, _)| model.reason(name, state));
            let told = violated || path.len() <= EXAMPLE_STEPS_MAX;
            let trace = told.then(|| Trace {
                reason,
                ..model.trace(path)
            });
            examples.insert(name, (steps, trace));
        }
        examples
    }
}

/// One search.
struct Plan {
    search: Search,
    threads: usize,
    states_max: Option<usize>,
    timeout: Option<Duration>,
    shortening: bool,
}

impl Plan {
    fn of<M>(&self, model: M) -> CheckerBuilder<M>
    where
        M: Model<State: Hash + Send + Sync> + Send + Sync + 'static,
    {
        let checker = model.checker().threads(self.threads);
        checker.finish_when(HasDiscoveries::AnyFailures)
    }

    fn erased<P: Protocol>(&self, protocol: &Arc<P>) -> Box<dyn Running> {
        let system = System::new(Arc::clone(protocol)).stopping_at_violation();
        self.begin(Erased::new(system))
    }

    fn begin(&self, system: Erased) -> Box<dyn Running> {
        match self.search {
            Search::Dfs => Box::new(Searching::new(self.of(system).spawn_dfs())),
            Search::Bfs => Box::new(Searching::new(self.of(system).spawn_bfs())),
        }
    }

    /// Waits for a search to end, and ends it when a limit is reached.
    ///
    /// Limits are ours and not stateright's: its timeout has no effect on a single thread, and keeps
    /// a thread of its own until it is over.
    fn watch(
        &self,
        mut running: Box<dyn Running>,
        options: &mut Options,
    ) -> Result<Found, CheckError> {
        let began = Instant::now();
        let initial_rss_bytes = rss_bytes();
        let workers = running.workers();
        let mut peak_rss_bytes = initial_rss_bytes;
        let mut stopped = None;
        let mut told = (Duration::ZERO, 0);
        while !workers.iter().all(JoinHandle::is_finished) {
            thread::sleep(POLL_INTERVAL);
            let rss = rss_bytes();
            peak_rss_bytes = peak_rss_bytes.max(rss);
            let progress = self.progress(&*running, began, told, rss);
            stopped = stopped.or_else(|| self.limit(&progress, options));
            if stopped.is_some() {
                running.stop();
            }
            if progress.elapsed - told.0 >= PROGRESS_INTERVAL {
                told = (progress.elapsed, progress.states);
                tell(options, &progress);
            }
        }
        for worker in workers {
            worker
                .join()
                .map_err(|payload| CheckError::Worker(panic_text(&*payload)))?;
        }
        let last = self.progress(&*running, began, told, rss_bytes());
        tell(options, &last);
        if last.unique == 0 {
            return Err(CheckError::NothingExplored);
        }
        let properties = running.properties();
        let examples = running.examples();
        let violated = properties
            .iter()
            .any(|(name, kind)| *kind == Expectation::Always && examples.contains_key(name));
        Ok(Found {
            states: last.states,
            unique: last.unique,
            depth: last.depth,
            elapsed: last.elapsed,
            peak_rss_bytes,
            initial_rss_bytes,
            stopped: if violated {
                Some(Stop::Violation)
            } else {
                stopped
            },
            properties,
            examples,
        })
    }

    fn progress(
        &self,
        running: &dyn Running,
        began: Instant,
        (told_at, told_states): (Duration, usize),
        rss_bytes: Option<u64>,
    ) -> Progress {
        let elapsed = began.elapsed();
        let [states, unique, depth] = running.counts();
        let seconds = (elapsed - told_at).as_secs_f64().max(1e-6);
        Progress {
            shortening: self.shortening,
            states,
            unique,
            rate: states.saturating_sub(told_states) as f64 / seconds,
            depth,
            rss_bytes,
            elapsed,
        }
    }

    fn limit(&self, progress: &Progress, options: &Options) -> Option<Stop> {
        let reached = |value: Option<u64>, limit: Option<u64>| match (value, limit) {
            (Some(value), Some(limit)) => value >= limit,
            _ => false,
        };
        let interrupt = options.interrupt.as_ref();
        if interrupt.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            Some(Stop::Interrupted)
        } else if self.states_max.is_some_and(|max| progress.states >= max) {
            Some(Stop::States)
        } else if self.timeout.is_some_and(|max| progress.elapsed >= max) {
            Some(Stop::Time)
        } else if reached(progress.rss_bytes, options.rss_max_bytes) {
            Some(Stop::Memory)
        } else {
            None
        }
    }
}

fn tell(options: &mut Options, progress: &Progress) {
    if let Some(listener) = &mut options.progress {
        listener(progress);
    }
}

impl Found {
    fn counterexamples(&self) -> impl Iterator<Item = (&str, &Trace)> {
        let must_hold = |(_, kind): &&(_, _)| *kind == Expectation::Always;
        let properties = self.properties.iter().filter(must_hold);
        properties.filter_map(|(name, _)| Some((*name, self.examples.get(name)?.1.as_ref()?)))
    }

    /// Takes over the examples of a search that found shorter ones.
    fn shorten(&mut self, other: Found) {
        for (name, example) in other.examples {
            let kept = self.examples.entry(name).or_insert_with(|| example.clone());
            if example.0 < kept.0 {
                *kept = example;
            }
        }
    }

    fn report(mut self, protocol: String, bounds: Vec<Bound>, threads: usize) -> Report {
        let properties = std::mem::take(&mut self.properties);
        let properties = properties
            .into_iter()
            .map(|(name, expectation)| self.verdict(name, expectation))
            .collect();
        Report {
            protocol,
            bounds,
            threads,
            states: self.states,
            unique: self.unique,
            depth: self.depth,
            seconds: self.elapsed.as_secs_f64(),
            peak_rss_bytes: self.peak_rss_bytes,
            initial_rss_bytes: self.initial_rss_bytes,
            stopped: self.stopped,
            properties,
        }
    }

    fn verdict(&mut self, name: &'static str, expectation: Expectation) -> PropertyReport {
        let example = self.examples.remove(name);
        let verdict = match (expectation, &example, self.stopped) {
            (Expectation::Always, Some(_), _) => Verdict::Violated,
            (Expectation::Sometimes, Some(_), _) => Verdict::Found,
            (_, None, Some(_)) => Verdict::Undecided,
            (Expectation::Always, None, None) => Verdict::Holds,
            (Expectation::Sometimes, None, None) => Verdict::NotFound,
        };
        PropertyReport {
            name: name.to_owned(),
            expectation,
            verdict,
            length: example.as_ref().map(|(steps, _)| *steps),
            trace: example.and_then(|(_, trace)| trace),
        }
    }
}

/// Resident memory of this process, where the system tells.
pub(crate) fn rss_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|l| l.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}
