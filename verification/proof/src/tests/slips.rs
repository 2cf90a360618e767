//! The mistakes that one line of rules can have.

use crate::formula::{Operand, Tree};
use crate::{Expr, Formula, Rules, equal, implies};

/// Every variant of `rules` with one slip, with its description. Some of them are invalid.
pub(super) fn slips(rules: &Rules) -> Vec<(String, Rules)> {
    let mut slips = Vec::new();
    let mut add = |what: String, change: &dyn Fn(&mut Rules)| {
        let mut variant = rules.clone();
        change(&mut variant);
        slips.push((what, variant));
    };
    for (sort, name, _) in rules.roles() {
        add(
            format!("an axiom equates every {name} with a constant"),
            &|rules| {
                let ([any], first) = (
                    rules.variables(sort, ["any"]),
                    rules.constant("first", sort),
                );
                rules.axiom("there is a first value", equal(any, first));
            },
        );
    }
    for (at, action) in rules.actions.iter().enumerate() {
        let name = action.name;
        add(format!("`{name}` is missing"), &|rules| {
            _ = rules.actions.remove(at)
        });
        for parameter in &action.parameters {
            let (variable, sort) = rules.variables[*parameter];
            add(
                format!("`{name}` equates `{variable}` with a free variable"),
                &|rules| {
                    let [any] = rules.variables(sort, ["any"]);
                    let guard = equal(any, Expr::new(Operand::Variable(*parameter)));
                    rules.actions[at].guard("stray", guard);
                },
            );
        }
        for (place, guard) in action.guards.iter().enumerate() {
            let what = format!("`{}` of `{name}`", guard.name);
            add(format!("{what} is missing"), &|rules| {
                _ = rules.actions[at].guards.remove(place)
            });
            for variant in variants(rules, body(&guard.formula)) {
                add(format!("{what} is {}", variant.text(rules)), &|rules| {
                    rules.actions[at].guards[place].formula =
                        variant.clone().closed(&action.parameters);
                });
            }
        }
        for (place, (_, atom)) in action.updates.iter().enumerate() {
            let update = Tree::Atom(atom.clone());
            let what = format!("the update {} of `{name}`", update.text(rules));
            add(format!("{what} is missing"), &|rules| {
                _ = rules.actions[at].updates.remove(place)
            });
            for variant in variants(rules, update) {
                if let Tree::Atom(atom) = &variant {
                    add(format!("{what} is {}", variant.text(rules)), &|rules| {
                        rules.actions[at].updates[place].1 = atom.clone();
                    });
                }
            }
        }
    }
    for (at, property) in rules
        .invariants
        .iter()
        .enumerate()
        .filter(|one| one.1.is_property)
    {
        for variant in variants(rules, body(&property.formula)) {
            add(
                format!("`{}` is {}", property.name, variant.text(rules)),
                &|rules| {
                    rules.invariants.remove(at);
                    let formula = match variant.clone() {
                        Tree::Or(both) => {
                            let [premise, conclusion] = both.map(Formula::new);
                            implies(!premise, conclusion)
                        }
                        variant => Formula::new(variant),
                    };
                    rules.property("the changed property", formula);
                },
            );
        }
    }
    slips
}

/// A formula without its outermost "for all".
fn body(formula: &Tree) -> Tree {
    match formula.clone().negated() {
        Tree::Exists(_, body) => body.negated(),
        _ => formula.clone(),
    }
}

/// The formula with one leaf negated, one variable exchanged for a neighbour, or one "and" exchanged for "or".
fn variants(rules: &Rules, formula: Tree) -> Vec<Tree> {
    let exchanged = |expressions: Vec<Expr>| {
        let mut lists = Vec::new();
        for (at, expression) in expressions.iter().enumerate() {
            let Operand::Variable(variable) = expression.operand else {
                continue;
            };
            for other in [variable.wrapping_sub(1), variable + 1] {
                if rules.variables.get(other).map(|one| one.1) == Some(rules.variables[variable].1)
                {
                    let list = lists.push_mut(expressions.clone());
                    list[at].operand = Operand::Variable(other);
                }
            }
        }
        lists.into_iter()
    };
    let within = |[left, right]: [Tree; 2], join: fn(Box<[Tree; 2]>) -> Tree| {
        let lefts = variants(rules, left.clone())
            .into_iter()
            .map(|one| [one, right.clone()]);
        let rights = variants(rules, right.clone())
            .into_iter()
            .map(|one| [left.clone(), one]);
        Vec::from_iter(lefts.chain(rights).map(|both| join(Box::new(both))))
    };
    let negated = [formula.clone().negated()];
    match formula {
        Tree::Atom(atom) => {
            let atoms = exchanged(atom.arguments.clone())
                .map(|arguments| Tree::Atom(crate::formula::Atom { arguments, ..atom }));
            atoms.chain(negated).collect()
        }
        Tree::Equal(left, right) => {
            let equations = exchanged(vec![left, right]).map(|both| Tree::Equal(both[0], both[1]));
            equations.chain(negated).collect()
        }
        Tree::Not(inner) => variants(rules, *inner)
            .into_iter()
            .map(Tree::negated)
            .collect(),
        Tree::And(both) => [within(*both.clone(), Tree::And), vec![Tree::Or(both)]].concat(),
        Tree::Or(both) => within(*both, Tree::Or),
        Tree::Exists(variables, body) => {
            let bodies = variants(rules, *body).into_iter();
            bodies
                .map(|body| Tree::Exists(variables.clone(), Box::new(body)))
                .collect()
        }
    }
}
