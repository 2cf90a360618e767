//! The rules on small sorts, as a Boolean circuit.
//!
//! The solver chooses the size of each sort, the meaning of the fixed symbols, and the parameters of each step. So a
//! solution is one model of the axioms with one run in it. Only examples are found this way; no proof rests on it.

use crate::circuit::{Bit, Circuit, FALSE, TRUE};
use crate::formula::{Operand, Tree};
use crate::rules::{Kind, Update};
use crate::{Action, Expr, Rules, Sort};
use std::collections::HashMap;

/// A value of a sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Value {
    /// The value with this number.
    Element(usize),
    /// A value that the solver chooses, as an index into `Finite::choices`.
    Choice(usize),
}

/// The value of each variable of the rules.
pub(crate) type Bindings = Vec<Value>;

/// The state before the first step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    Initial,
    /// The solver chooses every fact.
    Any,
}

struct Taken<'a> {
    action: &'a Action,
    is_taken: Bit,
    bindings: Bindings,
}

pub(crate) struct Finite<'a> {
    rules: &'a Rules,
    pub(crate) circuit: Circuit,
    start: Start,
    /// For each sort and element, whether the model has it. A model has the first elements of a sort.
    present: Vec<Vec<Bit>>,
    /// For each choice, one bit for each element. Exactly one of them is true.
    choices: Vec<Vec<Bit>>,
    steps: Vec<Taken<'a>>,
    /// Facts by symbol, arguments and the number of steps before them.
    facts: HashMap<(usize, Vec<Value>, usize), Bit>,
    results: HashMap<(usize, Option<Value>), Value>,
    equations: HashMap<(Value, Value), Bit>,
}

impl<'a> Finite<'a> {
    /// The models of the axioms in which each sort has at least `least` values, and at most its entry in `sizes`.
    pub(crate) fn new(rules: &'a Rules, least: usize, sizes: &[usize], start: Start) -> Self {
        let mut circuit = Circuit::new();
        let present = Vec::from_iter(sizes.iter().map(|size| {
            let mut present = vec![TRUE; least];
            for previous in least - 1..size - 1 {
                let next = circuit.input();
                circuit.require(&[!next, present[previous]]);
                present.push(next);
            }
            present
        }));
        let mut finite = Finite {
            rules,
            circuit,
            start,
            present,
            choices: Vec::new(),
            steps: Vec::new(),
            facts: HashMap::new(),
            results: HashMap::new(),
            equations: HashMap::new(),
        };
        for (_, axiom) in &rules.axioms {
            let holds = finite.holds(axiom);
            finite.circuit.require(&[holds]);
        }
        finite
    }

    /// For each element of a sort, whether the model has it.
    pub(crate) fn present(&self, sort: Sort) -> Vec<Bit> {
        self.present[sort.0].clone()
    }

    /// Whether a closed formula is true after the steps so far.
    pub(crate) fn holds(&mut self, formula: &Tree) -> Bit {
        self.holds_with(formula, &mut self.unbound())
    }

    /// A bit that can be true exactly if a closed formula is true after the steps so far. The solver chooses the values
    /// of the outermost existential variables, which needs far fewer gates than listing them.
    pub(crate) fn witness(&mut self, mut formula: &Tree) -> Bit {
        let mut bindings = self.unbound();
        while let Tree::Exists(variables, body) = formula {
            for variable in variables {
                bindings[*variable] = self.choose(self.rules.variables[*variable].1);
            }
            formula = body;
        }
        self.holds_with(formula, &mut bindings)
    }

    /// Whether a formula over the parameters of an action is true after the steps so far.
    pub(crate) fn holds_with(&mut self, formula: &Tree, bindings: &mut Bindings) -> Bit {
        self.evaluate(formula, bindings, self.steps.len())
    }

    /// Lets the solver choose the parameters of an action. `actor` fixes the first one.
    pub(crate) fn parameters(&mut self, action: &Action, actor: Option<usize>) -> Bindings {
        let mut bindings = self.unbound();
        for (place, variable) in action.parameters.iter().enumerate() {
            bindings[*variable] = match (place, actor) {
                (0, Some(actor)) => Value::Element(actor),
                _ => self.choose(self.rules.variables[*variable].1),
            };
        }
        bindings
    }

    /// Applies the updates of an action if `is_taken` is true. The caller is responsible for the guards.
    pub(crate) fn apply(&mut self, action: &'a Action, bindings: Bindings, is_taken: Bit) {
        self.steps.push(Taken {
            action,
            is_taken,
            bindings,
        });
    }

    /// Valid rules never read a variable before it is bound, so these values do not matter.
    fn unbound(&self) -> Bindings {
        vec![Value::Element(0); self.rules.variables.len()]
    }

    fn choose(&mut self, sort: Sort) -> Value {
        let present = self.present(sort);
        let bits = Vec::from_iter(present.iter().map(|_| self.circuit.input()));
        self.circuit.require(&bits);
        for (at, bit) in bits.iter().enumerate() {
            self.circuit.require(&[!*bit, present[at]]);
            for other in &bits[..at] {
                self.circuit.require(&[!*bit, !*other]);
            }
        }
        self.choices.push(bits);
        Value::Choice(self.choices.len() - 1)
    }

    /// The value of `case` for the element that is chosen.
    fn select(&mut self, choice: usize, mut case: impl FnMut(&mut Self, Value) -> Bit) -> Bit {
        let cases = self.choices[choice].clone().into_iter().enumerate();
        let cases = Vec::from_iter(cases.map(|(element, is_chosen)| {
            let holds = case(self, Value::Element(element));
            self.circuit.and([is_chosen, holds])
        }));
        self.circuit.or(cases)
    }

    fn equal(&mut self, left: Value, right: Value) -> Bit {
        match (left, right) {
            _ if left == right => TRUE,
            (Value::Element(_), Value::Element(_)) => FALSE,
            (Value::Element(element), Value::Choice(choice))
            | (Value::Choice(choice), Value::Element(element)) => self.choices[choice][element],
            (Value::Choice(choice), Value::Choice(_)) => {
                if let Some(known) = self.equations.get(&(left, right)) {
                    return *known;
                }
                let is_equal = self.select(choice, |this, element| this.equal(element, right));
                self.equations.insert((left, right), is_equal);
                is_equal
            }
        }
    }

    fn value(&mut self, expression: Expr, bindings: &Bindings) -> Value {
        let operand = match expression.operand {
            Operand::Variable(variable) => bindings[variable],
            Operand::Constant(symbol) => self.result(symbol, None),
        };
        let function = expression.function;
        function.map_or(operand, |symbol| self.result(symbol, Some(operand)))
    }

    /// The value of a constant, or of a function for an argument.
    fn result(&mut self, symbol: usize, argument: Option<Value>) -> Value {
        if let Some(known) = self.results.get(&(symbol, argument)) {
            return *known;
        }
        let sort = self.rules.sort_of(Operand::Constant(symbol));
        let result = match argument {
            Some(Value::Choice(choice)) => {
                let bits = Vec::from_iter((0..self.present[sort.0].len()).map(|number| {
                    self.select(choice, |this, element| {
                        let result = this.result(symbol, Some(element));
                        this.equal(result, Value::Element(number))
                    })
                }));
                self.choices.push(bits);
                Value::Choice(self.choices.len() - 1)
            }
            _ => self.choose(sort),
        };
        self.results.insert((symbol, argument), result);
        result
    }

    /// Whether a formula is true after `time` steps.
    fn evaluate(&mut self, formula: &Tree, bindings: &mut Bindings, time: usize) -> Bit {
        match formula {
            Tree::Atom(atom) => {
                let arguments = atom.arguments.iter();
                let arguments = Vec::from_iter(arguments.map(|one| self.value(*one, bindings)));
                self.fact(atom.symbol, arguments, time)
            }
            Tree::Equal(left, right) => {
                let (left, right) = (self.value(*left, bindings), self.value(*right, bindings));
                self.equal(left, right)
            }
            Tree::Not(inner) => !self.evaluate(inner, bindings, time),
            Tree::And(both) => match self.evaluate(&both[0], bindings, time) {
                FALSE => FALSE,
                first => {
                    let second = self.evaluate(&both[1], bindings, time);
                    self.circuit.and([first, second])
                }
            },
            Tree::Or(both) => match self.evaluate(&both[0], bindings, time) {
                TRUE => TRUE,
                first => {
                    let second = self.evaluate(&both[1], bindings, time);
                    self.circuit.or([first, second])
                }
            },
            Tree::Exists(variables, body) => self.exists(variables, body, bindings, time),
        }
    }

    fn exists(
        &mut self,
        variables: &[usize],
        body: &Tree,
        bindings: &mut Bindings,
        time: usize,
    ) -> Bit {
        let Some((&variable, others)) = variables.split_first() else {
            return self.evaluate(body, bindings, time);
        };
        let shadowed = bindings[variable];
        let cases = self.present(self.rules.variables[variable].1);
        let cases = Vec::from_iter(cases.into_iter().enumerate().map(|(element, is_present)| {
            bindings[variable] = Value::Element(element);
            let holds = self.exists(others, body, bindings, time);
            self.circuit.and([is_present, holds])
        }));
        bindings[variable] = shadowed;
        self.circuit.or(cases)
    }

    /// Whether a fact is true after `time` steps.
    pub(crate) fn fact(&mut self, symbol: usize, arguments: Vec<Value>, time: usize) -> Bit {
        let mut steps = self.steps[..time].iter();
        let last_change = steps.rposition(|step| step.action.changes(symbol));
        let key = (symbol, arguments, last_change.map_or(0, |step| step + 1));
        if let Some(known) = self.facts.get(&key) {
            return *known;
        }
        let holds = match last_change {
            Some(step) => self.fact_after(step, symbol, &key.1),
            None => self.first_fact(symbol, &key.1),
        };
        self.facts.insert(key, holds);
        holds
    }

    fn first_fact(&mut self, symbol: usize, arguments: &[Value]) -> Bit {
        let declared = &self.rules.symbols[symbol];
        if declared.kind.is_state() && self.start == Start::Initial {
            let Kind::Register(initial) = declared.kind else {
                return FALSE;
            };
            let initial = self.value(initial, &Bindings::new());
            return self.equal(arguments[1], initial);
        }
        for (at, argument) in arguments.iter().enumerate() {
            if let Value::Choice(choice) = *argument {
                return self.select(choice, |this, element| {
                    let mut arguments = arguments.to_vec();
                    arguments[at] = element;
                    this.fact(symbol, arguments, 0)
                });
            }
        }
        match *arguments {
            // Elements have no other meaning than their numbers, so they can be numbered in the order of their sort.
            [Value::Element(left), Value::Element(right)]
                if self.rules.order(declared.arguments[0]) == Some(symbol) =>
            {
                Bit::from(left <= right)
            }
            _ => self.circuit.input(),
        }
    }

    fn fact_after(&mut self, step: usize, symbol: usize, arguments: &[Value]) -> Bit {
        let (action, is_taken) = (self.steps[step].action, self.steps[step].is_taken);
        let bindings = self.steps[step].bindings.clone();
        let matches = |this: &mut Self, pattern: Vec<Option<Expr>>| {
            let mut equations = vec![is_taken];
            for (given, argument) in pattern.into_iter().zip(arguments) {
                if let Some(given) = given.filter(|_| equations.last() != Some(&FALSE)) {
                    let given = this.value(given, &bindings);
                    equations.push(this.equal(given, *argument));
                }
            }
            this.circuit.and(equations)
        };
        let mut kept = vec![self.fact(symbol, arguments.to_vec(), step)];
        let mut cases = Vec::new();
        for (update, atom) in action.updates.iter().filter(|one| one.1.symbol == symbol) {
            if let Some(pattern) = action.removed(*update, atom) {
                kept.push(!matches(self, pattern));
            }
            if *update != Update::Remove {
                cases.push(matches(self, action.pattern(atom)));
            }
        }
        let conditional = action.conditional.iter();
        for (atom, condition) in conditional.filter(|one| one.0.symbol == symbol) {
            let mut bindings = bindings.clone();
            for (formal, argument) in atom.arguments.iter().zip(arguments) {
                if let Some(variable) = action.wildcard(*formal) {
                    bindings[variable] = *argument;
                }
            }
            let is_match = matches(self, action.pattern(atom));
            let holds = self.evaluate(condition, &mut bindings, step);
            cases.push(self.circuit.and([is_match, holds]));
        }
        cases.push(self.circuit.and(kept));
        self.circuit.or(cases)
    }
}
