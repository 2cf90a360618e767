//! The rules on concrete values: a state, and steps whose guards are evaluated.

use crate::formula::{Atom, Operand, Tree};
use crate::rules::{ARITY_MAX, Kind, Update};
use crate::{Action, Expr, Rules};
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

/// The number of values of a sort on which an axiom is evaluated, at most. An axiom with three variables costs the
/// cube of it.
const SAMPLE_MAX: usize = 8;

/// The meaning of the sorts and the fixed symbols. Each value is a number, in an encoding that the implementation
/// chooses.
///
/// A sort may gain values during an execution, but the meaning of a symbol for known values must not change.
pub trait Interpretation {
    /// The values of a sort.
    fn values(&self, sort: &str) -> Vec<u64>;

    /// Whether a fixed relation is true.
    fn holds(&self, relation: &str, arguments: &[u64]) -> bool;

    /// The value of a function, or of a constant if there is no argument.
    fn value(&self, function: &str, argument: Option<u64>) -> u64;

    /// A value as text, for a [`Refusal`].
    fn display(&self, _sort: &str, value: u64) -> String {
        value.to_string()
    }
}

/// The reason why a concrete run is not a run of the rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// A guard is false.
    #[error("{action}({arguments}) violates the guard `{guard}`")]
    Guard {
        /// The action.
        action: &'static str,
        /// The guard.
        guard: &'static str,
        /// The values of the parameters, as text.
        arguments: String,
    },
    /// This axiom is false.
    #[error("the axiom `{0}` is false for the values of the run")]
    Axiom(&'static str),
}

/// A relation's symbol and its arguments, padded with zeros.
pub(crate) type Fact = (usize, [u64; ARITY_MAX]);

/// A state of the rules that was reached by permitted steps. If the rules are proved and the axioms are true, all
/// invariants hold in it.
///
/// [History](Rules::history) is not kept, because no guard reads it. The hash is that of the state, without the counts of steps.
#[derive(Clone, Debug)]
pub struct Execution<'a> {
    rules: &'a Rules,
    facts: BTreeSet<Fact>,
    /// The number of steps of each action.
    taken: Vec<u64>,
}

impl Hash for Execution<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.facts.hash(hasher);
    }
}

impl<'a> Execution<'a> {
    /// The initial state of [valid](Rules::validate) rules. The interpretation must have all nodes already.
    pub fn new(rules: &'a Rules, world: &dyn Interpretation) -> Self {
        let mut execution = Execution {
            rules,
            facts: BTreeSet::new(),
            taken: vec![0; rules.actions.len()],
        };
        for (symbol, declared) in rules.symbols.iter().enumerate() {
            if let Kind::Register(initial) = declared.kind {
                let value = execution.evaluator(world).value(initial);
                let nodes = world.values(rules.sorts[declared.arguments[0].0]);
                let facts = nodes.into_iter().map(|node| fact(symbol, [node, value]));
                execution.facts.extend(facts);
            }
        }
        execution
    }

    /// Takes a step, if all guards of the action are true for these values of its parameters.
    ///
    /// # Errors
    ///
    /// The first guard that is false. The state is then unchanged.
    ///
    /// # Panics
    ///
    /// If the rules have no action with this name and this number of parameters.
    pub fn take(
        &mut self,
        world: &dyn Interpretation,
        action: &str,
        arguments: &[u64],
    ) -> Result<(), Refusal> {
        let rules = self.rules;
        let mut actions = rules.actions.iter();
        let at =
            actions.position(|one| one.name == action && one.parameters.len() == arguments.len());
        let at = at.unwrap_or_else(|| panic!("the rules have no action {action}{arguments:?}"));
        let action = &rules.actions[at];
        let parameters = || action.parameters.iter().zip(arguments);
        let mut evaluator = self.evaluator(world);
        for (variable, value) in parameters() {
            evaluator.variables[*variable] = Some(*value);
        }
        let mut guards = action.guards.iter();
        if let Some(guard) = guards.find(|guard| !evaluator.is_true(&guard.formula)) {
            let arguments = parameters().map(|(variable, value)| {
                let (name, sort) = rules.variables[*variable];
                format!("{name} = {}", world.display(rules.sorts[sort.0], *value))
            });
            return Err(Refusal::Guard {
                action: action.name,
                guard: guard.name,
                arguments: Vec::from_iter(arguments).join(", "),
            });
        }
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        let is_kept = |atom: &Atom| rules.symbols[atom.symbol].kind != Kind::History;
        for (update, atom) in action.updates.iter().filter(|(_, atom)| is_kept(atom)) {
            if let Some(pattern) = action.removed(*update, atom) {
                let values = pattern
                    .iter()
                    .map(|one| one.map(|one| evaluator.value(one)));
                removed.extend(matching(&self.facts, atom.symbol, padded(values)).copied());
            }
            if *update != Update::Remove {
                added.push(evaluator.fact(atom));
            }
        }
        for fact in &removed {
            self.facts.remove(fact);
        }
        self.facts.extend(added);
        self.taken[at] += 1;
        Ok(())
    }

    /// The arguments of the true facts of a relation that begin with `prefix`, in ascending order.
    ///
    /// # Panics
    ///
    /// If the rules have no such relation.
    pub fn facts(&self, relation: &str, prefix: &[u64]) -> impl Iterator<Item = &[u64]> + use<'_> {
        let symbols = &self.rules.symbols;
        let symbol = symbols.iter().position(|one| one.name == relation);
        let symbol = symbol.unwrap_or_else(|| panic!("the rules have no relation `{relation}`"));
        let arity = symbols[symbol].arguments.len();
        let facts = matching(
            &self.facts,
            symbol,
            padded(prefix.iter().copied().map(Some)),
        );
        facts.map(move |(_, arguments)| &arguments[..arity])
    }

    /// Whether a relation has a true fact that begins with `prefix`. Panics like [`Execution::facts`].
    pub fn has(&self, relation: &str, prefix: &[u64]) -> bool {
        self.facts(relation, prefix).next().is_some()
    }

    /// Each action with the number of its steps so far.
    pub fn taken(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.rules.actions().zip(self.taken.iter().copied())
    }

    /// Evaluates the axioms on a sample: each outermost universal variable takes at most eight values of its sort.
    ///
    /// # Errors
    ///
    /// The first axiom that is false.
    pub fn check_axioms(&self, world: &dyn Interpretation) -> Result<(), Refusal> {
        let mut evaluator = self.evaluator(world);
        for (name, axiom) in &self.rules.axioms {
            let is_false = match axiom {
                Tree::Not(inner) => match &**inner {
                    Tree::Exists(variables, body) => {
                        evaluator.search(variables, &[body], SAMPLE_MAX)
                    }
                    inner => evaluator.is_true(inner),
                },
                axiom => !evaluator.is_true(axiom),
            };
            if is_false {
                return Err(Refusal::Axiom(name));
            }
        }
        Ok(())
    }

    /// Continues from a state that [`Execution::into_facts`] has returned, with no steps counted.
    pub(crate) fn resume(rules: &'a Rules, facts: BTreeSet<Fact>) -> Self {
        let taken = vec![0; rules.actions.len()];
        Execution {
            rules,
            facts,
            taken,
        }
    }

    pub(crate) fn into_facts(self) -> BTreeSet<Fact> {
        self.facts
    }

    /// Values for all parameters of `action` that include the `given` ones and satisfy its first `guards` guards.
    pub(crate) fn complete(
        &self,
        world: &dyn Interpretation,
        action: &Action,
        given: &[Option<u64>],
        guards: usize,
    ) -> Option<Vec<u64>> {
        let mut evaluator = self.evaluator(world);
        for (variable, value) in action.parameters.iter().zip(given) {
            evaluator.variables[*variable] = *value;
        }
        let guards = Vec::from_iter(action.guards[..guards].iter().map(|one| &one.formula));
        evaluator.witness(&action.parameters, &guards, usize::MAX)
    }

    /// The outermost universal variables of `axiom` with values for which it is false, if about `cases` combinations
    /// of values include such a one.
    pub(crate) fn refute(
        &self,
        world: &dyn Interpretation,
        axiom: &Tree,
        cases: usize,
    ) -> Option<Vec<(usize, u64)>> {
        let mut evaluator = self.evaluator(world);
        if let Tree::Not(inner) = axiom
            && let Tree::Exists(variables, body) = &**inner
        {
            let sample = (cases as f64).powf(1.0 / variables.len() as f64).round() as usize;
            let values = evaluator.witness(variables, &[body], sample)?;
            return Some(variables.iter().copied().zip(values).collect());
        }
        (!evaluator.is_true(axiom)).then(Vec::new)
    }

    fn evaluator<'e>(&'e self, world: &'e dyn Interpretation) -> Evaluator<'e> {
        Evaluator {
            state: self,
            world,
            variables: vec![None; self.rules.variables.len()],
        }
    }
}

/// The facts that have the given arguments. Only the leading ones narrow the scan.
pub(crate) fn matching(
    facts: &BTreeSet<Fact>,
    symbol: usize,
    pattern: [Option<u64>; ARITY_MAX],
) -> impl Iterator<Item = &Fact> {
    let least = pattern.map(|given| given.unwrap_or(0));
    let most = pattern.map(|given| given.unwrap_or(u64::MAX));
    let facts = facts.range((symbol, least)..=(symbol, most));
    facts.filter(move |(_, arguments)| {
        let mut pairs = pattern.iter().zip(arguments);
        pairs.all(|(given, value)| given.is_none_or(|given| given == *value))
    })
}

pub(crate) fn padded<T: Copy + Default>(values: impl IntoIterator<Item = T>) -> [T; ARITY_MAX] {
    let mut padded = [T::default(); ARITY_MAX];
    for (place, value) in padded.iter_mut().zip(values) {
        *place = value;
    }
    padded
}

fn fact(symbol: usize, arguments: impl IntoIterator<Item = u64>) -> Fact {
    (symbol, padded(arguments))
}

struct Evaluator<'a> {
    state: &'a Execution<'a>,
    world: &'a dyn Interpretation,
    variables: Vec<Option<u64>>,
}

impl Evaluator<'_> {
    /// The value of an expression; `None` if its variable has no value yet.
    fn known(&self, expression: Expr) -> Option<u64> {
        let name = |symbol: usize| self.state.rules.symbols[symbol].name;
        let operand = match expression.operand {
            Operand::Variable(variable) => self.variables[variable]?,
            Operand::Constant(symbol) => self.world.value(name(symbol), None),
        };
        let apply = |function| self.world.value(name(function), Some(operand));
        Some(expression.function.map_or(operand, apply))
    }

    fn value(&self, expression: Expr) -> u64 {
        let value = self.known(expression);
        value.expect("valid rules have no free variables")
    }

    fn fact(&self, atom: &Atom) -> Fact {
        let arguments = atom.arguments.iter();
        fact(atom.symbol, arguments.map(|one| self.value(*one)))
    }

    fn is_true(&mut self, formula: &Tree) -> bool {
        match formula {
            Tree::Atom(atom) => {
                let (declared, fact) = (&self.state.rules.symbols[atom.symbol], self.fact(atom));
                let arguments = &fact.1[..atom.arguments.len()];
                match declared.kind.is_state() {
                    true => self.state.facts.contains(&fact),
                    false => self.world.holds(declared.name, arguments),
                }
            }
            Tree::Equal(left, right) => self.value(*left) == self.value(*right),
            Tree::Not(inner) => !self.is_true(inner),
            Tree::And(both) => both.iter().all(|tree| self.is_true(tree)),
            Tree::Or(both) => both.iter().any(|tree| self.is_true(tree)),
            Tree::Exists(variables, body) => {
                let shadowed = variables
                    .iter()
                    .map(|one| (*one, self.variables[*one].take()));
                let shadowed = Vec::from_iter(shadowed);
                let is_found = self.search(variables, &[body], usize::MAX);
                for (variable, value) in shadowed.into_iter().rev() {
                    self.variables[variable] = value;
                }
                is_found
            }
        }
    }

    /// The values of `variables` that [`Evaluator::search`] finds.
    fn witness(&mut self, variables: &[usize], body: &[&Tree], sample: usize) -> Option<Vec<u64>> {
        let is_found = self.search(variables, body, sample);
        is_found.then(|| Vec::from_iter(variables.iter().filter_map(|one| self.variables[*one])))
    }

    /// Whether some values of those `variables` that have none make all of `body` true. If so, the variables keep these
    /// values. At most `sample` values of each sort are tried.
    fn search(&mut self, variables: &[usize], body: &[&Tree], sample: usize) -> bool {
        let Some(&variable) = variables.iter().find(|one| self.variables[**one].is_none()) else {
            return body.iter().all(|part| self.is_true(part));
        };
        let rules = self.state.rules;
        let mut parts = body.iter();
        let candidates = parts.find_map(|part| self.candidates(variable, part, true));
        let candidates = candidates.unwrap_or_else(|| {
            self.world
                .values(rules.sorts[rules.variables[variable].1.0])
        });
        let stride = candidates.len().div_ceil(sample).max(1);
        let is_found = candidates.into_iter().step_by(stride).any(|value| {
            self.variables[variable] = Some(value);
            self.search(variables, body, sample)
        });
        if !is_found {
            self.variables[variable] = None;
        }
        is_found
    }

    /// The only values of `variable` for which `formula` can be `wanted`, if that requires a fact of the state. This
    /// avoids trying every value of a large sort.
    fn candidates(&self, variable: usize, formula: &Tree, wanted: bool) -> Option<Vec<u64>> {
        match (formula, wanted) {
            (Tree::Atom(atom), true) if self.state.rules.symbols[atom.symbol].kind.is_state() => {
                let arguments = || atom.arguments.iter();
                let at = arguments().position(|one| one.variable() == Some(variable))?;
                let pattern = padded(arguments().map(|one| self.known(*one)));
                let facts = matching(&self.state.facts, atom.symbol, pattern);
                Some(facts.map(|(_, arguments)| arguments[at]).collect())
            }
            (Tree::Not(inner), _) => self.candidates(variable, inner, !wanted),
            (Tree::And(both), true) | (Tree::Or(both), false) => {
                let mut parts = both.iter();
                parts.find_map(|part| self.candidates(variable, part, wanted))
            }
            _ => None,
        }
    }
}
