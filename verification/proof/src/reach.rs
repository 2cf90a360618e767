//! Decides whether each action can happen, and each premise becomes true, in a run from the start.
//!
//! A run is searched in *rounds*. In one round every node may take every action once, so a few rounds contain a run of
//! dozens of steps, and the solver does not have to find their order. Rounds and sorts grow until everything is
//! reached. A goal that is not reached has failed if induction shows that no run reaches it, and is undecided otherwise.

use crate::circuit::{Bit, FALSE, TRUE};
use crate::finite::{Finite, Start, Value};
use crate::formula::Tree;
use crate::prove::Objection;
use crate::rules::{Invariant, Kind};
use crate::smt::{any_state, assertion, distinct};
use crate::{Action, Rules, Solver, SolverError, Sort};
use std::collections::BTreeSet;

/// The number of values that every sort has in a run, at least. A guard with a stray free variable is often true only
/// while its sort has a single value.
pub(crate) const SEVERAL: usize = 2;

/// The number of nodes in the first search, and in every run if the axioms allow that many.
const NODES: usize = 3;

/// An event that some run must contain.
#[derive(Clone, Copy)]
pub(crate) enum Goal<'a> {
    Action(&'a Action),
    /// A state in which this closed formula is true.
    State(&'a Tree),
}

/// For each goal `None` if a run reaches it, and otherwise the objection. The invariants must be proved already.
pub(crate) fn reach(rules: &Rules, solver: &Solver, goals: &[Goal<'_>]) -> Vec<Option<Objection>> {
    let mut objections = vec![None; goals.len()];
    let mut open = Vec::from_iter(0..goals.len());
    for (number, bounds) in Bounds::all(solver).enumerate() {
        let wanted = Vec::from_iter(open.iter().map(|at| goals[*at]));
        let answers = search(rules, solver, bounds, &wanted);
        for (place, at) in open.iter().enumerate() {
            objections[*at] = match answers.as_ref().map(|answers| answers[place]) {
                Ok(Some(true)) => None,
                Ok(answer) => Some(Objection::undecided(bounds.exhausted(answer.is_none()))),
                Err(error) => Some(Objection::undecided(error.to_string())),
            };
        }
        open.retain(|at| objections[*at].is_some());
        if open.is_empty() || answers.is_err() {
            return objections;
        }
        // The larger searches are slow if they find nothing, and so is reasoning with all invariants.
        if number == 2 {
            fail_excluded(rules, solver, goals, &[], &mut open, &mut objections);
        }
        if open.is_empty() {
            return objections;
        }
    }
    fail_excluded(
        rules,
        solver,
        goals,
        &rules.invariants,
        &mut open,
        &mut objections,
    );
    objections
}

/// Moves the `open` goals that no run reaches to the `objections`.
fn fail_excluded(
    rules: &Rules,
    solver: &Solver,
    goals: &[Goal<'_>],
    invariants: &[Invariant],
    open: &mut Vec<usize>,
    objections: &mut [Option<Objection>],
) {
    let wanted = Vec::from_iter(open.iter().map(|at| goals[*at]));
    let reasons = exclude(rules, solver, invariants, &wanted);
    for (at, reason) in std::mem::take(open).into_iter().zip(reasons) {
        match reason {
            Some(reason) => objections[at] = Some(Objection::failed(reason)),
            None => open.push(at),
        }
    }
}

#[derive(Clone, Copy)]
struct Bounds {
    rounds: usize,
    /// The number of values that each sort has beyond those of the first search.
    growth: usize,
}

impl Bounds {
    /// The bounds of all searches. Each doubles the rounds or adds a value, in turn.
    fn all(solver: &Solver) -> impl Iterator<Item = Bounds> {
        let most = solver.rounds.get();
        let doubled = move |rounds: &usize| (*rounds < most).then(|| most.min(2 * rounds));
        let rounds = std::iter::successors(Some(1), doubled).enumerate();
        rounds.flat_map(|(number, rounds)| {
            let growths = number.saturating_sub(1)..=number;
            growths.map(move |growth| Bounds { rounds, growth })
        })
    }

    /// Nodes grow more slowly than other sorts, because each node adds steps to every round.
    fn nodes(self) -> usize {
        NODES + self.growth / 2
    }

    fn values(self) -> usize {
        NODES + self.growth
    }

    fn sizes(self, rules: &Rules) -> Vec<usize> {
        let size = |sort| {
            let least = match rules.acting_sorts().contains(&sort) {
                true => self.nodes(),
                false => self.values(),
            };
            least.max(rules.constants(sort) + self.growth)
        };
        (0..rules.sorts.len()).map(Sort).map(size).collect()
    }

    fn exhausted(self, has_given_up: bool) -> String {
        let advice = match has_given_up {
            true => "the solver gave up, so raise its limit (--rlimit)",
            false => "look for a guard that is too strong, or search longer runs (--rounds)",
        };
        format!(
            "no run reaches it in {} rounds of all actions, with up to {} nodes, {} values of other sorts, and no \
             quorum of a single node; {advice}",
            self.rounds,
            self.nodes(),
            self.values()
        )
    }
}

/// For each goal, whether a run within the bounds reaches it; `None` if the solver gave up.
fn search(
    rules: &Rules,
    solver: &Solver,
    bounds: Bounds,
    goals: &[Goal<'_>],
) -> Result<Vec<Option<bool>>, SolverError> {
    let mut finite = Finite::new(rules, SEVERAL, &bounds.sizes(rules), Start::Initial);
    require_a_cluster(rules, solver, &mut finite)?;
    let steps = causal_order(rules).repeat(bounds.rounds).into_iter();
    let steps =
        Vec::from_iter(steps.map(|one| (one.name, every_node_may_take(rules, &mut finite, one))));
    let goals = Vec::from_iter(goals.iter().map(|goal| match goal {
        Goal::Action(action) => {
            let own = steps.iter().filter(|(name, _)| *name == action.name);
            finite.circuit.or(own.map(|(_, is_taken)| *is_taken))
        }
        // Every step is optional, so the last state can be any reachable one.
        Goal::State(formula) => finite.witness(formula),
    }));
    solver.can_be_true(&finite.circuit, &goals)
}

/// Adds an optional step of `action` for each node, and returns whether one of them is taken.
fn every_node_may_take<'a>(rules: &Rules, finite: &mut Finite<'a>, action: &'a Action) -> Bit {
    let mut steps = Vec::new();
    for (node, is_present) in finite.present(rules.actor(action)).into_iter().enumerate() {
        let mut bindings = finite.parameters(action, Some(node));
        let guards = action.guards.iter();
        let mut guards =
            Vec::from_iter(guards.map(|one| finite.holds_with(&one.formula, &mut bindings)));
        if !guards.contains(&FALSE) {
            let is_taken = finite.circuit.input();
            guards.push(is_present);
            for guard in guards {
                finite.circuit.require(&[!is_taken, guard]);
            }
            finite.apply(action, bindings, is_taken);
            steps.push(is_taken);
        }
    }
    finite.circuit.or(steps)
}

/// Requires three nodes, and two members in each quorum, as far as the axioms allow. A node that is a quorum by itself
/// can reach everything although no node ever receives a message.
fn require_a_cluster(
    rules: &Rules,
    solver: &Solver,
    finite: &mut Finite<'_>,
) -> Result<(), SolverError> {
    let acting = rules.acting_sorts().into_iter();
    let has_nodes = Vec::from_iter(acting.map(|sort| finite.present(sort)[NODES - 1]));
    let has_nodes = finite.circuit.and(has_nodes);
    let mut has_members = TRUE;
    for sort in &rules.intersecting {
        let member = rules.membership(*sort).expect("only quorums intersect");
        let nodes = finite.present(rules.symbols[member].arguments[0]);
        for (quorum, is_present) in finite.present(*sort).into_iter().enumerate() {
            let (mut has_one, mut has_two) = (FALSE, !is_present);
            for (node, is_present) in nodes.iter().enumerate() {
                let is_member = finite.fact(member, [node, quorum].map(Value::Element).into(), 0);
                let is_member = finite.circuit.and([*is_present, is_member]);
                let is_second = finite.circuit.and([has_one, is_member]);
                has_two = finite.circuit.or([has_two, is_second]);
                has_one = finite.circuit.or([has_one, is_member]);
            }
            has_members = finite.circuit.and([has_members, has_two]);
        }
    }
    let both = finite.circuit.and([has_nodes, has_members]);
    let wishes = [both, has_members, has_nodes];
    let answers = solver.can_be_true(&finite.circuit, &wishes)?;
    if let Some(best) = answers.iter().position(|answer| *answer != Some(false)) {
        finite.circuit.require(&[wishes[best]]);
    }
    Ok(())
}

/// The actions, as far as possible each after those that insert what its guards need.
fn causal_order(rules: &Rules) -> Vec<&Action> {
    let (mut order, mut rest) = (Vec::<&Action>::new(), Vec::from_iter(&rules.actions));
    while !rest.is_empty() {
        let is_missing = |symbol: usize| {
            let kind = rules.symbols[symbol].kind;
            let starts_empty = kind.is_state() && !matches!(kind, Kind::Register(_));
            starts_empty && !order.iter().any(|earlier| earlier.inserts(symbol))
        };
        let is_ready = |action: &&Action| {
            let mut guards = action.guards.iter();
            guards.all(|guard| may_be(&guard.formula, true, &is_missing))
        };
        let next = rest.iter().position(is_ready).unwrap_or(0);
        order.push(rest.remove(next));
    }
    order
}

/// An estimate of whether `formula` can have the value `wanted` while some relations are empty.
fn may_be(formula: &Tree, wanted: bool, is_empty: &dyn Fn(usize) -> bool) -> bool {
    let part = |part: &Tree| may_be(part, wanted, is_empty);
    match (formula, wanted) {
        (Tree::Atom(atom), true) => !is_empty(atom.symbol),
        (Tree::Atom(_) | Tree::Equal(..), _) => true,
        (Tree::Not(inner), _) => may_be(inner, !wanted, is_empty),
        (Tree::And(both), true) | (Tree::Or(both), false) => both.iter().all(part),
        (Tree::And(both), false) | (Tree::Or(both), true) => both.iter().any(part),
        (Tree::Exists(_, body), true) => part(body),
        // "For all members of a quorum" is true of an empty quorum too, but that is rarely what a run needs.
        (Tree::Exists(..), false) => {
            let mut needs_empty = false;
            formula.for_each_leaf(&mut |leaf| {
                needs_empty |= !leaf.is_positive
                    && matches!(leaf.tree, Tree::Atom(atom) if is_empty(atom.symbol));
            });
            !needs_empty
        }
    }
}

/// For each goal, the reason why no run at all reaches it, if induction shows that.
///
/// Assume that the wanted actions have not happened yet. Then the relations that only they insert are as at the start.
/// If none of these actions is possible in such a state, none can be the first to happen.
fn exclude(
    rules: &Rules,
    solver: &Solver,
    invariants: &[Invariant],
    goals: &[Goal<'_>],
) -> Vec<Option<String>> {
    let actions = goals.iter().filter_map(|goal| match goal {
        Goal::Action(action) => Some(*action),
        Goal::State(_) => None,
    });
    let mut dead = Vec::from_iter(actions);
    let is_in = |set: &[&Action], action: &Action| set.iter().any(|one| one.name == action.name);
    let is_frozen = |dead: &[&Action], symbol: usize| {
        let mut live = rules.actions.iter().filter(|one| !is_in(dead, one));
        rules.symbols[symbol].kind.is_state() && !live.any(|action| action.inserts(symbol))
    };
    let is_impossible = |dead: &[&Action], formula: &Tree| {
        let mut script = any_state(rules, &|symbol| is_frozen(dead, symbol));
        script.extend((0..rules.sorts.len()).map(|sort| distinct(Sort(sort), SEVERAL)));
        let invariants = invariants.iter().map(|one| &one.formula);
        script.extend(invariants.chain([formula]).map(|one| assertion(rules, one)));
        matches!(solver.is_satisfiable(&script), Ok(false))
    };
    let is_possible = |dead: &[&Action], action: &Action| {
        let enabled = action.enabled();
        enabled.is_none_or(|enabled| !is_impossible(dead, &enabled))
    };
    while let Some(live) = dead.iter().position(|action| is_possible(&dead, action)) {
        dead.remove(live);
    }
    let reason = |goal: &Goal<'_>| {
        let (formula, text) = match goal {
            Goal::Action(action) if is_in(&dead, action) => {
                (action.enabled()?, "its guards are never true together")
            }
            Goal::State(formula) if is_impossible(&dead, formula) => {
                ((*formula).clone(), "it is never true")
            }
            _ => return None,
        };
        let read = (0..rules.symbols.len()).filter(|one| formula.mentions(&|other| other == *one));
        let frozen = read.filter(|symbol| is_frozen(&dead, *symbol));
        let frozen =
            BTreeSet::from_iter(frozen.map(|one| format!("`{}`", rules.symbols[one].name)));
        Some(match Vec::from_iter(frozen).join(" or ") {
            names if names.is_empty() => format!("{text} while every sort has several values"),
            names => format!("{text}; no action that can happen inserts {names}"),
        })
    };
    goals.iter().map(reason).collect()
}
