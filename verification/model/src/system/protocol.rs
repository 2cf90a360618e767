//! The interface that a protocol implements to be model checked.

use crate::reads::{AMBIGUOUS, TOO_MANY_ORDERS, mark_searching, track_history, track_pairings};
use crate::report::{Bound, Expectation};
use crate::system::any::{AnyProtocol, typed};
use crate::text::{Field, fields, panic_text};
use crate::{Cached, DiskFault, Liveness, Node, Repairs, State, Symmetry, Up};
use quorate_machine::{Machine, NodeId, Ticks, Value};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

pub(crate) const CRASHES: &str = "crashes";
pub(crate) const LOST_DISKS: &str = "lost disks";
pub(crate) const DUPLICATIONS: &str = "duplications";
pub(crate) const IN_FLIGHT: &str = "messages in flight";
pub(crate) const UNSYNCED: &str = "unsynced batches a node";
pub(crate) const COPIES: &str = "equal messages in flight";
/// The short names that `--bound` takes, each with the name of its bound.
#[doc(hidden)]
pub const BOUND_ALIASES: [(&str, &str); 4] = [
    ("in-flight", IN_FLIGHT),
    ("unsynced", UNSYNCED),
    ("promises", crate::system::BUSY),
    ("copies", COPIES),
];
/// The name in reports of a bound that [`Protocol::within`] applies and [`Protocol::exceeded`] does not name.
pub(crate) const UNNAMED_BOUND: &str = "the protocol's own bounds";
/// The scripts of a [`Scenario`](crate::Scenario) limit its requests. This is the name of that limit in the explorer.
pub(crate) const SCRIPTS: &str = "the end of the clients' scripts";

/// A protocol's model: its machine, its nodes, what its clients do, and what must hold.
///
/// Everything else (delivery in any order, loss, duplication, timers, the disk, crashes, recovery) is supplied by the
/// checker.
pub trait Protocol: Sized + Send + Sync + 'static {
    /// The state machine, which is the same code that runs in production.
    type Machine: Machine;
    /// All clients and the history of what they saw. It is part of the state but of no node: crashes
    /// do not touch it, and properties such as linearizability read it.
    type Clients: Value;

    /// The protocol's name in reports.
    fn name(&self) -> &str;

    /// The nodes, in the order in which [`State::nodes`] holds them.
    fn nodes(&self) -> &[NodeId];

    /// The configuration of one of [`Protocol::nodes`].
    fn config(&self, node: NodeId) -> &<Self::Machine as Machine>::Config;

    /// The bounds of the search.
    fn bounds(&self) -> &Bounds;

    /// The number of nodes that may stay down for ever; 0 by default. While more are down, one of them restarts.
    ///
    /// Liveness properties and those about deadlocks must hold without these nodes. They are undecided if fewer nodes can
    /// crash, as with a lower [`Bounds::crashes`]. In half of all simulated runs, this many nodes crash at some moment and never restart.
    fn nodes_staying_down(&self) -> usize {
        0
    }

    /// Whether `node` can crash; true by default. If not, no engine crashes it, or loses or damages its disk.
    fn may_crash(&self, _node: NodeId) -> bool {
        true
    }

    /// The percentage, below 100, by which the rate of a simulated clock can differ from true time. No clock jumps then.
    /// With `None`, the default, a clock runs at half to twice its speed, and jumps. Only the searches of a
    /// [`Scenario`](crate::Scenario::drifting) derive an order of timers from it.
    fn drift_percent(&self) -> Option<u32> {
        None
    }

    /// Whether [`Protocol::fires`] is the order that follows from the durations of timers, and no bound. A search then calls
    /// [`Protocol::follow_timers`].
    #[doc(hidden)]
    fn orders_timers(&self) -> bool {
        false
    }

    /// Records in `clients` what a turn has done to the timers of its node.
    #[doc(hidden)]
    fn follow_timers(&self, _clients: &mut Self::Clients, _turn: &TimerTurn<'_, Self::Machine>) {}

    /// The limits of the model that no bound names, for the verdict of a search.
    #[doc(hidden)]
    fn assumptions(&self) -> Vec<crate::note::Note> {
        Vec::new()
    }

    /// The number of disks that may be lost in a run, of all nodes together. Such a node rejoins through
    /// [`Machine::restore`]. If the machine does not implement that, the node never restarts, as in production.
    fn lost_disks(&self) -> u8 {
        0
    }

    /// How often in a run the records of one step are damaged, of all nodes together. The node stops, and runs again once
    /// [`Machine::repair`] is complete, with the answers of all other nodes or of all but one.
    ///
    /// Until then, properties see the node as down, with its disk from before the damage. [`Spent::lost_disks`](crate::Spent)
    /// counts the damage. [Lost disks](Protocol::lost_disks) add to this limit, and let damage cover a whole log. The
    /// records of every step are part of the state, so the number of steps that write must be bounded. Symmetry
    /// reduction does not apply, and a liveness check has no damage.
    fn damaged_records(&self) -> u8 {
        0
    }

    /// The cases in which the repair of [damaged records](Protocol::damaged_records) must complete.
    fn repairs(&self) -> Repairs {
        Repairs::default()
    }

    /// The change of a disk that `request` stands for, if the checker has added that request.
    #[doc(hidden)]
    fn disk_fault(&self, _request: &Request<Self::Machine>) -> Option<DiskFault> {
        None
    }

    /// [`Protocol::bounds`] with a number in place of [`Bounds::AS_LINKS_DO`].
    #[doc(hidden)]
    fn resolved_bounds(&self) -> Bounds {
        let mut bounds = self.bounds().clone();
        if bounds.duplications == Bounds::AS_LINKS_DO {
            bounds.duplications = (!self.is_ordered()).into();
        }
        bounds
    }

    /// [`Machine::fence_message`], also for a machine whose types are erased.
    #[doc(hidden)]
    fn fence_message(&self) -> Option<<Self::Machine as Machine>::Message> {
        Self::Machine::fence_message()
    }

    /// The clients after `node` loses its disk, if they or its application must forget something; otherwise `None`.
    fn disk_lost(&self, _state: &State<Self>, _node: NodeId) -> Option<Self::Clients> {
        None
    }

    /// The initial durable state of `node`: empty by default. Override it to begin in a state that would take many
    /// steps to reach, and say so in the model's name or description.
    fn disk(&self, _node: NodeId) -> <Self::Machine as Machine>::Durable {
        Default::default()
    }

    /// Whether `node` is up at the beginning.
    fn is_up(&self, _node: NodeId) -> bool {
        true
    }

    /// Whether delivering `message` to a node with this disk has no effect, now or ever: a response to a request of an
    /// earlier term, say. Such a message is dropped, which merges states that differ only in dead messages.
    /// The answer may depend only on the disk, because a crash can undo any other state.
    fn is_dead(
        &self,
        _message: &<Self::Machine as Machine>::Message,
        _receiver: &<Self::Machine as Machine>::Durable,
    ) -> bool {
        false
    }

    /// Whether a message leaves the network of a safety search although its delivery in `state` changes nothing; true by
    /// default. Leaving it there saves states, but is right only if no property, bound or rule depends on its absence.
    fn is_consumed(
        &self,
        _state: &State<Self>,
        _envelope: &crate::Envelope<Self::Machine>,
    ) -> bool {
        true
    }

    /// Whether the messages from one node to another arrive in the order in which they were sent, as they do over TCP.
    ///
    /// [`Protocol::copies`] does not apply to ordered links. If they [lose nothing](Protocol::loses_messages), a run that
    /// exceeds [`Bounds::in_flight`] is cut off, and the verdict says so.
    fn is_ordered(&self) -> bool {
        false
    }

    /// Whether the loss of a message is a step of a safety check. By default it is on ordered links, because a connection
    /// can break; return false for links that never lose a message. An unordered network needs no such step unless a
    /// property reads it, because there a message is lost by never arriving.
    fn loses_messages(&self) -> bool {
        self.is_ordered()
    }

    /// Whether a delivered message stays in flight, as on stateright's duplicating network.
    #[doc(hidden)]
    fn keeps_delivered(&self) -> bool {
        false
    }

    /// Whether [`Bounds::crashes`] limits the nodes that are down together in a safety check, as stateright's
    /// `max_crashes` does, instead of the crashes of a run.
    #[doc(hidden)]
    fn repeats_crashes(&self) -> bool {
        false
    }

    /// For a protocol that was converted from another model, the limits that the conversion has added.
    #[doc(hidden)]
    fn narrowed(&self) -> Option<String> {
        None
    }

    /// A further difference from the original model, if the liveness search has met it. Unlike a safety search, that search is not
    /// repeated on the original.
    #[doc(hidden)]
    fn narrowed_liveness(&self) -> Option<String> {
        None
    }

    /// The invariants of the model that the protocol was converted from, unless the protocol is meant to be narrower.
    #[doc(hidden)]
    fn original(&self) -> Option<Original> {
        None
    }

    /// Whether traces list this output.
    #[doc(hidden)]
    fn shows_output(&self, _output: &<Self::Machine as Machine>::Output) -> bool {
        true
    }

    /// Whether the engines must call [`Protocol::notify_monitor`].
    #[doc(hidden)]
    fn is_monitored(&self) -> bool {
        false
    }

    /// Passes an event of `node`, with its disk after the event, to the monitor whose memory is part of `clients`.
    #[doc(hidden)]
    fn notify_monitor(
        &self,
        _clients: &mut Self::Clients,
        _node: NodeId,
        _disk: &<Self::Machine as Machine>::Durable,
        _event: crate::system::monitor::Observed<'_, Self::Machine>,
    ) {
    }

    /// The clients before the first request.
    fn clients(&self) -> Self::Clients;

    /// Adds to `out` what clients may do now: invoke a new operation, or send an old one again.
    ///
    /// The order must be the same for equal states. Requests to nodes that are not up are ignored.
    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Self::Machine>>);

    /// Records in `clients` that a client has made `request`.
    fn requested(&self, clients: &mut Self::Clients, request: &Request<Self::Machine>);

    /// The clients after `command` has reached `node`, if they note that. A search calls this right after
    /// [`Protocol::requested`], and a simulation later or, for a lost request, never.
    #[doc(hidden)]
    fn commanded(
        &self,
        _clients: &Self::Clients,
        _node: NodeId,
        _command: &<Self::Machine as Machine>::Command,
    ) -> Option<Self::Clients> {
        None
    }

    /// The clients after `node` has crashed, if they note that.
    #[doc(hidden)]
    fn crashed(&self, _clients: &Self::Clients, _node: NodeId) -> Option<Self::Clients> {
        None
    }

    /// Records in `clients` an output of node `from` to the application.
    fn output(
        &self,
        clients: &mut Self::Clients,
        from: NodeId,
        output: &<Self::Machine as Machine>::Output,
    );

    /// Checks a node's step, including the messages to itself that it handled: a property of steps, like TLA+'s
    /// `[][A]_v`. May return updated clients, to record history for other properties; `None` leaves them unchanged.
    ///
    /// # Errors
    ///
    /// The reason why the step is not allowed.
    fn stepped(
        &self,
        _clients: &Self::Clients,
        _node: NodeId,
        _before: &Self::Machine,
        _after: &Self::Machine,
    ) -> Result<Option<Self::Clients>, &'static str> {
        Ok(None)
    }

    /// The reasons that [`Protocol::stepped`] can return. Reports list each as a property of its own.
    fn step_properties(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Whether `output` must not overtake an output of an earlier turn for which this is true as well. A protocol with such
    /// outputs lists [`OUTPUT_ORDER`](crate::OUTPUT_ORDER) among its [step properties](Protocol::step_properties).
    #[doc(hidden)]
    fn orders_output(&self, _output: &<Self::Machine as Machine>::Output) -> bool {
        false
    }

    /// Whether an armed timer of `node` may fire in `state`. This is a bound, so list it
    /// in [`Bounds::own`]. A liveness check counts a timer that is held back as cut off, unless
    /// [`Liveness::assume_held_back`] declares the rule an assumption.
    fn fires(
        &self,
        _state: &State<Self>,
        _node: NodeId,
        _timer: <Self::Machine as Machine>::Timer,
    ) -> bool {
        true
    }

    /// The kinds of timer that never fire in a safety search; see [`Scenario::without_timer`](crate::Scenario::without_timer).
    #[doc(hidden)]
    fn excluded_timers(&self) -> &[&'static str] {
        &[]
    }

    /// Whether a running node must sync before it handles another request, message or timer. This is a bound, so list it in
    /// [`Bounds::own`]. Unlike [`Protocol::within`], it is tested before a step, so it never cuts off a step that writes much.
    fn is_busy(&self, _node: &Up<Self::Machine>) -> bool {
        false
    }

    /// [`Protocol::is_busy`] for a shared node, so that a type-erased protocol can cache its conversion of the node.
    #[doc(hidden)]
    fn is_node_busy(&self, node: &Cached<Node<Self::Machine>>) -> bool {
        node.up().is_some_and(|up| self.is_busy(up))
    }

    /// Whether the machine can write data. A record type of size zero means that it never does.
    #[doc(hidden)]
    fn has_records(&self) -> bool {
        size_of::<<Self::Machine as Machine>::Record>() > 0
    }

    /// The number of equal messages from one node to another that can be in flight together. With 1, the default, sending a
    /// message again while it is in flight adds nothing, and only [`Bounds::duplications`] let it arrive twice. This saves
    /// many states in protocols that repeat requests. A protocol that counts arrivals needs a higher number.
    fn copies(&self) -> usize {
        1
    }

    /// The name of one of the protocol's own bounds that `state` exceeds, such as terms or log lengths. Such a state is
    /// not explored, but its invariants are evaluated.
    ///
    /// List each name in [`Bounds::own`], so that it is printed beside the result.
    fn exceeded(&self, _state: &State<Self>) -> Option<&'static str> {
        None
    }

    /// Whether `state` is to be explored. Implement [`Protocol::exceeded`] instead, so that reports can name the bound.
    fn within(&self, state: &State<Self>) -> bool {
        self.exceeded(state).is_none()
    }

    /// The kinds of step that the bounds exclude on purpose, such as `"timer Election"`, `"message Append"`,
    /// `"request Write"` or `"recovery"`. If a bound makes any other kind of step impossible, the properties are undecided.
    fn omitted(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Changes the bound of that name, as [`Bounds::list`] prints it, and returns whether that is possible. The option
    /// `--bound` calls this. The four general bounds can be changed even if this returns false.
    fn set_bound(&mut self, _name: &str, _limit: u64) -> bool {
        false
    }

    /// The nodes that are interchangeable, for symmetry reduction; none by default.
    fn symmetry(&self) -> Symmetry<Self::Machine> {
        Symmetry::default()
    }

    /// The invariants and the reachability (`sometimes`) properties.
    fn properties(&self) -> Vec<Property<Self>>;

    /// The liveness properties and their assumptions; no properties by default. The nodes, the clients and the bounds
    /// are the same as for the properties of states.
    fn liveness(&self) -> Liveness<Self> {
        Liveness::default()
    }

    /// A one-line summary of a machine, for counterexamples and the explorer; by default its non-empty fields.
    fn display_machine(&self, machine: &Self::Machine) -> String {
        fields(&format!("{machine:?}"))
    }

    /// The state of the application that a machine carries, in full; `None`, the default, if the machine itself is what is
    /// checked.
    ///
    /// The author of an application need not know the protocol. So if there is an application, a counterexample begins with its
    /// commands, answers and states, and shows the machine only through [`Protocol::display_machine`].
    fn application(&self, _machine: &Self::Machine) -> Option<String> {
        None
    }

    /// The commands that an [application](Protocol::application) has applied in a step, in a few words each.
    fn applied(&self, _before: &Self::Machine, _after: &Self::Machine) -> Vec<String> {
        Vec::new()
    }

    /// A short description of `output`, if it is an answer of the [application](Protocol::application) that is new to its client.
    /// `clients` are those before the step.
    fn answer(
        &self,
        _clients: &Self::Clients,
        _output: &<Self::Machine as Machine>::Output,
    ) -> Option<String> {
        None
    }

    /// A one-line summary of all clients, for the explorer; by default the non-empty fields.
    fn display_clients(&self, clients: &Self::Clients) -> String {
        fields(&format!("{clients:?}"))
    }

    /// The configuration in one or two sentences, for the explorer: its nodes and clients, and what to look for. Empty by default.
    fn about(&self) -> String {
        String::new()
    }

    /// Examples of the notation in the machine's debug output, each with its meaning, for the explorer's legend.
    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[]
    }

    /// A short description of `request`, for counterexamples.
    fn label(&self, request: &Request<Self::Machine>) -> String {
        format!("{:?}", request.command)
    }

    /// The columns of a machine in the explorer. If there are none, they are read from [`Protocol::display_machine`].
    #[doc(hidden)]
    fn columns(&self, _machine: &Self::Machine) -> Vec<Field> {
        Vec::new()
    }

    /// Parts of debug output, each with the words that the explorer shows instead. Files and links keep the debug output.
    #[doc(hidden)]
    fn spellings(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// The names of the [own bounds](Bounds::own) that prevent a further request in `state`.
    #[doc(hidden)]
    fn exhausted(&self, _state: &State<Self>) -> Vec<&'static str> {
        Vec::new()
    }
}

/// The check of the model that a protocol was converted from.
///
/// This is the only reference to a higher layer.
pub(crate) type Original = Box<dyn crate::PlainCheck>;

/// The effect of a turn on the timers of its node.
#[doc(hidden)]
pub struct TimerTurn<'a, M: Machine> {
    pub(crate) node: NodeId,
    pub(crate) fired: Option<M::Timer>,
    /// The timers that the turn has armed, in order.
    pub(crate) armed: &'a [(M::Timer, Ticks)],
    /// The node after the turn, if it runs.
    pub(crate) after: Option<&'a Up<M>>,
    /// Whether this is the start in the initial state. Those starts have no order.
    pub(crate) is_initial: bool,
}

/// A client's command to a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Request<M: Machine> {
    /// The client's number.
    pub client: u8,
    /// The node that receives the request.
    pub node: NodeId,
    /// The command.
    pub command: M::Command,
}

/// The bounds within which every state is explored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Crashes in a run, of all nodes together. Simulations ignore this bound; see [`Protocol::may_crash`].
    pub crashes: u8,
    /// Deliveries in a run that leave the message in the network, to be delivered again. By default this is
    /// [`Bounds::AS_LINKS_DO`].
    pub duplications: u8,
    /// Messages in flight. Above this number the network must lose some, and every choice is explored. So a search
    /// covers all runs in which, at any moment, at most this many of the messages in flight will ever
    /// be delivered. On [links without losses](Protocol::loses_messages), runs with more are cut off.
    pub in_flight: usize,
    /// Steps of a node whose records are not durable yet. Runs with more are cut off. A step with
    /// [several batches](quorate_machine::Effects::persist_separately) counts once, until the first is durable.
    pub unsynced: usize,
    /// The bounds that [`Protocol::within`] and the clients apply, for printing.
    pub own: Vec<(&'static str, u64)>,
}

/// One crash, one duplicate unless links are ordered, four messages in flight, two unsynced batches a node: enough for most
/// bugs of a small protocol, and explored in seconds.
impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            crashes: 1,
            duplications: Bounds::AS_LINKS_DO,
            in_flight: 4,
            unsynced: 2,
            own: Vec::new(),
        }
    }
}

impl Bounds {
    /// The value of [`Bounds::duplications`] that stands for 1, or for 0 on [ordered links](Protocol::is_ordered).
    pub const AS_LINKS_DO: u8 = 254;

    /// Changes one of the four general bounds, by its name in [`Bounds::list`]. Returns false for any other name, and if
    /// the limit is too large for the field.
    pub fn set(&mut self, name: &str, limit: u64) -> bool {
        match name {
            CRASHES => Bound::assign(&mut self.crashes, limit),
            DUPLICATIONS => Bound::assign(&mut self.duplications, limit),
            IN_FLIGHT => Bound::assign(&mut self.in_flight, limit),
            UNSYNCED => Bound::assign(&mut self.unsynced, limit),
            _ => false,
        }
    }

    /// All bounds by name.
    pub fn list(&self, nodes: usize) -> Vec<Bound> {
        let general = [
            ("nodes", nodes as u64),
            (CRASHES, self.crashes.into()),
            (DUPLICATIONS, self.duplications.into()),
            (IN_FLIGHT, self.in_flight as u64),
            (UNSYNCED, self.unsynced as u64),
        ];
        general
            .into_iter()
            .chain(self.own.iter().copied())
            .map(|(name, limit)| Bound {
                name: name.to_owned(),
                limit,
            })
            .collect()
    }
}

pub(crate) type Over<P, T> = Box<dyn Fn(&State<P>, &P) -> T + Send + Sync>;

type Conversion<'a, P, Q, T> = dyn Fn(Over<P, T>) -> Over<Q, T> + 'a;

/// A condition over states, with or without a reason if it is false.
enum Condition<P: Protocol> {
    Plain(Over<P, bool>),
    Reasoned(Over<P, Result<(), String>>),
}

/// Turns a condition into a result for [`Property::always_because`]. `reason` is called only if `holds` is false.
///
/// # Errors
///
/// The result of `reason`, if `holds` is false.
pub fn ensure(holds: bool, reason: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(reason()) }
}

/// A named condition over states.
pub struct Property<P: Protocol> {
    pub(crate) name: &'static str,
    pub(crate) expectation: Expectation,
    condition: Condition<P>,
    pub(crate) premise: Option<Over<P, bool>>,
    pub(crate) needs_network: bool,
    /// The ways in which the condition has paired answers with requests, in all states together.
    pub(crate) pairings: AtomicU8,
}

impl<P: Protocol> Property<P> {
    /// `condition` must hold in every state.
    pub fn always(
        name: &'static str,
        condition: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static,
    ) -> Self {
        Property {
            name,
            expectation: Expectation::Always,
            condition: Condition::Plain(Box::new(condition)),
            premise: None,
            needs_network: false,
            pairings: AtomicU8::new(0),
        }
    }

    /// `condition` must be `Ok` in every state. Its error is the reason that a counterexample gives: which values
    /// contradict each other. A search calls it until the first violation, so only one reason is ever made.
    pub fn always_because(
        name: &'static str,
        condition: impl Fn(&State<P>, &P) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Property {
            name,
            expectation: Expectation::Always,
            condition: Condition::Reasoned(Box::new(condition)),
            premise: None,
            needs_network: false,
            pairings: AtomicU8::new(0),
        }
    }

    /// `condition` must hold in at least one state.
    pub fn sometimes(
        name: &'static str,
        condition: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static,
    ) -> Self {
        Property {
            name,
            expectation: Expectation::Sometimes,
            condition: Condition::Plain(Box::new(condition)),
            premise: None,
            needs_network: false,
            pairings: AtomicU8::new(0),
        }
    }

    /// Restricts the property to the states in which `premise` holds. An invariant whose premise holds in no state is
    /// undecided. After several calls, all premises must hold.
    #[must_use]
    pub fn given(self, premise: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static) -> Self {
        let earlier = self.premise;
        Property {
            premise: Some(Box::new(move |state, protocol| {
                earlier.as_ref().is_none_or(|one| one(state, protocol)) && premise(state, protocol)
            })),
            ..self
        }
    }

    /// Whether the property has no premise, or one that is true of the state.
    #[doc(hidden)]
    pub fn applies(&self, state: &State<P>, protocol: &P) -> bool {
        let premise = self.premise.as_ref();
        premise.is_none_or(|premise| premise(state, protocol))
    }

    /// Whether the condition is true of a state. A state in which it tests an [ambiguous](crate::LinearizabilityError::Ambiguous)
    /// history is neither a violation nor an example, and a check reports an invariant with such a state as undecided.
    pub fn is_true(&self, state: &State<P>, protocol: &P) -> bool {
        let quiet = self.expectation == Expectation::Always;
        let (is_true, pairings) = track_pairings(|| match &self.condition {
            _ if !self.applies(state, protocol) => quiet,
            Condition::Plain(condition) => condition(state, protocol),
            Condition::Reasoned(condition) => condition(state, protocol).is_ok(),
        });
        if pairings != 0 && pairings & !self.pairings.load(Ordering::Relaxed) != 0 {
            self.pairings.fetch_or(pairings, Ordering::Relaxed);
        }
        if pairings == AMBIGUOUS {
            quiet
        } else {
            is_true
        }
    }

    /// Whether [`Property::is_true`] has met an ambiguous history, or histories that are ambiguous together.
    #[doc(hidden)]
    pub fn is_undecided(&self) -> bool {
        self.pairings.load(Ordering::Relaxed) == AMBIGUOUS
    }

    /// [`Property::is_true`] for a search. A panic counts as a violation or an example, so that the search reports its path.
    pub(crate) fn holds(&self, state: &State<P>, protocol: &P) -> bool {
        mark_searching();
        let result = catch_unwind(AssertUnwindSafe(|| self.is_true(state, protocol)));
        result.unwrap_or(self.expectation == Expectation::Sometimes)
    }

    /// The message of the panic that evaluating the property causes, if it does.
    pub(crate) fn panic(&self, state: &State<P>, protocol: &P) -> Option<String> {
        let payload = catch_unwind(AssertUnwindSafe(|| self.is_true(state, protocol))).err()?;
        Some(format!("the property panicked: {}", panic_text(&*payload)))
    }

    /// Converts the property for the type-erased protocol.
    pub(crate) fn erased(self, protocol: &Arc<P>) -> Property<AnyProtocol> {
        fn erased<P: Protocol, T: 'static>(
            over: Over<P, T>,
            protocol: &Arc<P>,
        ) -> Over<AnyProtocol, T> {
            let protocol = Arc::clone(protocol);
            Box::new(move |state, _| over(&typed(state), &protocol))
        }
        self.converted(&|over| erased(over, protocol), &|over| {
            erased(over, protocol)
        })
    }

    /// Returns this property with each function of a state replaced.
    pub(crate) fn converted<Q: Protocol>(
        self,
        plain: &Conversion<'_, P, Q, bool>,
        reasoned: &Conversion<'_, P, Q, Result<(), String>>,
    ) -> Property<Q> {
        Property {
            name: self.name,
            expectation: self.expectation,
            condition: match self.condition {
                Condition::Plain(over) => Condition::Plain(plain(over)),
                Condition::Reasoned(over) => Condition::Reasoned(reasoned(over)),
            },
            premise: self.premise.map(plain),
            needs_network: self.needs_network,
            pairings: self.pairings,
        }
    }

    /// Whether the property needs all messages and requests in flight, which the states of a simulation do not have.
    #[doc(hidden)]
    pub fn needs_network(&self) -> bool {
        self.needs_network
    }

    /// Why the condition is false of a state; `None` if it is true, or if the property gives no reasons. If a test of
    /// linearizability has given up, the reason of any false invariant [says so](crate::LinearizabilityError::Undecided).
    pub fn reason(&self, state: &State<P>, protocol: &P) -> Option<String> {
        if self.expectation != Expectation::Always || !self.applies(state, protocol) {
            return None;
        }
        let (result, used) = track_history(|| match &self.condition {
            Condition::Plain(condition) => condition(state, protocol).then_some(()).ok_or(None),
            Condition::Reasoned(condition) => condition(state, protocol).map_err(Some),
        });
        let reason = result.err()?;
        match used.gave_up {
            true => Some(format!("undecided: {TOO_MANY_ORDERS}")),
            false => reason,
        }
    }

    /// The name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the property must hold in every state or in at least one.
    pub fn expectation(&self) -> Expectation {
        self.expectation
    }
}

/// Whether the machine implements [`Machine::restore`], so that a node can rejoin after it has lost its disk.
pub(crate) fn restores<P: Protocol>(protocol: &P) -> bool {
    let empty = Default::default();
    let mut nodes = protocol.nodes().iter();
    nodes.any(|node| P::Machine::restore(protocol.config(*node), &empty, &empty).is_some())
}
