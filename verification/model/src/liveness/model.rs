//! The system with what liveness needs beside: losses as steps, timers that keep time, states that count
//! as the same.

use crate::search::actors::{Snapshot, Stepper};
use crate::system::coverage::{ShapeId, TIMER_RULE, described};
use crate::system::faults;
use crate::system::liveness::{Class, Classes, Liveness, Moment, Pattern};
use crate::system::protocol::{IN_FLIGHT, Protocol, UNNAMED_BOUND};
use crate::system::state::{Node, State};
use crate::system::step::{Action, node_index};
use crate::{Bounds, Cached, Envelope, Fairness, System};
use quorate_machine::NodeId;
use stateright::Model;
use std::cell::Cell;
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A [`System`] whose behaviours are judged as wholes, and not state by state.
pub(super) struct Live<P: Protocol> {
    pub(super) system: System<P>,
    pub(super) liveness: Liveness<P>,
    classes: Classes<P::Machine>,
    /// The actor model, if it takes the steps instead of `system`.
    pub(super) actors: Option<Box<dyn Stepper<P>>>,
    /// The keys of the states to which a replay restricts the search.
    pub(super) only: Option<HashSet<u128>>,
    /// Whether a state with a failed node was found.
    pub(super) has_failed: Cell<bool>,
    /// Whether a bound has cut off a step. The order of timers holds steps back too, but is no bound.
    pub(super) has_met_bound: Cell<bool>,
    /// For each node, whether its syncs are fair in every judgement. Only then is its wait for the disk a mere bound.
    has_fair_syncs: Vec<bool>,
    /// While no more nodes than this are down, none of them has to restart.
    pub(super) staying_down: usize,
}

/// A state, with what the run has spent of its assumptions.
pub(super) struct LiveState<P: Protocol> {
    pub(super) whole: State<P>,
    spent: Spent,
    /// By this alone states are told apart: a digest of what counts in `whole`, and of `spent`.
    pub(super) key: u128,
    /// The step that led here, unless it was not counted.
    reached_by: Option<ShapeId>,
    /// The state of the actor model, of which `whole` is the view.
    actors: Option<Snapshot>,
    /// Whether a timer that `Protocol::fires` holds back led here.
    is_against_rule: bool,
}

/// What a run has spent of what [`Liveness`] allows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Spent {
    losses: u8,
    untimely: u8,
}

impl<P: Protocol> Live<P> {
    pub(super) fn new(protocol: Arc<P>, bounds: Bounds) -> Self {
        let mut liveness = protocol.liveness();
        let omitted = protocol.omitted().into_iter();
        let omitted = omitted.filter_map(|kind| kind.strip_prefix("timer "));
        liveness.held_back.extend(omitted.map(Pattern::timers_of));
        let is_fair = |node: &NodeId| {
            let class = Class::Sync { node: *node };
            let mut changed = liveness.without.iter().flat_map(|without| &without.assumed);
            liveness.fairness(&class) != Fairness::None
                && !changed.any(|(pattern, _)| pattern.matches(&class))
        };
        Live {
            // Equivalent states must offer the same classes, and their messages and timers can differ.
            classes: Classes::new(protocol.nodes(), liveness.same.is_some()),
            has_fair_syncs: protocol.nodes().iter().map(is_fair).collect(),
            staying_down: faults::staying_down(&*protocol, &bounds),
            liveness,
            actors: None,
            only: None,
            has_failed: Cell::new(false),
            has_met_bound: Cell::new(false),
            system: System::bounded(protocol, bounds).counting(),
        }
    }

    pub(super) fn protocol(&self) -> &P {
        self.system.protocol()
    }

    /// The class of an action. A timer never has to fire out of time, so that belongs to none. Nor does the recovery of a
    /// node that may stay down.
    pub(super) fn class(&self, state: &LiveState<P>, action: &Action<P::Machine>) -> Option<Class> {
        match action {
            Action::Timeout(node, timer) if !self.is_due(state, *node, *timer) => None,
            Action::Recover(_) if self.down(&state.whole).count() <= self.staying_down => None,
            _ => self.classes.of(action),
        }
    }

    /// The classes of the timers that `action` arms again or disarms. Only a timer that is left alone has to fire.
    pub(super) fn restarts(&self, state: &LiveState<P>, action: &Action<P::Machine>) -> Vec<Class> {
        let has_timers =
            |node: &usize| (state.whole.nodes[*node].up()).is_some_and(|up| !up.timers.is_empty());
        let Some(node) = action.node(self.protocol()).filter(has_timers) else {
            return Vec::new();
        };
        let turn = self.system.recent_turn(&state.whole, action);
        let timers = turn.iter().flat_map(|turn| &turn.restarted);
        Vec::from_iter(timers.filter_map(|timer| self.classes.of(&Action::Timeout(node, *timer))))
    }

    /// The nodes that are down in `state`.
    pub(super) fn down(&self, state: &State<P>) -> impl Iterator<Item = NodeId> {
        let nodes = self.protocol().nodes().iter().zip(state.nodes());
        nodes.filter_map(|(id, node)| matches!(node, Node::Down { .. }).then_some(*id))
    }

    fn state(&self, whole: State<P>, spent: Spent, reached_by: Option<ShapeId>) -> LiveState<P> {
        let canonical = self.liveness.digest(self.protocol(), &whole);
        LiveState {
            key: super::digest(&(canonical, spent)),
            whole,
            spent,
            reached_by,
            actors: None,
            is_against_rule: false,
        }
    }

    /// The steps that fairness may demand, and that only a bound keeps from happening in `state`.
    pub(super) fn held_back(
        &self,
        state: &LiveState<P>,
    ) -> Vec<(Action<P::Machine>, LiveState<P>)> {
        let (protocol, whole) = (self.protocol(), &state.whole);
        let mut steps = Vec::new();
        if whole.nodes().any(Node::has_failed) {
            return steps;
        }
        let mut hold = |action: Action<P::Machine>, is_against_rule: bool| {
            let Some(class) = self.class(state, &action) else {
                return;
            };
            let matters = match is_against_rule {
                true => !self
                    .liveness
                    .held_back
                    .iter()
                    .any(|one| one.matches(&class)),
                // A node is busy only for a while. That suffices for strong fairness, unless the message can be lost
                // meanwhile every time.
                false => match self.liveness.fairness(&class) {
                    Fairness::Strong => {
                        matches!(&action, Action::Deliver(sent) if self.is_lossy(sent))
                    }
                    fairness => fairness == Fairness::Weak,
                },
            };
            if let Some(next) = matters.then(|| self.step(state, &action)).flatten() {
                let next = LiveState {
                    is_against_rule,
                    ..next
                };
                steps.push((action, next));
                if !is_against_rule || !protocol.orders_timers() {
                    self.has_met_bound.set(true);
                }
            }
        };
        for (index, (id, node)) in protocol.nodes().iter().zip(&whole.nodes).enumerate() {
            let is_busy = protocol.is_node_busy(node);
            let Some(up) = node.up().filter(|_| !is_busy || self.has_fair_syncs[index]) else {
                continue;
            };
            for timer in &up.timers {
                let is_against_rule = !protocol.fires(whole, *id, *timer);
                if is_against_rule || is_busy {
                    hold(Action::Timeout(index, *timer), is_against_rule);
                }
            }
            if is_busy {
                let mut requests = Vec::new();
                protocol.requests(whole, &mut requests);
                for request in requests.into_iter().filter(|request| request.node == *id) {
                    hold(Action::Request(request), false);
                }
                for envelope in whole.deliverable(protocol).filter(|one| one.to == *id) {
                    hold(Action::Deliver(envelope.clone()), false);
                }
            }
        }
        steps
    }

    /// Whether a run that the bounds have cut off may be continued into `state`. The general bounds can always be
    /// ignored, because they limit no counter of the protocol.
    pub(super) fn may_continue(&self, state: &LiveState<P>) -> bool {
        self.liveness.continues || !state.is_against_rule && self.protocol().within(&state.whole)
    }

    /// The name of the protocol's own bound that cuts off a step of `class` to `next`, unless the model accepts that.
    pub(super) fn suspect_bound(&self, class: &Class, next: &LiveState<P>) -> Option<String> {
        let (protocol, bounds) = (self.protocol(), &self.system.bounds);
        if self.liveness.continues || self.liveness.stays_within {
            return None;
        }
        let bound = match class {
            _ if !protocol.within(&next.whole) => protocol
                .exceeded(&next.whole)
                .unwrap_or(UNNAMED_BOUND)
                .to_owned(),
            // The order of timers is no bound. Fairness must still count a timer that it delays as enabled.
            Class::Timer { timer, .. } if next.is_against_rule && !protocol.orders_timers() => {
                format!("{TIMER_RULE}{timer}")
            }
            _ => return None,
        };
        // A limit of 0 leaves a feature out, so no number can grow.
        let is_off = |(name, limit): &(&str, u64)| *name == bound && *limit == 0;
        (!bounds.own.iter().any(is_off)).then(|| described(bounds, &bound))
    }

    /// The state after `action`. The step is not counted.
    pub(super) fn step(
        &self,
        last: &LiveState<P>,
        action: &Action<P::Machine>,
    ) -> Option<LiveState<P>> {
        let mut spent = last.spent;
        match action {
            Action::Timeout(node, timer) => spent = self.fired(last, *node, *timer)?,
            Action::Lose(envelope) if !self.is_lossy(envelope) => spent.losses += 1,
            _ => {}
        }
        let mut actors = last.actors.clone();
        let advanced = match self.actors.as_ref().zip(actors.as_mut()) {
            Some((model, state)) => model.advance(&self.system, state, &last.whole, action),
            None => self.system.advance(&last.whole, action),
        };
        // A message whose arrival changes nothing has arrived all the same. In a search for bad states
        // it may stay, but here it would be something that is for ever about to happen.
        let (mut next, shape) = match (advanced, action) {
            (Some((next, shape)), _) => (next, Some(shape)),
            (None, Action::Deliver(envelope)) if !self.protocol().keeps_delivered() => {
                (crate::system::step::lose(&last.whole, envelope), None)
            }
            // Restarting a timer changes no state, but can keep that timer from firing.
            (None, Action::Timeout(..) | Action::Request(_) | Action::Deliver(_))
                if !self.restarts(last, action).is_empty() =>
            {
                (last.whole.clone(), None)
            }
            (None, _) => return None,
        };
        self.limit_queues(&last.whole, &mut next);
        if let Some((model, state)) = self.actors.as_ref().zip(actors.as_mut()) {
            model.follow(state, &next);
        }
        Some(LiveState {
            actors,
            ..self.state(next, spent, shape)
        })
    }

    /// Whether the timer, if it fires, is in time.
    fn is_due(&self, state: &LiveState<P>, node: usize, timer: Timer<P>) -> bool {
        self.liveness.timing.as_ref().is_none_or(|timing| {
            (timing.due)(&Moment {
                protocol: self.protocol(),
                state: &state.whole,
                node: self.protocol().nodes()[node],
                timer,
            })
        })
    }

    /// What is spent when the timer has fired; `None` if it is out of time too often.
    fn fired(&self, state: &LiveState<P>, node: usize, timer: Timer<P>) -> Option<Spent> {
        if self.is_due(state, node, timer) {
            return Some(state.spent);
        }
        let limit = self.liveness.timing.as_ref()?.untimely;
        (state.spent.untimely < limit).then(|| Spent {
            untimely: state.spent.untimely + 1,
            ..state.spent
        })
    }

    fn node_actions(
        &self,
        index: usize,
        state: &LiveState<P>,
        actions: &mut Vec<Action<P::Machine>>,
    ) {
        let protocol = self.protocol();
        match &*state.whole.nodes[index] {
            Node::Up(up) => {
                let id = protocol.nodes()[index];
                let armed = up.timers.iter().copied();
                let due = armed.filter(|timer| {
                    protocol.fires(&state.whole, id, *timer)
                        && !protocol.is_node_busy(&state.whole.nodes[index])
                        && self.fired(state, index, *timer).is_some()
                });
                actions.extend(due.map(|timer| Action::Timeout(index, timer)));
                if !up.unsynced.is_empty() {
                    actions.push(Action::Sync(index));
                }
                if state.whole.spent.crashes < self.system.bounds.crashes
                    && self.system.crashing[index]
                {
                    actions.push(Action::Crash(index));
                }
            }
            Node::Down { .. } => actions.push(Action::Recover(index)),
            // Disks are not lost here: it takes an operator to bring such a node back.
            Node::Lost { .. } | Node::Failed { .. } => {}
        }
    }

    fn network_actions(&self, state: &LiveState<P>, actions: &mut Vec<Action<P::Machine>>) {
        let duplicates = match self.protocol().keeps_delivered() {
            true => 0,
            false => self.system.bounds.duplications,
        };
        for envelope in state.whole.deliverable(self.protocol()) {
            if self.system.takes_events(&state.whole, envelope.to) {
                if state.whole.spent.duplications < duplicates {
                    actions.push(Action::Duplicate(envelope.clone()));
                }
                actions.push(Action::Deliver(envelope.clone()));
            }
            let may_lose = state.spent.losses < self.liveness.losses || self.is_lossy(envelope);
            if may_lose && self.system.can_lose() {
                actions.push(Action::Lose(envelope.clone()));
            }
        }
    }

    fn is_lossy(&self, envelope: &Cached<Envelope<P::Machine>>) -> bool {
        let mut lossy = self.liveness.lossy.iter();
        lossy.any(|pattern| {
            pattern.matches(&Class::Deliver {
                kind: self.classes.kind(envelope),
                from: envelope.from,
                to: envelope.to,
            })
        })
    }

    fn is_up(&self, state: &State<P>, id: NodeId) -> bool {
        node_index(self.protocol(), id).is_some_and(|node| state.nodes[node].up().is_some())
    }

    /// The queue of messages to a node that is down has room for one of each kind, the latest: who goes
    /// on sending to it would have no end of states. An ordered link keeps all, up to the bound on messages in flight.
    fn limit_queues(&self, before: &State<P>, after: &mut State<P>) {
        if self.protocol().is_ordered() || after.nodes.iter().all(|node| node.up().is_some()) {
            return;
        }
        let new: Vec<_> = (after.network.iter())
            .filter(|envelope| {
                !before.network.contains(envelope) && !self.is_up(after, envelope.to)
            })
            .cloned()
            .collect();
        after.network.retain(|envelope| {
            let newer = |new: &Cached<Envelope<P::Machine>>| {
                (new.from, new.to) == (envelope.from, envelope.to)
                    && self.classes.kind(new) == self.classes.kind(envelope)
            };
            new.contains(envelope) || !new.iter().any(newer)
        });
    }
}

type Timer<P> = <<P as Protocol>::Machine as quorate_machine::Machine>::Timer;

impl<P: Protocol> Model for Live<P> {
    type State = LiveState<P>;
    type Action = Action<P::Machine>;

    fn init_states(&self) -> Vec<LiveState<P>> {
        let (actors, whole) = self.actors.as_ref().map(|model| model.initial()).unzip();
        let whole = whole.unwrap_or_else(|| self.system.initial());
        vec![LiveState {
            actors,
            ..self.state(whole, Spent::default(), None)
        }]
    }

    fn actions(&self, state: &LiveState<P>, actions: &mut Vec<Self::Action>) {
        if state.whole.nodes().any(Node::has_failed) {
            self.has_failed.set(true);
            return;
        }
        let mut requests = Vec::new();
        self.protocol().requests(&state.whole, &mut requests);
        requests.retain(|request| self.system.takes_events(&state.whole, request.node));
        actions.extend(requests.into_iter().map(Action::Request));
        for index in 0..state.whole.nodes.len() {
            self.node_actions(index, state, actions);
        }
        self.network_actions(state, actions);
        self.system.count_expansion(&state.whole, actions);
    }

    fn next_state(&self, last: &LiveState<P>, action: Self::Action) -> Option<LiveState<P>> {
        let next = self.step(last, &action)?;
        if let (Some(tally), Some(shape)) = (&self.system.tally, next.reached_by) {
            tally.counter().taken(shape, next.whole.spent, 1);
        }
        Some(next)
    }

    /// The explorer asks this for every step that leaves the bounds, but only once for a state inside them.
    fn within_boundary(&self, state: &LiveState<P>) -> bool {
        if self
            .only
            .as_ref()
            .is_some_and(|keys| !keys.contains(&state.key))
        {
            return false;
        }
        if state.whole.nodes().any(Node::has_failed) {
            return true;
        }
        let overfull = state.whole.network.len() > self.system.bounds.in_flight;
        let exceeded = overfull.then_some(IN_FLIGHT);
        let Some(bound) = exceeded.or_else(|| self.system.exceeded(&state.whole)) else {
            return true;
        };
        if let (Some(tally), Some(shape)) = (&self.system.tally, state.reached_by) {
            tally.cut_after_all(shape, state.whole.spent, bound);
        }
        self.has_met_bound.set(true);
        false
    }

    fn format_action(&self, action: &Self::Action) -> String {
        self.system.format_action(action)
    }
}

impl<P: Protocol> Clone for LiveState<P> {
    fn clone(&self) -> Self {
        LiveState {
            whole: self.whole.clone(),
            actors: self.actors.clone(),
            ..*self
        }
    }
}

impl<P: Protocol> std::fmt::Debug for LiveState<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}, {:?}", self.whole, self.spent)
    }
}

impl<P: Protocol> PartialEq for LiveState<P> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl<P: Protocol> Eq for LiveState<P> {}

impl<P: Protocol> Hash for LiveState<P> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u128(self.key);
    }
}
