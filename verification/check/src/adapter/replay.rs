//! The steps of a node since it started, and the cores that they lead to.

use super::{Adapter, Core, Input, Io};
use quorate_machine::{Effects, Event};
use quorate_simulator::quietly;
use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock, Weak};

/// The number of cores that a thread keeps. A simulation of more nodes than this is slower, because it replays.
const CACHED_MAX: usize = 256;

/// A [`Running`] core with the step that it has taken last.
type CachedCore = (Weak<dyn Any>, Box<dyn Any>);

thread_local! {
    /// The latest cores, oldest first. Each thread has its own, so that a core need not be `Send`.
    static CACHE: RefCell<VecDeque<CachedCore>> = RefCell::default();
}

/// A step of a node, which never changes and is shared by all its successors.
pub(super) struct Step<C: Core> {
    earlier: Option<Arc<Step<C>>>,
    cause: Cause<C>,
    pub(super) effects: Effects<Adapter<C>>,
    pub(super) view: C::View,
    /// Identifies the state of the core after the step.
    pub(super) hash: u64,
    /// The number of timeouts up to this step.
    pub(super) timeouts: u64,
    /// The error of a replay up to this step. A search follows the path to a failure again, so the failure must recur.
    divergence: OnceLock<String>,
}

enum Cause<C: Core> {
    Start(C::Disk),
    Input(Input<C>),
}

struct Running<C: Core> {
    /// `None` only during the drop.
    core: Option<C>,
    io: Io<C>,
}

/// A crash runs no destructor, so a panic in one is no failure. Cores are dropped at any moment: in a step of another node,
/// during a panic, and when a thread ends and its other thread-local values are gone. The last two would abort the process.
impl<C: Core> Drop for Running<C> {
    fn drop(&mut self) {
        let core = self.core.take();
        if std::thread::panicking() {
            // `quietly` sets the panic hook, which a panicking thread must not do.
            let _ = catch_unwind(AssertUnwindSafe(|| drop(core)));
        } else {
            quietly(|| drop(core));
        }
    }
}

impl<C: Core> Running<C> {
    fn start(config: &C::Config, disk: &C::Disk) -> Self {
        let mut io = Io::new(disk);
        let core = Some(C::start(config, disk, &mut io));
        Running { core, io }
    }

    fn core(&self) -> &C {
        self.core.as_ref().expect("a running node has a core")
    }

    fn step(&mut self, input: &Input<C>) {
        let core = self.core.as_mut().expect("a running node has a core");
        core.step(input.clone(), &mut self.io);
    }

    /// Takes the effects of the latest step, and the view after it.
    fn result(&mut self) -> (Effects<Adapter<C>>, C::View) {
        (std::mem::take(&mut self.io.effects), self.core().view())
    }
}

impl<C: Core> Step<C> {
    /// Starts a core.
    pub(super) fn first(config: &C::Config, disk: &C::Disk) -> Arc<Self> {
        let running = Running::start(config, disk);
        Self::record(None, Cause::Start(disk.clone()), running)
    }

    /// Passes `input` to the core as it was after this step.
    ///
    /// # Panics
    ///
    /// If the core panics, or is not deterministic. The engines report a panic with the steps that lead to it.
    pub(super) fn next(self: &Arc<Self>, config: &C::Config, input: Input<C>) -> Arc<Self> {
        if let Some(error) = self.divergence.get() {
            panic!("{error}");
        }
        let cached = take_cached(Arc::as_ptr(self).cast()).and_then(|any| any.downcast().ok());
        let mut running = match cached.map_or_else(|| self.replay(config), |core| Ok(*core)) {
            Ok(running) => running,
            Err(error) => panic!("{}", self.divergence.get_or_init(|| error)),
        };
        running.step(&input);
        Self::record(Some(Arc::clone(self)), Cause::Input(input), running)
    }

    fn record(earlier: Option<Arc<Self>>, cause: Cause<C>, mut running: Running<C>) -> Arc<Self> {
        let (effects, view) = running.result();
        let (history, timeouts) = earlier.as_ref().map_or((0, 0), |s| (s.hash, s.timeouts));
        let mut hasher = DefaultHasher::new();
        match (running.core().fingerprint(), &cause) {
            (Some(core), _) => (core, &running.io.disk, &running.io.reported).hash(&mut hasher),
            (None, Cause::Start(disk)) => disk.hash(&mut hasher),
            (None, Cause::Input(input)) => (history, input).hash(&mut hasher),
        }
        let is_timeout = matches!(cause, Cause::Input(Event::Timeout(_)));
        let step = Arc::new(Step {
            earlier,
            cause,
            effects,
            view,
            hash: hasher.finish(),
            timeouts: timeouts + u64::from(is_timeout),
            divergence: OnceLock::new(),
        });
        cache((Arc::<Self>::downgrade(&step), Box::new(running)));
        step
    }

    /// Builds a new core and takes all steps up to this one again. The error describes the first that has another result.
    fn replay(&self, config: &C::Config) -> Result<Running<C>, String> {
        let (mut first, mut later) = (self, Vec::new());
        while let (Some(earlier), Cause::Input(input)) = (&first.earlier, &first.cause) {
            later.push((first, input));
            first = earlier;
        }
        let Cause::Start(disk) = &first.cause else {
            unreachable!("the first step of a node is its start");
        };
        let mut running = Running::start(config, disk);
        first.compare(&mut running, &|| "its start".to_owned())?;
        for (number, (step, input)) in (1_u64..).zip(later.into_iter().rev()) {
            running.step(input);
            let name = || format!("step {number} since its start, {input:?}");
            step.compare(&mut running, &name)?;
        }
        Ok(running)
    }

    fn compare(&self, again: &mut Running<C>, name: &dyn Fn() -> String) -> Result<(), String> {
        let (effects, view) = again.result();
        if effects != self.effects {
            Err(not_deterministic(&name(), &self.effects, &effects))
        } else if view != self.view {
            Err(not_deterministic(&name(), &self.view, &view))
        } else {
            Ok(())
        }
    }
}

/// The default would recurse once for each step, and overflow the stack after a long run.
impl<C: Core> Drop for Step<C> {
    fn drop(&mut self) {
        let mut earlier = self.earlier.take();
        while let Some(mut step) = earlier.and_then(Arc::into_inner) {
            earlier = step.earlier.take();
        }
    }
}

fn not_deterministic(step: &str, first: &dyn Debug, again: &dyn Debug) -> String {
    format!(
        "the core is not deterministic: a replay of its inputs first differs in {step}\n\
         at first:      {first:?}\n\
         in the replay: {again:?}\n\
         The usual causes are a random timeout, a clock, and iteration over a HashMap or a HashSet."
    )
}

/// Removes the core that has taken the step at this address. The `Weak` keeps the address from being reused.
fn take_cached(step: *const ()) -> Option<Box<dyn Any>> {
    CACHE.with_borrow_mut(|cache| {
        let is_wanted = |(other, _): &CachedCore| std::ptr::addr_eq(other.as_ptr(), step);
        let (_, core) = cache.remove(cache.iter().rposition(is_wanted)?)?;
        Some(core)
    })
}

fn cache(core: CachedCore) {
    CACHE.with_borrow_mut(|cache| {
        cache.retain(|(step, _)| step.strong_count() > 0);
        if cache.len() == CACHED_MAX {
            cache.pop_front();
        }
        cache.push_back(core);
    });
}
