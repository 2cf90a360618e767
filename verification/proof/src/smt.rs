//! Rules as SMT-LIB text.
//!
//! Names are generated, so that no name of a user can collide with one of the solver: sorts are `s0`, symbols `r0`,
//! variables `v0`. A relation after the step is `r0_next`.

use crate::formula::{Operand, Tree};
use crate::rules::{Invariant, Kind, Update};
use crate::{Action, Expr, Rules, Sort};

/// The start, or one step from any state in which all invariants hold.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) rules: &'a Rules,
    /// `None` for the start.
    pub(crate) action: Option<&'a Action>,
}

impl Step<'_> {
    /// Whether the step can affect the invariant at all.
    pub(crate) fn affects(self, invariant: &Invariant) -> bool {
        let changes = |action: &Action| invariant.formula.mentions(&|one| action.changes(one));
        self.action.is_none_or(changes)
    }

    /// The declarations and the assumptions of the step, without the guard that is named by `omitted`.
    pub(crate) fn assumptions(self, omitted: Option<&str>) -> String {
        let rules = self.rules;
        let mut text = any_state(rules, &|_| self.action.is_none());
        let Some(action) = self.action else {
            return text;
        };
        for variable in &action.parameters {
            let sort = rules.variables[*variable].1.0;
            text += &format!("(declare-const v{variable} s{sort})\n");
        }
        let changed = (0..rules.symbols.len()).filter(|symbol| action.changes(*symbol));
        text.extend(changed.map(|symbol| next(rules, action, symbol)));
        let invariants = rules.invariants.iter().map(|one| &one.formula);
        let guards = action.needed_guards();
        let guards = guards.filter(|guard| Some(guard.name) != omitted);
        let assumed = invariants.chain(guards.map(|guard| &guard.formula));
        text.extend(assumed.map(|formula| assertion(rules, formula)));
        text
    }

    /// The assertion that one of the invariants is false after the step.
    pub(crate) fn breaks(self, invariants: &[Invariant]) -> String {
        let affected = invariants.iter().filter(|one| self.affects(one));
        let after = affected.map(|one| tree(self.rules, &one.formula, self.action));
        format!("(assert (not {}))\n", call("and", with("true", after)))
    }
}

/// The declarations and the axioms. The relations for which `is_initial` is true are as at the start.
pub(crate) fn any_state(rules: &Rules, is_initial: &dyn Fn(usize) -> bool) -> String {
    let mut text = declarations(rules);
    for (symbol, declared) in rules.symbols.iter().enumerate() {
        text += &match declared.kind.is_state() {
            true if is_initial(symbol) => initial(rules, symbol),
            true => declare(symbol, &declared.arguments, "Bool"),
            false => continue,
        };
    }
    text.extend(
        rules
            .axioms
            .iter()
            .map(|(_, axiom)| assertion(rules, axiom)),
    );
    text
}

pub(crate) fn assertion(rules: &Rules, formula: &Tree) -> String {
    format!("(assert {})\n", tree(rules, formula, None))
}

/// The assertion that a sort has at least `size` values, which is two or more.
pub(crate) fn distinct(sort: Sort, size: usize) -> String {
    let names = || (0..size).map(|number| format!("d{}_{number}", sort.0));
    let declarations = names().map(|name| format!("(declare-const {name} s{})\n", sort.0));
    String::from_iter(declarations) + &format!("(assert {})\n", call("distinct", names()))
}

/// The assertion that a node is a `member` of one set and not of another.
pub(crate) fn different_sets(rules: &Rules, member: usize) -> String {
    let [node, set] = [0, 1].map(|at| rules.symbols[member].arguments[at].0);
    format!(
        "(assert (exists ((n s{node}) (q s{set}) (r s{set})) (and (r{member} n q) (not (r{member} n r)))))\n"
    )
}

/// The name of a symbol in the state after `action`, or in the present state.
pub(crate) fn relation(symbol: usize, action: Option<&Action>) -> String {
    let is_next = action.is_some_and(|action| action.changes(symbol));
    format!("r{symbol}{}", if is_next { "_next" } else { "" })
}

/// Limits each sort to the constants [`element`] up to its size. The constants need not differ.
pub(crate) fn bounds(sizes: &[usize]) -> String {
    let mut text = String::new();
    for (sort, size) in sizes.iter().enumerate() {
        let elements = || (0..*size).map(|number| element(Sort(sort), number));
        text.extend(elements().map(|name| format!("(declare-const {name} s{sort})\n")));
        let cases = elements().map(|name| format!("(= x {name})"));
        let cases = call("or", with("false", cases));
        text += &format!("(assert (forall ((x s{sort})) {cases}))\n");
    }
    text
}

pub(crate) fn element(sort: Sort, number: usize) -> String {
    format!("e{}_{number}", sort.0)
}

pub(crate) fn call(head: &str, arguments: impl IntoIterator<Item = String>) -> String {
    match Vec::from_iter(arguments).join(" ") {
        arguments if arguments.is_empty() => head.to_owned(),
        arguments => format!("({head} {arguments})"),
    }
}

/// Puts a neutral element first, because `and` and `or` need arguments.
fn with(neutral: &str, rest: impl Iterator<Item = String>) -> Vec<String> {
    std::iter::once(neutral.to_owned()).chain(rest).collect()
}

/// The sorts, and the symbols that never change.
fn declarations(rules: &Rules) -> String {
    let sorts = (0..rules.sorts.len()).map(|sort| format!("(declare-sort s{sort} 0)\n"));
    let mut text = String::from_iter(sorts);
    for (symbol, declared) in rules.symbols.iter().enumerate() {
        let result = match declared.kind {
            Kind::Function(sort) => format!("s{}", sort.0),
            Kind::Fixed | Kind::Order => "Bool".to_owned(),
            _ => continue,
        };
        text += &declare(symbol, &declared.arguments, &result);
    }
    text
}

fn declare(symbol: usize, arguments: &[Sort], result: &str) -> String {
    let sorts = Vec::from_iter(arguments.iter().map(|sort| format!("s{}", sort.0)));
    format!("(declare-fun r{symbol} ({}) {result})\n", sorts.join(" "))
}

/// Defines a relation by a `body` over the arguments `x0`, `x1` and so on.
fn define(name: &str, arguments: &[Sort], body: &str) -> String {
    let formal = arguments.iter().enumerate();
    let formal = String::from_iter(formal.map(|(at, sort)| format!("(x{at} s{})", sort.0)));
    format!("(define-fun {name} ({formal}) Bool {body})\n")
}

fn initial(rules: &Rules, symbol: usize) -> String {
    let declared = &rules.symbols[symbol];
    let body = match declared.kind {
        Kind::Register(value) => format!("(= x1 {})", expression(value)),
        _ => "false".to_owned(),
    };
    define(&format!("r{symbol}"), &declared.arguments, &body)
}

/// Defines a relation after an action: the facts that it adds, and the old ones that it does not remove.
fn next(rules: &Rules, action: &Action, symbol: usize) -> String {
    let matches = |pattern: &[Option<Expr>]| {
        let given = pattern.iter().enumerate();
        let equations = given.filter_map(|(at, one)| Some((at, (*one)?)));
        let equations = equations.map(|(at, one)| format!("(= x{at} {})", expression(one)));
        call("and", with("true", equations))
    };
    let arguments = &rules.symbols[symbol].arguments;
    let formal = (0..arguments.len()).map(|at| format!("x{at}"));
    let (mut kept, mut cases) = (vec![call(&format!("r{symbol}"), formal)], Vec::new());
    for (update, atom) in action.updates.iter().filter(|one| one.1.symbol == symbol) {
        if let Some(pattern) = action.removed(*update, atom) {
            kept.push(format!("(not {})", matches(&pattern)));
        }
        if *update != Update::Remove {
            cases.push(matches(&action.pattern(atom)));
        }
    }
    for (atom, condition) in action
        .conditional
        .iter()
        .filter(|one| one.0.symbol == symbol)
    {
        let mut condition = tree(rules, condition, None);
        for (at, argument) in atom.arguments.iter().enumerate() {
            if let Some(variable) = action.wildcard(*argument) {
                condition = format!("(let ((v{variable} x{at})) {condition})");
            }
        }
        cases.push(call("and", [matches(&action.pattern(atom)), condition]));
    }
    cases.push(call("and", kept));
    define(&format!("r{symbol}_next"), arguments, &call("or", cases))
}

/// A formula in the state after `action`, or in the present state.
fn tree(rules: &Rules, formula: &Tree, action: Option<&Action>) -> String {
    let part = |formula: &Tree| tree(rules, formula, action);
    match formula {
        Tree::Atom(atom) => {
            let name = relation(atom.symbol, action);
            call(&name, atom.arguments.iter().copied().map(expression))
        }
        Tree::Equal(left, right) => call("=", [*left, *right].map(expression)),
        Tree::Not(inner) => call("not", [part(inner)]),
        Tree::And(both) => call("and", both.iter().map(part)),
        Tree::Or(both) => call("or", both.iter().map(part)),
        Tree::Exists(variables, body) if variables.is_empty() => part(body),
        Tree::Exists(variables, body) => {
            let declared = |one: &usize| format!("(v{one} s{})", rules.variables[*one].1.0);
            let declared = String::from_iter(variables.iter().map(declared));
            format!("(exists ({declared}) {})", part(body))
        }
    }
}

fn expression(expression: Expr) -> String {
    let operand = match expression.operand {
        Operand::Variable(variable) => format!("v{variable}"),
        Operand::Constant(symbol) => format!("r{symbol}"),
    };
    match expression.function {
        Some(symbol) => format!("(r{symbol} {operand})"),
        None => operand,
    }
}
