//! The rules on the real values of a machine, for `quorate::checking::link`.
//!
//! An [`Execution`] needs an [`Interpretation`](crate::Interpretation) and every parameter of a step. This module derives
//! the interpretation from the declarations of the rules, and finds the parameters that a mapping leaves open.

mod value;
mod world;

pub use value::Value;
pub use world::Definition;

use self::value::{fixed_hash, listed};
use self::world::{Fixed, Values, World};
use crate::execution::{Fact, padded};
use crate::formula::Tree;
use crate::rules::Kind;
use crate::{Action, Execution, Rules, Sort};
use quorate_machine::NodeId;
use std::collections::{BTreeSet, HashSet};
use std::sync::{Mutex, PoisonError};

/// The combinations of values on which an axiom is evaluated at the start. That covers all pairs of majorities of nine
/// nodes.
const CASES_AT_START: usize = 1 << 16;
/// The combinations of values on which an axiom is evaluated during a run: 16 values for each of three variables.
const CASES_IN_RUN: usize = 1 << 12;
/// Until a run has gained this many values, the axioms are evaluated for each new one. Later they are evaluated whenever
/// the number has doubled, and for the first value of a sort.
const FEW_VALUES: usize = 16;
/// The number of sets of values that are remembered as checked, at most.
const CHECKED_MAX: usize = 1 << 20;
/// The number of facts that the reason for a departure lists, at most.
const FACTS_SHOWN_MAX: usize = 16;

/// The reason why a run is not covered by the proof.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Departure {
    /// The rules have no such step, or the mapping does not fit them.
    #[error("{0}")]
    Step(String),
    /// An assumption of the proof is false for the real values.
    #[error("{0}")]
    Axiom(String),
}

/// Rules with a meaning for every sort and every fixed symbol.
pub struct Concrete {
    fixed: Fixed,
    /// The hashes of the sets of values for which the axioms are true.
    checked: Mutex<HashSet<u64>>,
}

/// A state of the rules, with the values that its run has used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Followed {
    facts: BTreeSet<Fact>,
    gained: Values,
    /// The positions of the actions that the run has taken.
    taken: BTreeSet<usize>,
}

impl Followed {
    /// Whether the run has taken the action at this position of [`Rules::actions`].
    pub fn has_taken(&self, action: usize) -> bool {
        self.taken.contains(&action)
    }

    /// The facts that have the given arguments, in ascending order.
    fn matching(&self, symbol: usize, pattern: &[Option<u64>]) -> impl Iterator<Item = &Fact> {
        crate::execution::matching(&self.facts, symbol, padded(pattern.iter().copied()))
    }
}

impl Concrete {
    /// The rules for these nodes, and their initial state.
    ///
    /// # Errors
    ///
    /// If the rules are invalid, the definitions do not fit them, or an axiom is false.
    pub fn new(
        rules: Rules,
        nodes: &[NodeId],
        definitions: &[(&'static str, Definition)],
    ) -> Result<(Self, Followed), Departure> {
        let concrete = Concrete {
            fixed: Fixed::new(rules, nodes, definitions)?,
            checked: Mutex::default(),
        };
        let mut state = Followed::default();
        concrete.check_sorts_have_values()?;
        concrete.check_axioms(&state, CASES_AT_START, |_| true)?;
        let world = concrete.world(&state.gained);
        state.facts = Execution::new(&concrete.fixed.rules, &world).into_facts();
        Ok((concrete, state))
    }

    /// Refuses an axiom that would never be evaluated, because no run can give a value to one of its sorts.
    fn check_sorts_have_values(&self) -> Result<(), Departure> {
        let (rules, nothing) = (&self.fixed.rules, Values::new());
        let parameters = rules.actions.iter().flat_map(|action| &action.parameters);
        let mut filled = BTreeSet::from_iter(parameters.map(|one| rules.variables[*one].1));
        filled.extend(self.filled_sorts(&nothing));
        // Each round follows one more function, from its argument to its result.
        for _ in &rules.sorts {
            for symbol in &rules.symbols {
                if let Kind::Function(result) = symbol.kind
                    && symbol.arguments.iter().all(|sort| filled.contains(sort))
                {
                    filled.insert(result);
                }
            }
        }
        for (name, axiom) in &rules.axioms {
            if let Some(sort) = self.sorts_of(axiom).difference(&filled).next() {
                return Err(Departure::Axiom(format!(
                    "the axiom `{name}` cannot be evaluated, because no step has a value of the sort `{}`; list some with `Mapping::values`",
                    rules.sorts[sort.0]
                )));
            }
        }
        Ok(())
    }

    /// The sorts that have a value.
    fn filled_sorts(&self, gained: &Values) -> BTreeSet<Sort> {
        let sorts = (0..self.fixed.rules.sorts.len()).map(Sort);
        sorts
            .filter(|sort| self.world(gained).numbers(*sort).next().is_some())
            .collect()
    }

    /// The sorts of the variables of an axiom.
    fn sorts_of(&self, axiom: &Tree) -> BTreeSet<Sort> {
        let (variables, mut sorts) = (&self.fixed.rules.variables, BTreeSet::new());
        axiom.for_each_leaf(&mut |leaf| {
            sorts.extend(leaf.bound.iter().map(|one| variables[*one].1))
        });
        sorts
    }

    fn world<'a>(&'a self, gained: &'a Values) -> World<'a> {
        let fixed = &self.fixed;
        World { fixed, gained }
    }

    /// Takes a step of an action. For each argument that is `None`, any value that satisfies the guards is chosen.
    ///
    /// # Errors
    ///
    /// If the rules have no such step, or an axiom is false for its values.
    pub fn take(
        &self,
        state: &mut Followed,
        name: &str,
        arguments: &[Option<Value>],
    ) -> Result<(), Departure> {
        let rules = &self.fixed.rules;
        let Some(position) = rules.actions().position(|one| one == name) else {
            let known = listed(rules.actions());
            let reason = format!("the rules have no action `{name}`; they have {known}");
            return Err(Departure::Step(reason));
        };
        let action = &rules.actions[position];
        let sorts = Vec::from_iter(action.parameters.iter().map(|one| rules.variables[*one].1));
        self.check_arity(name, &sorts, arguments)?;
        let given = self.add(state, action, arguments)?;

        let world = self.world(&state.gained);
        let mut execution = Execution::resume(rules, std::mem::take(&mut state.facts));
        let complete = |guards| execution.complete(&world, action, &given, guards);
        // The violated guard is the first one that no choice of the open parameters gets past.
        let violated = || (0..action.guards.len()).position(|guards| complete(guards).is_none());
        let step =
            complete(action.guards.len()).ok_or_else(|| violated().unwrap_or(action.guards.len()));
        if let Ok(values) = &step {
            let taken = execution.take(&world, name, values);
            taken.expect("the values satisfy the guards");
            state.taken.insert(position);
        }
        state.facts = execution.into_facts();
        let refusal = |guards: usize| self.refusal(state, action, arguments, guards.checked_sub(1));
        step.map(drop).map_err(refusal)
    }

    /// The numbers of the arguments of a step. New values are added, and the axioms are evaluated for them.
    fn add(
        &self,
        state: &mut Followed,
        action: &Action,
        arguments: &[Option<Value>],
    ) -> Result<Vec<Option<u64>>, Departure> {
        let (before, filled) = (state.gained.len(), self.filled_sorts(&state.gained));
        let mut numbers = Vec::new();
        for (variable, value) in action.parameters.iter().zip(arguments) {
            let sort = self.fixed.rules.variables[*variable].1;
            let number = value
                .as_ref()
                .map(|value| self.fixed.add(&mut state.gained, sort, value));
            numbers.push(number.transpose().map_err(|error| {
                let step = self.step(action, arguments);
                Departure::Step(format!("the mapping takes {step}, but {error}"))
            })?);
        }
        let after = state.gained.len();
        let is_due = || before < FEW_VALUES || after.ilog2() > before.ilog2();
        if after > before && (is_due() || self.filled_sorts(&state.gained) != filled) {
            let key = fixed_hash(&Vec::from_iter(state.gained.keys()));
            let checked = || self.checked.lock().unwrap_or_else(PoisonError::into_inner);
            if !checked().contains(&key) {
                let can_grow =
                    |sorts: &BTreeSet<Sort>| sorts.iter().any(|sort| !self.fixed.is_closed(*sort));
                self.check_axioms(state, CASES_IN_RUN, can_grow)?;
                let mut checked = checked();
                if checked.len() < CHECKED_MAX {
                    checked.insert(key);
                }
            }
        }
        Ok(numbers)
    }

    /// Evaluates the axioms whose sorts are `wanted`. An axiom waits until each of its sorts has a value, as every sort
    /// of the proof has.
    fn check_axioms(
        &self,
        state: &Followed,
        cases: usize,
        wanted: impl Fn(&BTreeSet<Sort>) -> bool,
    ) -> Result<(), Departure> {
        let (rules, world) = (&self.fixed.rules, self.world(&state.gained));
        let execution = Execution::resume(rules, BTreeSet::new());
        let filled = self.filled_sorts(&state.gained);
        for (name, axiom) in &rules.axioms {
            let sorts = self.sorts_of(axiom);
            if !wanted(&sorts) || !sorts.is_subset(&filled) {
                continue;
            }
            if let Some(values) = execution.refute(&world, axiom, cases) {
                let values = listed(values.iter().map(|(variable, number)| {
                    let (name, sort) = rules.variables[*variable];
                    format!("{name} = {}", world.get(sort, *number))
                }));
                let word = if values.is_empty() { "" } else { " for " };
                return Err(Departure::Axiom(format!(
                    "the axiom `{name}` is false{word}{values}"
                )));
            }
        }
        Ok(())
    }

    /// The true facts of a relation of the state that have the given arguments, in ascending order.
    ///
    /// # Errors
    ///
    /// If the state has no such relation.
    pub fn facts(
        &self,
        state: &Followed,
        relation: &str,
        arguments: &[Option<Value>],
    ) -> Result<Vec<Vec<Value>>, Departure> {
        let symbol = self.relation(relation, arguments)?;
        let pattern = Vec::from_iter(arguments.iter().map(|one| one.as_ref().map(fixed_hash)));
        let facts = state.matching(symbol, &pattern);
        let mut facts = Vec::from_iter(facts.map(|fact| self.values(state, fact)));
        facts.sort();
        Ok(facts)
    }

    /// Checks that the relation has a true fact with the given arguments.
    ///
    /// # Errors
    ///
    /// If it has none, or the state has no such relation.
    pub fn require(
        &self,
        state: &Followed,
        relation: &str,
        arguments: &[Option<Value>],
    ) -> Result<(), Departure> {
        if !self.facts(state, relation, arguments)?.is_empty() {
            return Ok(());
        }
        let known = self.shown(state, [self.relation(relation, arguments)?].into());
        let arguments = listed(arguments.iter().map(text));
        Err(Departure::Step(format!(
            "the mapping requires {relation}({arguments}), which is false in the rules{known}"
        )))
    }

    fn relation(&self, name: &str, arguments: &[Option<Value>]) -> Result<usize, Departure> {
        let symbols = &self.fixed.rules.symbols;
        let is_kept = |kind: Kind| kind.is_state() && kind != Kind::History;
        let Some(symbol) = symbols
            .iter()
            .position(|one| one.name == name && is_kept(one.kind))
        else {
            let known = listed(
                symbols
                    .iter()
                    .filter(|one| is_kept(one.kind))
                    .map(|one| one.name),
            );
            return Err(Departure::Step(format!(
                "the mapping reads `{name}`, but can read only messages, registers and local relations: {known}"
            )));
        };
        self.check_arity(name, &symbols[symbol].arguments, arguments)?;
        Ok(symbol)
    }

    fn check_arity(
        &self,
        name: &str,
        sorts: &[Sort],
        arguments: &[Option<Value>],
    ) -> Result<(), Departure> {
        if sorts.len() == arguments.len() {
            return Ok(());
        }
        let sorts = listed(sorts.iter().map(|sort| self.fixed.rules.sorts[sort.0]));
        let arguments = listed(arguments.iter().map(text));
        Err(Departure::Step(format!(
            "the mapping gives ({arguments}) to `{name}`, which takes ({sorts})"
        )))
    }

    fn values(&self, state: &Followed, (symbol, numbers): &Fact) -> Vec<Value> {
        let (world, sorts) = (
            self.world(&state.gained),
            &self.fixed.rules.symbols[*symbol].arguments,
        );
        let values = sorts.iter().zip(numbers);
        Vec::from_iter(values.map(|(sort, number)| world.get(*sort, *number).clone()))
    }

    fn step(&self, action: &Action, arguments: &[Option<Value>]) -> String {
        let names = action
            .parameters
            .iter()
            .map(|one| self.fixed.rules.variables[*one].0);
        let arguments = names
            .zip(arguments)
            .map(|(name, value)| format!("{name} = {}", text(value)));
        format!("{}({})", action.name, listed(arguments))
    }

    /// The reason why a step is impossible. Without a `guard`, an open parameter has no value at all.
    fn refusal(
        &self,
        state: &Followed,
        action: &Action,
        arguments: &[Option<Value>],
        guard: Option<usize>,
    ) -> Departure {
        let step = self.step(action, arguments);
        let Some(guard) = guard.map(|guard| &action.guards[guard]) else {
            return Departure::Step(format!(
                "the mapping takes {step}, but the run has no value yet that `Any` could stand for"
            ));
        };
        let mut read = BTreeSet::new();
        guard.formula.for_each_leaf(&mut |leaf| {
            if let Tree::Atom(atom) = leaf.tree
                && self.fixed.rules.symbols[atom.symbol].kind.is_state()
            {
                read.insert(atom.symbol);
            }
        });
        let (name, known) = (guard.name, self.shown(state, read));
        Departure::Step(format!("{step} violates the guard `{name}`{known}"))
    }

    /// A line for each of these relations, with its true facts.
    fn shown(&self, state: &Followed, symbols: BTreeSet<usize>) -> String {
        let line = |symbol: usize| {
            let name = self.fixed.rules.symbols[symbol].name;
            let facts = state.matching(symbol, &[]);
            let facts = BTreeSet::from_iter(facts.map(|fact| self.values(state, fact)));
            let shown = facts.iter().take(FACTS_SHOWN_MAX);
            let shown = Vec::from_iter(shown.map(|values| format!("{name}({})", listed(values))))
                .join("  ");
            match facts.len() {
                0 => format!("\nthe rules have no fact `{name}`"),
                1..=FACTS_SHOWN_MAX => format!("\nthe rules have {shown}"),
                all => format!(
                    "\nthe rules have {shown}  and {} more",
                    all - FACTS_SHOWN_MAX
                ),
            }
        };
        symbols.into_iter().map(line).collect()
    }
}

fn text(argument: &Option<Value>) -> String {
    argument
        .as_ref()
        .map_or_else(|| "any".to_owned(), Value::to_string)
}
