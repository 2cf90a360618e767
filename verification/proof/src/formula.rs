//! Formulas of many-sorted first-order logic.

use crate::Rules;
use std::collections::BTreeSet;
use std::ops::{BitAnd, BitOr, Not};

/// A set of values of any size, such as the nodes or the terms. See [`Rules::sort`](crate::Rules::sort).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sort(pub(crate) usize);

/// A variable, a constant, or a function of one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expr {
    pub(crate) operand: Operand,
    /// The symbol of the function that is applied to the operand.
    pub(crate) function: Option<usize>,
}

/// An index into the variables or the symbols of the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operand {
    Variable(usize),
    Constant(usize),
}

impl Expr {
    pub(crate) fn new(operand: Operand) -> Self {
        let function = None;
        Expr { operand, function }
    }

    /// The variable, if the expression is nothing else.
    pub(crate) fn variable(self) -> Option<usize> {
        match (self.operand, self.function) {
            (Operand::Variable(variable), None) => Some(variable),
            _ => None,
        }
    }
}

/// A statement that is true or false. Combine formulas with `&`, `|`, `!`, [`implies`], [`all`] and [`exists`].
#[derive(Clone, Debug)]
pub struct Formula(
    pub(crate) Tree,
    /// The premises of the implications that the formula asserts. The tree does not show them, because it has only
    /// "not" and "or".
    pub(crate) Vec<Tree>,
);

impl Formula {
    pub(crate) fn new(tree: Tree) -> Self {
        Formula(tree, Vec::new())
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Tree {
    Atom(Atom),
    Equal(Expr, Expr),
    Not(Box<Tree>),
    And(Box<[Tree; 2]>),
    Or(Box<[Tree; 2]>),
    /// "For all" is written as "there is no counterexample".
    Exists(Vec<usize>, Box<Tree>),
}

/// A relation with its arguments.
#[derive(Clone, Debug)]
pub(crate) struct Atom {
    pub(crate) symbol: usize,
    pub(crate) arguments: Vec<Expr>,
}

/// Both expressions have the same value.
pub fn equal(left: Expr, right: Expr) -> Formula {
    Formula::new(Tree::Equal(left, right))
}

/// If `premise` is true, so is `conclusion`. In a [property](crate::Rules::property), some run must reach the premise.
pub fn implies(premise: Formula, conclusion: Formula) -> Formula {
    let nested = conclusion.1.iter();
    let mut premises = vec![premise.0.clone()];
    premises.extend(nested.map(|inner| premise.0.clone().and(inner.clone())));
    Formula((!premise | conclusion).0, premises)
}

/// `body` is true for all values of the variables.
///
/// # Panics
///
/// If one of `variables` is not a variable.
pub fn all<const N: usize>(variables: [Expr; N], body: Formula) -> Formula {
    let bound = |premise: &Tree| Tree::Exists(indices(&variables), Box::new(premise.clone()));
    let premises = body.1.iter().map(bound).collect();
    Formula((!exists(variables, !body)).0, premises)
}

/// `body` is true for some values of the variables.
///
/// # Panics
///
/// If one of `variables` is not a variable.
pub fn exists<const N: usize>(variables: [Expr; N], body: Formula) -> Formula {
    Formula::new(Tree::Exists(indices(&variables), Box::new(body.0)))
}

pub(crate) fn indices(variables: &[Expr]) -> Vec<usize> {
    let index = |one: &Expr| one.variable().expect("only variables can be bound");
    variables.iter().map(index).collect()
}

impl BitAnd for Formula {
    type Output = Formula;

    fn bitand(self, other: Formula) -> Formula {
        Formula(self.0.and(other.0), [self.1, other.1].concat())
    }
}

impl BitOr for Formula {
    type Output = Formula;

    fn bitor(self, other: Formula) -> Formula {
        Formula::new(Tree::Or(Box::new([self.0, other.0])))
    }
}

impl Not for Formula {
    type Output = Formula;

    fn not(self) -> Formula {
        Formula::new(self.0.negated())
    }
}

/// An atom or an equation within a formula.
pub(crate) struct Leaf<'a> {
    pub(crate) tree: &'a Tree,
    /// Whether the leaf is under an even number of negations.
    pub(crate) is_positive: bool,
    /// The variables of the enclosing quantifiers.
    pub(crate) bound: &'a [usize],
}

impl Tree {
    pub(crate) fn and(self, other: Tree) -> Tree {
        Tree::And(Box::new([self, other]))
    }

    pub(crate) fn negated(self) -> Tree {
        match self {
            Tree::Not(inner) => *inner,
            tree => Tree::Not(Box::new(tree)),
        }
    }

    pub(crate) fn for_each_leaf(&self, visit: &mut dyn FnMut(Leaf<'_>)) {
        self.walk(true, &[], visit);
    }

    fn walk(&self, is_positive: bool, bound: &[usize], visit: &mut dyn FnMut(Leaf<'_>)) {
        match self {
            Tree::Atom(_) | Tree::Equal(..) => visit(Leaf {
                tree: self,
                is_positive,
                bound,
            }),
            Tree::Not(inner) => inner.walk(!is_positive, bound, visit),
            Tree::And(both) | Tree::Or(both) => {
                for tree in &**both {
                    tree.walk(is_positive, bound, visit);
                }
            }
            Tree::Exists(variables, body) => {
                body.walk(is_positive, &[bound, variables].concat(), visit);
            }
        }
    }

    pub(crate) fn free_variables(&self) -> BTreeSet<usize> {
        let mut free = BTreeSet::new();
        self.for_each_leaf(&mut |leaf| {
            let expressions = match leaf.tree {
                Tree::Atom(atom) => &atom.arguments[..],
                Tree::Equal(left, right) => &[*left, *right],
                _ => &[],
            };
            for expression in expressions {
                if let Operand::Variable(variable) = expression.operand
                    && !leaf.bound.contains(&variable)
                {
                    free.insert(variable);
                }
            }
        });
        free
    }

    /// The formula for all values of its free variables, except for `parameters`.
    pub(crate) fn closed(self, parameters: &[usize]) -> Tree {
        let mut free = Vec::from_iter(self.free_variables());
        free.retain(|variable| !parameters.contains(variable));
        match free.is_empty() {
            true => self,
            false => Tree::Exists(free, Box::new(self.negated())).negated(),
        }
    }

    /// The formula for some values of its free variables.
    pub(crate) fn witnessed(self) -> Tree {
        self.negated().closed(&[]).negated()
    }

    /// Collects the parts that must all have their given values if the formula is to have the value `wanted`.
    pub(crate) fn conjuncts<'a>(&'a self, wanted: bool, parts: &mut Vec<(&'a Tree, bool)>) {
        match (self, wanted) {
            (Tree::Not(inner), _) => inner.conjuncts(!wanted, parts),
            (Tree::And(both), true) | (Tree::Or(both), false) => {
                both.iter().for_each(|part| part.conjuncts(wanted, parts));
            }
            (Tree::Exists(_, body), true) => body.conjuncts(wanted, parts),
            _ => parts.push((self, wanted)),
        }
    }

    /// The formula in the notation of Rust, for messages.
    pub(crate) fn text(&self, rules: &Rules) -> String {
        let expression = |expression: &Expr| {
            let operand = match expression.operand {
                Operand::Variable(variable) => rules.variables[variable].0,
                Operand::Constant(symbol) => rules.symbols[symbol].name,
            };
            let apply = |symbol: usize| format!("{}({operand})", rules.symbols[symbol].name);
            expression.function.map_or(operand.to_owned(), apply)
        };
        let operand = |tree: &Tree| match (self, tree) {
            (Tree::And(_), Tree::And(_)) | (Tree::Or(_), Tree::Or(_)) => tree.text(rules),
            (_, Tree::And(_) | Tree::Or(_)) => format!("({})", tree.text(rules)),
            _ => tree.text(rules),
        };
        match self {
            Tree::Atom(atom) => {
                let arguments = Vec::from_iter(atom.arguments.iter().map(expression));
                format!(
                    "{}({})",
                    rules.symbols[atom.symbol].name,
                    arguments.join(", ")
                )
            }
            Tree::Equal(left, right) => {
                format!("equal({}, {})", expression(left), expression(right))
            }
            Tree::Not(inner) => format!("!{}", operand(inner)),
            Tree::And(both) => format!("{} & {}", operand(&both[0]), operand(&both[1])),
            Tree::Or(both) => format!("{} | {}", operand(&both[0]), operand(&both[1])),
            Tree::Exists(variables, body) => {
                let names = Vec::from_iter(variables.iter().map(|one| rules.variables[*one].0));
                format!("exists([{}], {})", names.join(", "), body.text(rules))
            }
        }
    }

    pub(crate) fn mentions(&self, is_wanted: &dyn Fn(usize) -> bool) -> bool {
        let mut is_found = false;
        self.for_each_leaf(&mut |leaf| {
            is_found |= matches!(leaf.tree, Tree::Atom(atom) if is_wanted(atom.symbol));
        });
        is_found
    }
}
