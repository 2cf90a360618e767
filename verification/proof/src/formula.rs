//! Formulas of many-sorted first-order logic.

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
pub struct Formula(pub(crate) Tree);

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
    Formula(Tree::Equal(left, right))
}

/// If `premise` is true, so is `conclusion`.
pub fn implies(premise: Formula, conclusion: Formula) -> Formula {
    !premise | conclusion
}

/// `body` is true for all values of the variables.
///
/// # Panics
///
/// If one of `variables` is not a variable.
pub fn all<const N: usize>(variables: [Expr; N], body: Formula) -> Formula {
    !exists(variables, !body)
}

/// `body` is true for some values of the variables.
///
/// # Panics
///
/// If one of `variables` is not a variable.
pub fn exists<const N: usize>(variables: [Expr; N], body: Formula) -> Formula {
    Formula(Tree::Exists(indices(&variables), Box::new(body.0)))
}

pub(crate) fn indices(variables: &[Expr]) -> Vec<usize> {
    let index = |one: &Expr| one.variable().expect("only variables can be bound");
    variables.iter().map(index).collect()
}

impl BitAnd for Formula {
    type Output = Formula;

    fn bitand(self, other: Formula) -> Formula {
        Formula(Tree::And(Box::new([self.0, other.0])))
    }
}

impl BitOr for Formula {
    type Output = Formula;

    fn bitor(self, other: Formula) -> Formula {
        Formula(Tree::Or(Box::new([self.0, other.0])))
    }
}

impl Not for Formula {
    type Output = Formula;

    fn not(self) -> Formula {
        Formula(self.0.negated())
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
    fn negated(self) -> Tree {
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

    pub(crate) fn mentions(&self, is_wanted: &dyn Fn(usize) -> bool) -> bool {
        let mut is_found = false;
        self.for_each_leaf(&mut |leaf| {
            is_found |= matches!(leaf.tree, Tree::Atom(atom) if is_wanted(atom.symbol));
        });
        is_found
    }
}
