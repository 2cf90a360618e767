//! The liveness properties and assumptions that a protocol declares. [`crate::liveness`] explains and decides them.

mod class;
mod erased;

pub(crate) use class::Classes;
pub use class::{Class, Pattern};

use crate::note::{LossLimit, Note, Steps};
use crate::{Protocol, State};
use ahash::RandomState;
use quorate_fair::{Fairness, Form};
use quorate_machine::{Machine, NodeId};
use std::hash::Hash;
use std::sync::Arc;

/// The liveness properties of a protocol, and their assumptions.
pub struct Liveness<P: Protocol> {
    pub(crate) promises: Vec<Promise<P>>,
    pub(crate) assumed: Vec<(Pattern, Fairness)>,
    pub(crate) without: Vec<Without>,
    pub(crate) timing: Option<Timing<P>>,
    pub(crate) losses: u8,
    pub(crate) lossy: Vec<Pattern>,
    pub(crate) same: Option<Same<P>>,
    pub(crate) fails: bool,
    pub(crate) enough: Option<usize>,
    /// The timers for which `Protocol::fires` is an assumption.
    pub(crate) held_back: Vec<Pattern>,
    /// Whether a run may be continued beyond the protocol's own bounds.
    pub(crate) continues: bool,
    /// Whether the model assumes that no livelock leaves its own bounds.
    pub(crate) stays_within: bool,
    /// Whether the properties are about runs without the lost disks and damaged records of the protocol.
    pub(crate) has_intact_disks: bool,
}

pub(crate) type Condition<P> = Arc<dyn Fn(&State<P>, &P) -> bool + Send + Sync>;

/// A liveness property.
pub(crate) struct Promise<P: Protocol> {
    pub(crate) name: String,
    pub(crate) form: Form,
    pub(crate) p: Condition<P>,
    /// The second condition, which only *leads to* has.
    pub(crate) q: Option<Condition<P>>,
}

/// The requirement that a property is violated under weaker fairness; see [`Liveness::without`].
#[derive(Clone, Debug)]
pub(crate) struct Without {
    pub(crate) label: String,
    pub(crate) property: String,
    pub(crate) assumed: Vec<(Pattern, Fairness)>,
}

/// The assumption about when timers fire.
pub(crate) struct Timing<P: Protocol> {
    pub(crate) untimely: u8,
    pub(crate) due: Due<P>,
    pub(crate) described: &'static str,
}

pub(crate) type Due<P> = Arc<dyn Fn(&Moment<'_, P>) -> bool + Send + Sync>;

/// An equivalence of states, by which the search merges them.
pub(crate) struct Same<P: Protocol> {
    pub(crate) but_for: &'static str,
    pub(crate) digest: Digest<P>,
}

pub(crate) type Digest<P> = Arc<dyn Fn(&P, &State<P>) -> u128 + Send + Sync>;

/// A timer of a node in a state, about to fire.
pub struct Moment<'a, P: Protocol> {
    /// The protocol.
    pub protocol: &'a P,
    /// The state.
    pub state: &'a State<P>,
    /// The node.
    pub node: NodeId,
    /// The timer.
    pub timer: <P::Machine as Machine>::Timer,
}

impl<P: Protocol> Moment<'_, P> {
    /// Whether all messages to running nodes have arrived, and no node has unsynced records.
    pub fn is_quiet(&self) -> bool {
        is_quiet(self.protocol, self.state)
    }
}

/// Whether all messages to running nodes have arrived, and no node has unsynced records.
pub fn is_quiet<P: Protocol>(protocol: &P, state: &State<P>) -> bool {
    let nodes = || protocol.nodes().iter().zip(state.nodes());
    let awaited = state.network().any(|envelope| {
        let mut receiver = nodes().filter(|(id, _)| **id == envelope.to);
        receiver.any(|(_, node)| node.up().is_some())
    });
    !awaited && nodes().all(|(_, node)| node.up().is_none_or(|up| up.unsynced.is_empty()))
}

impl<P: Protocol> Default for Liveness<P> {
    fn default() -> Self {
        Liveness {
            promises: Vec::new(),
            assumed: vec![
                (Pattern::deliveries(), Fairness::Strong),
                (Pattern::timers(), Fairness::Weak),
                (Pattern::syncs(), Fairness::Weak),
                (Pattern::recoveries(), Fairness::Weak),
            ],
            without: Vec::new(),
            timing: None,
            losses: 1,
            lossy: Vec::new(),
            same: None,
            fails: false,
            enough: None,
            held_back: Vec::new(),
            continues: false,
            stays_within: false,
            has_intact_disks: false,
        }
    }
}

impl<P: Protocol> Clone for Liveness<P> {
    fn clone(&self) -> Self {
        self.converted(&Arc::clone, &Arc::clone, &Arc::clone)
    }
}

impl<P: Protocol> Promise<P> {
    pub(crate) fn cloned(&self) -> Self {
        Promise {
            name: self.name.clone(),
            form: self.form,
            p: Arc::clone(&self.p),
            q: self.q.clone(),
        }
    }
}

impl<P: Protocol> Liveness<P> {
    /// Adds a property: every behaviour reaches a state in which `p` is true.
    #[must_use]
    pub fn eventually(self, name: impl Into<String>, p: impl Of<P>) -> Self {
        self.promise(name, Form::Eventually, Arc::new(p), None)
    }

    /// Adds a property: in every behaviour, `p` is true infinitely often.
    #[must_use]
    pub fn always_eventually(self, name: impl Into<String>, p: impl Of<P>) -> Self {
        self.promise(name, Form::AlwaysEventually, Arc::new(p), None)
    }

    /// Adds a property: in every behaviour, `p` is true for ever from some state on.
    #[must_use]
    pub fn eventually_always(self, name: impl Into<String>, p: impl Of<P>) -> Self {
        self.promise(name, Form::EventuallyAlways, Arc::new(p), None)
    }

    /// Adds a property: whenever `p` is true, `q` is true in the same state or a later one.
    #[must_use]
    pub fn leads_to(self, name: impl Into<String>, p: impl Of<P>, q: impl Of<P>) -> Self {
        self.promise(name, Form::LeadsTo, Arc::new(p), Some(Arc::new(q)))
    }

    fn promise(
        mut self,
        name: impl Into<String>,
        form: Form,
        p: Condition<P>,
        q: Option<Condition<P>>,
    ) -> Self {
        self.promises.push(Promise {
            name: name.into(),
            form,
            p,
            q,
        });
        self
    }

    /// Assumes this fairness of the classes that the pattern names. If several patterns name a class, the
    /// last one applies.
    #[must_use]
    pub fn fair(mut self, pattern: Pattern, fairness: Fairness) -> Self {
        self.assumed.retain(|(earlier, _)| *earlier != pattern);
        self.assumed.push((pattern, fairness));
        self
    }

    /// Requires that `property` is violated if `fairness` is assumed for the pattern's classes instead; `label` names
    /// the dropped assumption.
    #[must_use]
    pub fn without(
        mut self,
        label: impl Into<String>,
        property: impl Into<String>,
        pattern: Pattern,
        fairness: Fairness,
    ) -> Self {
        self.without.push(Without {
            label: label.into(),
            property: property.into(),
            assumed: vec![(pattern, fairness)],
        });
        self
    }

    /// Timers fire when they are `due`, and up to `untimely` times at any other moment. `described` says in
    /// a few words when they are due. A later call replaces this assumption.
    #[must_use]
    pub fn timely(
        mut self,
        described: &'static str,
        untimely: u8,
        due: impl Fn(&Moment<'_, P>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.timing = Some(Timing {
            untimely,
            due: Arc::new(due),
            described,
        });
        self
    }

    /// The maximum number of messages lost in a run; 1 by default.
    #[must_use]
    pub fn losses(mut self, losses: u8) -> Self {
        self.losses = losses;
        self
    }

    /// Allows the loss of any number of the messages whose deliveries the pattern names.
    #[must_use]
    pub fn lossy(mut self, pattern: Pattern) -> Self {
        self.lossy.push(pattern);
        self
    }

    /// Treats states with the same `canonical_state` as one state. This has to be a bisimulation: two such states must offer
    /// the same actions by class, leading to states that are the same again, and no property may tell them apart.
    /// All messages of a kind on a link then share a class, and so do all timers of a kind on a node.
    /// `but_for` names what is ignored. A later call replaces this equivalence.
    #[must_use]
    pub fn modulo<E: Hash>(
        mut self,
        but_for: &'static str,
        canonical_state: impl Fn(&P, &State<P>) -> E + Send + Sync + 'static,
    ) -> Self {
        self.same = Some(Same {
            but_for,
            digest: Arc::new(move |protocol, state| digest(&canonical_state(protocol, state))),
        });
        self
    }

    /// Declares that a necessary assumption is missing: every property must be violated by a lasso within the first
    /// `states` states. A violation there is also one in the whole graph, which may be infinite.
    #[must_use]
    pub fn must_fail(mut self, states: usize) -> Self {
        self.fails = true;
        self.enough = Some(states);
        self
    }

    /// Declares that [`Protocol::fires`] holds back the timers that `pattern` names as an assumption about time. Without
    /// this, the rule is a bound, and a run that waits for such a timer is cut off.
    #[must_use]
    pub fn assume_held_back(mut self, pattern: Pattern) -> Self {
        self.held_back.push(pattern);
        self
    }

    /// Where the protocol's own bounds cut off every run to a goal, accepts one fair run without further faults that
    /// reaches the goal beyond them. Use this for a bound on retries.
    ///
    /// One run cannot show a livelock that needs a particular schedule, so do not use this with a bound on a number that
    /// such a livelock would raise, such as a ballot.
    #[must_use]
    pub fn continue_beyond_bounds(mut self) -> Self {
        self.continues = true;
        self
    }

    /// Assumes that no livelock raises a number beyond the protocol's own bounds, or needs a timer that [`Protocol::fires`]
    /// holds back. Without this, a property is undecided if such a bound cuts off a step of a run that waits for the goal.
    /// Crashes and other faults do not count.
    ///
    /// The goal must still be reachable within the bounds. Proposers that outbid each other for ever pass under this assumption.
    #[must_use]
    pub fn assume_within_bounds(mut self) -> Self {
        self.stays_within = true;
        self
    }

    /// Restricts the properties to runs in which no disk is lost and no record is damaged. A liveness search has no other
    /// runs, so without this it decides nothing about a protocol that has these faults. A simulation still injects them.
    #[must_use]
    pub fn assume_intact_disks(mut self) -> Self {
        self.has_intact_disks = true;
        self
    }

    /// Whether there are properties, and they must hold despite the protocol's lost disks and damaged records.
    #[doc(hidden)]
    pub fn includes_disk_faults(&self) -> bool {
        !self.promises.is_empty() && !self.has_intact_disks
    }

    /// The names of the properties.
    pub(crate) fn names(&self) -> Vec<String> {
        Vec::from_iter(self.promises.iter().map(|promise| promise.name.clone()))
    }

    /// Whether the properties must be violated.
    pub(crate) fn is_refutation(&self) -> bool {
        self.fails
    }

    /// Whether there are no properties.
    pub fn is_empty(&self) -> bool {
        self.promises.is_empty()
    }

    /// The titles of the findings that a check will have, in their order.
    pub(crate) fn titles(&self) -> Vec<String> {
        let assumed = self.names().into_iter();
        let without = self.without.iter();
        let without = without.map(|one| format!("{}, without {}", one.property, one.label));
        assumed.chain(without).collect()
    }

    /// The hash by which the search identifies a state. Equivalent states have the same one.
    pub(crate) fn digest(&self, protocol: &P, state: &State<P>) -> u128 {
        match &self.same {
            Some(same) => (same.digest)(protocol, state),
            None => digest(state),
        }
    }

    /// The fairness that is assumed for the steps of `class`.
    pub(crate) fn fairness(&self, class: &Class) -> Fairness {
        fairness(&self.assumed, class)
    }

    /// The assumptions, for a report.
    pub(crate) fn notes(&self) -> Vec<Note> {
        let steps = |pattern: &Pattern| Steps(pattern.to_string());
        let mut all = Vec::new();
        for (pattern, fairness) in &self.assumed {
            let (steps, fairness) = (steps(pattern), *fairness);
            all.push(Note::Fair { steps, fairness });
        }
        all.push(match &self.timing {
            Some(timing) => Note::Timely {
                rule: timing.described.to_owned(),
                untimely: timing.untimely,
            },
            None => Note::Untimed,
        });
        if !self.lossy.contains(&Pattern::deliveries()) {
            let limit = LossLimit {
                messages: self.losses,
                has_exceptions: !self.lossy.is_empty(),
            };
            all.push(Note::Losses { limit });
        }
        let lossy = self.lossy.iter().map(steps);
        all.extend(lossy.map(|steps| Note::Lossy { steps }));
        let held_back = self.held_back.iter().map(steps);
        all.extend(held_back.map(|steps| Note::HeldBack { steps }));
        all.extend(self.continues.then_some(Note::Continued));
        all.extend(self.stays_within.then_some(Note::WithinBounds));
        if let Some(same) = &self.same {
            let but_for = same.but_for.to_owned();
            all.push(Note::SameStates { but_for });
        }
        all
    }
}

/// The fairness of a class is that of the last pattern that names it.
pub(crate) fn fairness(assumed: &[(Pattern, Fairness)], class: &Class) -> Fairness {
    let mut latest = assumed.iter().rev();
    let found = latest.find(|(pattern, _)| pattern.matches(class));
    found.map_or(Fairness::None, |(_, fairness)| *fairness)
}

/// A condition of a property.
pub trait Of<P: Protocol>: Fn(&State<P>, &P) -> bool + Send + Sync + 'static {}
impl<P: Protocol, F: Fn(&State<P>, &P) -> bool + Send + Sync + 'static> Of<P> for F {}

/// A 128-bit hash with fixed seeds: among *n* states, two collide with a probability of about *n*² / 2¹²⁹.
pub fn digest<T: Hash + ?Sized>(value: &T) -> u128 {
    let half = |seed| RandomState::with_seeds(seed, !seed, seed << 7, 11).hash_one(value);
    u128::from(half(0x517c_c1b7_2722_0a95)) << 64 | u128::from(half(0x9e37_79b9_7f4a_7c15))
}
