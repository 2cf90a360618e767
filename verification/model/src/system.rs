//! A [`Protocol`] with its nodes, network and clients, as a stateright model.
//!
//! The trait and the model are one layer, because a protocol's functions read the model's states, and the states hold the
//! protocol's values. [`any`] is part of it too: the tests of `Clone` and `Eq` within a step must see through its wrappers.
//!
//! # Files
//!
//! A *step* is a transition of the whole system. A *turn* is the part of a step that one node takes, without the change of the
//! network. These files define the states and steps, and are best read in this order:
//!
//! | file | defines |
//! |---|---|
//! | [`protocol`] | what a model supplies: nodes, clients, bounds and properties |
//! | [`state`] | a state |
//! | this file | the actions that are possible in a state, and the effect of the bounds |
//! | [`step`] | the state after an action |
//! | [`links`] | the messages that can arrive or be lost next |
//! | [`faults`] | nodes that never crash or stay down |
//! | `any/damage.rs` | damaged records and their repair; [`damage`] has the public names |
//! | [`properties`], [`output_order`] | the built-in properties |
//! | [`liveness`], [`symmetry`] | the assumptions of fairness, and the interchangeable nodes |
//!
//! Damage is defined only in `any/damage.rs`, as requests that [`any::AnyProtocol`] adds. So the [`System`] of a protocol with
//! its own types never damages a record.
//!
//! The other files add no actions:
//!
//! | purpose | files |
//! |---|---|
//! | type erasure, so that the engines are compiled once | the rest of [`any`], [`erased`] |
//! | coverage, and the properties that a configuration declares | [`coverage`], [`declared`] |
//! | the configurations that have no actor model | [`actor_obstacle`] |
//! | caches, shared values and speed | [`cached`], [`pool`], [`recent`], [`sorting`] |
//! | tests of a machine's determinism, `Clone`, `Eq` and `Hash`, which can make a node fail | [`determinism`], [`identity`] |
//! | a protocol with a monitor in its states | [`monitor`] |
//! | display of a path as a trace | [`record`] |

pub(crate) mod actor_obstacle;
pub(crate) mod any;
pub(crate) mod cached;
pub(crate) mod coverage;
pub(crate) mod damage;
pub(crate) mod declared;
pub(crate) mod determinism;
pub(crate) mod faults;
pub(crate) mod identity;
pub(crate) mod links;
pub(crate) mod liveness;
pub mod monitor;
pub(crate) mod output_order;
pub(crate) mod pool;
pub(crate) mod properties;
pub(crate) mod protocol;
pub(crate) mod recent;
pub(crate) mod record;
pub(crate) mod sorting;
pub(crate) mod state;
pub(crate) mod step;
pub(crate) mod symmetry;

use crate::hash::fixed_hash;
use crate::reads::{Reads, note};
use crate::system::coverage::{Shape, ShapeId, Tally, Withheld};
use crate::system::determinism::Repeated;
use crate::system::pool::Parts;
use crate::system::properties::Slot;
use crate::system::protocol::{CRASHES, DUPLICATIONS, IN_FLIGHT, UNNAMED_BOUND, UNSYNCED};
use crate::system::recent::Recent;
use crate::system::record::PathStep;
use crate::system::state::{Node, State};
use crate::system::step::{Action, TurnOutcome, node_index};
use crate::{Bounds, Expectation, Protocol, Request, Trace};
use quorate_machine::{Machine, NodeId};
use stateright::{Model, Path};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The nodes of a [`Protocol`], the network between them and their clients: a stateright model.
pub struct System<P: Protocol> {
    pub(crate) protocol: Arc<P>,
    pub(crate) slots: Vec<Slot<P>>,
    /// The protocol's bounds, or those that replace them.
    pub(crate) bounds: Bounds,
    /// For each node, whether it [may crash](Protocol::may_crash).
    pub(crate) crashing: Vec<bool>,
    pub(crate) parts: Parts<P>,
    recent: Recent<P>,
    pub(crate) repeated: Repeated,
    /// Present in a search that reports its coverage.
    pub(crate) tally: Option<Tally>,
    /// Set to end a search. No state has successors then, so the search only empties its queue.
    stopped: AtomicBool,
    /// Whether a violation ends the search at once.
    pub(crate) stops_at_violation: bool,
}

/// The name in reports of the bound that [`Protocol::is_busy`] applies.
pub(crate) const BUSY: &str = "waiting promises before a step";

/// The bounds that apply when the actions of a state are listed.
#[derive(Clone, Copy)]
struct Limits {
    may_crash: bool,
    duplications: u8,
    /// Whether [`Protocol::fires`] and [`Protocol::is_busy`] may withhold events from a node.
    events: bool,
}

impl Limits {
    /// No bounds, except that the counter of duplications must not overflow.
    const NONE: Limits = Limits {
        may_crash: true,
        duplications: u8::MAX,
        events: false,
    };
}

impl<P: Protocol> System<P> {
    /// The system of `protocol`, with its properties and the built-in ones.
    ///
    /// # Panics
    ///
    /// If the protocol has more properties than there are slots for, which is a few dozen, or two of
    /// the same name.
    pub fn new(protocol: Arc<P>) -> Self {
        let bounds = protocol.resolved_bounds();
        System::bounded(protocol, bounds)
    }

    /// The system within other bounds than the protocol's.
    pub(crate) fn bounded(protocol: Arc<P>, bounds: Bounds) -> Self {
        let slots = properties::slots(&*protocol, &bounds);
        let nodes = protocol.nodes().iter();
        System {
            crashing: nodes.map(|node| protocol.may_crash(*node)).collect(),
            slots,
            protocol,
            bounds,
            parts: Parts::default(),
            recent: Recent::new(),
            repeated: Repeated::new(),
            tally: None,
            stopped: AtomicBool::new(false),
            stops_at_violation: false,
        }
    }

    /// The same system, counting its transitions.
    pub(crate) fn counting(self) -> Self {
        System {
            tally: Some(Tally::new()),
            ..self
        }
    }

    /// Makes the first violation end the search at once. Otherwise stateright continues for up to 1500 states,
    /// each of which may print a panic.
    pub(crate) fn stopping_at_violation(self) -> Self {
        System {
            stops_at_violation: true,
            ..self
        }
    }

    /// The protocol.
    pub fn protocol(&self) -> &P {
        &self.protocol
    }

    /// The names of all properties, in order.
    pub(crate) fn listed(&self) -> Vec<(&'static str, Expectation)> {
        let properties = self.slots.iter().map(|slot| &slot.property);
        properties.map(|p| (p.name, p.expectation)).collect()
    }

    /// The reason why the named property is violated in `state`, if the property gives one or panics.
    pub(crate) fn reason(&self, name: &str, state: &State<P>) -> Option<String> {
        let mut properties = self.slots.iter().map(|slot| &slot.property);
        let property = properties.find(|property| property.name == name)?;
        let panic = property.panic(state, &self.protocol);
        panic.or_else(|| property.reason(state, &self.protocol))
    }

    /// Handles the violation of an invariant, which may end the search.
    pub(crate) fn violated(&self) {
        if self.stops_at_violation {
            self.stop();
        }
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(crate) fn resume(&self) {
        self.stopped.store(false, Ordering::Relaxed);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// The state after `action`, within the bounds or not; `None` if nothing changes. The step is not counted.
    pub(crate) fn successor(
        &self,
        state: &State<P>,
        action: &Action<P::Machine>,
    ) -> Option<State<P>> {
        self.advance(state, action).map(|(next, _)| next)
    }

    /// Like [`System::successor`], but also returns the [`Shape`] under which coverage counts the step.
    pub(crate) fn advance(
        &self,
        state: &State<P>,
        action: &Action<P::Machine>,
    ) -> Option<(State<P>, ShapeId)> {
        if let Action::Lose(envelope) = action {
            return Some((step::lose(state, envelope), ShapeId::LOSS));
        }
        let outcome = self.recent_turn(state, action)?;
        Some((
            step::apply(&*self.protocol, state, &outcome)?,
            outcome.shape,
        ))
    }

    /// [`System::counted_turn`] through the cache.
    pub(crate) fn recent_turn(
        &self,
        state: &State<P>,
        action: &Action<P::Machine>,
    ) -> Option<Arc<TurnOutcome<P>>> {
        let index = action.node(&*self.protocol)?;
        let compute = || self.counted_turn(state, index, action);
        (self.recent).get_or_compute(&state.nodes[index], &state.clients, action, compute)
    }

    /// [`System::checked_turn`], with the shape of the turn if the system counts its steps.
    pub(crate) fn counted_turn(
        &self,
        state: &State<P>,
        index: usize,
        action: &Action<P::Machine>,
    ) -> Option<TurnOutcome<P>> {
        let mut outcome = self.checked_turn(state, index, action)?;
        if let Some(tally) = &self.tally {
            outcome.shape = tally.shape(&Shape::outline(&outcome));
        }
        Some(outcome)
    }

    /// Whether `path` begins in the initial state, and each of its steps is offered and leads to the next state. A step in
    /// which a node has failed is accepted without a test, because a machine that is not deterministic need not fail again.
    pub(crate) fn is_path(&self, path: &[PathStep<P>]) -> bool {
        let has_failed = |state: &State<P>| state.nodes().any(Node::has_failed);
        let is_step = |pair: &[PathStep<P>]| {
            let ((state, action), (next, _)) = (&pair[0], &pair[1]);
            let mut offered = Vec::new();
            self.bounded_actions(state, &mut offered);
            let action = action.as_ref().filter(|action| offered.contains(action));
            action.is_some_and(|it| {
                has_failed(next) || self.successor(state, it).as_ref() == Some(next)
            })
        };
        let is_initial = |(first, _): &PathStep<P>| has_failed(first) || *first == self.initial();
        path.first().is_some_and(is_initial) && path.windows(2).all(is_step)
    }

    /// Whether this many messages exceed the bound of a network that cannot lose the excess.
    pub(crate) fn overfills_links(&self, messages: usize) -> bool {
        let in_flight = self.bounds.in_flight;
        messages > in_flight && !links::loses_excess(self.protocol(), in_flight)
    }

    /// The name of a bound that `state` exceeds, other than that on the messages of a network that loses the excess.
    pub(crate) fn exceeded(&self, state: &State<P>) -> Option<&'static str> {
        if self.overfills_links(state.network.len()) {
            note(Reads::NETWORK);
            return Some(IN_FLIGHT);
        }
        let mut running = state.nodes().filter_map(Node::up);
        if running.any(|up| up.unsynced_steps() > self.bounds.unsynced) {
            return Some(UNSYNCED);
        }
        let name = || self.protocol.exceeded(state).unwrap_or(UNNAMED_BOUND);
        (!self.protocol.within(state)).then(name)
    }

    pub(crate) fn violates_invariant(&self, state: &State<P>) -> bool {
        let slots = self.slots.iter().filter(|slot| !slot.is_of_steps);
        slots.map(|slot| &slot.property).any(|property| {
            property.expectation == Expectation::Always && !property.holds(state, self.protocol())
        })
    }

    /// Counts the step of this shape to `next`, and returns whether a search must visit `next`. A state beyond the bounds
    /// is not explored, but it is reachable, so it is visited if it violates an invariant.
    pub(crate) fn admits(&self, next: &State<P>, shape: ShapeId) -> bool {
        let exceeded = self.exceeded(next);
        match (&self.tally, exceeded) {
            (Some(tally), Some(bound)) => tally.counter().cut(shape, bound),
            (Some(tally), None) => tally.counter().taken(shape, next.spent, 1),
            (None, _) => {}
        }
        exceeded.is_none() || self.violates_invariant(next)
    }

    /// Whether `state` exceeds the bounds, and is visited only because it violates an invariant. A search that stops at a
    /// violation never expands such a state, so the bounds are not evaluated for it.
    pub(crate) fn is_beyond(&self, state: &State<P>) -> bool {
        !self.stops_at_violation && self.exceeded(state).is_some()
    }

    /// The actions that a search takes in `state`.
    pub(crate) fn bounded_actions(&self, state: &State<P>, actions: &mut Vec<Action<P::Machine>>) {
        if state.nodes().any(Node::has_failed) {
            return;
        }
        if state.network.len() > self.bounds.in_flight {
            return self.losses(state, actions);
        }
        self.all_actions(state, self.limits(state), actions);
        if self.protocol.loses_messages() {
            let next = state.deliverable(self.protocol());
            actions.extend(next.cloned().map(Action::Lose));
        }
    }

    /// The first of [`System::bounded_actions`] in a state that is not overfull: those that involve no message.
    pub(crate) fn bounded_offers(&self, state: &State<P>, actions: &mut Vec<Action<P::Machine>>) {
        self.offers(state, self.limits(state), actions);
    }

    fn limits(&self, state: &State<P>) -> Limits {
        Limits {
            may_crash: self.may_crash(state),
            duplications: self.bounds.duplications,
            events: true,
        }
    }

    /// Adds the loss of each message in flight, unless the links lose none.
    pub(crate) fn losses(&self, state: &State<P>, actions: &mut Vec<Action<P::Machine>>) {
        if self.can_lose() {
            actions.extend(links::distinct(&state.network).cloned().map(Action::Lose));
        }
    }

    pub(crate) fn can_lose(&self) -> bool {
        !self.protocol.is_ordered() || self.protocol.loses_messages()
    }

    /// Whether the bounds of a safety check allow a crash.
    pub(crate) fn may_crash(&self, state: &State<P>) -> bool {
        let counted = match self.protocol.repeats_crashes() {
            true => state.nodes().filter(|node| node.up().is_none()).count(),
            false => state.spent.crashes.into(),
        };
        counted < self.bounds.crashes.into()
    }

    /// Counts `state` as expanded, and the actions that the bounds have left out of `offered`.
    pub(crate) fn count_expansion(&self, state: &State<P>, offered: &[Action<P::Machine>]) {
        let Some(tally) = &self.tally else {
            return;
        };
        let mut counter = tally.expand();
        if state.network.len() > self.bounds.in_flight {
            counter.omitted_losses(self.protocol.is_ordered(), &state.network);
            // The step that overfilled the network is explored, but never with all of its messages.
            return counter.withhold(IN_FLIGHT, 1);
        }
        if state.nodes().any(Node::has_failed) {
            return;
        }
        let busy = self.withheld_offers(state, offered, &mut |one| counter.add(&one));
        if !busy.is_empty() {
            let messages = state.deliverable(self.protocol());
            counter.withhold(BUSY, messages.filter(|one| busy.contains(&one.to)).count());
        }
        if state.spent.duplications >= self.bounds.duplications {
            let is_delivery = |one: &&Action<_>| matches!(one, Action::Deliver(_));
            counter.withhold(DUPLICATIONS, offered.iter().filter(is_delivery).count());
        }
    }

    /// Reports the requests, timers and crashes that the bounds have left out of `offered`, and returns the busy nodes.
    pub(crate) fn withheld_offers(
        &self,
        state: &State<P>,
        offered: &[Action<P::Machine>],
        report: &mut dyn FnMut(Withheld<<P::Machine as Machine>::Timer>),
    ) -> Vec<NodeId> {
        let (mut running, mut busy) = (0, Vec::new());
        for (index, (id, node)) in self.protocol.nodes().iter().zip(state.nodes()).enumerate() {
            let Some(up) = node.up() else {
                continue;
            };
            running += usize::from(self.crashing[index]);
            if self.protocol.is_node_busy(&state.nodes[index]) {
                let mut requests = Vec::new();
                self.protocol.requests(state, &mut requests);
                let requests = requests.iter().filter(|request| request.node == *id);
                report(Withheld::Steps(BUSY, requests.count() + up.timers.len()));
                busy.push(*id);
                continue;
            }
            for timer in &up.timers {
                if !offered.contains(&Action::Timeout(index, *timer)) {
                    report(Withheld::Timer(fixed_hash(timer), *timer));
                }
            }
        }
        if !self.may_crash(state) {
            report(Withheld::Steps(CRASHES, running));
        }
        busy
    }

    /// Adds all possible actions, regardless of earlier crashes and duplications and of the number of messages in flight.
    pub(crate) fn unbounded_actions(
        &self,
        state: &State<P>,
        actions: &mut Vec<Action<P::Machine>>,
    ) {
        if !state.nodes().any(Node::has_failed) {
            self.all_actions(state, Limits::NONE, actions);
            self.losses(state, actions);
        }
    }

    /// Whether the bounds keep a search from taking `action`.
    pub(crate) fn leaves_out(&self, before: &State<P>, action: &Action<P::Machine>) -> bool {
        let bounds = &self.bounds;
        match action {
            Action::Crash(_) => !self.may_crash(before),
            Action::Duplicate(envelope) => {
                before.spent.duplications >= bounds.duplications
                    || !self.takes_events(before, envelope.to)
            }
            Action::Timeout(node, timer) => {
                let node = self.protocol.nodes()[*node];
                !self.protocol.fires(before, node, *timer) || !self.takes_events(before, node)
            }
            Action::Request(Request { node, .. }) => !self.takes_events(before, *node),
            Action::Deliver(envelope) => !self.takes_events(before, envelope.to),
            _ => false,
        }
    }

    /// Whether the node runs, and is not too [busy](Protocol::is_busy).
    pub(crate) fn takes_events(&self, state: &State<P>, id: NodeId) -> bool {
        let node = node_index(&*self.protocol, id).map(|node| &state.nodes[node]);
        node.is_some_and(|node| node.up().is_some() && !self.protocol.is_node_busy(node))
    }

    fn is_open(&self, state: &State<P>, limits: Limits, id: NodeId) -> bool {
        match limits.events {
            true => self.takes_events(state, id),
            false => {
                node_index(&*self.protocol, id).is_some_and(|node| state.nodes[node].up().is_some())
            }
        }
    }

    fn all_actions(&self, state: &State<P>, limits: Limits, actions: &mut Vec<Action<P::Machine>>) {
        self.offers(state, limits, actions);
        self.network_actions(state, limits, actions);
    }

    fn offers(&self, state: &State<P>, limits: Limits, actions: &mut Vec<Action<P::Machine>>) {
        let mut requests = Vec::new();
        self.protocol.requests(state, &mut requests);
        requests.retain(|request| self.is_open(state, limits, request.node));
        actions.extend(requests.into_iter().map(Action::Request));
        for index in 0..state.nodes.len() {
            self.node_actions(index, state, limits, actions);
        }
    }

    fn node_actions(
        &self,
        index: usize,
        state: &State<P>,
        limits: Limits,
        actions: &mut Vec<Action<P::Machine>>,
    ) {
        match &*state.nodes[index] {
            Node::Up(up) => {
                let id = self.protocol.nodes()[index];
                let due = up.timers.iter().copied().filter(|timer| {
                    !limits.events
                        || self.protocol.fires(state, id, *timer)
                            && !self.protocol.is_node_busy(&state.nodes[index])
                });
                actions.extend(due.map(|timer| Action::Timeout(index, timer)));
                if !up.unsynced.is_empty() {
                    actions.push(Action::Sync(index));
                }
                if !self.crashing[index] {
                    return;
                }
                if limits.may_crash {
                    actions.push(Action::Crash(index));
                }
                if state.spent.lost_disks < self.protocol.lost_disks() {
                    actions.push(Action::LoseDisk(index));
                }
            }
            Node::Down { .. } => {
                actions.push(Action::Recover(index));
                if self.crashing[index] && state.spent.lost_disks < self.protocol.lost_disks() {
                    actions.push(Action::LoseDisk(index));
                }
            }
            Node::Lost { .. } if !crate::system::protocol::restores(&*self.protocol) => {}
            Node::Lost {
                learns, answered, ..
            } => {
                // A peer syncs all that it has persisted before it answers.
                let answers = |node: &Node<P::Machine>| match node {
                    Node::Up(up) => up.unsynced.is_empty(),
                    Node::Down { .. } => true,
                    Node::Lost { .. } | Node::Failed { .. } => false,
                };
                let others = (0..state.nodes.len()).filter(|other| {
                    !answered.contains(&(*other as u8)) && answers(&state.nodes[*other])
                });
                actions.extend(others.map(|other| match learns {
                    false => Action::Readmit {
                        node: index,
                        by: other,
                    },
                    true => Action::Restore {
                        node: index,
                        from: other,
                    },
                }));
            }
            Node::Failed { .. } => {}
        }
    }

    fn network_actions(
        &self,
        state: &State<P>,
        limits: Limits,
        actions: &mut Vec<Action<P::Machine>>,
    ) {
        let duplicate =
            state.spent.duplications < limits.duplications && !self.protocol.keeps_delivered();
        for envelope in state.deliverable(self.protocol()) {
            // A message to a node that is down waits: the node may recover, or never get it.
            if self.is_open(state, limits, envelope.to) {
                if duplicate {
                    actions.push(Action::Duplicate(envelope.clone()));
                }
                actions.push(Action::Deliver(envelope.clone()));
            }
        }
    }
}

impl<P: Protocol> Model for System<P> {
    type State = State<P>;
    type Action = Action<P::Machine>;

    fn init_states(&self) -> Vec<State<P>> {
        let state = self.initial();
        if self.tally.is_some() && self.exceeded(&state).is_some() {
            return Vec::new();
        }
        vec![state]
    }

    fn actions(&self, state: &State<P>, actions: &mut Vec<Self::Action>) {
        if self.is_stopped() || self.is_beyond(state) {
            return;
        }
        self.bounded_actions(state, actions);
        self.count_expansion(state, actions);
    }

    /// A search that reports coverage applies the bounds here and not in `within_boundary`, because it must know which kind of
    /// step a bound has cut off.
    fn next_state(&self, last_state: &State<P>, action: Self::Action) -> Option<State<P>> {
        let (next, shape) = self.advance(last_state, &action)?;
        if self.tally.is_some() && !self.admits(&next, shape) {
            return None;
        }
        Some(next)
    }

    fn within_boundary(&self, state: &State<P>) -> bool {
        self.tally.is_some() || self.exceeded(state).is_none() || self.violates_invariant(state)
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        properties::of(&self.listed(), &self.watched())
    }

    fn format_action(&self, action: &Self::Action) -> String {
        crate::system::record::describe(&*self.protocol, action)
    }

    fn format_step(&self, last_state: &State<P>, action: Self::Action) -> Option<String> {
        let next = self.next_state(last_state, action.clone())?;
        let step = Trace::step(&*self.protocol, last_state, &action);
        Some(format!("{}\n\n{next:#?}", step.effects_text()))
    }

    fn as_svg(&self, path: Path<State<P>, Self::Action>) -> Option<String> {
        Some(Trace::new(&*self.protocol, &path.into_vec()).to_svg())
    }
}
