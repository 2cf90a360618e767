//! Random properties, and the verdicts that the reference allows for them.

use super::graph::Graph;
use super::machine::{COUNT_MAX, PHASES, pick};
use super::temporal::Temporal;
use crate::verdicts::toy::{Model, Toy};
use quorate_model::{State, Verdict};
use quorate_simulator::Random;
use std::sync::Arc;

/// The part of a state that properties read: each node's machine and disk, and the latest output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) nodes: Vec<(Option<Toy>, u8)>,
    pub(super) output: Option<u8>,
}

impl View {
    fn of(state: &State<Model>) -> Self {
        let nodes = state.nodes();
        View {
            nodes: Vec::from_iter(nodes.map(|node| (node.machine().copied(), *node.durable()))),
            output: state.clients().outputs().last().copied(),
        }
    }

    fn sorted(&self) -> Self {
        let mut sorted = self.clone();
        sorted.nodes.sort();
        sorted
    }
}

#[derive(Clone, Debug)]
pub(super) enum Condition {
    /// This tells the nodes apart.
    Is(View),
    IsPermutationOf(View),
    AnyInPhase(u8),
    FirstInPhase(u8),
    AnyCountReaches(u8),
    Not(Box<Condition>),
}

impl Condition {
    pub(super) fn is_true(&self, view: &View) -> bool {
        let mut machines = view.nodes.iter().filter_map(|(machine, _)| *machine);
        match self {
            Condition::Is(other) => view == other,
            Condition::IsPermutationOf(other) => view.sorted() == other.sorted(),
            Condition::AnyInPhase(phase) => machines.any(|toy| toy.phase == *phase),
            Condition::FirstInPhase(phase) => {
                view.nodes[0].0.is_some_and(|toy| toy.phase == *phase)
            }
            Condition::AnyCountReaches(count) => machines.any(|toy| toy.count >= *count),
            Condition::Not(condition) => !condition.is_true(view),
        }
    }

    fn not(self) -> Self {
        Condition::Not(Box::new(self))
    }

    /// A condition that is true of many states.
    fn broad(random: &mut Random) -> Self {
        let phase = random.below(PHASES.into()) as u8;
        let condition = match random.below(3) {
            0 => Condition::AnyInPhase(phase),
            1 => Condition::FirstInPhase(phase),
            _ => Condition::AnyCountReaches(pick(random, &[1, 1, 2])),
        };
        if random.percent(35) {
            condition.not()
        } else {
            condition
        }
    }

    /// A condition that a search can easily get wrong: it describes a state that is found late, or only beyond the
    /// bounds, or one that differs a little from such a state.
    fn narrow(random: &mut Random, graph: &Graph) -> Self {
        let is_new = |(at, view): &(usize, &View)| !graph.views[..*at].contains(view);
        let inside = graph.views.iter().enumerate().filter(is_new);
        let late = Vec::from_iter(inside.map(|(_, view)| view).rev().take(4));
        let beyond = Vec::from_iter(graph.beyond.iter().filter(|one| !graph.views.contains(one)));
        let is_beyond = !beyond.is_empty() && random.percent(50);
        let mut view = pick(random, if is_beyond { &beyond } else { &late }).clone();
        match random.below(10) {
            0 => view.nodes.rotate_left(1),
            1 | 2 => view.nodes[0].1 = (view.nodes[0].1 + 1) % PHASES,
            3..6 => {
                let toy = view.nodes[0].0.get_or_insert_default();
                toy.count = (toy.count + 1) % (COUNT_MAX + 1);
            }
            _ => {}
        }
        match random.percent(60) {
            true => Condition::Is(view),
            false => Condition::IsPermutationOf(view),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum Form {
    Eventually,
    AlwaysEventually,
    EventuallyAlways,
    LeadsTo(Condition),
}

#[derive(Clone, Debug)]
pub(super) enum Property {
    Always(Condition),
    Whenever(Condition, Condition),
    Sometimes(Condition),
    Live(Form, Condition),
}

/// Is called with the name of a property and the result, whenever the checker evaluates one of its conditions.
pub(super) type Observer = Arc<dyn Fn(&'static str, bool) + Send + Sync>;

pub(super) const INVARIANT: &str = "invariant";

impl Property {
    /// One property of each kind. There is only one invariant, because a violation ends the search.
    pub(super) fn draw(random: &mut Random, graph: &Graph) -> Vec<Property> {
        let invariant = Condition::narrow(random, graph).not();
        let mut all = vec![
            match random.percent(25) {
                true => Property::Whenever(Condition::broad(random), invariant),
                false => Property::Always(invariant),
            },
            Property::Sometimes(Condition::narrow(random, graph)),
        ];
        let forms = [
            Form::Eventually,
            Form::AlwaysEventually,
            Form::EventuallyAlways,
            Form::LeadsTo(Condition::broad(random)),
        ];
        all.extend(forms.map(|form| Property::Live(form, Condition::broad(random))));
        all
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Property::Always(_) | Property::Whenever(..) => INVARIANT,
            Property::Sometimes(_) => "sometimes",
            Property::Live(Form::Eventually, _) => "eventually",
            Property::Live(Form::AlwaysEventually, _) => "always eventually",
            Property::Live(Form::EventuallyAlways, _) => "eventually always",
            Property::Live(Form::LeadsTo(_), _) => "leads to",
        }
    }

    pub(super) fn add_to(&self, model: Model, observer: &Observer) -> Model {
        let name = self.name();
        let of = |name, condition: &Condition| {
            let (condition, observer) = (condition.clone(), Arc::clone(observer));
            move |state: &State<Model>| {
                let result = condition.is_true(&View::of(state));
                observer(name, result);
                result
            }
        };
        match self {
            Property::Always(p) => model.always(name, of(name, p)),
            Property::Whenever(p, q) => model.whenever(name, of("premise", p), of(name, q)),
            Property::Sometimes(p) => model.sometimes(name, of(name, p)),
            Property::Live(Form::Eventually, p) => model.eventually(name, of(name, p)),
            Property::Live(Form::AlwaysEventually, p) => model.always_eventually(name, of(name, p)),
            Property::Live(Form::EventuallyAlways, p) => model.eventually_always(name, of(name, p)),
            Property::Live(Form::LeadsTo(p), q) => {
                model.leads_to(name, of("premise", p), of(name, q))
            }
        }
    }

    /// The verdicts that a complete search may give.
    pub(super) fn allowed(&self, safety: &Graph, liveness: &Graph) -> &'static [Verdict] {
        use Verdict::{Found, Holds, NotFound, Undecided, Violated};
        let occurs = |views: &[View], p: &Condition| views.iter().any(|view| p.is_true(view));
        // A bound that removes a whole kind of step makes a property undecided. The reference does not repeat that rule.
        let unrefuted = |graph: &Graph| -> &'static [Verdict] {
            if graph.is_cut() {
                &[Holds, Undecided]
            } else {
                &[Holds]
            }
        };
        let mut reached = safety.views.iter().chain(&safety.beyond);
        match self {
            Property::Always(p) if reached.any(|view| !p.is_true(view)) => &[Violated],
            Property::Whenever(p, q) if reached.any(|view| p.is_true(view) && !q.is_true(view)) => {
                &[Violated]
            }
            Property::Whenever(p, _) if !occurs(&safety.views, p) => &[Undecided],
            Property::Always(_) | Property::Whenever(..) => unrefuted(safety),
            Property::Sometimes(p) if occurs(&safety.views, p) => &[Found],
            // The checker visits a state beyond the bounds only if it violates an invariant.
            Property::Sometimes(p) if occurs(&safety.beyond, p) => &[Found, NotFound],
            Property::Sometimes(_) => &[NotFound],
            Property::Live(form, goal) => {
                let temporal = Temporal::new(liveness, form, goal);
                let is_vacuous = matches!(form, Form::LeadsTo(p) if !occurs(&liveness.views, p));
                if temporal.is_violated() {
                    &[Violated]
                } else if is_vacuous || temporal.has_stall() {
                    &[Undecided]
                } else {
                    unrefuted(liveness)
                }
            }
        }
    }
}
