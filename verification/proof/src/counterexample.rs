//! Small models: the search for them, and their text.

use crate::rules::{Kind, Symbol};
use crate::smt::{Step, bounds, call, element, relation};
use crate::{Action, Rules, Solver, SolverError, Sort};
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// A counterexample to the induction. Values are named after their sort, as in `voted(node1, term2)`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Example {
    /// The facts of fixed relations, and the values of constants and functions.
    pub given: Vec<String>,
    /// The facts of each state, in the order of the relations. There is one more state than there are steps.
    pub states: Vec<Vec<String>>,
    /// The actions with their parameters.
    pub steps: Vec<String>,
    /// Whether the first state is known to be the initial one. Otherwise it only satisfies the invariants.
    pub is_reachable: bool,
}

/// The largest size of sorts that is tried. The solver finds models much faster if it knows that they are small.
const SIZE_MAX: usize = 6;

/// The smallest of `sizes` for all sorts at which `script` has a model.
pub(crate) fn small_size(
    solver: &Solver,
    rules: &Rules,
    script: &str,
    sizes: impl RangeBounds<usize>,
) -> Option<usize> {
    let mut sizes = (1..=SIZE_MAX).filter(|size| sizes.contains(size));
    sizes.find(|size| has_model(solver, script, &vec![*size; rules.sorts.len()]))
}

/// A failure of the solver counts as no model. That is safe, because only a model that is found decides anything.
fn has_model(solver: &Solver, script: &str, sizes: &[usize]) -> bool {
    let answer = solver.is_satisfiable(&(script.to_owned() + &bounds(sizes)));
    answer.is_ok_and(|is_satisfiable| is_satisfiable)
}

/// A model of `script` in which no sort can be smaller. The text has the facts before the step, and its parameters.
pub(crate) fn explain(solver: &Solver, step: Step<'_>, script: &str) -> Option<(String, Example)> {
    let mut sizes = vec![small_size(solver, step.rules, script, ..)?; step.rules.sorts.len()];
    for sort in 0..sizes.len() {
        while sizes[sort] > 1 {
            sizes[sort] -= 1;
            if !has_model(solver, script, &sizes) {
                sizes[sort] += 1;
                break;
            }
        }
    }
    let model = Model::read(solver, step, script, sizes).ok()?;
    Some((model.text(), model.example()))
}

struct Model<'a> {
    step: Step<'a>,
    sizes: Vec<usize>,
    /// The solver's value for each element, parameter and application of a symbol.
    values: BTreeMap<String, String>,
}

impl<'a> Model<'a> {
    fn read(
        solver: &Solver,
        step: Step<'a>,
        script: &str,
        sizes: Vec<usize>,
    ) -> Result<Self, SolverError> {
        let script = script.to_owned() + &bounds(&sizes);
        let values = BTreeMap::new();
        let mut model = Model {
            step,
            sizes,
            values,
        };
        let sorts = (0..model.sizes.len()).map(Sort);
        let mut terms = Vec::from_iter(sorts.flat_map(|sort| model.elements(sort)));
        terms.extend(model.parameters().map(|variable| format!("v{variable}")));
        for (symbol, declared) in step.rules.symbols.iter().enumerate() {
            let mut names = vec![relation(symbol, None), relation(symbol, step.action)];
            names.dedup();
            for tuple in model.tuples(&declared.arguments) {
                terms.extend(names.iter().map(|name| call(name, tuple.clone())));
            }
        }
        let values = solver.solve(&script, &terms)?;
        let values = values.ok_or(SolverError::Unknown)?;
        model.values = terms.into_iter().zip(values).collect();
        Ok(model)
    }

    fn parameters(&self) -> impl Iterator<Item = usize> {
        let action = self.step.action.into_iter();
        action.flat_map(|action| action.parameters.iter().copied())
    }

    fn elements(&self, sort: Sort) -> impl Iterator<Item = String> + use<> {
        (0..self.sizes[sort.0]).map(move |number| element(sort, number))
    }

    fn tuples(&self, sorts: &[Sort]) -> Vec<Vec<String>> {
        let mut tuples = vec![Vec::new()];
        for sort in sorts {
            let longer = |tuple: Vec<String>| {
                let elements = self.elements(*sort);
                elements.map(move |element| [&tuple[..], &[element]].concat())
            };
            tuples = tuples.into_iter().flat_map(longer).collect();
        }
        tuples
    }

    fn value(&self, symbol: usize, arguments: &[String], after: Option<&Action>) -> &str {
        &self.values[&call(&relation(symbol, after), arguments.iter().cloned())]
    }

    /// The name of a value, such as `node2`. The values of an ordered sort are numbered in their order.
    fn name(&self, sort: Sort, value: &str) -> String {
        let elements = Vec::from_iter(self.elements(sort));
        let is_it = |element: &String| self.values[element] == value;
        let place = elements.iter().position(is_it).unwrap_or_default();
        let number = match self.step.rules.order(sort) {
            None => place + 1,
            Some(order) => {
                let pair = |other: &String| [other.clone(), elements[place].clone()];
                let is_at_most = |other: &&String| self.value(order, &pair(other), None) == "true";
                elements.iter().filter(is_at_most).count()
            }
        };
        format!("{}{number}", self.step.rules.sorts[sort.0].to_lowercase())
    }

    /// The true facts of a relation, or the values of a function.
    fn facts(&self, symbol: usize, declared: &Symbol, after: Option<&Action>) -> Vec<String> {
        let mut facts = Vec::new();
        for tuple in self.tuples(&declared.arguments) {
            let arguments = declared.arguments.iter().zip(&tuple);
            let names = arguments.map(|(sort, element)| self.name(*sort, &self.values[element]));
            let fact = match Vec::from_iter(names).join(", ") {
                names if names.is_empty() => declared.name.to_owned(),
                names => format!("{}({names})", declared.name),
            };
            match (declared.kind, self.value(symbol, &tuple, after)) {
                (Kind::Function(sort), value) => {
                    facts.push(format!("{fact} = {}", self.name(sort, value)));
                }
                (kind, "true") if kind != Kind::Order => facts.push(fact),
                _ => {}
            }
        }
        facts.sort();
        facts
    }

    fn text(&self) -> String {
        let rules = self.step.rules;
        let mut text = String::new();
        for (is_state, title) in [(false, "given"), (true, "in the state")] {
            let symbols = rules.symbols.iter().enumerate();
            let symbols = symbols.filter(|(_, declared)| declared.kind.is_state() == is_state);
            let lines =
                symbols.map(|(symbol, declared)| self.facts(symbol, declared, None).join("  "));
            let lines = lines.filter(|line| !line.is_empty());
            text += &match String::from_iter(lines.map(|line| format!("  {line}\n"))) {
                lines if !lines.is_empty() => format!("{title}\n{lines}"),
                _ if is_state => format!("{title} without any fact\n"),
                _ => String::new(),
            };
        }
        text.extend(
            self.step_text()
                .map(|step| format!("by the step\n  {step}\n")),
        );
        text
    }

    fn step_text(&self) -> Option<String> {
        let parameters = self.parameters().map(|variable| {
            let (name, sort) = self.step.rules.variables[variable];
            let value = self.name(sort, &self.values[&format!("v{variable}")]);
            format!("{name} = {value}")
        });
        let parameters = Vec::from_iter(parameters).join(", ");
        Some(format!("{}({parameters})", self.step.action?.name))
    }

    fn example(&self) -> Example {
        let facts = |is_state: bool, after: Option<&Action>| {
            let symbols = self.step.rules.symbols.iter().enumerate();
            let symbols = symbols.filter(|(_, declared)| declared.kind.is_state() == is_state);
            Vec::from_iter(symbols.flat_map(|(symbol, one)| self.facts(symbol, one, after)))
        };
        let mut states = vec![facts(true, None)];
        states.extend(self.step.action.map(|action| facts(true, Some(action))));
        Example {
            given: facts(false, None),
            states,
            steps: Vec::from_iter(self.step_text()),
            is_reachable: self.step.action.is_none(),
        }
    }
}
