//! Checks that the axioms leave room for real systems, that properties can be false, and that guards are needed.
//!
//! [`reach`](crate::reach) has the checks that need a run.

use crate::circuit::TRUE;
use crate::counterexample::small_size;
use crate::finite::{Finite, Start};
use crate::formula::Tree;
use crate::prove::Objection;
use crate::reach::SEVERAL;
use crate::rules::Invariant;
use crate::smt::{Step, any_state, assertion, different_sets, distinct};
use crate::sorts::QUORUM;
use crate::{Action, Rules, Solver, SolverError, Sort};

/// Axioms that allow this many values of a sort are taken to allow any number.
const MANY: usize = 7;

/// Whether `script` has a model. The solver finds small models much faster when the query states their size.
fn has_model(rules: &Rules, solver: &Solver, script: &str) -> Result<bool, SolverError> {
    match small_size(solver, rules, script, SEVERAL..=SEVERAL + 1) {
        Some(_) => Ok(true),
        None => solver.is_satisfiable(script),
    }
}

/// Objects with `reason` unless the answer is that a model exists.
fn expect_model(
    answer: Result<bool, SolverError>,
    reason: impl FnOnce() -> String,
) -> Option<Objection> {
    match answer {
        Ok(true) => None,
        Ok(false) => Some(Objection::failed(reason())),
        Err(error) => Some(Objection::undecided(error.to_string())),
    }
}

/// Whether the axioms allow the assertions in `demand`.
fn allows(rules: &Rules, solver: &Solver, demand: &str) -> Result<bool, SolverError> {
    solver.is_satisfiable(&(any_state(rules, &|_| true) + demand))
}

/// The names of a set of axioms that forbids `demand`, and from which no axiom can be left out.
fn culprits(rules: &Rules, solver: &Solver, demand: &str) -> String {
    let mut fewer = rules.clone();
    for at in (0..rules.axioms.len()).rev() {
        let axiom = fewer.axioms.remove(at);
        if !matches!(allows(&fewer, solver, demand), Ok(false)) {
            fewer.axioms.insert(at, axiom);
        }
    }
    let names = fewer.axioms.iter().map(|(name, _)| format!("`{name}`"));
    Vec::from_iter(names).join(", ")
}

/// Objects if the axioms contradict each other.
pub(crate) fn consistent(rules: &Rules, solver: &Solver) -> Option<Objection> {
    expect_model(allows(rules, solver, ""), || {
        let names = culprits(rules, solver, "");
        format!("these axioms cannot be true together: {names}")
    })
}

/// The most nodes that the axioms allow, if they set a limit. Objects unless all sorts can have several values at once.
///
/// A limit on nodes or on an ordered sort is accepted only if there is a constant for each value, as in a protocol for
/// a primary and a backup.
pub(crate) fn room(rules: &Rules, solver: &Solver) -> Result<Option<usize>, Objection> {
    let allows = |demand: &str| {
        allows(rules, solver, demand).map_err(|error| Objection::undecided(error.to_string()))
    };
    let refuse = |limit: &str, demand: &str| {
        Err(Objection::failed(format!(
            "{limit}, because of {}; note that a free variable in an axiom stands for all values",
            culprits(rules, solver, demand)
        )))
    };
    let several = Vec::from_iter((0..rules.sorts.len()).map(|sort| distinct(Sort(sort), SEVERAL)));
    if !allows(&several.concat())? {
        for (alone, name) in several.iter().zip(&rules.sorts) {
            if !allows(alone)? {
                return refuse(&format!("the sort {name} has only one value"), alone);
            }
        }
        return refuse("some sort has only one value", &several.concat());
    }
    let mut limits = Vec::new();
    let acting = rules.acting_sorts();
    // Two terms are too few, because the lowest one is usually no real term.
    let is_unlimited = |sort: &Sort| acting.contains(sort) || rules.order(*sort).is_some();
    for sort in (0..rules.sorts.len()).map(Sort).filter(is_unlimited) {
        let with = |nodes| {
            let mut demands = several.clone();
            demands[sort.0] = distinct(sort, nodes);
            demands.concat()
        };
        let mut most = MANY;
        while most > SEVERAL && !allows(&with(most))? {
            most -= 1;
        }
        if most < MANY && most > rules.constants(sort) {
            let limit = format!("the sort {} has at most {most} values", rules.sorts[sort.0]);
            return refuse(&limit, &with(most + 1));
        }
        limits.extend(acting.contains(&sort).then_some(most));
    }
    // Other kinds of quorum may be one set on purpose, such as all nodes. So may the majorities of two nodes.
    let majorities = rules.sorts.iter().position(|name| *name == QUORUM);
    if let Some(member) = majorities.and_then(|sort| rules.membership(Sort(sort)))
        && limits.iter().all(|most| *most > SEVERAL)
        && let demand = different_sets(rules, member)
        && !allows(&demand)?
    {
        return refuse("all quorums have the same members", &demand);
    }
    let is_limited = limits.iter().all(|most| *most < MANY);
    Ok(is_limited.then(|| limits.iter().sum()))
}

/// Objects unless `property` is false in some state that has only facts of relations that actions insert.
pub(crate) fn falsifiable(
    rules: &Rules,
    solver: &Solver,
    property: &Invariant,
) -> Option<Objection> {
    let is_frozen = |symbol: usize| {
        let is_inserted = rules.actions.iter().any(|action| action.inserts(symbol));
        rules.symbols[symbol].kind.is_state() && !is_inserted
    };
    let violation = Tree::Not(Box::new(property.formula.clone()));
    let script = any_state(rules, &is_frozen) + &assertion(rules, &violation);
    expect_model(has_model(rules, solver, &script), || {
        let is_read = |symbol: &usize| violation.mentions(&|one| one == *symbol);
        let mut read = (0..rules.symbols.len()).filter(is_read);
        match read.find(|symbol| is_frozen(*symbol)) {
            Some(symbol) => format!("no action inserts `{}`", rules.symbols[symbol].name),
            None => "it is true in every state, whatever the actions do".to_owned(),
        }
    })
}

/// For each needed guard of `action`, an objection unless the proof fails without it.
pub(crate) fn needed(rules: &Rules, solver: &Solver, action: &Action) -> Vec<Option<Objection>> {
    let step = Step {
        rules,
        action: Some(action),
    };
    let mut is_needed = vec![false; action.needed_guards().count()];
    for size in [SEVERAL, SEVERAL + 1] {
        if is_needed.contains(&false) {
            find_small_failures(rules, solver, action, size, &mut is_needed);
        }
    }
    let guards = action.needed_guards().zip(is_needed);
    let objections = guards.map(|(guard, is_needed)| {
        let script = step.assumptions(Some(guard.name)) + &step.breaks(&rules.invariants);
        let is_small = || small_size(solver, rules, &script, SEVERAL + 2..).is_some();
        let answer = match is_needed || is_small() {
            true => Ok(true),
            false => solver.is_satisfiable(&script),
        };
        expect_model(answer, || {
            "the proof holds without this guard. If safety should need it, an axiom or another guard is too strong, or \
             the property is too weak. Otherwise declare it by `unneeded_guard`"
                .to_owned()
        })
    });
    objections.collect()
}

/// Marks the guards without which `action` breaks an invariant while no sort has more than `size` values. One circuit
/// serves all guards, which is several times faster than a query with quantifiers for each.
fn find_small_failures(
    rules: &Rules,
    solver: &Solver,
    action: &Action,
    size: usize,
    is_needed: &mut [bool],
) {
    let mut finite = Finite::new(rules, 1, &vec![size; rules.sorts.len()], Start::Any);
    for invariant in &rules.invariants {
        let holds = finite.holds(&invariant.formula);
        finite.circuit.require(&[holds]);
    }
    let mut bindings = finite.parameters(action, None);
    let guards = action.needed_guards();
    let guards = Vec::from_iter(guards.map(|one| finite.holds_with(&one.formula, &mut bindings)));
    finite.apply(action, bindings, TRUE);
    let affected = rules.invariants.iter();
    let affected = affected.filter(|one| one.formula.mentions(&|symbol| action.changes(symbol)));
    let broken = Vec::from_iter(affected.map(|one| finite.witness(&one.formula.clone().negated())));
    finite.circuit.require(&broken);
    let open = Vec::from_iter((0..guards.len()).filter(|at| !is_needed[*at]));
    let others = Vec::from_iter(open.iter().map(|omitted| {
        let mut others = guards.clone();
        others[*omitted] = !guards[*omitted];
        finite.circuit.and(others)
    }));
    // After a failure of the solver, the query with quantifiers reports the error.
    let answers = solver.can_be_true(&finite.circuit, &others);
    for (at, answer) in open.into_iter().zip(answers.unwrap_or_default()) {
        is_needed[at] = answer == Some(true);
    }
}
