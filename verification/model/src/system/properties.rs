//! The built-in properties, and the conversion of all properties to those of stateright.
//!
//! stateright needs a property's condition as a plain function of model and state, and ours are
//! closures. So the system keeps them in numbered slots, and the condition of slot `I` is a function
//! of its own, [`check_slot`]`::<M, I>`, which evaluates that slot.
//!
//! Slots have a second use. stateright stores a path whenever an invariant fails or a `sometimes` property
//! holds, and keeps the last one, which makes paths long and copies a path for most states. A slot reports
//! only the first such state. That also keeps the search running, because stateright stops early when all
//! properties report the same state.
//!
//! For each state and each of its properties, stateright looks into a map that all threads share, which costs more than most
//! conditions. So a search that ends at a violation gives it only a few slots; see [`System::watched`].

use crate::report::Expectation;
use crate::system::declared::duplicate;
use crate::system::state::{Envelope, Node};
use crate::{Bounds, Property, Protocol, State, System};
use quorate_machine::Machine;
use stateright::Model;
use std::sync::atomic::{AtomicBool, Ordering};

/// A property and whether it has been decided: violated, or an example found.
pub(crate) struct Slot<P: Protocol> {
    pub(crate) property: Property<P>,
    pub(crate) decided: AtomicBool,
    /// Whether this is a property of steps. A state that violates one also violates [`NO_FAILURE`], so a search that
    /// only asks whether some invariant is violated can skip it.
    pub(crate) is_of_steps: bool,
    /// Whether the property has no premise, or a state has satisfied it.
    pub(crate) has_applied: AtomicBool,
}

/// The properties of `protocol`, the built-in ones first.
pub(crate) fn all<P: Protocol>(protocol: &P, bounds: &Bounds) -> Vec<Property<P>> {
    let mut all = built_in(protocol, bounds);
    all.extend(protocol.properties());
    all
}

/// The reason why a search cannot have properties of these names, if there is one.
pub(crate) fn refusal(names: &[&str]) -> Option<String> {
    let count = names.len();
    let too_many = || format!("{count} properties, and no more than {SLOTS} are possible");
    duplicate(names).or_else(|| (count > SLOTS).then(too_many))
}

/// A slot for each of [`all`] properties.
pub(crate) fn slots<P: Protocol>(protocol: &P, bounds: &Bounds) -> Vec<Slot<P>> {
    let all = all(protocol, bounds);
    if let Some(reason) = refusal(&Vec::from_iter(all.iter().map(|property| property.name))) {
        panic!("{reason}");
    }
    let of_steps = protocol.step_properties();
    all.into_iter()
        .map(|property| Slot {
            is_of_steps: of_steps.contains(&property.name),
            has_applied: AtomicBool::new(property.premise.is_none()),
            property,
            decided: AtomicBool::new(false),
        })
        .collect()
}

/// Name of the built-in property that every message in flight is backed by its sender's disk.
pub const BACKED: &str = "a released message is backed by its sender's disk";
/// Name of the built-in property that no step panics, has two results, messages itself for ever, or fails
/// `Protocol::stepped`.
pub const NO_FAILURE: &str = "no step panics or goes on for ever";
/// Name of the built-in property that a crash can lose unsynced records. The crash itself is the next step, always
/// enabled.
pub const CRASH_LOSES: &str = "a crash loses unsynced records";
/// Name of the built-in property that a node can restart after a crash.
pub const RECOVERS: &str = "a node recovers";
/// Name of the built-in property that a node can restart after losing its disk.
pub const RESTORED: &str = "a node that has lost its disk returns";

fn built_in<P: Protocol>(protocol: &P, bounds: &Bounds) -> Vec<Property<P>> {
    let mut all = vec![Property::always_because(BACKED, backed)];
    // These come before `NO_FAILURE`, so that a refused step is reported under the name of its own property.
    for name in protocol.step_properties() {
        all.push(Property::always(name, move |state: &State<P>, _: &P| {
            let mut nodes = state.nodes();
            !nodes.any(|node| matches!(node, Node::Failed { reason, .. } if **reason == *name))
        }));
    }
    all.push(Property::always_because(NO_FAILURE, no_failure));
    // These properties use the state before the crash and the count of crashes, because a flag that records
    // the event would double the number of states.
    let (crashing, stable) = crate::system::faults::crashing(protocol);
    if bounds.crashes > 0 && !crashing.is_empty() {
        // No crash can lose records if the machine writes none, or if only the nodes that never crash write them.
        if protocol.has_records() && stable.is_empty() {
            let crashes = bounds.crashes;
            all.push(Property::sometimes(
                CRASH_LOSES,
                move |state: &State<P>, _: &P| {
                    let mut running = state.nodes().filter_map(Node::up);
                    state.spent.crashes < crashes && running.any(|up| !up.unsynced.is_empty())
                },
            ));
        }
        all.push(Property::sometimes(RECOVERS, |state: &State<P>, _: &P| {
            let down = state.nodes().filter(|node| node.up().is_none()).count();
            usize::from(state.spent.crashes) > down
        }));
    }
    if protocol.lost_disks() > 0 && crate::system::protocol::restores(protocol) {
        all.push(Property::sometimes(RESTORED, |state: &State<P>, _: &P| {
            state.spent.lost_disks > 0 && state.nodes().all(|node| node.up().is_some())
        }));
    }
    all
}

pub(crate) fn no_failure<P: Protocol>(state: &State<P>, protocol: &P) -> Result<(), String> {
    let mut nodes = protocol.nodes().iter().zip(state.nodes());
    nodes.try_for_each(|(id, node)| match node {
        Node::Failed { reason, .. } => Err(format!("{id}: {reason}")),
        _ => Ok(()),
    })
}

fn backed<P: Protocol>(state: &State<P>, protocol: &P) -> Result<(), String> {
    // Engines track this property for each message, so it must not note that it reads the network.
    for Envelope { from, to, message } in state.network.iter().map(|sent| &**sent) {
        let mut nodes = protocol.nodes().iter().zip(state.nodes());
        let sender = nodes.find(|(id, _)| *id == from);
        // Claims of a node whose disk is lost cannot be checked any more.
        let Some((_, node)) = sender.filter(|(_, node)| !node.is_lost()) else {
            continue;
        };
        let disk = node.durable();
        if !P::Machine::backed(*to, message, disk) {
            return Err(format!(
                "{from} → {to}: {message:?} is in flight, but the disk of {from} has {disk:?}"
            ));
        }
    }
    Ok(())
}

/// A model whose properties are in numbered slots.
pub(crate) trait Judge: Model {
    /// The condition of a slot for stateright: false reports a violated invariant, true an example of a `sometimes` property.
    fn condition(&self, slot: usize, state: &Self::State) -> bool;
}

impl<P: Protocol> Judge for System<P> {
    fn condition(&self, mut slot: usize, state: &State<P>) -> bool {
        while self.evaluate(slot, state) {
            slot += 1;
            if !self.is_joined(slot) {
                return true;
            }
        }
        false
    }
}

impl<P: Protocol> System<P> {
    /// The slots that stateright has to evaluate. If a violation ends the search, the first of several consecutive invariants
    /// evaluates all of them, and a `sometimes` property is left out once it has its example.
    pub(crate) fn watched(&self) -> Vec<usize> {
        let is_found = |slot: &Slot<P>| {
            slot.property.expectation == Expectation::Sometimes
                && slot.decided.load(Ordering::Relaxed)
        };
        let is_left_out =
            |slot| self.is_joined(slot) || self.stops_at_violation && is_found(&self.slots[slot]);
        (0..self.slots.len())
            .filter(|slot| !is_left_out(*slot))
            .collect()
    }

    /// Whether this slot is evaluated together with the one before it.
    fn is_joined(&self, slot: usize) -> bool {
        let is_invariant =
            |slot: usize| self.slots[slot].property.expectation == Expectation::Always;
        self.stops_at_violation
            && 0 < slot
            && slot < self.slots.len()
            && is_invariant(slot - 1)
            && is_invariant(slot)
    }

    /// The first of the slots that are evaluated together with this one.
    pub(crate) fn first_joined(&self, mut slot: usize) -> usize {
        while self.is_joined(slot) {
            slot -= 1;
        }
        slot
    }

    /// The slot of the invariant that `state` violates, among those that are evaluated together with `slot`.
    pub(crate) fn culprit(&self, mut slot: usize, state: &State<P>) -> usize {
        while self.is_joined(slot + 1) && self.slots[slot].property.holds(state, &self.protocol) {
            slot += 1;
        }
        slot
    }

    /// Whether `state` is a counterexample or an example of the property in `slot`. Records whether the premise holds.
    #[inline]
    pub(crate) fn is_decided_by(&self, slot: usize, state: &State<P>) -> bool {
        let Slot {
            property,
            has_applied,
            ..
        } = &self.slots[slot];
        let quiet = property.expectation == Expectation::Always;
        let reports = property.holds(state, &self.protocol) != quiet;
        if !has_applied.load(Ordering::Relaxed)
            && (reports || property.applies(state, &self.protocol))
        {
            has_applied.store(true, Ordering::Relaxed);
        }
        reports
    }

    fn evaluate(&self, slot: usize, state: &State<P>) -> bool {
        let Slot {
            property,
            decided,
            is_of_steps,
            ..
        } = &self.slots[slot];
        if *is_of_steps && self.stops_at_violation {
            return true;
        }
        let quiet = property.expectation == Expectation::Always;
        if decided.load(Ordering::Relaxed) || self.is_stopped() {
            return quiet;
        }
        // A system that a user gives to stateright has no report, and stateright has no verdict "undecided".
        let reports = self.is_decided_by(slot, state)
            || quiet && self.tally.is_none() && property.is_undecided();
        // If two threads decide the property at the same time, only one of them reports it.
        let first = reports && !decided.swap(true, Ordering::Relaxed);
        if first && property.expectation == Expectation::Always {
            self.violated();
        }
        quiet != first
    }
}

fn check_slot<M: Judge, const I: usize>(model: &M, state: &M::State) -> bool {
    model.condition(I, state)
}

/// The `watched` slots as stateright's properties.
pub(crate) fn of<M: Judge>(
    listed: &[(&'static str, Expectation)],
    watched: &[usize],
) -> Vec<stateright::Property<M>> {
    let slots = watched
        .iter()
        .map(|slot| (listed[*slot], conditions::<M>()[*slot]));
    let slots = slots.map(|((name, expectation), condition)| stateright::Property {
        expectation: match expectation {
            Expectation::Always => stateright::Expectation::Always,
            Expectation::Sometimes => stateright::Expectation::Sometimes,
        },
        name,
        condition,
    });
    slots.collect()
}

type SlotCondition<M> = fn(&M, &<M as Model>::State) -> bool;

macro_rules! slot_conditions {
    ($($slot:literal)*) => {
        const SLOTS: usize = [$($slot),*].len();

        fn conditions<M: Judge>() -> [SlotCondition<M>; SLOTS] {
            [$(check_slot::<M, $slot>),*]
        }
    };
}

slot_conditions! {
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23
    24 25 26 27 28 29 30 31 32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47
    48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63
}
