//! The whole system as a stateright model.

use crate::pool::Parts;
use crate::properties::{self, Slot};
use crate::recent::Recent;
use crate::state::{Node, State};
use crate::step::{self, Action, node_index};
use crate::{Expectation, Protocol, Request, Trace};
use quorate_machine::NodeId;
use stateright::{Model, Path};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The nodes of a [`Protocol`], the network between them and their clients: a stateright model.
pub struct System<P: Protocol> {
    pub(crate) protocol: Arc<P>,
    pub(crate) slots: Vec<Slot<P>>,
    parts: Parts<P>,
    recent: Recent<P>,
    /// Set to end a search: no state has successors any more, so the search drains what it holds.
    stopped: AtomicBool,
    /// Whether a violation ends the search at once.
    pub(crate) stops_at_violation: bool,
}

/// How often something may happen in a run.
#[derive(Clone, Copy)]
struct Limits {
    crashes: u8,
    duplications: u8,
    /// Whether the bounds count that say who takes an event: [`Protocol::fires`] and [`Protocol::is_busy`].
    events: bool,
}

impl Limits {
    /// As often as can be counted.
    const NONE: Limits = Limits {
        crashes: u8::MAX,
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
        let slots = properties::slots(&*protocol);
        System {
            protocol,
            slots,
            parts: Parts::default(),
            recent: Recent::new(),
            stopped: AtomicBool::new(false),
            stops_at_violation: false,
        }
    }

    /// The same, for a search that a violation ends. stateright alone goes on for up to 1500 states,
    /// and each of them may panic with a message of its own.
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

    /// Why the property of that name is violated in `state`, if it says so.
    pub(crate) fn reason(&self, name: &str, state: &State<P>) -> Option<String> {
        let mut properties = self.slots.iter().map(|slot| &slot.property);
        let property = properties.find(|property| property.name == name)?;
        property.reason(state, &self.protocol)
    }

    /// A property that must always hold is violated.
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

    /// Everything that may happen, whatever is spent of the bounds and however full the network is.
    pub(crate) fn unbounded_actions(
        &self,
        state: &State<P>,
        actions: &mut Vec<Action<P::Machine>>,
    ) {
        if !state.nodes().any(Node::has_failed) {
            self.all_actions(state, Limits::NONE, actions);
            actions.extend(state.distinct_network().cloned().map(Action::Lose));
        }
    }

    /// Whether a step is beyond the bounds. A message that is lost, or arrives while many are in flight, never is: the bound
    /// on messages in flight is about how many of them will ever arrive.
    pub(crate) fn exceeds(
        &self,
        before: &State<P>,
        action: &Action<P::Machine>,
        after: &State<P>,
    ) -> bool {
        let bounds = self.protocol.bounds();
        let is_left_out = match action {
            Action::Crash(_) => before.spent.crashes >= bounds.crashes,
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
        };
        is_left_out || !Model::within_boundary(self, after)
    }

    /// Whether the node runs, and is not too [busy](Protocol::is_busy).
    pub(crate) fn takes_events(&self, state: &State<P>, id: NodeId) -> bool {
        let node = node_index(&*self.protocol, id).and_then(|node| state.nodes[node].up());
        node.is_some_and(|up| !self.protocol.is_busy(up))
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
        let mut requests = Vec::new();
        self.protocol.requests(state, &mut requests);
        requests.retain(|request| self.is_open(state, limits, request.node));
        actions.extend(requests.into_iter().map(Action::Request));
        for index in 0..state.nodes.len() {
            self.node_actions(index, state, limits, actions);
        }
        self.network_actions(state, limits, actions);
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
                        || self.protocol.fires(state, id, *timer) && !self.protocol.is_busy(up)
                });
                actions.extend(due.map(|timer| Action::Timeout(index, timer)));
                if !up.unsynced.is_empty() {
                    actions.push(Action::Sync(index));
                }
                if state.spent.crashes < limits.crashes {
                    actions.push(Action::Crash(index));
                }
                if state.spent.lost_disks < self.protocol.lost_disks() {
                    actions.push(Action::LoseDisk(index));
                }
            }
            Node::Down { .. } => {
                actions.push(Action::Recover(index));
                if state.spent.lost_disks < self.protocol.lost_disks() {
                    actions.push(Action::LoseDisk(index));
                }
            }
            Node::Lost { .. } if !crate::protocol::restores(&*self.protocol) => {}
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
        let duplicate = state.spent.duplications < limits.duplications;
        for envelope in state.distinct_network() {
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
        vec![step::initial(&*self.protocol, &self.parts)]
    }

    fn actions(&self, state: &State<P>, actions: &mut Vec<Self::Action>) {
        if self.is_stopped() || state.nodes().any(Node::has_failed) {
            return;
        }
        let bounds = self.protocol.bounds();
        if state.network.len() > bounds.in_flight {
            actions.extend(state.distinct_network().cloned().map(Action::Lose));
            return;
        }
        let limits = Limits {
            crashes: bounds.crashes,
            duplications: bounds.duplications,
            events: true,
        };
        self.all_actions(state, limits, actions);
    }

    fn next_state(&self, last_state: &State<P>, action: Self::Action) -> Option<State<P>> {
        step::successor(
            &*self.protocol,
            &self.parts,
            last_state,
            &action,
            Some(&self.recent),
            &mut (),
        )
    }

    fn within_boundary(&self, state: &State<P>) -> bool {
        let unsynced = self.protocol.bounds().unsynced;
        let fits =
            |node: &Node<P::Machine>| node.up().is_none_or(|up| up.unsynced.len() <= unsynced);
        state.nodes().all(fits) && self.protocol.within(state)
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        properties::of(&self.listed(), &self.watched())
    }

    fn format_action(&self, action: &Self::Action) -> String {
        crate::trace::describe(&*self.protocol, action)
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
