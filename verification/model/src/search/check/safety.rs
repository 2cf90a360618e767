//! The model that stateright searches for a safety check: a [`Numbered`] system.
//!
//! stateright asks for one successor at a time, copies a path for each, and only then looks it up. So here an action *is*
//! its successor, and is empty if that state was generated recently. Empty actions keep the positions of the others,
//! because stateright stores a path as a list of positions.

use super::{Example, Searched, Steps, Watched};
use crate::Expectation;
use crate::search::numbered::{Cache, Choice, Frontier, Numbered, Packed, View};
use crate::system::properties::{self, Judge};
use stateright::Model;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

const NO_PATH: &str = "the steps to a state of the search cannot be repeated; does a function of the protocol read a \
    HashMap, a HashSet, a clock or a random number?";

pub(super) struct SafetyModel {
    numbered: Numbered,
    /// The fingerprints of recent successors.
    recent: Cache,
    /// The properties that are not decided yet.
    open: AtomicU64,
    /// Set after the search, when stateright follows its paths again and needs every successor.
    is_retracing: AtomicBool,
    witnesses: AtomicUsize,
    depth: AtomicUsize,
    generated: Contended,
}

/// A count that all threads change all the time, in a cache line of its own.
#[repr(align(128))]
struct Contended(AtomicUsize);

/// A state of the search.
pub(super) struct Visit {
    state: Packed,
    fingerprint: u64,
    /// The states on the path to this one, without transient ones.
    depth: u32,
    /// [`UNKNOWN`], or whether the state decides a property. stateright asks once for each property.
    decides: AtomicU8,
}

const UNKNOWN: u8 = 2;

/// The successors of one state, at the positions of their choices.
struct Successors<'a> {
    model: &'a SafetyModel,
    depth: u32,
    list: &'a mut Vec<Option<Visit>>,
}

impl Frontier for Successors<'_> {
    fn is_repeated(&mut self, transient: &View<'_>) -> bool {
        let model = self.model;
        !model.is_new(model.numbered.fingerprint(transient))
    }

    #[inline]
    fn add(&mut self, choice: Choice, earlier: usize, next: &View<'_>) {
        let fingerprint = self.model.numbered.fingerprint(next);
        if next.is_transient || self.model.is_new(fingerprint) {
            self.list.resize_with(earlier + choice.losses, || None);
            let mut visit = Visit::new(next, fingerprint, self.depth);
            // The facts of this core are in the processor's cache now, and will not be when the state leaves the queue.
            if self.model.numbered.is_known_quiet(next) {
                *visit.decides.get_mut() = false.into();
            }
            self.list.push(Some(visit));
        }
    }
}

impl SafetyModel {
    pub(super) fn new(numbered: Numbered) -> Self {
        SafetyModel {
            open: AtomicU64::new(numbered.open(|_| true)),
            generated: Contended(AtomicUsize::new(numbered.initial().is_some().into())),
            numbered,
            recent: Cache::new(),
            is_retracing: AtomicBool::new(false),
            witnesses: AtomicUsize::new(0),
            depth: AtomicUsize::new(0),
        }
    }

    /// Records a fingerprint, and returns false if it was recorded recently.
    #[inline]
    fn is_new(&self, fingerprint: u64) -> bool {
        let is_new = self.recent.get(fingerprint).is_none();
        if is_new {
            self.recent.insert(fingerprint, 0);
        }
        is_new
    }

    /// Every choice of a state with its successor, in the order of their positions.
    fn choices(&self, visit: &Visit) -> Vec<(Choice, Visit)> {
        let view = self.numbered.unpack(&visit.state);
        let inputs = self.numbered.inputs(&view);
        let chosen = |choice| {
            let next = self.numbered.chosen(&view, &inputs, choice)?;
            Some((choice, Visit::new(&next, 0, 0)))
        };
        let of_input = |input| (0..).map_while(move |losses| chosen(Choice { input, losses }));
        (0..inputs.len()).flat_map(of_input).collect()
    }
}

impl Model for SafetyModel {
    type State = Visit;
    type Action = Option<Visit>;

    fn init_states(&self) -> Vec<Visit> {
        let visit = |view| Visit::new(&view, self.numbered.fingerprint(&view), 1);
        Vec::from_iter(self.numbered.initial().map(visit))
    }

    fn actions(&self, visit: &Visit, list: &mut Vec<Option<Visit>>) {
        if self.is_retracing.load(Ordering::Relaxed) {
            return list.extend(self.choices(visit).into_iter().map(|(_, next)| Some(next)));
        }
        let numbered = &self.numbered;
        let (view, is_stopped) = (numbered.unpack(&visit.state), numbered.system.is_stopped());
        if view.is_transient {
            (self.witnesses).fetch_add((!is_stopped).into(), Ordering::Relaxed);
            return;
        }
        if self.depth.load(Ordering::Relaxed) < visit.depth as usize {
            (self.depth).fetch_max(visit.depth as usize, Ordering::Relaxed);
        }
        if is_stopped {
            return;
        }
        let mut successors = Successors {
            model: self,
            depth: visit.depth + 1,
            list,
        };
        let (inputs, open) = (numbered.inputs(&view), self.open.load(Ordering::Relaxed));
        let states = numbered.expand(&view, &inputs, open, &mut successors);
        let generated = self.generated.0.fetch_add(states, Ordering::Relaxed);
        self.recent.reserve(generated / 4);
        numbered.cache.reserve(generated / 4);
    }

    fn next_state(&self, _: &Visit, action: Option<Visit>) -> Option<Visit> {
        action
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        let system = &self.numbered.system;
        properties::of(&system.listed(), &system.watched())
    }
}

impl Judge for SafetyModel {
    fn condition(&self, slot: usize, visit: &Visit) -> bool {
        let (numbered, system) = (&self.numbered, &self.numbered.system);
        if visit.decides.load(Ordering::Relaxed) == UNKNOWN {
            let open = self.open.load(Ordering::Relaxed);
            let decides = !system.is_stopped()
                && numbered.decided_by(&numbered.unpack(&visit.state), open) != 0;
            visit.decides.store(decides.into(), Ordering::Relaxed);
        }
        if visit.decides.load(Ordering::Relaxed) == 0 {
            return system.slots[slot].property.expectation == Expectation::Always;
        }
        let result = system.condition(slot, &numbered.load(&numbered.unpack(&visit.state)));
        let open = numbered.open(|slot| !system.slots[slot].decided.load(Ordering::Relaxed));
        self.open.fetch_and(open, Ordering::Relaxed);
        result
    }
}

impl Searched for SafetyModel {
    fn watched(&self) -> &dyn Watched {
        &self.numbered
    }

    fn counts(&self, [_, unique, _]: [usize; 3]) -> [usize; 3] {
        let load = |count: &AtomicUsize| count.load(Ordering::Relaxed);
        let unique = unique.saturating_sub(load(&self.witnesses));
        [load(&self.generated.0), unique, load(&self.depth)]
    }

    fn end_search(&self) {
        self.is_retracing.store(true, Ordering::Relaxed);
    }

    fn example(&self, slot: usize, path: Steps<Self>, shortens: bool) -> (&'static str, Example) {
        let choices = path.windows(2).map(|pair| {
            let mut choices = self.choices(&pair[0].0).into_iter();
            let chosen = choices.find(|(_, next)| *next == pair[1].0);
            chosen.expect(NO_PATH).0
        });
        let steps = self.numbered.path(choices).expect(NO_PATH);
        self.numbered.system.example(slot, steps, shortens)
    }
}

impl Visit {
    #[inline]
    fn new(state: &View<'_>, fingerprint: u64, depth: u32) -> Self {
        Visit {
            state: state.pack(),
            fingerprint,
            depth,
            decides: AtomicU8::new(UNKNOWN),
        }
    }
}

impl Clone for Visit {
    fn clone(&self) -> Self {
        Visit {
            state: self.state.clone(),
            decides: AtomicU8::new(UNKNOWN),
            ..*self
        }
    }
}

impl PartialEq for Visit {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Hash for Visit {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.fingerprint);
    }
}
