//! Checks that every proof obligation is in a decidable fragment.
//!
//! A function from sort A to sort B is an edge from A to B. So is "for all A there is a B", which the solver turns into
//! a function. Without a cycle only finitely many terms can be built, so the solver can try them all, and a
//! satisfiable formula has a finite model.

use crate::formula::Tree;
use crate::rules::Kind;
use crate::{Rules, Sort};
use std::collections::{BTreeMap, BTreeSet};

/// Each edge with a description of the first declaration that causes it.
type Edges = BTreeMap<(Sort, Sort), String>;

/// For each quantified variable in scope, the universal variables on which its value depends.
type Scope = BTreeMap<usize, BTreeSet<usize>>;

/// The edges of one cycle as text, if there is a cycle.
pub(crate) fn cycle(rules: &Rules) -> Option<Vec<String>> {
    let edges = edges(rules);
    let mut starts = (0..rules.sorts.len()).map(Sort);
    let path = starts.find_map(|start| path_back(&edges, &[start]))?;
    let describe = |pair: &[Sort]| {
        let (from, to) = (rules.sorts[pair[0].0], rules.sorts[pair[1].0]);
        format!("{from} to {to} in {}", edges[&(pair[0], pair[1])])
    };
    Some(path.windows(2).map(describe).collect())
}

/// Extends `path` until it returns to its first sort.
fn path_back(edges: &Edges, path: &[Sort]) -> Option<Vec<Sort>> {
    let mut next = edges.keys().filter(|(from, _)| Some(from) == path.last());
    next.find_map(|(_, to)| {
        let longer = [path, &[*to]].concat();
        match path.iter().position(|sort| sort == to) {
            Some(0) => Some(longer),
            Some(_) => None,
            None => path_back(edges, &longer),
        }
    })
}

fn edges(rules: &Rules) -> Edges {
    let mut edges = Edges::new();
    for symbol in &rules.symbols {
        if let (Kind::Function(to), [from]) = (symbol.kind, &symbol.arguments[..]) {
            edges.insert((*from, to), format!("`{}`, a function", symbol.name));
        }
    }
    let mut add = |name: &str, formula: &Tree, is_positive: bool| {
        let mut found = |universal: usize, existential: usize| {
            let ((all, from), (some, to)) =
                (rules.variables[universal], rules.variables[existential]);
            let subject = if is_positive {
                "which"
            } else {
                "whose negation"
            };
            let text = || format!("`{name}`, {subject} says \"for all `{all}` there is `{some}`\"");
            edges.entry((from, to)).or_insert_with(text);
        };
        alternations(formula, is_positive, &Scope::new(), &mut found);
    };
    for (name, axiom) in &rules.axioms {
        add(name, axiom, true);
    }
    for guard in rules.actions.iter().flat_map(|action| &action.guards) {
        if guard.is_needed {
            add(guard.name, &guard.formula, true);
        }
    }
    // An invariant is assumed before a step, and negated after it.
    for invariant in &rules.invariants {
        add(&invariant.name, &invariant.formula, true);
        add(&invariant.name, &invariant.formula, false);
    }
    edges
}

fn alternations(
    formula: &Tree,
    is_positive: bool,
    scope: &Scope,
    found: &mut dyn FnMut(usize, usize),
) {
    match formula {
        Tree::Atom(_) | Tree::Equal(..) => {}
        Tree::Not(inner) => alternations(inner, !is_positive, scope, found),
        Tree::And(both) | Tree::Or(both) => {
            for tree in &**both {
                alternations(tree, is_positive, scope, found);
            }
        }
        Tree::Exists(variables, body) => {
            let free = formula.free_variables();
            let outer = free.iter().filter_map(|variable| scope.get(variable));
            let outer: BTreeSet<usize> = outer.flatten().copied().collect();
            let mut inner = scope.clone();
            for variable in variables {
                if is_positive {
                    outer.iter().for_each(|from| found(*from, *variable));
                    inner.insert(*variable, outer.clone());
                } else {
                    inner.insert(*variable, BTreeSet::from([*variable]));
                }
            }
            alternations(body, is_positive, &inner, found);
        }
    }
}
