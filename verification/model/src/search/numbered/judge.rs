//! Bounds and properties of numbered states.
//!
//! Many states differ only in their networks, and few bounds or properties read the network. So a search remembers their
//! results for the core. [`BACKED`] reads every message, but each one alone, so it is remembered for the message and its disk.

use super::cache::Fact;
use super::numbers::{Entry, Id};
use super::parts::{Message, NodePart};
use super::{Machine, Numbered, State, View};
use crate::hash::{fixed_hash, mix};
use crate::reads::{Reads, track, track_network};
use crate::system::any::AnyProtocol;
use crate::system::protocol::IN_FLIGHT;
use crate::{BACKED, Expectation, Protocol, System};
use quorate_machine::Machine as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

/// A set of properties, with one bit for each slot.
pub(crate) type Slots = u64;

/// [`BACKED`] is the first property of every system.
const BACKED_SLOT: Slots = 1;

/// The flags of [`Fact::Quiet`] and [`Fact::Harmless`]: what has read the network, and must be evaluated for each state.
const PROPERTY_READS_NETWORK: u32 = 1;
const BOUND_READS_NETWORK: u32 = 2;
/// A permutation is an example of a property that is open only because a search on disk has not ended its round.
const IMAGE_DECIDES: u32 = 4;

/// The position of a state relative to the bounds.
pub(super) struct Position {
    /// See [`System::exceeded`].
    pub(super) exceeded: Option<&'static str>,
    /// Whether another network could give another result.
    pub(super) reads_network: bool,
}

#[derive(Default)]
pub(super) struct Judgement {
    /// The properties of which the state is an example, up to the first invariant that it violates.
    pub(super) decided: Slots,
    /// Whether a network with fewer messages could give another result.
    pub(super) reads_network: bool,
}

/// The slots that satisfy `filter`. Properties of steps are left out, because their violations are those of `NO_FAILURE` too.
fn slots(system: &System<AnyProtocol>, filter: impl Fn(usize) -> bool) -> Slots {
    let slots = (0..system.slots.len()).filter(|at| !system.slots[*at].is_of_steps && filter(*at));
    slots.fold(0, |set, at| set | 1 << at)
}

pub(super) fn invariants(system: &System<AnyProtocol>) -> Slots {
    slots(system, |at| {
        system.slots[at].property.expectation == Expectation::Always
    })
}

impl Numbered {
    /// The invariants, and the other properties of which `is_open` is true. The set that a search passes to this system must
    /// never grow, because the cache knows a core as quiet only for the properties that were open.
    pub(crate) fn open(&self, is_open: impl Fn(usize) -> bool) -> Slots {
        self.rules.invariants | slots(&self.system, is_open)
    }

    /// The `open` properties of which a state is an example, up to the first invariant that it violates.
    #[inline]
    pub(crate) fn decided_by(&self, view: &View<'_>, open: Slots) -> Slots {
        self.judge(view, open, Fact::Quiet).decided
    }

    /// Whether the cache shows that a state decides no property. If not, [`Numbered::decided_by`] must be asked.
    #[inline]
    pub(crate) fn is_known_quiet(&self, view: &View<'_>) -> bool {
        !view.may_be_unbacked && self.cache.get(Fact::Quiet.of(self.core_orbit(view))) == Some(0)
    }

    /// Whether a state beyond the bounds violates an invariant.
    #[inline]
    pub(super) fn is_violating(&self, view: &View<'_>) -> bool {
        let invariants = self.rules.invariants;
        self.judge(view, invariants, Fact::Harmless).decided != 0
    }

    /// Judges a transient state within the bounds.
    #[inline]
    pub(super) fn judge_transient(&self, view: &View<'_>, open: Slots) -> Judgement {
        if self.has_panicking_witness.load(Ordering::Relaxed) {
            return Judgement::default();
        }
        let judgement = self.judge(view, open, Fact::Quiet);
        let violated = judgement.decided & self.rules.invariants;
        if violated != 0 {
            // The search will report a panic. Until then, many other states would print the same message.
            let property = &self.system.slots[violated.trailing_zeros() as usize].property;
            let panic = property.panic(&self.load(view), self.system.protocol());
            (self.has_panicking_witness).fetch_or(panic.is_some(), Ordering::Relaxed);
        }
        judgement
    }

    #[inline]
    pub(super) fn position(&self, view: &View<'_>) -> Position {
        if !self.rules.loses_excess && view.in_flight() > self.rules.in_flight {
            return Position {
                exceeded: Some(IN_FLIGHT),
                reads_network: true,
            };
        }
        let key = Fact::Bound.of(view.core());
        match self.cache.get(key) {
            Some(number) => Position {
                exceeded: number.checked_sub(1).map(|id| **self.bounds.get(id)),
                reads_network: false,
            },
            None => self.new_position(view, key),
        }
    }

    fn new_position(&self, view: &View<'_>, key: u64) -> Position {
        let (exceeded, reads_network) = track_network(|| self.system.exceeded(&self.load(view)));
        if !reads_network {
            let id = |name| {
                (self.bounds)
                    .number(fixed_hash(name), |it| *it == name, || name)
                    .id
            };
            (self.cache).insert(key, exceeded.map_or(0, |name| id(name) + 1));
        }
        Position {
            exceeded,
            reads_network,
        }
    }

    /// Evaluates those of `slots` whose result the cache does not imply. `fact` says whether the state is within the bounds.
    #[inline]
    fn judge(&self, view: &View<'_>, mut slots: Slots, fact: Fact) -> Judgement {
        let is_backed = |sent: &Entry<Message>| {
            (sent.facts.from).is_none_or(|from| self.is_backed(sent, view.nodes[from]))
        };
        if view.may_be_unbacked && !view.network().all(is_backed) {
            return Judgement {
                decided: BACKED_SLOT,
                reads_network: true,
            };
        }
        let key = fact.of(self.core_orbit(view));
        let known = self.cache.get(key);
        if known == Some(0) {
            return Judgement::default();
        }
        slots &= !BACKED_SLOT;
        if let Some(flags) = known {
            let has_readers = flags & PROPERTY_READS_NETWORK != 0;
            let readers = has_readers.then(|| self.network_readers.load(Ordering::Relaxed));
            slots &= readers.unwrap_or(0);
            if slots == 0 && flags & BOUND_READS_NETWORK == 0 {
                return Judgement::default();
            }
        }
        let (decided, flags) = self.evaluate_orbit(view, slots, matches!(fact, Fact::Harmless));
        if decided == 0 && known.is_none() && flags & IMAGE_DECIDES == 0 {
            self.cache.insert(key, flags);
        }
        Judgement {
            decided,
            reads_network: flags != 0 || known.is_some(),
        }
    }

    /// Evaluates `slots` for a state, and gives up the symmetry if a permutation has other results. Returns the decided slots,
    /// and the flags of what has read the network.
    fn evaluate_orbit(&self, view: &View<'_>, slots: Slots, is_cut: bool) -> (Slots, u32) {
        let (mut state, mut flags) = (self.load(view), 0);
        let decided = self.evaluate(&state, slots, is_cut, &mut flags);
        if decided & self.rules.invariants != 0 {
            return (decided, flags);
        }
        self.compare_images(view, &mut state, |_, image| {
            let (exceeded, reads_network) = track_network(|| self.system.exceeded(image));
            flags |= u32::from(reads_network) * BOUND_READS_NETWORK;
            if exceeded.is_some() != is_cut {
                return Some("a bound tells the nodes apart".to_owned());
            }
            let others = self.evaluate(image, slots & !decided, is_cut, &mut flags);
            if others == 0 {
                return None;
            }
            flags |= IMAGE_DECIDES;
            let open = self.open(|at| !self.system.slots[at].decided.load(Ordering::Relaxed));
            let slot = self
                .system
                .slots
                .get((others & open).trailing_zeros() as usize)?;
            Some(tells_apart(slot.property.name))
        });
        (decided, flags)
    }

    fn evaluate(&self, state: &State, mut slots: Slots, is_cut: bool, flags: &mut u32) -> Slots {
        let (system, mut decided) = (&self.system, 0);
        while slots != 0 && decided & self.rules.invariants == 0 {
            let at = slots.trailing_zeros() as usize;
            slots &= slots - 1;
            // A premise that holds only beyond the bounds does not count as having held.
            let (is_decided, reads_network) = track_network(|| match is_cut {
                true => !system.slots[at].property.holds(state, system.protocol()),
                false => system.is_decided_by(at, state),
            });
            decided |= Slots::from(is_decided) << at;
            if reads_network {
                *flags |= PROPERTY_READS_NETWORK;
                if self.network_readers.load(Ordering::Relaxed) >> at & 1 == 0 {
                    self.network_readers.fetch_or(1 << at, Ordering::Relaxed);
                }
            }
        }
        decided
    }

    /// See [`Protocol::is_dead`].
    #[inline]
    pub(super) fn is_dead(&self, sent: &Entry<Message>, receiver: &Entry<NodePart>) -> bool {
        self.ask(Fact::Dead, sent, receiver)
    }

    /// See [`BACKED`].
    #[inline]
    pub(super) fn is_backed(&self, sent: &Entry<Message>, sender: &Entry<NodePart>) -> bool {
        self.ask(Fact::Backed, sent, sender)
    }

    #[inline]
    fn ask(&self, fact: Fact, sent: &Entry<Message>, node: &Entry<NodePart>) -> bool {
        let key = fact.of(mix(sent.weight.wrapping_add(node.facts.disk)));
        match self.cache.get(key) {
            Some(answer) => answer == 1,
            None => self.ask_protocol(fact, key, sent, node),
        }
    }

    #[cold]
    fn ask_protocol(
        &self,
        fact: Fact,
        key: u64,
        sent: &Entry<Message>,
        node: &Entry<NodePart>,
    ) -> bool {
        let (protocol, is_about_death) = (self.system.protocol(), matches!(fact, Fact::Dead));
        let answer_for = |sent: &Message, node: &NodePart| {
            let (sent, disk) = (&sent.value, node.value.durable());
            let backed = AssertUnwindSafe(|| Machine::backed(sent.to, &sent.message, disk));
            match is_about_death {
                true => protocol.is_dead(&sent.message, disk),
                false => node.value.is_lost() || catch_unwind(backed).unwrap_or(false),
            }
        };
        let answer = answer_for(sent, node);
        let is_alike = |by| {
            let images = (self.messages.image(sent, by)).zip(self.nodes.image(node, by));
            images.is_some_and(|(sent, node)| answer_for(sent, node) == answer)
        };
        if !(1..self.group.len()).all(is_alike) {
            self.refute(|| match is_about_death {
                true => "`is_dead` tells the nodes apart".to_owned(),
                false => tells_apart(BACKED),
            });
        }
        self.cache.insert(key, answer.into());
        answer
    }

    /// See [`Protocol::is_consumed`].
    #[inline]
    pub(super) fn is_consumed(&self, view: &View<'_>, message: Id) -> bool {
        let sent = self.messages.get(message);
        let everywhere = Fact::Consumed.of(sent.weight);
        let here = || Fact::Consumed.of(mix(sent.weight.wrapping_add(view.core())));
        if let Some(answer) = (self.cache.get(everywhere)).or_else(|| self.cache.get(here())) {
            return answer == 1;
        }
        let (answer, reads) = track(|| {
            let (protocol, mut state) = (self.system.protocol(), self.load(view));
            let answer = protocol.is_consumed(&state, &sent.value);
            self.compare_images(view, &mut state, |by, image| {
                let sent = self.messages.image(sent, by);
                let is_alike =
                    sent.is_some_and(|it| protocol.is_consumed(image, &it.value) == answer);
                (!is_alike).then(|| "`is_consumed` tells the nodes apart".to_owned())
            });
            answer
        });
        if reads == Reads::NONE {
            self.cache.insert(everywhere, answer.into());
        } else if !reads.overlaps(Reads::NETWORK) {
            self.cache.insert(here(), answer.into());
        }
        answer
    }
}

fn tells_apart(property: &str) -> String {
    format!("the property `{property}` tells the nodes apart")
}
