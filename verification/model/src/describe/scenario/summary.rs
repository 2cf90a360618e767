//! The memory of ready-made properties, which is kept beside the history of a scenario.
//!
//! Such a property must not change the history, because other properties read it. Nor can it rely on the history, from
//! which [`Scenario::forget`](super::Scenario::forget) may have removed events.

use super::Seen;
use quorate_machine::{Machine, Value};
use std::any::Any;
use std::fmt::Debug;
use std::hash::{Hash, Hasher};

/// A fold of all requests and outputs. It is a part of every state, so it should keep as little as it can.
#[doc(hidden)]
pub trait Summary<M: Machine>: Value + Default {
    /// Takes the next event.
    fn see(&mut self, seen: &Seen<M>);

    /// Removes events from a history that nothing reads, so that a search has fewer states.
    fn condense(_history: &mut Vec<Seen<M>>) {}

    /// Whether the function with this [type name](std::any::type_name) is known never to read the history.
    fn is_independent(_function: &str) -> bool {
        false
    }
}

/// A [`Summary`] of any type.
pub(super) trait AnySummary<M: Machine>: Any + Debug + Send + Sync {
    fn see(&mut self, seen: &Seen<M>);
    /// Condenses `history`, unless one of the functions with these type names can read it.
    fn condense(&self, history: &mut Vec<Seen<M>>, readers: &[&str]);
    fn boxed_clone(&self) -> Box<dyn AnySummary<M>>;
    fn equals(&self, other: &dyn Any) -> bool;
    fn hash_into(&self, hasher: &mut dyn Hasher);
}

impl<M: Machine, S: Summary<M>> AnySummary<M> for S {
    fn see(&mut self, seen: &Seen<M>) {
        Summary::see(self, seen);
    }

    fn condense(&self, history: &mut Vec<Seen<M>>, readers: &[&str]) {
        if readers.iter().all(|reader| S::is_independent(reader)) {
            <S as Summary<M>>::condense(history);
        }
    }

    fn boxed_clone(&self) -> Box<dyn AnySummary<M>> {
        Box::new(self.clone())
    }

    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn hash_into(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

/// At most one summary of each type.
#[derive(Debug)]
pub(super) struct Summaries<M: Machine>(pub(super) Vec<Box<dyn AnySummary<M>>>);

// Programs may keep a `History` across `catch_unwind`, and the trait objects in it would otherwise forbid that.
impl<M: Machine> std::panic::UnwindSafe for Summaries<M> {}
impl<M: Machine> std::panic::RefUnwindSafe for Summaries<M> {}

impl<M: Machine> Summaries<M> {
    pub(super) fn get<S: Summary<M>>(&self) -> Option<&S> {
        let mut all = self.0.iter();
        all.find_map(|one| (&**one as &dyn Any).downcast_ref())
    }
}

impl<M: Machine> Clone for Summaries<M> {
    fn clone(&self) -> Self {
        Summaries(self.0.iter().map(|one| one.boxed_clone()).collect())
    }
}

impl<M: Machine> PartialEq for Summaries<M> {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.0.iter().zip(&other.0);
        self.0.len() == other.0.len() && pairs.all(|(one, other)| one.equals(&**other))
    }
}

impl<M: Machine> Eq for Summaries<M> {}

/// All states of a scenario have the same number of summaries, so the hash omits it.
impl<M: Machine> Hash for Summaries<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.iter().for_each(|one| one.hash_into(hasher));
    }
}
