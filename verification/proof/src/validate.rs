//! Checks that rules are well-formed, and that every action is local to its node.

use crate::formula::{Atom, Leaf, Operand, Tree};
use crate::rules::{Kind, Update};
use crate::{Action, Expr, Rules, Sort, fragment};
use std::collections::BTreeSet;

/// The reason why rules cannot be proved or executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RulesError {
    /// The rules promise nothing.
    #[error("the rules have no property")]
    NoProperty,
    /// The state never changes.
    #[error("the rules have no action")]
    NoAction,
    /// Two declarations of the same kind have this name.
    #[error("`{0}` is declared twice")]
    Duplicate(String),
    /// An argument has the wrong sort.
    #[error("{place} has a {found} where a {expected} is expected")]
    WrongSort {
        /// The formula.
        place: String,
        /// The sort of the argument.
        found: &'static str,
        /// The sort that is required.
        expected: &'static str,
    },
    /// The initial value of this register is not a constant.
    #[error("the initial value of `{0}` is not a constant")]
    InitialValue(&'static str),
    /// A formula reads a relation that it may not read.
    #[error("{place} reads `{relation}`, but {rule}")]
    Read {
        /// The axiom or guard.
        place: String,
        /// The relation.
        relation: &'static str,
        /// The restriction that is violated.
        rule: &'static str,
    },
    /// An action changes a relation in a way that is not allowed.
    #[error("the action `{action}` changes `{relation}`, but {rule}")]
    Write {
        /// The action.
        action: &'static str,
        /// The relation.
        relation: &'static str,
        /// The restriction that is violated.
        rule: &'static str,
    },
    /// The first parameter of an action is not a node. Guards could then read what all nodes know about that value.
    #[error(
        "the action `{action}` is taken by its first parameter, a {sort}, but {reason}; put the node first, or declare \
         the sort with `Rules::nodes`"
    )]
    Actor {
        /// The action.
        action: &'static str,
        /// The sort of its first parameter.
        sort: &'static str,
        /// The reason why the sort is not taken for nodes.
        reason: &'static str,
    },
    /// The proof is not in the decidable fragment. Each entry is one edge of a cycle among the sorts.
    #[error(
        "the proof may be undecidable, because these functions and quantifiers form a cycle of sorts: {}. Remove one \
         of them: store the value that \"there is\" as a further argument of a relation, or record the whole condition \
         with `Rules::history` (see \"A cycle of sorts\" in docs/checker/proving.md)",
        .0.join("; ")
    )]
    Cycle(Vec<String>),
}

impl Rules {
    /// Checks names and sorts, that guards and updates are local, and that the proof is decidable.
    ///
    /// # Errors
    ///
    /// The first mistake.
    pub fn validate(&self) -> Result<(), RulesError> {
        if !self.invariants.iter().any(|one| one.is_property) {
            return Err(RulesError::NoProperty);
        }
        if self.actions.is_empty() {
            return Err(RulesError::NoAction);
        }
        unique(self.sorts.iter().copied())?;
        unique(self.symbols.iter().map(|symbol| symbol.name))?;
        unique(self.actions())?;
        unique(self.invariants.iter().map(|one| one.name.as_str()))?;
        for symbol in &self.symbols {
            if let Kind::Register(initial) = symbol.kind {
                if matches!(initial.operand, Operand::Variable(_)) {
                    return Err(RulesError::InitialValue(symbol.name));
                }
                let place = format!("the register `{}`", symbol.name);
                self.expect_sort(&place, initial, symbol.arguments[1])?;
            }
        }
        for (name, axiom) in &self.axioms {
            self.check_formula(&format!("the axiom `{name}`"), axiom, &|_, _, kind| {
                kind.is_state().then_some("an axiom cannot read state")
            })?;
        }
        for invariant in &self.invariants {
            let place = format!("the invariant `{}`", invariant.name);
            self.check_formula(&place, &invariant.formula, &|_, _, _| None)?;
        }
        for action in &self.actions {
            let actor = self.actor(action);
            if let Some(reason) = self.why_not_nodes(actor) {
                return Err(RulesError::Actor {
                    action: action.name,
                    sort: self.sorts[actor.0],
                    reason,
                });
            }
            self.check_guards(action)?;
            self.check_updates(action)?;
        }
        fragment::cycle(self).map_or(Ok(()), |cycle| Err(RulesError::Cycle(cycle)))
    }

    fn check_guards(&self, action: &Action) -> Result<(), RulesError> {
        unique(action.guards.iter().map(|guard| guard.name))?;
        unique(action.parameters.iter().map(|one| self.variables[*one].0))?;
        let actor = action.parameters[0];
        for guard in &action.guards {
            let place = format!("the guard `{}` of `{}`", guard.name, action.name);
            self.check_formula(&place, &guard.formula, &|leaf, atom, kind| {
                let is_own = is_own(action, atom) && !leaf.bound.contains(&actor);
                forbidden_read(kind, is_own, leaf.is_positive)
            })?;
        }
        Ok(())
    }

    fn check_updates(&self, action: &Action) -> Result<(), RulesError> {
        let place = format!("the action `{}`", action.name);
        let refuse = |atom: &Atom, rule: Option<&'static str>| {
            rule.map_or(Ok(()), |rule| {
                Err(RulesError::Write {
                    action: action.name,
                    relation: self.symbols[atom.symbol].name,
                    rule,
                })
            })
        };
        for (update, atom) in &action.updates {
            self.check_atom(&place, atom)?;
            let symbol = &self.symbols[atom.symbol];
            let rule = forbidden_write(symbol.kind, *update, is_own(action, atom));
            refuse(
                atom,
                rule.or_else(|| ambiguity(action, atom, *update == Update::Remove)),
            )?;
        }
        for (atom, condition) in &action.conditional {
            self.check_atom(&place, atom)?;
            self.check_formula(&place, condition, &|_, _, _| None)?;
            let is_history = self.symbols[atom.symbol].kind == Kind::History;
            refuse(
                atom,
                (!is_history).then_some("`insert_where` is only for history"),
            )?;
            refuse(atom, ambiguity(action, atom, true))?;
            let mut free = condition.free_variables();
            free.retain(|one| !action.parameters.contains(one));
            free.retain(|one| !atom.arguments.iter().any(|a| a.variable() == Some(*one)));
            let mut is_plain = free.is_empty();
            condition.for_each_leaf(&mut |leaf| is_plain &= leaf.bound.is_empty());
            let rule = "the condition has a quantifier, or a variable that the fact lacks";
            refuse(atom, (!is_plain).then_some(rule))?;
        }
        Ok(())
    }

    /// Checks the sorts of a formula. `forbids` returns the restriction that reading an atom violates.
    fn check_formula(
        &self,
        place: &str,
        formula: &Tree,
        forbids: &dyn Fn(&Leaf<'_>, &Atom, Kind) -> Option<&'static str>,
    ) -> Result<(), RulesError> {
        let check = |leaf: Leaf<'_>| match leaf.tree {
            Tree::Equal(left, right) => {
                self.expect_sort(place, *right, self.sort_in(place, *left)?)
            }
            Tree::Atom(atom) => {
                self.check_atom(place, atom)?;
                let symbol = &self.symbols[atom.symbol];
                forbids(&leaf, atom, symbol.kind).map_or(Ok(()), |rule| {
                    Err(RulesError::Read {
                        place: place.to_owned(),
                        relation: symbol.name,
                        rule,
                    })
                })
            }
            _ => Ok(()),
        };
        let mut first = None;
        formula.for_each_leaf(&mut |leaf| first = first.take().or(check(leaf).err()));
        first.map_or(Ok(()), Err)
    }

    fn check_atom(&self, place: &str, atom: &Atom) -> Result<(), RulesError> {
        let sorts = &self.symbols[atom.symbol].arguments;
        let mut pairs = atom.arguments.iter().zip(sorts);
        pairs.try_for_each(|(argument, sort)| self.expect_sort(place, *argument, *sort))
    }

    fn sort_in(&self, place: &str, expression: Expr) -> Result<Sort, RulesError> {
        let Some(function) = expression.function else {
            return Ok(self.sort_of(expression.operand));
        };
        let expected = self.symbols[function].arguments[0];
        self.expect_sort(place, Expr::new(expression.operand), expected)?;
        Ok(self.sort_of(Operand::Constant(function)))
    }

    fn expect_sort(&self, place: &str, expression: Expr, sort: Sort) -> Result<(), RulesError> {
        match self.sort_in(place, expression)? {
            found if found == sort => Ok(()),
            found => Err(RulesError::WrongSort {
                place: place.to_owned(),
                found: self.sorts[found.0],
                expected: self.sorts[sort.0],
            }),
        }
    }
}

/// Whether the first argument of a fact is the acting node.
fn is_own(action: &Action, atom: &Atom) -> bool {
    atom.arguments.first().and_then(|first| first.variable()) == Some(action.parameters[0])
}

fn forbidden_read(kind: Kind, is_own: bool, is_positive: bool) -> Option<&'static str> {
    match kind {
        Kind::Local | Kind::Register(_) if !is_own => Some("a node can read only its own state"),
        Kind::Message if !is_own && !is_positive => {
            Some("a node cannot know that another node has not sent a message")
        }
        Kind::AnonymousMessage if !is_positive => {
            Some("a node cannot know that no node has sent a message")
        }
        Kind::History => Some("only invariants can read history"),
        _ => None,
    }
}

fn forbidden_write(kind: Kind, update: Update, is_own: bool) -> Option<&'static str> {
    let is_register = matches!(kind, Kind::Register(_));
    match kind {
        _ if !kind.is_state() => Some("a fixed relation never changes"),
        _ if is_register != (update == Update::Set) => {
            Some("registers, and only registers, are changed by `set`")
        }
        Kind::Local | Kind::Register(_) if !is_own => Some("a node can change only its own state"),
        Kind::Message | Kind::AnonymousMessage if update == Update::Remove => {
            Some("a message cannot be taken back")
        }
        Kind::Message if !is_own => Some("a node cannot send in the name of another node"),
        _ => None,
    }
}

/// The reason why the parameters of an action do not determine the facts of an update.
fn ambiguity(action: &Action, atom: &Atom, has_wildcards: bool) -> Option<&'static str> {
    let mut wildcards = BTreeSet::new();
    let mut arguments = atom.arguments.iter();
    arguments.find_map(|argument| match argument.operand {
        Operand::Variable(variable) if !action.parameters.contains(&variable) => {
            let is_wildcard = has_wildcards && argument.function.is_none();
            let is_valid = is_wildcard && wildcards.insert(variable);
            (!is_valid).then_some("one of its arguments is not a parameter of the action")
        }
        _ => None,
    })
}

fn unique<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), RulesError> {
    let mut seen = BTreeSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(name) => Err(RulesError::Duplicate(name.to_owned())),
        None => Ok(()),
    }
}
