//! The states of a protocol as a search on disk sees them: paths and fingerprints.

use super::probes::Probes;
use super::queue::{ActionIndex, Paths, check_of};
use super::{Error, FREE_BITS, Fingerprint};
use crate::hash::fixed_hash;
use crate::note::texts;
use crate::search::check::{Example, Watched};
use crate::search::numbered::{Choice, Frontier, Inputs, Numbered, Slots, View};
use crate::system::any::AnyProtocol;
use crate::system::coverage::{SavedTally, Tally};
use crate::{Expectation, Protocol, State};
use serde::{Deserialize, Serialize};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

const SAMPLE_WALKS: usize = 8;
const SAMPLE_STEPS: usize = 48;

/// The records of a system that verdicts and coverage depend on.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::search::check) struct Recorded {
    tally: SavedTally,
    /// For each property, whether its premise has held.
    has_applied: Vec<bool>,
    has_lookalikes: bool,
    is_mutated: bool,
    #[serde(default)]
    uses_debug: bool,
    /// For each property, the ways in which it has paired answers with requests.
    #[serde(default)]
    pairings: Vec<u8>,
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
    /// Those of the states that are witnesses, and so do not count.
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
pub(in crate::search::check) struct Space(pub(in crate::search::check) Numbered);

/// A state on a path, with the inputs that it offers.
type Ancestor<'a> = (View<'a>, Inputs<'a>);

/// The choice with this index, in a state that offers this many actions.
fn choice(index: ActionIndex, actions: usize) -> Option<Choice> {
    Some(Choice {
        input: usize::from(index).checked_rem(actions)?,
        losses: usize::from(index) / actions,
    })
}

/// The successors of a state that offers this many actions, as part of an expansion.
struct Successors<'a> {
    space: &'a Space,
    actions: usize,
    expansion: &'a mut Expansion,
}

impl Frontier for Successors<'_> {
    fn is_repeated(&mut self, _: &View<'_>) -> bool {
        false
    }

    fn add(&mut self, choice: Choice, _: usize, next: &View<'_>) {
        self.expansion.successors.push(Successor {
            fingerprint: self.space.fingerprint(next),
            parent: self.expansion.states,
            action: (choice.losses * self.actions + choice.input) as ActionIndex,
        });
    }
}

impl Space {
    fn fingerprint(&self, state: &View<'_>) -> Fingerprint {
        self.0.wide_fingerprint(state) & !FREE_BITS
    }

    /// The state at the end of `path`. `ancestors` has the first states of the path, and afterwards all but the last.
    fn rebuild<'a>(
        &'a self,
        ancestors: &mut Vec<Ancestor<'a>>,
        path: &[ActionIndex],
    ) -> Option<View<'a>> {
        loop {
            let state = match ancestors.last() {
                None => self.0.initial()?,
                Some((parent, inputs)) => {
                    let choice = choice(*path.get(ancestors.len() - 1)?, inputs.len())?;
                    self.0.chosen(parent, inputs, choice)?.settled()
                }
            };
            if ancestors.len() == path.len() {
                return Some(state);
            }
            let inputs = self.0.inputs(&state);
            ancestors.push((state, inputs));
        }
    }

    /// [`Space::behaviour`] for one state.
    fn behaviour_in(&self, state: &State<AnyProtocol>) -> u64 {
        let (system, protocol) = (&self.0.system, self.0.system.protocol());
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

    /// Adds a discovery for each of `slots`.
    fn discover(&self, slots: Slots, path: &[ActionIndex], expansion: &mut Expansion) {
        let all = self.0.system.slots.iter().enumerate();
        for (slot, one) in all.filter(|(at, _)| slots >> at & 1 == 1) {
            one.decided.store(true, Ordering::Relaxed);
            expansion.discoveries.push(Discovery {
                slot,
                is_invariant: one.property.expectation == Expectation::Always,
                path: path.to_vec(),
            });
        }
    }

    pub(super) fn watched(&self) -> &dyn Watched {
        &self.0
    }

    /// The initial state; `None` if it is beyond the bounds.
    pub(super) fn initial(&self) -> Option<Fingerprint> {
        Some(self.fingerprint(&self.0.initial()?))
    }

    /// A hash of everything that the model declares, and of a few fixed walks.
    pub(super) fn sample(&self) -> u64 {
        let protocol = self.0.system.protocol();
        let mut hash = fixed_hash(&(
            (self.0.system.listed(), protocol.nodes()),
            (
                texts(crate::system::links::notes(protocol)),
                protocol.copies(),
            ),
            (protocol.loses_messages(), protocol.repeats_crashes()),
            (protocol.lost_disks(), protocol.damaged_records()),
            protocol.symmetry().described(),
        ));
        let initial = self.0.initial().map(|state| self.0.load(&state));
        for mut state in std::iter::repeat_n(initial, SAMPLE_WALKS).flatten() {
            for _ in 0..SAMPLE_STEPS {
                let mut actions = Vec::new();
                self.0.system.bounded_actions(&state, &mut actions);
                hash = fixed_hash(&(hash, &state, &actions));
                let action = actions.get(hash as usize % actions.len().max(1));
                let next = action.and_then(|action| self.0.system.successor(&state, action));
                let next = next.filter(|next| self.0.system.exceeded(next).is_none());
                state = next.unwrap_or(state);
            }
        }
        hash
    }

    /// A hash of all that a search asks the model about the sampled states: their steps and successors, the bounds that
    /// these exceed, and the values of the properties and premises.
    pub(super) fn behaviour(&self, probes: &Probes) -> u64 {
        let (mut ancestors, mut previous, mut hash) = (Vec::new(), &[][..], 0);
        for path in probes.paths() {
            let shared = path
                .iter()
                .zip(previous)
                .take_while(|(a, b)| a == b)
                .count();
            ancestors.truncate((shared + 1).min(path.len()));
            let state = self.rebuild(&mut ancestors, path);
            hash = fixed_hash(&(hash, state.map(|it| self.behaviour_in(&self.0.load(&it)))));
            previous = path;
            self.0.system.repeated.activities.advance();
        }
        hash
    }

    /// See [`Parts::collision`](crate::system::pool::Parts::collision).
    pub(super) fn collision(&self) -> Option<&'static str> {
        self.0.system.parts.collision()
    }

    /// Evaluates the properties in the slots `open` for the states of a chunk, and generates their successors. It ends
    /// at a violation. The states up to `rank_max` are sampled.
    pub(super) fn expand(
        &self,
        chunk: &[u8],
        open: &[usize],
        rank_max: u64,
    ) -> Result<Expansion, Error> {
        let (numbered, mut expansion) = (&self.0, Expansion::default());
        // All chunks of a round have the same open properties, so their results do not depend on their order.
        let (open, mut discovered) = (numbered.open(|slot| open.contains(&slot)), 0);
        let (mut paths, mut ancestors) = (Paths::new(chunk), Vec::new());
        while let Some((shared, check)) = paths.advance() {
            ancestors.truncate(shared + 1);
            let state = self.rebuild(&mut ancestors, &paths.path);
            let state = state.ok_or(Error::NotDeterministic)?;
            let (fingerprint, is_witness) = (self.fingerprint(&state), state.is_transient);
            if check_of(fingerprint) != check {
                return Err(Error::NotDeterministic);
            }
            expansion.probes.offer(fingerprint, &paths.path, rank_max);
            if !is_witness {
                expansion.depth = paths.path.len() + 1;
            }
            let decided = numbered.decided_by(&state, open) & !discovered;
            if decided != 0 {
                self.discover(decided, &paths.path, &mut expansion);
                discovered |= decided;
            }
            if expansion.has_violation() {
                break;
            }
            expansion.witnesses += usize::from(is_witness);
            if !is_witness {
                let inputs = numbered.inputs(&state);
                if inputs.len() > usize::from(ActionIndex::MAX) + 1 {
                    return Err(Error::TooManyActions);
                }
                let mut successors = Successors {
                    space: self,
                    actions: inputs.len(),
                    expansion: &mut expansion,
                };
                expansion.generated += numbered.expand(&state, &inputs, open, &mut successors);
            }
            expansion.states += 1;
            self.0.system.repeated.activities.advance();
        }
        Ok(expansion)
    }

    pub(super) fn example(
        &self,
        discovery: &Discovery,
        shortens: bool,
    ) -> Result<(&'static str, Example), Error> {
        let mut ancestors = Vec::new();
        let last = self.rebuild(&mut ancestors, &discovery.path);
        let last = last.filter(|last| {
            self.0
                .system
                .is_decided_by(discovery.slot, &self.0.load(last))
        });
        let steps = ancestors.iter().zip(&discovery.path);
        let choices = steps.filter_map(|((_, actions), index)| choice(*index, actions.len()));
        let path = last.and_then(|_| self.0.path(choices));
        let path = path.ok_or(Error::NotDeterministic)?;
        let slot = self.0.system.first_joined(discovery.slot);
        Ok(self.0.system.example(slot, path, shortens))
    }

    pub(super) fn recorded(&self) -> Recorded {
        let slots = self.0.system.slots.iter();
        Recorded {
            pairings: Vec::from_iter(
                slots
                    .clone()
                    .map(|slot| slot.property.pairings.load(Ordering::Relaxed)),
            ),
            tally: self
                .0
                .system
                .tally
                .as_ref()
                .map(Tally::saved)
                .unwrap_or_default(),
            has_applied: Vec::from_iter(slots.map(|slot| slot.has_applied.load(Ordering::Relaxed))),
            has_lookalikes: self.0.system.parts.has_lookalikes(),
            is_mutated: self.0.system.parts.is_mutated.load(Ordering::Relaxed),
            uses_debug: self.0.system.parts.uses_debug.load(Ordering::Relaxed),
        }
    }

    /// Continues from what another instance of the same system has recorded.
    pub(super) fn restore(&mut self, recorded: &Recorded) {
        if let Some(tally) = &self.0.system.tally {
            tally.restore(&recorded.tally);
        }
        for (slot, has_applied) in self.0.system.slots.iter_mut().zip(&recorded.has_applied) {
            *slot.has_applied.get_mut() = *has_applied;
        }
        for (slot, pairings) in self.0.system.slots.iter_mut().zip(&recorded.pairings) {
            *slot.property.pairings.get_mut() |= *pairings;
        }
        *self.0.system.parts.is_mutated.get_mut() = recorded.is_mutated;
        *self.0.system.parts.uses_debug.get_mut() |= recorded.uses_debug;
        if recorded.has_lookalikes {
            self.0.system.parts.note_lookalikes();
        }
    }

    /// The difference that makes symmetry reduction unusable, if one was found.
    pub(super) fn asymmetry(&self) -> Option<&str> {
        self.0.asymmetry()
    }

    /// See [`Numbered::digests`].
    pub(super) fn digests(&self) -> Vec<(u64, u64)> {
        self.0.digests()
    }

    /// See [`Numbered::size`].
    pub(super) fn parts(&self) -> usize {
        self.0.size()
    }
}
