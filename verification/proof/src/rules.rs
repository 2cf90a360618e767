//! The definition of a transition system.

use crate::formula::{Atom, Operand, Tree, indices};
use crate::sorts::{Meaning, Role};
use crate::{Expr, Formula, Sort, equal, implies};
use std::collections::BTreeSet;

/// The number of arguments of a relation, at most.
pub(crate) const ARITY_MAX: usize = 5;

/// The rules of a protocol: its state, its actions and its invariants.
///
/// The state consists of relations. Each kind of relation restricts who may read and change it, so that a guard cannot
/// use knowledge that a real node lacks:
///
/// | relation | a guard may read | an action may change |
/// |---|---|---|
/// | [`fixed`](Rules::fixed) | everything | nothing |
/// | [`local`](Rules::local), [`register`](Rules::register) | the facts of its own node | the facts of its own node |
/// | [`message`](Rules::message) | that any node has sent it, and that its own node has not | its own node sends it |
/// | [`anonymous_message`](Rules::anonymous_message) | that it was sent | any node sends it |
/// | [`history`](Rules::history) | nothing | everything |
///
/// Messages are never removed, and no node has to read one. That covers loss, duplication, delay and reordering.
///
/// A variable that is neither quantified nor a parameter of the action stands for all values of its sort.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    pub(crate) sorts: Vec<&'static str>,
    /// The role of each sort.
    pub(crate) roles: Vec<Role>,
    /// The names of the symbols that have a standard meaning.
    pub(crate) meanings: Vec<(&'static str, Meaning)>,
    /// The sorts of quorums that are known to intersect others.
    pub(crate) intersecting: BTreeSet<Sort>,
    pub(crate) variables: Vec<(&'static str, Sort)>,
    pub(crate) symbols: Vec<Symbol>,
    pub(crate) axioms: Vec<(&'static str, Tree)>,
    pub(crate) invariants: Vec<Invariant>,
    pub(crate) actions: Vec<Action>,
}

#[derive(Clone, Debug)]
pub(crate) struct Symbol {
    pub(crate) name: &'static str,
    pub(crate) arguments: Vec<Sort>,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A function to this sort. Without arguments it is a constant.
    Function(Sort),
    Fixed,
    /// A fixed relation by which counterexamples number the values of its sort.
    Order,
    Local,
    /// A register with its initial value.
    Register(Expr),
    Message,
    AnonymousMessage,
    History,
}

impl Kind {
    pub(crate) fn is_state(self) -> bool {
        !matches!(self, Kind::Function(_) | Kind::Fixed | Kind::Order)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Invariant {
    pub(crate) name: String,
    pub(crate) formula: Tree,
    /// Whether it is a promise of the protocol, rather than a step of the proof.
    pub(crate) is_property: bool,
    /// Closed formulas that must each be true in some reachable state. Only properties have them.
    pub(crate) premises: Vec<Tree>,
}

/// A kind of step that one node takes. See [`Rules::action`].
#[derive(Clone, Debug)]
pub struct Action {
    pub(crate) name: &'static str,
    pub(crate) parameters: Vec<usize>,
    pub(crate) guards: Vec<Guard>,
    pub(crate) updates: Vec<(Update, Atom)>,
    /// The updates of [`Action::insert_where`].
    pub(crate) conditional: Vec<(Atom, Tree)>,
}

#[derive(Clone, Debug)]
pub(crate) struct Guard {
    pub(crate) name: &'static str,
    pub(crate) formula: Tree,
    pub(crate) is_needed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Update {
    Add,
    Remove,
    Set,
}

impl Rules {
    /// Rules without any declaration.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a sort. The proof holds for any number of values, from one to infinitely many.
    pub fn sort(&mut self, name: &'static str) -> Sort {
        self.sorts.push(name);
        self.roles.push(Role::Plain);
        Sort(self.sorts.len() - 1)
    }

    /// Declares variables of a sort, for use in any formula.
    pub fn variables<const N: usize>(&mut self, sort: Sort, names: [&'static str; N]) -> [Expr; N] {
        names.map(|name| self.variable(sort, name))
    }

    pub(crate) fn variable(&mut self, sort: Sort, name: &'static str) -> Expr {
        self.variables.push((name, sort));
        Expr::new(Operand::Variable(self.variables.len() - 1))
    }

    /// Declares a value that never changes.
    pub fn constant(&mut self, name: &'static str, sort: Sort) -> Expr {
        let symbol = self.symbol(name, &[], Kind::Function(sort));
        Expr::new(Operand::Constant(symbol))
    }

    /// Declares a function that never changes.
    ///
    /// # Panics
    ///
    /// The returned function panics if it is applied to the result of a function. Name that result by a variable and
    /// [`equal`].
    pub fn function(
        &mut self,
        name: &'static str,
        from: Sort,
        to: Sort,
    ) -> impl Fn(Expr) -> Expr + Copy + use<> {
        let function = Some(self.symbol(name, &[from], Kind::Function(to)));
        move |argument| {
            let is_plain = argument.function.is_none();
            assert!(is_plain, "`{name}` takes only a variable or a constant");
            Expr {
                function,
                ..argument
            }
        }
    }

    /// Declares a relation that never changes. The proof knows only what the [axioms](Rules::axiom) say about it.
    pub fn fixed<const N: usize>(
        &mut self,
        name: &'static str,
        sorts: [Sort; N],
    ) -> impl Fn([Expr; N]) -> Formula + Copy + use<N> {
        relation(self.symbol(name, &sorts, Kind::Fixed))
    }

    /// Declares state of the node that is the first argument. The relation is empty at the start.
    pub fn local<const N: usize>(
        &mut self,
        name: &'static str,
        sorts: [Sort; N],
    ) -> impl Fn([Expr; N]) -> Formula + Copy + use<N> {
        relation(self.symbol(name, &sorts, Kind::Local))
    }

    /// Declares one value for each node, which is the constant `initial` at the start and is changed by
    /// [`Action::set`]. This adds the invariant that a node has no second value.
    ///
    /// It is a relation between node and value, because a function would often make the proof undecidable.
    pub fn register(
        &mut self,
        name: &'static str,
        [node, value]: [Sort; 2],
        initial: Expr,
    ) -> impl Fn([Expr; 2]) -> Formula + Copy + use<> {
        let has = relation(self.symbol(name, &[node, value], Kind::Register(initial)));
        let (n, [x, y]) = (self.variable(node, "n"), self.variables(value, ["x", "y"]));
        let is_unique = implies(has([n, x]) & has([n, y]), equal(x, y));
        self.add_invariant(format!("`{name}` has one value"), is_unique, false);
        has
    }

    /// Declares a message whose sender is the first argument. None is sent at the start.
    pub fn message<const N: usize>(
        &mut self,
        name: &'static str,
        sorts: [Sort; N],
    ) -> impl Fn([Expr; N]) -> Formula + Copy + use<N> {
        relation(self.symbol(name, &sorts, Kind::Message))
    }

    /// Declares a message that does not name its sender. None is sent at the start.
    pub fn anonymous_message<const N: usize>(
        &mut self,
        name: &'static str,
        sorts: [Sort; N],
    ) -> impl Fn([Expr; N]) -> Formula + Copy + use<N> {
        relation(self.symbol(name, &sorts, Kind::AnonymousMessage))
    }

    /// Declares a record of the past, which only invariants may read. It is empty at the start.
    pub fn history<const N: usize>(
        &mut self,
        name: &'static str,
        sorts: [Sort; N],
    ) -> impl Fn([Expr; N]) -> Formula + Copy + use<N> {
        relation(self.symbol(name, &sorts, Kind::History))
    }

    pub(crate) fn symbol(&mut self, name: &'static str, arguments: &[Sort], kind: Kind) -> usize {
        let arguments = arguments.to_vec();
        self.symbols.push(Symbol {
            name,
            arguments,
            kind,
        });
        self.symbols.len() - 1
    }

    /// Assumes a formula about fixed relations, functions and constants.
    pub fn axiom(&mut self, name: &'static str, formula: Formula) {
        self.axioms.push((name, formula.0.closed(&[])));
    }

    /// Claims that a formula is true in every reachable state, as a promise of the protocol.
    ///
    /// The formula must be false in some state, and a run must reach the premise of each [`implies`] in it. Write a
    /// condition that is never true as `!condition`.
    pub fn property(&mut self, name: &'static str, formula: Formula) {
        self.add_invariant(name.to_owned(), formula, true);
    }

    /// Claims that a formula is true in every reachable state, as a step of the proof. Properties and invariants must be
    /// inductive together: if all are true before an action, all are true after it.
    pub fn invariant(&mut self, name: &'static str, formula: Formula) {
        self.add_invariant(name.to_owned(), formula, false);
    }

    fn add_invariant(&mut self, name: String, formula: Formula, is_property: bool) {
        let premises = match is_property {
            true => self.premises(&formula),
            false => Vec::new(),
        };
        self.invariants.push(Invariant {
            name,
            premises,
            formula: formula.0.closed(&[]),
            is_property,
        });
    }

    /// The premises of the implications in `property`, and each fact that takes part in a violation beside other
    /// conditions. So `!(a & b)` has the premises `a` and `b`, but `!a` has none.
    fn premises(&self, property: &Formula) -> Vec<Tree> {
        let mut premises = property.1.clone();
        let mut clauses = vec![&property.0];
        while let Some(clause) = clauses.pop() {
            let mut parts = Vec::new();
            clause.conjuncts(false, &mut parts);
            match parts[..] {
                [(Tree::And(both), false)] => clauses.extend(&**both),
                [_] => {}
                _ => premises.extend(parts.into_iter().filter_map(|part| match part {
                    (Tree::Atom(atom), true) if self.symbols[atom.symbol].kind.is_state() => {
                        Some(part.0.clone())
                    }
                    _ => None,
                })),
            }
        }
        premises.into_iter().map(Tree::witnessed).collect()
    }

    /// Declares an action. It can be taken with any values of `parameters` for which its guards are true. The first
    /// parameter is the node that takes it.
    ///
    /// # Panics
    ///
    /// If one of `parameters` is not a variable.
    pub fn action<const N: usize>(
        &mut self,
        name: &'static str,
        parameters: [Expr; N],
    ) -> &mut Action {
        const { assert!(N > 0, "the first parameter is the acting node") };
        self.actions.push_mut(Action {
            name,
            parameters: indices(&parameters),
            guards: Vec::new(),
            updates: Vec::new(),
            conditional: Vec::new(),
        })
    }

    /// The names of the actions.
    pub fn actions(&self) -> impl Iterator<Item = &'static str> {
        self.actions.iter().map(|action| action.name)
    }

    pub(crate) fn properties(&self) -> impl Iterator<Item = &Invariant> {
        self.invariants.iter().filter(|one| one.is_property)
    }

    pub(crate) fn sort_of(&self, operand: Operand) -> Sort {
        match operand {
            Operand::Variable(variable) => self.variables[variable].1,
            Operand::Constant(symbol) => match self.symbols[symbol].kind {
                Kind::Function(sort) => sort,
                _ => unreachable!("only functions have a value"),
            },
        }
    }
}

pub(crate) fn relation<const N: usize>(symbol: usize) -> impl Fn([Expr; N]) -> Formula + Copy {
    const { assert!(N <= ARITY_MAX, "a relation has at most five arguments") };
    move |arguments| atom(symbol, &arguments)
}

fn atom(symbol: usize, arguments: &[Expr]) -> Formula {
    let arguments = arguments.to_vec();
    Formula::new(Tree::Atom(Atom { symbol, arguments }))
}

/// All updates of an action happen at once. A fact that is both removed and added is true afterwards.
///
/// # Panics
///
/// The methods for updates panic unless `fact` is one relation with its arguments.
impl Action {
    /// Adds a condition for the action. The proof must fail without it.
    pub fn guard(&mut self, name: &'static str, formula: Formula) -> &mut Self {
        self.add_guard(name, formula, true)
    }

    /// Adds a condition that is not needed for safety. The proof does not assume it, but an
    /// [`Execution`](crate::Execution) checks it.
    pub fn unneeded_guard(&mut self, name: &'static str, formula: Formula) -> &mut Self {
        self.add_guard(name, formula, false)
    }

    fn add_guard(&mut self, name: &'static str, formula: Formula, is_needed: bool) -> &mut Self {
        self.guards.push(Guard {
            name,
            formula: formula.0.closed(&self.parameters),
            is_needed,
        });
        self
    }

    /// Makes a fact true, or sends a message.
    pub fn insert(&mut self, fact: Formula) -> &mut Self {
        self.update(Update::Add, fact)
    }

    /// Makes a fact false. An argument that is not a parameter stands for all values.
    pub fn remove(&mut self, fact: Formula) -> &mut Self {
        self.update(Update::Remove, fact)
    }

    /// Replaces the value of a [register](Rules::register).
    pub fn set(&mut self, fact: Formula) -> &mut Self {
        self.update(Update::Set, fact)
    }

    /// Makes a fact of [history](Rules::history) true for all values of its variables that satisfy `condition`, which
    /// has no quantifier. Such a fact can replace a quantifier that makes the proof undecidable.
    pub fn insert_where(&mut self, fact: Formula, condition: Formula) -> &mut Self {
        self.conditional.push((self.atom(fact), condition.0));
        self
    }

    fn update(&mut self, update: Update, fact: Formula) -> &mut Self {
        self.updates.push((update, self.atom(fact)));
        self
    }

    fn atom(&self, fact: Formula) -> Atom {
        match fact.0 {
            Tree::Atom(atom) => atom,
            _ => panic!("an update of `{}` is not a single relation", self.name),
        }
    }

    pub(crate) fn needed_guards(&self) -> impl Iterator<Item = &Guard> {
        self.guards.iter().filter(|guard| guard.is_needed)
    }

    /// The formula that all guards are true for some parameters; `None` without guards.
    pub(crate) fn enabled(&self) -> Option<Tree> {
        let guards = self.guards.iter().map(|guard| guard.formula.clone());
        guards.reduce(Tree::and).map(Tree::witnessed)
    }

    /// Whether the action can make a fact of the relation true.
    pub(crate) fn inserts(&self, symbol: usize) -> bool {
        let updates = self.updates.iter().filter(|one| one.0 != Update::Remove);
        let conditional = self.conditional.iter().map(|(atom, _)| atom);
        let mut atoms = updates.map(|(_, atom)| atom).chain(conditional);
        atoms.any(|atom| atom.symbol == symbol)
    }

    pub(crate) fn changes(&self, symbol: usize) -> bool {
        self.updates.iter().any(|(_, atom)| atom.symbol == symbol)
            || self
                .conditional
                .iter()
                .any(|(atom, _)| atom.symbol == symbol)
    }

    /// The variable, if the argument of an update stands for all values.
    pub(crate) fn wildcard(&self, argument: Expr) -> Option<usize> {
        let variable = argument.variable();
        variable.filter(|variable| !self.parameters.contains(variable))
    }

    /// The arguments of an update, with `None` for any value.
    pub(crate) fn pattern(&self, atom: &Atom) -> Vec<Option<Expr>> {
        let given = |argument: &Expr| self.wildcard(*argument).is_none().then_some(*argument);
        atom.arguments.iter().map(given).collect()
    }

    /// The arguments of the facts that an update removes, with `None` for any value. `None` if it removes nothing.
    pub(crate) fn removed(&self, update: Update, atom: &Atom) -> Option<Vec<Option<Expr>>> {
        match update {
            Update::Add => None,
            Update::Remove => Some(self.pattern(atom)),
            Update::Set => Some(vec![atom.arguments.first().copied(), None]),
        }
    }
}
