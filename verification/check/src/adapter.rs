//! Checks a sans-IO core of another crate, unchanged.
//!
//! The engines clone, compare and hash a [`Machine`], and few existing cores allow that. Implement [`Core`] for a struct that
//! owns the core, and [`Adapter`] is its machine. `docs/checker/existing-crates.md` has an example.
//!
//! An adapter does not contain the core. It has the disk from which the node started and the inputs since, and a core is
//! rebuilt by replaying them. The latest cores are cached, so a simulation replays nothing, and a search replays where it
//! branches. A replay that gives another result shows that the core is not deterministic.

mod by_debug;
mod io;
mod log;
mod progress;
mod replay;

pub use by_debug::ByDebug;
pub use io::Io;
pub use log::{AsLog, Log, LogProperties};

use quorate_machine::{Effects, Event, Machine, NodeId, Value};
use quorate_model::{Protocol, State};
use replay::Step;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// One node of an existing crate, with the glue that passes events to it and collects its effects.
///
/// The type need not be `Clone`, `Eq`, `Hash`, `Debug` or `Send`. It must be deterministic: equal configurations, disks and
/// inputs must give equal effects and views.
pub trait Core: Sized + 'static {
    /// The node's configuration, such as its id and its peers.
    type Config: Send + Sync + 'static;
    /// A request from a local client.
    type Command: Value;
    /// A message between peers. Messages are equal if their debug output is, so that must show every field. If the crate's
    /// type lacks one of these traits, use its encoded form.
    type Message: Clone + Debug + Send + Sync + 'static;
    /// The node's timers; one is armed per value.
    type Timer: Value + Copy;
    /// Everything that survives a crash; `()` if nothing does. [`ByDebug`] wraps a type that lacks `Eq` or `Hash`.
    type Disk: Value + Default;
    /// An output to the application.
    type Output: Value;
    /// The part of the core that properties can read and counterexamples show.
    type View: Value;

    /// Builds the core, at the first start and after every crash. `disk` is the default at first.
    fn start(config: &Self::Config, disk: &Self::Disk, io: &mut Io<Self>) -> Self;

    /// Passes one input to the core, and all its effects to `io`. A panic is reported as a violation.
    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>);

    /// Returns the view, which is taken after every step.
    fn view(&self) -> Self::View;

    /// Returns a hash of everything in the core that can affect later steps, if the glue can read all of that.
    ///
    /// A search then merges nodes that have reached the same state by different inputs. If the hash omits something, the
    /// search can miss violations. By default, nodes are equal only if their inputs were.
    fn fingerprint(&self) -> Option<u64> {
        None
    }
}

/// A command, a message or a timeout for the core `C`.
pub type Input<C> = Event<Adapter<C>>;

/// The [`Machine`] of a [`Core`]. It is meant for checks, because its memory grows with every step.
pub struct Adapter<C: Core>(Arc<Step<C>>);

impl<C: Core> Adapter<C> {
    /// The core's view after its latest step. It can include changes that are not durable yet.
    pub fn view(&self) -> &C::View {
        &self.0.view
    }

    /// The number of timers that have fired at the running nodes since they started. A search of a core with a periodic
    /// timer ends only with a bound on this number: `.at_most("timeouts", 2, Adapter::timeouts)`.
    pub fn timeouts<P: Protocol<Machine = Self>>(state: &State<P>) -> u64 {
        state.machines().map(|node| node.0.timeouts).sum()
    }

    fn identity(&self) -> (u64, u64, &C::View) {
        (self.0.hash, self.0.timeouts, &self.0.view)
    }

    fn after(step: Arc<Step<C>>, fx: &mut Effects<Self>) -> Self {
        let mut effects = step.effects.clone();
        fx.enclose_transparently(&mut effects, |r| r, |m| m, |t| t, |o| o);
        Adapter(step)
    }
}

/// Whether `type_name` is that of [`Adapter::timeouts`]. Most searches of an adapter have that bound, and it reads no
/// history. If a compiler names the function differently, these searches only have more states.
fn is_timeouts(type_name: &str) -> bool {
    let method = type_name.strip_prefix(concat!(module_path!(), "::Adapter<"));
    method.is_some_and(|method| method.contains(">::timeouts<"))
}

impl<C: Core> Machine for Adapter<C> {
    type Config = C::Config;
    type Command = C::Command;
    type Message = ByDebug<C::Message>;
    type Timer = C::Timer;
    type Record = C::Disk;
    type Durable = C::Disk;
    type Output = C::Output;

    // A step of a clone takes the cached core, which the original must then rebuild from all its inputs.
    const ALLOWS_TRIALS: bool = false;

    fn apply(disk: &mut C::Disk, record: &C::Disk) {
        disk.clone_from(record);
    }

    fn start(config: &C::Config, disk: &C::Disk, fx: &mut Effects<Self>) -> Self {
        Self::after(Step::first(config, disk), fx)
    }

    fn step(&mut self, config: &C::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        *self = Self::after(self.0.next(config, event), fx);
    }

    /// The claims of another crate's messages are unknown. A message that leaves too early is found by the harm that it does.
    fn backed(_: NodeId, _: &Self::Message, _: &C::Disk) -> bool {
        true
    }
}

// Deriving these traits would require them of the core.

impl<C: Core> Clone for Adapter<C> {
    fn clone(&self) -> Self {
        Adapter(Arc::clone(&self.0))
    }
}

impl<C: Core> PartialEq for Adapter<C> {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl<C: Core> Eq for Adapter<C> {}

impl<C: Core> Hash for Adapter<C> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.identity().hash(hasher);
    }
}

impl<C: Core> Debug for Adapter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}
