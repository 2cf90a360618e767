//! The monitor that follows a machine with a mapping.

use super::{AXIOMS_HOLD, FOLLOWS_RULES, Link, Mapping};
use quorate_machine::{Machine, NodeId};
use quorate_model::monitor::{Monitor, Observed, Place};
use quorate_model::panic_text;
use quorate_proof::Rules;
use quorate_proof::concrete::{Concrete, Departure, Followed};
use std::cell::OnceCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::OnceLock;

pub(super) struct Follower<M: Machine> {
    rules: fn() -> Rules,
    nodes: Vec<NodeId>,
    mapping: Mapping<M>,
    /// The actions that a run is to take: the position of each in the rules, and the name of its property.
    goals: Vec<(usize, &'static str)>,
    /// Made on first use, because that evaluates the axioms and most commands never run the link.
    start: OnceLock<Result<(Concrete, Followed), Departure>>,
}

impl<M: Machine> Follower<M> {
    pub(super) fn new(
        rules: fn() -> Rules,
        nodes: &[NodeId],
        mapping: Mapping<M>,
        goals: Vec<(usize, &'static str)>,
    ) -> Self {
        Follower {
            rules,
            nodes: nodes.to_vec(),
            mapping,
            goals,
            start: OnceLock::new(),
        }
    }

    fn start(&self) -> &Result<(Concrete, Followed), Departure> {
        let start = || Concrete::new((self.rules)(), &self.nodes, &self.mapping.definitions);
        self.start.get_or_init(|| caught(start).flatten())
    }
}

impl<M: Machine> Monitor<M> for Follower<M> {
    type State = Result<Followed, Departure>;

    fn initial(&self) -> Self::State {
        match self.start() {
            Ok((_, state)) => Ok(state.clone()),
            Err(departure) => Err(departure.clone()),
        }
    }

    fn observe(&self, state: &mut Self::State, place: Place<'_, M>, event: Observed<'_, M>) {
        let (Ok((rules, _)), Ok(followed)) = (self.start(), &mut *state) else {
            return;
        };
        let node = place.node;
        let mut link = Link {
            rules,
            state: followed,
            place,
            departure: OnceCell::new(),
        };
        let mut handlers = self.mapping.handlers.iter();
        let panic = handlers.find_map(|map| caught(|| map(&mut link, node, &event)).err());
        let cause = |reason| format!("{reason}\nwhen {node} {}", described(&event));
        match link.departure.into_inner().or(panic) {
            Some(Departure::Step(reason)) => *state = Err(Departure::Step(cause(reason))),
            Some(Departure::Axiom(reason)) => *state = Err(Departure::Axiom(cause(reason))),
            None => {}
        }
    }

    fn invariants(&self) -> &[&'static str] {
        &[FOLLOWS_RULES, AXIOMS_HOLD]
    }

    fn violation(&self, state: &Self::State) -> Option<(&'static str, String)> {
        match state.as_ref().err()? {
            Departure::Step(reason) => Some((FOLLOWS_RULES, reason.clone())),
            Departure::Axiom(reason) => Some((AXIOMS_HOLD, reason.clone())),
        }
    }

    fn goals(&self) -> &[(usize, &'static str)] {
        &self.goals
    }

    fn has_reached(&self, state: &Self::State, action: usize) -> bool {
        state.as_ref().is_ok_and(|state| state.has_taken(action))
    }
}

/// Turns a panic of the user's functions into a departure, so that it has a trace.
fn caught<T>(call: impl FnOnce() -> T) -> Result<T, Departure> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|payload| {
        let text = panic_text(&*payload);
        Departure::Step(format!("the mapping panicked: {text}"))
    })
}

fn described<M: Machine>(event: &Observed<'_, M>) -> String {
    match event {
        Observed::Synced { records, .. } => format!("syncs {records:?}"),
        Observed::Stepped(machine) => format!("steps to {machine:?}"),
        Observed::Sent(to, message) => format!("sends {to}: {message:?}"),
        Observed::Output(output) => format!("outputs {output:?}"),
    }
}
