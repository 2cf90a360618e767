//! The interface that a protocol implements to be simulated.

use crate::fault::{Fault, Kind, OmittedFault};
use crate::node::Node;
use crate::{Counts, Random, Time, TimerOrder, Trials};
use quorate_machine::{Effects, Host, Machine, NodeId};
use quorate_model::RunModel;
use std::num::NonZeroU64;
use std::ops::Range;

/// A protocol in one run: its machine, its nodes, what its clients do, and what must hold.
///
/// One value lives as long as the run. It sees all nodes at once, may keep any history, and is not affected by crashes:
/// it plays the clients and checks the properties.
pub trait Subject {
    /// The machine, the same that runs in production.
    type Machine: Machine;

    /// The nodes.
    fn nodes(&self) -> &[NodeId];

    /// The configuration of one of [`Subject::nodes`], by its position.
    fn config(&self, node: usize) -> &<Self::Machine as Machine>::Config;

    /// The length of a timer tick.
    fn tick(&self) -> Time {
        Time::millis(10)
    }

    /// The number of clients.
    fn clients(&self) -> usize;

    /// Called when client number `client` wakes up; returns its next action.
    fn wake(&mut self, client: usize, now: Time, random: &mut Random) -> Wake<Self::Machine>;

    /// Replaces [`Subject::wake`] during the faults of an aimed run, so that a request can go to a node that it would change.
    #[doc(hidden)]
    fn wake_aimed(
        &mut self,
        client: usize,
        now: Time,
        random: &mut Random,
        _trials: &mut Trials<'_, Self::Machine>,
    ) -> Wake<Self::Machine> {
        self.wake(client, now, random)
    }

    /// Called just before `node` steps a client's command. A command that is lost on its way never gets here.
    #[doc(hidden)]
    fn commanded(&mut self, _node: usize, _command: &<Self::Machine as Machine>::Command) {}

    /// Called for each output of `node` to its application.
    ///
    /// # Errors
    ///
    /// The violation, if the output is not allowed.
    fn told(
        &mut self,
        node: usize,
        now: Time,
        output: &<Self::Machine as Machine>::Output,
    ) -> Result<(), Violation>;

    /// Whether the steps of a failure list this output.
    #[doc(hidden)]
    fn shows_output(&self, _output: &<Self::Machine as Machine>::Output) -> bool {
        true
    }

    /// Checks every invariant after an event at `node`. All nodes have started before the first call.
    ///
    /// # Errors
    ///
    /// The invariant that does not hold.
    fn check(
        &mut self,
        view: View<'_, Self::Machine>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation>;

    /// Called when the records of one step of `node` become durable, in a sync or in a crash.
    fn synced(&mut self, node: usize, records: &[<Self::Machine as Machine>::Record]) {
        let _ = (node, records);
    }

    /// Called when `node` releases a message, which enters the network at the end of the node's turn.
    fn sent(&mut self, node: usize, to: NodeId, message: &<Self::Machine as Machine>::Message) {
        let _ = (node, to, message);
    }

    /// Called after an event of `node`, once its released messages and outputs were passed to [`sent`](Subject::sent)
    /// and [`told`](Subject::told).
    ///
    /// # Errors
    ///
    /// The invariant that does not hold now.
    fn event_ended(&mut self, view: View<'_, Self::Machine>, node: usize) -> Result<(), Violation> {
        let _ = (view, node);
        Ok(())
    }

    /// Called at the end of a turn of `node`, after its released messages were sent.
    ///
    /// # Errors
    ///
    /// The invariant that does not hold between two turns.
    fn turn_ended(&mut self, view: View<'_, Self::Machine>, node: usize) -> Result<(), Violation> {
        let _ = (view, node);
        Ok(())
    }

    /// The nodes that are up once faults are over: enough for progress, drawn anew in every run. The others stay down.
    fn core(&self, random: &mut Random) -> Vec<usize> {
        let nodes = self.nodes().len();
        match self.nodes_staying_down() {
            0 => (0..nodes).collect(),
            down => crate::draw_core(self, nodes.saturating_sub(down), random),
        }
    }

    /// The number of nodes that may stay down for ever; 0 by default. In half of the runs, the default
    /// [core](Subject::core) lacks this many. Unless this is 0, the nodes outside the core crash at any moment of the run
    /// instead of at the end of its faults, so the core must not depend on what happens in the run.
    fn nodes_staying_down(&self) -> usize {
        0
    }

    /// The number of nodes that the subject's model allows to stay down, even if this simulation has no crashes.
    #[doc(hidden)]
    fn stated_nodes_staying_down(&self) -> usize {
        self.nodes_staying_down()
    }

    /// Whether `node` can crash; true by default. If not, its syncs do not fail, and its disk is neither lost nor damaged.
    fn may_crash(&self, node: usize) -> bool {
        let _ = node;
        true
    }

    /// The percentage, below 100, by which the rate of a clock can differ from true time. Clocks then run at the limits of
    /// that range for most of a run, and never jump. With `None`, the default, a clock sometimes runs at half to twice
    /// its speed. [Scripted](Subject::scripted_faults) drift is not changed.
    fn drift_percent(&self) -> Option<u32> {
        None
    }

    /// Whether the searches of the subject's model have no crashes, so that a failure after one may come as a surprise.
    #[doc(hidden)]
    fn is_searched_without_crashes(&self) -> bool {
        false
    }

    /// Called when faults are over: from now on the clients should finish their work.
    fn calm(&mut self, now: Time);

    /// The time after the end of faults within which `settled` must succeed; 60 seconds by default.
    fn liveness_timeout(&self) -> Time {
        Time::seconds(60)
    }

    /// Checks that all requests are done and the nodes of the core agree.
    ///
    /// # Errors
    ///
    /// A description of the condition that is not met yet.
    fn settled(&self, view: View<'_, Self::Machine>) -> Result<(), String>;

    /// Named counters of interesting events, to show that the run was not idle. The names are keys in `simulate --json`, so
    /// scripts depend on them.
    fn coverage(&self) -> Vec<(&'static str, u64)>;

    /// Whether disks are lost for good. A node stays out unless its machine can [restore](Machine::restore) it. The
    /// checks must tolerate that an application loses its state ([`Happened::LostDisk`]).
    fn loses_disks(&self) -> bool {
        false
    }

    /// Whether records are damaged. Each fault of the kind [`Kind::LostDisk`] then damages some or all records of its node,
    /// and often of other nodes, instead of losing the disk. False by default.
    ///
    /// A damaged node [crashes](Happened::Crashed), and starts again after [`Machine::repair`]. Until then
    /// [`View::durable`] shows its disk from before the damage. If the repair reports a loss, the damage is undone.
    fn damages_records(&self) -> bool {
        false
    }

    /// Whether some runs damage records although [`Subject::damages_records`] is false, if the machine implements
    /// [`Machine::restore`] or [`Machine::repair`]. False by default.
    ///
    /// One node is damaged at a time. Its repair may report a loss, and a run with a repair need not settle. A subject
    /// that [loses disks](Subject::loses_disks) sees the damage as [`Happened::LostDisk`], and any other as a crash.
    fn tries_repairs(&self) -> bool {
        false
    }

    /// Whether it makes no difference from which of two unequal durable states `node` restarts. The release of records
    /// may change nothing else. By default, both must give equal machines and effects.
    fn restarts_alike(
        &self,
        node: usize,
        one: &<Self::Machine as Machine>::Durable,
        other: &<Self::Machine as Machine>::Durable,
    ) -> bool {
        let start = |durable| {
            let mut fx = Effects::new();
            (
                Self::Machine::start(self.config(node), durable, &mut fx),
                fx,
            )
        };
        start(one) == start(other)
    }

    /// Whether runs include the [occasional actions of the driver](crate#the-driver). True by default.
    fn varies_driver(&self) -> bool {
        true
    }

    /// Whether a run fails if a repair reports a loss although no peer is damaged. True by default.
    fn repairs_from_intact_peers(&self) -> bool {
        true
    }

    /// Whether the messages from one node to another arrive in the order in which they were sent. The faults that repeat
    /// messages break that order, so [`Subject::tolerates`] should exclude them. False by default.
    fn has_ordered_links(&self) -> bool {
        false
    }

    /// Whether the protocol is meant to survive faults of this kind. Others are left out of the run, also of a
    /// [scrambled](crate#scrambled-runs) one. True by default.
    fn tolerates(&self, kind: Kind) -> bool {
        let _ = kind;
        true
    }

    /// Whether clocks jump. They drift in any case. The production clock never jumps, and few protocols rely on that.
    /// True by default, unless the subject [bounds the drift](Subject::drift_percent).
    fn clocks_jump(&self) -> bool {
        self.drift_percent().is_none()
    }

    /// The durable state that a node reads when it starts. Anything but `durable` is a fault that no protocol survives:
    /// it is for proving that the simulator would notice.
    fn recovered(
        &self,
        durable: <Self::Machine as Machine>::Durable,
    ) -> <Self::Machine as Machine>::Durable {
        durable
    }

    /// Whether disks report records as durable too early, to prove that the simulator would notice. `Machine::backed`
    /// is then not checked, so that the harm itself must be found.
    fn disks_lie(&self) -> bool {
        false
    }

    /// Whether a run fails when a node sends a message that its disk does not back.
    #[doc(hidden)]
    fn checks_backing(&self) -> bool {
        !self.disks_lie()
    }

    /// Faults at fixed times, in place of those that the seed draws. `None` by default.
    fn scripted_faults(&self) -> Option<Vec<(Range<Time>, Fault)>> {
        None
    }

    /// If the disk of `node` returns from a crash with less than it has acknowledged: the age of the copy that replaces
    /// it. No protocol survives that in general, so it is for checking that the loss is noticed. `None` by default.
    fn rollback(&self, node: usize) -> Option<Time> {
        let _ = node;
        None
    }

    /// Whether `node` steps a message that has arrived, like the message filter of the production driver. True by
    /// default.
    fn admits(
        &mut self,
        view: View<'_, Self::Machine>,
        node: usize,
        from: NodeId,
        message: &<Self::Machine as Machine>::Message,
    ) -> bool {
        let _ = (view, node, from, message);
        true
    }

    /// The bandwidth of the link between two nodes; unlimited by default. Messages queue on a limited link in the order
    /// in which they are sent, each for the time that its [size](Subject::message_bytes) takes.
    fn bytes_per_second(&self, from: usize, to: usize) -> Option<NonZeroU64> {
        let _ = (from, to);
        None
    }

    /// The encoded size of a message, for links with limited bandwidth. Its size in memory by default.
    fn message_bytes(&self, message: &<Self::Machine as Machine>::Message) -> usize {
        size_of_val(message)
    }

    /// Called after the last fault while nothing is in flight.
    #[doc(hidden)]
    fn without_traffic(&mut self) {}

    /// Called after the last fault while nothing is in flight, if every request of the run has reached its machine.
    #[doc(hidden)]
    fn at_rest(&mut self, _counts: &Counts) -> Result<(), Violation> {
        Ok(())
    }

    /// Extends a run that has [settled](Subject::settled) by a calm period, in which no sync is slow. Called at short
    /// intervals until it returns false. A run in which a fault still delays a message has no such period.
    #[doc(hidden)]
    fn extends_calm(
        &mut self,
        _view: View<'_, Self::Machine>,
        _now: Time,
    ) -> Result<bool, Violation> {
        Ok(false)
    }

    /// The names of the liveness properties that a run has tested, once it has [settled](Subject::settled).
    #[doc(hidden)]
    fn judged_liveness(&self) -> Vec<&str> {
        vec!["the run settles"]
    }

    /// The time beyond [`Subject::liveness_timeout`] for which the run may now be unsettled through no fault of the protocol.
    #[doc(hidden)]
    fn time_of_its_own(&self) -> Time {
        Time(0)
    }

    /// The properties that mean nothing unless some run reaches a certain state.
    #[doc(hidden)]
    fn goals(&self) -> Vec<Goal> {
        Vec::new()
    }

    /// The statements of the subject's model about the order of its timers.
    #[doc(hidden)]
    fn timer_order(&self) -> TimerOrder {
        TimerOrder::default()
    }

    /// The faults that the subject's model states, and that no run can have.
    #[doc(hidden)]
    fn omitted_faults(&self) -> Vec<OmittedFault> {
        Vec::new()
    }

    /// The model of this subject's run, if there is one.
    #[doc(hidden)]
    fn model(self) -> Option<RunModel>
    where
        Self: Sized,
    {
        None
    }
}

/// A state that some run must reach, so that a property is not true by default.
#[derive(Clone, Debug)]
pub struct Goal {
    /// The property.
    pub property: String,
    /// The part of the property that describes the state.
    pub kind: GoalKind,
    /// Whether such a state was reached.
    pub is_reached: bool,
}

/// The part of a property that describes the state of a [`Goal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GoalKind {
    /// The condition of a `sometimes` property.
    Example,
    /// The premise of an invariant.
    Premise,
    /// The cause of a *leads to* property.
    Cause,
    /// A state in which a property about deadlocks can be evaluated.
    Rest,
}

/// The action of a client that wakes up.
pub struct Wake<M: Machine> {
    /// The request, if any: the node's index and the command.
    pub ask: Option<(usize, M::Command)>,
    /// The delay until the client wakes up again; `None` for never.
    pub again: Option<Time>,
}

/// The kind of event at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Happened {
    /// The node started from its disk.
    Started,
    /// The node's machine made a step.
    Stepped,
    /// A sync completed: more records are durable.
    Synced,
    /// The node crashed and lost its memory.
    Crashed,
    /// The node lost its memory and its disk.
    LostDisk,
}

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The property.
    pub property: String,
    /// How it was violated.
    pub reason: String,
}

impl Violation {
    /// A violation of `property`.
    pub fn new(property: impl Into<String>, reason: impl Into<String>) -> Self {
        Violation {
            property: property.into(),
            reason: reason.into(),
        }
    }

    /// Fails unless `holds`.
    ///
    /// # Errors
    ///
    /// The violation.
    pub fn unless(
        holds: bool,
        property: &str,
        reason: impl FnOnce() -> String,
    ) -> Result<(), Self> {
        if holds {
            Ok(())
        } else {
            Err(Violation::new(property, reason()))
        }
    }
}

/// A read-only view of all nodes, by index.
pub struct View<'a, M: Machine>(pub(crate) &'a [Node<M>]);

impl<M: Machine> Clone for View<'_, M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M: Machine> Copy for View<'_, M> {}

impl<'a, M: Machine> View<'a, M> {
    /// The machine of a node that is up.
    pub fn machine(self, node: usize) -> Option<&'a M> {
        let up = self.0.get(node)?.up.as_ref()?;
        Some(&up.host.machine)
    }

    /// The host of a node that is up, with the messages and outputs that wait for a sync.
    pub fn host(self, node: usize) -> Option<&'a Host<M>> {
        let up = self.0.get(node)?.up.as_ref()?;
        Some(&up.host)
    }

    /// The nodes that are up.
    pub fn machines(self) -> impl Iterator<Item = (usize, &'a M)> {
        let nodes = self.0.iter().enumerate();
        nodes.filter_map(|(at, node)| Some((at, &node.up.as_ref()?.host.machine)))
    }

    /// The durable state of a node.
    pub fn durable(self, node: usize) -> Option<&'a M::Durable> {
        Some(&self.0.get(node)?.disk.durable)
    }

    /// Whether any node has lost its disk and is not fully restored yet.
    pub fn is_disk_lost(self) -> bool {
        self.0.iter().any(|node| node.returning.is_some())
    }

    /// Whether a node has [damaged records](Subject::damages_records) that are not repaired yet.
    pub fn is_damaged(self, node: usize) -> bool {
        self.0
            .get(node)
            .is_some_and(|node| node.repairing.is_some())
    }

    /// The durable state of every node.
    pub fn disks(self) -> impl Iterator<Item = &'a M::Durable> {
        self.0.iter().map(|node| &node.disk.durable)
    }

    /// The records that a node has written and its disk does not have yet.
    pub fn unsynced(self, node: usize) -> impl Iterator<Item = &'a M::Record> {
        let node = self.0.get(node);
        node.into_iter().flat_map(|node| node.disk.unsynced())
    }

    /// Whether a node runs, knows of all its syncs, and has stepped its messages to itself. A search has only such states.
    #[doc(hidden)]
    pub fn is_between_steps(self, node: usize) -> bool {
        let up = self.0.get(node).and_then(|node| node.up.as_ref());
        up.is_some_and(|up| up.synced == 0 && up.host.own().len() == 0)
    }

    /// Whether a node has this timer armed.
    pub fn is_armed(self, node: usize, timer: M::Timer) -> bool {
        let up = self.0.get(node).and_then(|node| node.up.as_ref());
        up.is_some_and(|up| up.turn.timers.is_armed(timer))
    }

    /// The armed timers of a node.
    pub fn timers(self, node: usize) -> impl Iterator<Item = M::Timer> {
        let up = self.0.get(node).and_then(|node| node.up.as_ref());
        up.into_iter().flat_map(|up| up.turn.timers.armed())
    }

    /// Whether a node has pending work: an event, a message to itself, a timer of zero ticks, or a message or output
    /// that waits for a sync.
    pub fn is_busy(self, node: usize) -> bool {
        let up = self.0.get(node).and_then(|node| node.up.as_ref());
        up.is_some_and(|up| up.host.gate().waiting().len() > 0 || up.has_work())
    }
}
