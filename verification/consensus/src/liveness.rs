//! Liveness of a replicated log: a leader is eventually elected, and submitted commands are applied.
//!
//! # Guarantees
//!
//! - **A leader is elected**, and **a leader stays**: eventually one node leads for ever and a majority follows it.
//! - **A submitted command is applied**: after a client has submitted a command to some leader, there comes a moment
//!   when a majority is running, and every running node has applied the command once.
//! - **A crashed leader is replaced**: in a configuration without [restarts](Limits::restarts), the other nodes elect a
//!   leader and apply the submitted commands.
//!
//! # Assumptions
//!
//! - **A majority stays up**: crashes are bounded. Crashed nodes restart, unless the configuration keeps them down.
//! - **The network loses a bounded number of messages**, and all others arrive, in any order: weak fairness of the
//!   deliveries of each kind on each link.
//! - **Disks work**: weak fairness of the syncs of each node.
//! - **Timers fire when they are due** ([`TimerClass`]), except for a bounded number of times. This is partial synchrony
//!   (Dwork, Lynch and Stockmeyer, 1988): timing is arbitrary until some unknown moment, and then messages are faster
//!   than timers. It includes one purpose of randomised timeouts, that two candidates do not start at once.
//! - **Every node's election timer fires first now and then**: strong fairness, the other purpose of randomised
//!   timeouts. With weak fairness, a node that cannot win could always be first.
//! - **Clients retry**: when nothing is in flight and the leader does not have a client's command, the client submits
//!   it again. This needs strong fairness, because leaders change.
//!
//! A configuration can drop an assumption ([`Missing`]), and the properties must then be refuted by a lasso.

mod limits;
mod model;

pub use limits::Limits;
pub use model::{Asked, Model};

use crate::{Digits, Inspect};
use quorate_machine::{Machine, NodeId, Value};
use quorate_model::liveness::Moment;
use quorate_model::{Bounds, Envelope, Fairness, Liveness, Pattern, Request, State};
use quorate_replicated::{Config, Members, SessionId};

/// Some node leads at some time.
pub const ELECTED: &str = "a leader is elected";
/// Eventually one node leads for ever.
pub const STAYS: &str = "a leader stays, and a majority follows it";
/// A submitted command is eventually applied on all running nodes.
pub const APPLIED: &str = "a submitted command is applied";
/// The running nodes make progress after their leader has crashed for ever.
pub const REPLACED: &str = "a crashed leader is replaced";

/// The machine that `P` checks.
pub type MachineOf<P> = <<P as Progress>::Protocol as Inspect<Digits>>::Machine;

/// A check that an assumption is necessary: the assumption's name, the property that must fail without it, and the
/// actions with the fairness that they get instead.
pub type Superfluous = (&'static str, &'static str, Pattern, Fairness);

/// The liveness assumption that a configuration drops, so that its properties must fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// No assumption is dropped. Each element is a further check of the same graph with weaker fairness.
    Nothing(Vec<Superfluous>),
    /// Timers fire at any moment, any number of times.
    Timing,
    /// Messages of this kind are lost without limit.
    Losses(&'static str),
    /// Crashes are unbounded.
    Crashes,
    /// Crashed nodes need not restart, and there is no majority without them.
    Recovery,
}

/// When a timer is due under the timing assumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerClass {
    /// Always: the timer has zero ticks. The system is not [at rest](Model::is_at_rest) while it is armed.
    Immediate,
    /// When the system is at rest, as for heartbeats and retransmissions.
    Periodic,
    /// When the system is at rest and no running node leads.
    Election,
    /// When [`Progress::is_due`] says so.
    Custom,
}

/// A protocol's part of one configuration of the liveness [`Model`].
///
/// Methods without a description of their own have the meaning of their namesakes in [`Safety`](crate::Safety).
pub trait Progress: Clone + Send + Sync + 'static {
    /// The protocol.
    type Protocol: Inspect<Digits>;

    /// The protocol's own history variables, which properties find in [`Asked::observed`].
    type Observed: Value + Default;

    /// The timers that start an election, by the names in their debug output. They are strongly fair.
    const ELECTION_TIMERS: &'static [&'static str] = &["Election"];

    /// The shared limits.
    fn limits(&self) -> Limits;

    /// The class of a timer, which decides when it is due.
    fn timer(timer: <MachineOf<Self> as Machine>::Timer) -> TimerClass;

    /// Whether `leader` has the command of `session`, so that its client need not submit it again.
    fn holds(leader: &MachineOf<Self>, session: SessionId) -> bool;

    /// Adjusts the configuration of a node. It comes with the members and the clients' sessions, and without pre-vote and
    /// check-quorum.
    fn configure(&self, _config: &mut Config<Digits>) {}

    /// Whether a timer of the class [`TimerClass::Custom`] is due.
    fn is_due(_moment: &Moment<'_, Model<Self>>) -> bool {
        false
    }

    /// The members as `leader` knows them, if they can change. By default all nodes vote.
    fn members(_leader: &MachineOf<Self>) -> Option<&Members> {
        None
    }

    /// Adds the protocol's own properties and fairness assumptions. A protocol whose terms grow without bound also calls
    /// [`Liveness::modulo`] here, so that an election that fails for ever is a cycle.
    fn liveness(&self, liveness: Liveness<Model<Self>>) -> Liveness<Model<Self>> {
        liveness
    }

    /// All bounds. A protocol with bounds of its own adds them to [`Limits::bounds`].
    fn bounds(&self) -> Bounds {
        self.limits().bounds()
    }

    /// Changes a bound, and returns whether that is possible. Pass unknown names on to [`Limits::set`].
    fn set_bound(&mut self, _name: &str, _limit: u64) -> bool {
        false
    }

    /// The name of one of the protocol's own bounds that a running node exceeds.
    fn node_exceeds(&self, _machine: &MachineOf<Self>) -> Option<&'static str> {
        None
    }

    /// The name of one of the protocol's own bounds that the state as a whole exceeds.
    fn exceeded(&self, _state: &State<Model<Self>>) -> Option<&'static str> {
        None
    }

    /// Whether an armed timer may fire at all.
    fn fires(
        &self,
        _state: &State<Model<Self>>,
        _node: NodeId,
        _timer: <MachineOf<Self> as Machine>::Timer,
    ) -> bool {
        true
    }

    /// Whether `message` can never again have an effect on a node with this disk.
    fn is_dead(
        &self,
        _message: &<MachineOf<Self> as Machine>::Message,
        _receiver: &<MachineOf<Self> as Machine>::Durable,
    ) -> bool {
        false
    }

    /// Whether a message leaves the network although its delivery changes nothing.
    fn is_consumed(
        &self,
        _state: &State<Model<Self>>,
        _envelope: &Envelope<MachineOf<Self>>,
    ) -> bool {
        false
    }

    /// The kinds of step that the bounds exclude on purpose.
    fn omitted(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// The initial disk of `node`; empty by default.
    fn disk(&self, _node: NodeId) -> <MachineOf<Self> as Machine>::Durable {
        Default::default()
    }

    /// Checks a step of `node`, and returns the history variables if they change.
    ///
    /// # Errors
    ///
    /// The rule that the step breaks.
    fn stepped(
        &self,
        _observed: &Self::Observed,
        _node: NodeId,
        _before: &MachineOf<Self>,
        _after: &MachineOf<Self>,
    ) -> Result<Option<Self::Observed>, &'static str> {
        Ok(None)
    }

    /// The reasons that [`Self::stepped`] can return. Reports list each as a property of its own.
    fn step_properties(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Adds what the [operator](crate::OPERATOR) may request now.
    fn requests(
        &self,
        _model: &Model<Self>,
        _state: &State<Model<Self>>,
        _out: &mut Vec<Request<MachineOf<Self>>>,
    ) {
    }

    /// Records a request of any client in the history variables.
    fn requested(&self, _observed: &mut Self::Observed, _request: &Request<MachineOf<Self>>) {}

    /// A node in one line, for counterexamples and the explorer.
    fn display_machine(&self, machine: &MachineOf<Self>) -> String {
        format!("{machine:?}")
    }

    /// The columns of a node in the explorer; by default those of its line.
    #[doc(hidden)]
    fn columns(&self, _machine: &MachineOf<Self>) -> Vec<quorate_model::Field> {
        Vec::new()
    }

    /// Examples of the notation in debug output, each with its meaning, for the explorer's legend.
    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[]
    }
}
