//! The states of a protocol as a search on disk sees them: paths and fingerprints.
//!
//! This is the only part of that search that is compiled for each protocol.

use super::probes::Probes;
use super::queue::{ActionIndex, Paths, check_of};
use super::{Error, FREE_BITS, Fingerprint};
use crate::hash::{fixed_hash, wide_hash};
use crate::note::texts;
use crate::search::check::{Example, Watched};
use crate::system::coverage::{SavedTally, Tally};
use crate::system::draft::Draft;
use crate::system::overflow::{Choice, Frontier};
use crate::{Action, Expectation, Protocol, State, System};
use serde::{Deserialize, Serialize};
use stateright::Model;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

const SAMPLE_WALKS: usize = 8;
const SAMPLE_STEPS: usize = 48;

/// A system without its types.
pub(in crate::search::check) trait Space: Sync {
    fn watched(&self) -> &dyn Watched;
    /// The initial state; `None` if it is beyond the bounds.
    fn initial(&self) -> Option<Fingerprint>;
    /// A hash of everything that the model declares, and of a few fixed walks.
    fn sample(&self) -> u64;
    /// A hash of all that a search asks the model about the sampled states: their steps and successors, the bounds that
    /// these exceed, and the values of the properties and premises.
    fn behaviour(&self, probes: &Probes) -> u64;
    /// See [`Parts::collision`](crate::system::pool::Parts::collision).
    fn collision(&self) -> Option<&'static str>;
    /// Evaluates the properties in the slots `open` for the states of a chunk, and generates their successors. It ends
    /// at a violation. The states up to `rank_max` are sampled.
    fn expand(&self, chunk: &[u8], open: &[usize], rank_max: u64) -> Result<Expansion, Error>;
    fn example(
        &self,
        discovery: &Discovery,
        shortens: bool,
    ) -> Result<(&'static str, Example), Error>;
    fn recorded(&self) -> Recorded;
    /// Continues from what another instance of the same system has recorded.
    fn restore(&mut self, recorded: &Recorded, discoveries: &[Discovery]);
    /// The difference that makes symmetry reduction unusable, if one was found.
    fn asymmetry(&self) -> Option<&str>;
    /// See [`Mirror::digests`](crate::system::symmetry::Mirror::digests).
    fn digests(&self) -> Vec<(u64, u64)>;
    /// The number of nodes, messages and other parts of states that are kept in memory.
    fn parts(&self) -> usize;
}

/// The records of a system that verdicts and coverage depend on.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::search::check) struct Recorded {
    tally: SavedTally,
    /// For each property, whether its premise has held.
    has_applied: Vec<bool>,
    has_lookalikes: bool,
    #[serde(default)]
    has_own_messages: bool,
    is_mutated: bool,
    #[serde(default)]
    uses_debug: bool,
}

/// The first state that violates an invariant, or is an example of a `sometimes` property.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::search::check) struct Discovery {
    pub(super) slot: usize,
    pub(super) is_invariant: bool,
    path: Vec<ActionIndex>,
}

/// The result for one chunk.
#[derive(Default)]
pub(in crate::search::check) struct Expansion {
    pub(super) states: u32,
    /// Those of the states that are [witnesses](crate::system::overflow), and so do not count.
    pub(super) witnesses: usize,
    /// States on the longest path.
    pub(super) depth: usize,
    /// The number of successors before repetitions were removed.
    pub(super) generated: usize,
    pub(super) successors: Vec<Successor>,
    pub(super) discoveries: Vec<Discovery>,
    pub(super) probes: Probes,
}

impl Expansion {
    pub(super) fn has_violation(&self) -> bool {
        self.discoveries.last().is_some_and(|one| one.is_invariant)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Successor {
    pub(super) fingerprint: Fingerprint,
    /// The position of the expanded state in its chunk.
    pub(super) parent: u32,
    pub(super) action: ActionIndex,
}

/// A system whose states are rebuilt from their paths.
pub(in crate::search::check) struct Walked<P: Protocol> {
    system: System<P>,
    initial: Option<State<P>>,
}

/// A state on a path, with the actions that it offers.
type Ancestor<P> = (State<P>, Vec<Action<<P as Protocol>::Machine>>);

/// The choice with this index, in a state that offers this many actions.
fn choice(index: ActionIndex, actions: usize) -> Option<Choice> {
    Some(Choice {
        action: usize::from(index).checked_rem(actions)?,
        losses: usize::from(index) / actions,
    })
}

/// The successors of a state that offers this many actions, as part of an expansion.
struct Successors<'a, P: Protocol> {
    space: &'a Walked<P>,
    actions: usize,
    expansion: &'a mut Expansion,
}

impl<P: Protocol> Frontier<P> for Successors<'_, P> {
    fn is_repeated(&mut self, _: &Draft<'_, P>) -> bool {
        false
    }

    fn add(&mut self, choice: Choice, next: &Draft<'_, P>) {
        self.expansion.successors.push(Successor {
            fingerprint: self.space.fingerprint(next),
            parent: self.expansion.states,
            action: (choice.losses * self.actions + choice.action) as ActionIndex,
        });
    }
}

impl<P: Protocol> Walked<P> {
    pub(in crate::search::check) fn boxed(system: System<P>) -> Box<dyn Space> {
        let initial = system.init_states().pop();
        Box::new(Walked { system, initial })
    }

    fn fingerprint(&self, state: &Draft<'_, P>) -> Fingerprint {
        let mirror = self.system.mirror.as_ref();
        let orbit = mirror.and_then(|mirror| mirror.wide_orbit(state));
        orbit.unwrap_or_else(|| wide_hash(state)) & !FREE_BITS
    }

    /// The state at the end of `path`, and whether it is a witness. `ancestors` has the first states of the path, and
    /// afterwards all but the last.
    fn rebuild(
        &self,
        ancestors: &mut Vec<Ancestor<P>>,
        path: &[ActionIndex],
    ) -> Option<(State<P>, bool)> {
        loop {
            let (state, is_witness) = match ancestors.last() {
                None => (self.initial.clone()?, false),
                Some((parent, actions)) => {
                    let choice = choice(*path.get(ancestors.len() - 1)?, actions.len())?;
                    let build = |next: &Draft<'_, P>| (next.build(), next.is_transient);
                    self.system.with_chosen(parent, actions, choice, build)?
                }
            };
            if ancestors.len() == path.len() {
                return Some((state, is_witness));
            }
            let mut actions = Vec::with_capacity(16);
            self.system.bounded_actions(&state, &mut actions);
            ancestors.push((state, actions));
        }
    }

    /// [`Space::behaviour`] for one state.
    fn behaviour_in(&self, state: &State<P>) -> u64 {
        let (system, protocol) = (&self.system, self.system.protocol());
        let values = system.slots.iter().map(|slot| {
            let applies = catch_unwind(AssertUnwindSafe(|| slot.property.applies(state, protocol)));
            (applies.ok(), slot.property.holds(state, protocol))
        });
        let mut actions = Vec::new();
        system.bounded_actions(state, &mut actions);
        let successors = actions.iter().map(|action| {
            let next = system.successor(state, action)?;
            let cut = system.exceeded(&next);
            let cut = cut.map(|bound| (bound, system.violates_invariant(&next)));
            Some((fixed_hash(&next), cut))
        });
        fixed_hash(&(state, Vec::from_iter(values), Vec::from_iter(successors)))
    }

    /// Adds the discoveries that `state` makes, up to the first violation, and removes their slots from `open`.
    fn evaluate(
        &self,
        state: &State<P>,
        path: &[ActionIndex],
        open: &mut Vec<usize>,
        expansion: &mut Expansion,
    ) {
        open.retain(|&index| {
            if expansion.has_violation() || !self.system.is_decided_by(index, state) {
                return true;
            }
            let slot = &self.system.slots[index];
            slot.decided.store(true, Ordering::Relaxed);
            expansion.discoveries.push(Discovery {
                slot: index,
                is_invariant: slot.property.expectation == Expectation::Always,
                path: path.to_vec(),
            });
            false
        });
    }
}

impl<P: Protocol> Space for Walked<P> {
    fn watched(&self) -> &dyn Watched {
        &self.system
    }

    fn initial(&self) -> Option<Fingerprint> {
        Some(self.fingerprint(&Draft::of(self.initial.as_ref()?)))
    }

    fn sample(&self) -> u64 {
        let protocol = self.system.protocol();
        let mut hash = fixed_hash(&(
            (self.system.listed(), protocol.nodes()),
            (
                texts(crate::system::links::notes(protocol)),
                protocol.copies(),
            ),
            (protocol.loses_messages(), protocol.repeats_crashes()),
            (protocol.lost_disks(), protocol.damaged_records()),
            protocol.symmetry().described(),
        ));
        for mut state in std::iter::repeat_n(&self.initial, SAMPLE_WALKS)
            .flatten()
            .cloned()
        {
            for _ in 0..SAMPLE_STEPS {
                let mut actions = Vec::new();
                self.system.bounded_actions(&state, &mut actions);
                hash = fixed_hash(&(hash, &state, &actions));
                let action = actions.get(hash as usize % actions.len().max(1));
                let next = action.and_then(|action| self.system.successor(&state, action));
                let next = next.filter(|next| self.system.exceeded(next).is_none());
                state = next.unwrap_or(state);
            }
        }
        hash
    }

    fn behaviour(&self, probes: &Probes) -> u64 {
        let (mut ancestors, mut previous, mut hash) = (Vec::new(), &[][..], 0);
        for path in probes.paths() {
            let shared = path
                .iter()
                .zip(previous)
                .take_while(|(a, b)| a == b)
                .count();
            ancestors.truncate((shared + 1).min(path.len()));
            let state = self.rebuild(&mut ancestors, path);
            hash = fixed_hash(&(hash, state.map(|(state, _)| self.behaviour_in(&state))));
            previous = path;
            self.system.repeated.activities.advance();
        }
        hash
    }

    fn collision(&self) -> Option<&'static str> {
        self.system.parts.collision()
    }

    fn expand(&self, chunk: &[u8], open: &[usize], rank_max: u64) -> Result<Expansion, Error> {
        let system = &self.system;
        let (mut expansion, mut open) = (Expansion::default(), open.to_vec());
        open.retain(|slot| !system.slots[*slot].is_of_steps);
        let (mut paths, mut ancestors, mut actions) = (Paths::new(chunk), Vec::new(), Vec::new());
        while let Some((shared, check)) = paths.advance() {
            ancestors.truncate(shared + 1);
            let rebuilt = self.rebuild(&mut ancestors, &paths.path);
            let (state, is_witness) = rebuilt.ok_or(Error::NotDeterministic)?;
            let mut draft = Draft::of(&state);
            draft.is_transient = is_witness;
            let fingerprint = self.fingerprint(&draft);
            if check_of(fingerprint) != check {
                return Err(Error::NotDeterministic);
            }
            expansion.probes.offer(fingerprint, &paths.path, rank_max);
            if !is_witness {
                expansion.depth = paths.path.len() + 1;
            }
            self.evaluate(&state, &paths.path, &mut open, &mut expansion);
            if expansion.has_violation() {
                break;
            }
            expansion.witnesses += usize::from(is_witness);
            actions.clear();
            match is_witness {
                true => system.audit_transient(&state),
                false => system.actions(&state, &mut actions),
            }
            if actions.len() > usize::from(ActionIndex::MAX) + 1 {
                return Err(Error::TooManyActions);
            }
            let mut successors = Successors {
                space: self,
                actions: actions.len(),
                expansion: &mut expansion,
            };
            let generate = |action| system.generate(&state, &actions, action, &mut successors);
            let generated = (0..actions.len()).map(generate);
            let generated: usize = generated.map(|generated| generated.states).sum();
            expansion.generated += generated;
            expansion.states += 1;
            system.repeated.activities.advance();
        }
        Ok(expansion)
    }

    fn example(
        &self,
        discovery: &Discovery,
        shortens: bool,
    ) -> Result<(&'static str, Example), Error> {
        let mut ancestors = Vec::new();
        let last = self.rebuild(&mut ancestors, &discovery.path);
        let last = last.filter(|(last, _)| self.system.is_decided_by(discovery.slot, last));
        let steps = ancestors.iter().zip(&discovery.path);
        let choices = steps.filter_map(|((_, actions), index)| choice(*index, actions.len()));
        let path = last.and_then(|_| self.system.path(self.initial.clone()?, choices));
        let path = path.ok_or(Error::NotDeterministic)?;
        let slot = self.system.first_joined(discovery.slot);
        Ok(self.system.example(slot, path, shortens))
    }

    fn recorded(&self) -> Recorded {
        let slots = self.system.slots.iter();
        Recorded {
            tally: self
                .system
                .tally
                .as_ref()
                .map(Tally::saved)
                .unwrap_or_default(),
            has_applied: Vec::from_iter(slots.map(|slot| slot.has_applied.load(Ordering::Relaxed))),
            has_lookalikes: self.system.parts.has_lookalikes(),
            has_own_messages: self.system.parts.has_own_messages.load(Ordering::Relaxed),
            is_mutated: self.system.parts.is_mutated.load(Ordering::Relaxed),
            uses_debug: self.system.parts.uses_debug.load(Ordering::Relaxed),
        }
    }

    fn restore(&mut self, recorded: &Recorded, discoveries: &[Discovery]) {
        if let Some(tally) = &self.system.tally {
            tally.restore(&recorded.tally);
        }
        for (slot, has_applied) in self.system.slots.iter_mut().zip(&recorded.has_applied) {
            *slot.has_applied.get_mut() = *has_applied;
        }
        *self.system.parts.is_mutated.get_mut() = recorded.is_mutated;
        *self.system.parts.uses_debug.get_mut() |= recorded.uses_debug;
        let has_own_messages = &self.system.parts.has_own_messages;
        has_own_messages.fetch_or(recorded.has_own_messages, Ordering::Relaxed);
        if recorded.has_lookalikes {
            self.system.parts.note_lookalikes();
        }
        for discovery in discoveries {
            *self.system.slots[discovery.slot].decided.get_mut() = true;
        }
    }

    fn asymmetry(&self) -> Option<&str> {
        self.system.mirror.as_ref()?.asymmetry()
    }

    fn digests(&self) -> Vec<(u64, u64)> {
        let mirror = self.system.mirror.as_ref();
        mirror.map(|mirror| mirror.digests()).unwrap_or_default()
    }

    fn parts(&self) -> usize {
        self.system.parts.count()
    }
}
