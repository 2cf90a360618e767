//! The steps that the explorer takes by itself: syncs, deliveries and timers without a delay.

use super::nodes::{Walk, text};
use super::{AnyAction, AnySystem};
use crate::system::any::{AnyMachine, AnyProtocol, AnyTimer};
use crate::system::step::{self, Observer};
use crate::text::line;
use crate::{Action, Effect, Expectation, Node, Protocol, State, Trace};
use quorate_machine::Ticks;
use stateright::Model;

/// The most steps that one request takes, because nodes may exchange messages for ever. The page and the manual state it.
const STEPS_MAX: usize = 100;

/// The kinds of step to take. Timeouts, client requests and faults are always left to the user.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Settle {
    /// Only syncs.
    Disks,
    /// Syncs first, and then the oldest message that can arrive or timer without a delay.
    Quiet,
}

/// Extends `walk` until no step of `goal` is left, an invariant becomes false, or the limit is reached. Returns a notice
/// for the user, unless only syncs were wanted and all of them have completed.
pub(super) fn settle(system: &AnySystem, walk: &mut Walk, goal: Settle) -> Option<String> {
    let (start, known) = (walk.path.len(), false_invariants(system, walk));
    let mut queue = Queue::of(system, walk);
    loop {
        let taken = walk.path.len() - start;
        let steps = match taken {
            1 => "1 step".to_owned(),
            _ => format!("{taken} steps"),
        };
        let mut broken = false_invariants(system, walk).into_iter();
        if let Some(name) = broken.find(|name| !known.contains(name)) {
            return Some(format!("Stopped after {steps}: “{name}” has become false."));
        }
        let Some(action) = next(system, walk, goal, &queue) else {
            return (goal == Settle::Quiet).then(|| match taken {
                0 => "Already quiet: the next step is a request, a timeout or a fault.".to_owned(),
                _ => format!("Quiet after {steps}."),
            });
        };
        if taken == STEPS_MAX {
            return Some(format!("Not quiet yet: stopped at the limit of {steps}."));
        }
        queue.update(system, walk, &action);
        if !walk.take(system, &action) {
            return Some(format!(
                "Stopped after {steps}: the next step is not deterministic."
            ));
        }
    }
}

/// The first step of `goal` that changes the state.
fn next(system: &AnySystem, walk: &Walk, goal: Settle, queue: &Queue) -> Option<AnyAction> {
    let mut actions = Vec::new();
    system.unbounded_actions(&walk.at, &mut actions);
    actions.retain(|action| match action {
        Action::Sync(_) => true,
        Action::Deliver(_) => goal == Settle::Quiet,
        Action::Timeout(..) => {
            goal == Settle::Quiet && queue.position(&text(system, action)).is_some()
        }
        _ => false,
    });
    // A sync is not in the queue, and `None` sorts first.
    actions.sort_by_cached_key(|action| queue.position(&text(system, action)));
    let changes = |action: &AnyAction| system.next_state(&walk.at, action.clone()).is_some();
    actions.into_iter().find(changes)
}

fn false_invariants(system: &AnySystem, walk: &Walk) -> Vec<&'static str> {
    let properties = system.slots.iter().map(|slot| &slot.property);
    let invariants = properties.filter(|one| one.expectation == Expectation::Always);
    let broken = invariants.filter(|one| !one.holds(&walk.at, system.protocol()));
    broken.map(|one| one.name).collect()
}

/// The deliveries of the messages in flight, and the timers that were last armed without a delay, oldest first. A state records
/// neither the delays nor that order. Without the order, two nodes that answer each other for ever would starve the others.
struct Queue(Vec<String>);

impl Queue {
    fn of(system: &AnySystem, walk: &Walk) -> Self {
        let mut path = walk.path.clone();
        path.push((walk.at.clone(), None));
        let in_flight = Trace::new(system.protocol(), &path).in_flight.into_iter();
        let mut queue = Queue(Vec::from_iter(
            in_flight.map(|one| delivery(&one.from, &one.to, &one.message)),
        ));
        // A node's first start arms the same timers as a recovery from its initial disk.
        let mut stopped = path[0].0.clone();
        for node in &mut stopped.nodes {
            let durable = node.durable_handle();
            *node = system.parts.nodes.share(Node::Down { durable });
        }
        for node in 0..stopped.nodes.len() {
            queue.arm(system, &stopped, &Action::Recover(node));
        }
        for (state, action) in &walk.path {
            action
                .iter()
                .for_each(|action| queue.arm(system, state, action));
        }
        queue
    }

    /// Adds the timers that `action` arms without a delay, and removes those that it arms with one.
    fn arm(&mut self, system: &AnySystem, state: &State<AnyProtocol>, action: &AnyAction) {
        let Some(node) = action.node(system.protocol()) else {
            return;
        };
        let mut armed = Armed(Vec::new());
        step::take_turn(system.protocol(), &system.parts, state, action, &mut armed);
        for (timer, is_due) in armed.0 {
            let fires = text(system, &Action::Timeout(node, timer));
            self.0.retain(|other| *other != fires);
            self.0.extend(is_due.then_some(fires));
        }
    }

    fn position(&self, step: &str) -> Option<usize> {
        self.0.iter().position(|one| one == step)
    }

    /// Removes `action`, which is about to be taken, and adds the messages that it sends and the timers that it arms.
    fn update(&mut self, system: &AnySystem, walk: &Walk, action: &AnyAction) {
        if let Some(position) = self.position(&text(system, action)) {
            let delivered = self.0.remove(position);
            if system.protocol().keeps_delivered() && matches!(action, Action::Deliver(_)) {
                self.0.push(delivered);
            }
        }
        let step = Trace::step(system.protocol(), &walk.at, action);
        for effect in &step.effects {
            if let Effect::Sent { to, message } = effect {
                self.0.push(delivery(&step.node, to, message));
            }
        }
        self.arm(system, &walk.at, action);
    }
}

/// The timers that a step arms, each with whether it has no delay.
struct Armed(Vec<(AnyTimer, bool)>);

impl Observer<AnyMachine> for Armed {
    fn armed(&mut self, timer: &AnyTimer, ticks: &Ticks) {
        self.0.push((*timer, *ticks.end() == 0));
    }
}

fn delivery(from: &str, to: &str, message: &str) -> String {
    line(&format!("{from} → {to}: {message}"))
}
