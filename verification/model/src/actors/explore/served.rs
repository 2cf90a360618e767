//! The actor model that stateright's explorer serves. Its search can be paused, reports a panic, and repeats no step.
//!
//! stateright's explorer has only one search. Ending it by withholding actions would make the page claim that all states were seen.
//!
//! For every state that it visits, that search takes all steps from the initial state again. So does every request for the status,
//! for each property and each example. A [`Visited`] state therefore remembers its successors. It does so weakly, and owns its
//! predecessor, so only the paths to the queued states and to the examples stay in memory.

use crate::Expectation;
use crate::search::actors::QuorateProtocol;
use crate::system::properties::{self, Judge};
use stateright::{Model, Property};
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak};

type State = <QuorateProtocol as Model>::State;
type Action = <QuorateProtocol as Model>::Action;

/// The state that the search shares with the server in front of it.
#[derive(Default)]
pub(super) struct Control {
    /// No state is expanded while the write lock is held.
    pub(super) gate: RwLock<()>,
    /// stateright reports a search as done also if its thread has panicked.
    pub(super) has_panicked: AtomicBool,
}

pub(super) struct Served {
    model: QuorateProtocol,
    control: Arc<Control>,
    expectations: Vec<Expectation>,
    initial: OnceLock<Vec<Visited>>,
    /// The examples and counterexamples, whose paths the page keeps asking for.
    discovered: Mutex<Vec<Visited>>,
}

/// A state of the actor model, as the end of one path.
#[derive(Clone)]
pub(super) struct Visited(Arc<Link>);

struct Link {
    state: State,
    predecessor: Option<Arc<Link>>,
    actions: OnceLock<Vec<Action>>,
    successors: Mutex<Vec<(Action, Weak<Link>)>>,
}

impl Served {
    pub(super) fn new(model: QuorateProtocol, control: Arc<Control>) -> Self {
        let listed = model.watched().listed();
        Served {
            expectations: listed.iter().map(|(_, expectation)| *expectation).collect(),
            model,
            control,
            initial: OnceLock::new(),
            discovered: Mutex::default(),
        }
    }

    /// The sequence diagram of `steps`, which lead to `last`.
    pub(super) fn diagram(&self, steps: &[(Visited, Action)], last: &Visited) -> Option<String> {
        let steps = steps.iter().map(|(at, by)| (at, Some(by.clone())));
        let steps = steps.chain([(last, None)]);
        let steps = steps.map(|(Visited(link), by)| (link.state.clone(), by));
        self.model.draw(steps.collect())
    }

    /// Calls code of the protocol, and records if it panics.
    fn guarded<T>(&self, call: impl FnOnce() -> T) -> T {
        struct Guard<'a>(&'a AtomicBool);

        impl Drop for Guard<'_> {
            fn drop(&mut self) {
                self.0.fetch_or(std::thread::panicking(), Ordering::SeqCst);
            }
        }

        let _guard = Guard(&self.control.has_panicked);
        call()
    }
}

impl Model for Served {
    type State = Visited;
    type Action = Action;

    fn init_states(&self) -> Vec<Visited> {
        let visit = || {
            let states = self.model.init_states().into_iter();
            states.map(|state| Visited::new(state, None)).collect()
        };
        self.initial.get_or_init(visit).clone()
    }

    fn actions(&self, Visited(link): &Visited, actions: &mut Vec<Action>) {
        // The lock is released first, so that a step that never returns cannot block the server.
        drop(self.control.gate.read());
        let offer = || {
            let mut offered = Vec::new();
            self.guarded(|| self.model.actions(&link.state, &mut offered));
            offered
        };
        actions.extend_from_slice(link.actions.get_or_init(offer));
    }

    fn next_state(&self, Visited(link): &Visited, action: Action) -> Option<Visited> {
        if let Some(known) = link.successor(&action) {
            return Some(Visited(known));
        }
        let state = self.guarded(|| self.model.next_state(&link.state, action.clone()))?;
        let next = Visited::new(state, Some(Arc::clone(link)));
        let mut successors = lock(&link.successors);
        successors.retain(|(_, successor)| successor.strong_count() > 0);
        successors.push((action, Arc::downgrade(&next.0)));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // A violation does not end this search, so it watches every slot.
        let listed = self.model.watched().listed();
        properties::of(&listed, &Vec::from_iter(0..listed.len()))
    }

    fn format_action(&self, action: &Action) -> String {
        self.model.format_action(action)
    }

    fn format_step(&self, Visited(link): &Visited, action: Action) -> Option<String> {
        self.model.format_step(&link.state, action)
    }
}

impl Judge for Served {
    fn condition(&self, slot: usize, visited: &Visited) -> bool {
        let condition = self.guarded(|| self.model.condition(slot, &visited.0.state));
        // A slot reports only its first state, so this list stays short.
        if condition == (self.expectations[slot] == Expectation::Sometimes) {
            lock(&self.discovered).push(visited.clone());
        }
        condition
    }
}

impl Visited {
    fn new(state: State, predecessor: Option<Arc<Link>>) -> Self {
        Visited(Arc::new(Link {
            state,
            predecessor,
            actions: OnceLock::new(),
            successors: Mutex::default(),
        }))
    }
}

impl Link {
    /// The state after `action`, if it is still in memory.
    fn successor(&self, action: &Action) -> Option<Arc<Link>> {
        let successors = lock(&self.successors);
        let (_, successor) = successors.iter().find(|(taken, _)| taken == action)?;
        successor.upgrade()
    }
}

/// Frees a path in a loop, because recursion could overflow the stack.
impl Drop for Link {
    fn drop(&mut self) {
        let mut next = self.predecessor.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            next = link.predecessor.take();
        }
    }
}

impl PartialEq for Visited {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.state == other.0.state
    }
}

impl Hash for Visited {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.state.hash(hasher);
    }
}

impl Debug for Visited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.state.fmt(f)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
