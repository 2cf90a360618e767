//! The real values of the sorts, and the meaning of the fixed symbols for them.

use super::value::{fixed_hash, listed};
use super::{Departure, Value};
use crate::rules::{Kind, Symbol};
use crate::{Interpretation, Meaning, Role, Rules, Sort};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of nodes whose subsets are listed to find the quorums, at most.
const QUORUM_NODES_MAX: usize = 12;

/// A fixed relation of its arguments and all nodes.
type RelationFn = Arc<dyn Fn(&[&Value], &[NodeId]) -> bool + Send + Sync>;
/// A function of its argument and all nodes.
type FunctionFn = Arc<dyn Fn(&Value, &[NodeId]) -> Value + Send + Sync>;
/// Whether the first set is a quorum of the second.
type QuorumFn = Arc<dyn Fn(&[NodeId], &[NodeId]) -> bool + Send + Sync>;

/// The meaning that a user gives to a name of the rules.
#[derive(Clone)]
pub enum Definition {
    /// The value of a constant.
    Constant(Value),
    /// A function.
    Function(FunctionFn),
    /// A fixed relation with its number of arguments.
    Relation(usize, RelationFn),
    /// A sort of quorums.
    Quorums(QuorumFn),
    /// Values that a sort has from the start.
    Values(Vec<Value>),
}

/// Values by their sorts and their numbers. The number of a value is its hash, so equal states of the rules have equal
/// facts, whichever run has led to them.
pub(super) type Values = BTreeMap<(Sort, u64), Value>;

/// The part of an interpretation that no run changes.
pub(super) struct Fixed {
    pub(super) rules: Rules,
    nodes: Vec<NodeId>,
    /// The definition of each symbol; `None` for the relations of the state.
    symbols: Vec<Option<Definition>>,
    /// The sorts of nodes and of quorums, which gain no values.
    closed: BTreeSet<Sort>,
    initial: Values,
}

impl Fixed {
    pub(super) fn new(
        rules: Rules,
        nodes: &[NodeId],
        definitions: &[(&'static str, Definition)],
    ) -> Result<Self, Departure> {
        let invalid = |error| Departure::Step(format!("the rules are invalid: {error}"));
        rules.validate().map_err(invalid)?;
        check_names(&rules, definitions)?;
        let symbols = rules.symbols.iter();
        let symbols = symbols.map(|symbol| define(&rules, symbol, definitions));
        let mut fixed = Fixed {
            symbols: symbols.collect::<Result<_, _>>()?,
            nodes: nodes.to_vec(),
            closed: BTreeSet::new(),
            initial: Values::new(),
            rules,
        };
        let (mut initial, mut closed) = (Values::new(), BTreeSet::new());
        let mut given = Vec::new();
        for (sort, _, role) in fixed.rules.roles() {
            if fixed.has_nodes(sort) || matches!(role, Role::Quorums { .. }) {
                closed.insert(sort);
            }
            let values = fixed.initial_values(sort, definitions)?;
            given.extend(values.into_iter().map(|value| (sort, value)));
        }
        // The members of the closed sorts go first, because constants and functions may only refer to them.
        for (sort, value) in given.iter().filter(|(sort, _)| closed.contains(sort)) {
            fixed
                .initial
                .insert((*sort, fixed_hash(value)), value.clone());
        }
        fixed.closed = closed;
        for (symbol, definition) in fixed.rules.symbols.iter().zip(&fixed.symbols) {
            if let (Kind::Function(sort), Some(Definition::Constant(value))) =
                (symbol.kind, definition)
            {
                given.push((sort, value.clone()));
            }
        }
        for (sort, value) in &given {
            fixed.add(&mut initial, *sort, value)?;
            fixed.add_results(&mut initial, *sort, value)?;
        }
        fixed.initial.extend(initial);
        Ok(fixed)
    }

    fn has_nodes(&self, sort: Sort) -> bool {
        let rules = &self.rules;
        let mut actors = rules.actions.iter().map(|action| action.parameters[0]);
        rules.roles[sort.0] == Role::Nodes
            || rules.roles.contains(&Role::Quorums { node: sort })
            || actors.any(|actor| rules.variables[actor].1 == sort)
    }

    pub(super) fn is_closed(&self, sort: Sort) -> bool {
        self.closed.contains(&sort)
    }

    fn initial_values(
        &self,
        sort: Sort,
        definitions: &[(&'static str, Definition)],
    ) -> Result<Vec<Value>, Departure> {
        let name = self.rules.sorts[sort.0];
        let mut own = definitions.iter().filter(|(other, _)| *other == name);
        let own =
            own.find(|(_, one)| matches!(one, Definition::Values(_) | Definition::Quorums(_)));
        // The default does not call the machines' `majority`, whose mistakes the link must notice.
        let majority: QuorumFn = Arc::new(|set, nodes| 2 * set.len() > nodes.len());
        let (node, is_quorum) = match (own, self.rules.roles[sort.0]) {
            (Some((_, Definition::Values(values))), _) => return Ok(values.clone()),
            (Some((_, Definition::Quorums(own))), Role::Quorums { node }) => (node, own),
            (_, Role::Quorums { node }) => (node, &majority),
            _ if self.has_nodes(sort) => return Ok(self.nodes.iter().map(Value::from).collect()),
            _ => return Ok(Vec::new()),
        };
        let nodes = self.initial_values(node, definitions)?;
        let nodes = Vec::from_iter(nodes.iter().map(Value::node));
        if nodes.len() > QUORUM_NODES_MAX {
            return Err(Departure::Step(format!(
                "the link lists the quorums of at most {QUORUM_NODES_MAX} nodes; list those of `{name}` with `Mapping::values`"
            )));
        }
        let subset = |bits: usize| {
            let included = nodes
                .iter()
                .enumerate()
                .filter(|(at, _)| bits >> at & 1 == 1);
            Vec::from_iter(included.map(|(_, node)| *node))
        };
        let quorums = (0..1 << nodes.len()).map(subset);
        let quorums = quorums.filter(|set| is_quorum(set, &nodes));
        let quorums = Vec::from_iter(quorums.map(|set| Value::from(BTreeSet::from_iter(set))));
        match quorums.is_empty() {
            true => Err(Departure::Axiom(format!("no set of nodes is a `{name}`"))),
            false => Ok(quorums),
        }
    }

    /// Returns the number of `value`. A new value is added to `gained`, with the results of all functions for it, and
    /// a log with all its prefixes.
    pub(super) fn add(
        &self,
        gained: &mut Values,
        sort: Sort,
        value: &Value,
    ) -> Result<u64, Departure> {
        let name = self.rules.sorts[sort.0];
        let mut next = Some(value.clone());
        while let Some(value) = next {
            let key = (sort, fixed_hash(&value));
            match self.initial.get(&key).or(gained.get(&key)) {
                Some(known) if *known == value => break,
                Some(known) => panic!("{known} and {value} have the same hash"),
                None => {}
            }
            let is_log = self.rules.roles[sort.0] == Role::Logs;
            if self.is_closed(sort) || is_log && !value.is_log() {
                return Err(Departure::Step(format!(
                    "{value} is not a value of the sort `{name}`"
                )));
            }
            gained.insert(key, value.clone());
            self.add_results(gained, sort, &value)?;
            next = value.parent();
        }
        Ok(fixed_hash(value))
    }

    /// This ends, because the functions of valid rules form no cycle of sorts.
    fn add_results(&self, gained: &mut Values, sort: Sort, value: &Value) -> Result<(), Departure> {
        for (symbol, definition) in self.rules.symbols.iter().zip(&self.symbols) {
            if let (Kind::Function(to), Some(Definition::Function(function))) =
                (symbol.kind, definition)
                && symbol.arguments == [sort]
            {
                self.add(gained, to, &function(value, &self.nodes))?;
            }
        }
        Ok(())
    }
}

fn fits(symbol: &Symbol, definition: &Definition) -> bool {
    match (symbol.kind, definition) {
        (Kind::Function(_), Definition::Constant(_)) => symbol.arguments.is_empty(),
        (Kind::Function(_), Definition::Function(_)) => !symbol.arguments.is_empty(),
        (Kind::Fixed | Kind::Order, Definition::Relation(arity, _)) => {
            *arity == symbol.arguments.len()
        }
        _ => false,
    }
}

/// Refuses definitions that would have no effect.
fn check_names(rules: &Rules, definitions: &[(&'static str, Definition)]) -> Result<(), Departure> {
    let mut seen = BTreeSet::new();
    for (name, definition) in definitions {
        let role = rules.roles().find(|one| one.1 == *name).map(|one| one.2);
        let mut symbols = rules.symbols.iter();
        let is_symbol = symbols.any(|one| one.name == *name && fits(one, definition));
        let (is_declared, kind) = match definition {
            Definition::Constant(_) => (is_symbol, "constant".to_owned()),
            Definition::Function(_) => (is_symbol, "function".to_owned()),
            Definition::Relation(arity, _) => {
                (is_symbol, format!("fixed relation with {arity} arguments"))
            }
            Definition::Quorums(_) => (
                matches!(role, Some(Role::Quorums { .. })),
                "sort of quorums".to_owned(),
            ),
            Definition::Values(_) => (role.is_some(), "sort".to_owned()),
        };
        if !is_declared {
            let reason = format!("the mapping defines `{name}`, but the rules have no such {kind}");
            return Err(Departure::Step(reason));
        }
        if !seen.insert((name, is_symbol)) {
            return Err(Departure::Step(format!(
                "the mapping defines `{name}` twice"
            )));
        }
    }
    Ok(())
}

/// The user's definition of a symbol, or else its standard meaning.
fn define(
    rules: &Rules,
    symbol: &Symbol,
    definitions: &[(&'static str, Definition)],
) -> Result<Option<Definition>, Departure> {
    let mut own = definitions.iter();
    if let Some((_, own)) = own.find(|(name, own)| *name == symbol.name && fits(symbol, own)) {
        return Ok(Some(own.clone()));
    }
    if symbol.kind.is_state() {
        return Ok(None);
    }
    let Some(meaning) = rules.meaning(symbol.name) else {
        let method = match (symbol.kind, symbol.arguments.len()) {
            (Kind::Function(_), 0) => "constant",
            (Kind::Function(_), _) => "function",
            _ => "fixed",
        };
        let sorts = listed(symbol.arguments.iter().map(|sort| rules.sorts[sort.0]));
        return Err(Departure::Step(format!(
            "the mapping gives no meaning to `{}({sorts})`; use `Mapping::{method}`",
            symbol.name
        )));
    };
    let pair = |holds: fn(&Value, &Value) -> bool| {
        Definition::Relation(2, Arc::new(move |pair, _| holds(pair[0], pair[1])))
    };
    let zero = definitions.iter().find_map(|(name, own)| match own {
        Definition::Constant(zero) if rules.meaning(name) == Some(Meaning::Zero) => {
            Some(zero.clone())
        }
        _ => None,
    });
    let zero = zero.unwrap_or(0.into());
    Ok(Some(match meaning {
        Meaning::LessOrEqual => pair(|a, b| a <= b),
        Meaning::Member(_) => pair(|node, quorum| quorum.members().contains(&node.node())),
        Meaning::Zero => Definition::Constant(zero),
        Meaning::EmptyLog => Definition::Constant(Vec::<Value>::new().into()),
        Meaning::Prefix => pair(|a, b| b.parts().starts_with(a.parts())),
        Meaning::NotLonger => pair(|a, b| a.parts().len() <= b.parts().len()),
        Meaning::Extends => pair(|a, b| {
            a.parts()
                .split_last()
                .is_some_and(|(_, rest)| rest == b.parts())
        }),
        Meaning::LastTerm => Definition::Function(Arc::new(move |log, _| {
            let last = log.parts().last();
            last.map_or(&zero, |entry| &entry.parts()[0]).clone()
        })),
    }))
}

/// The interpretation at one moment of a run.
#[derive(Clone, Copy)]
pub(super) struct World<'a> {
    pub(super) fixed: &'a Fixed,
    pub(super) gained: &'a Values,
}

impl<'a> World<'a> {
    pub(super) fn get(self, sort: Sort, number: u64) -> &'a Value {
        let value = self.fixed.initial.get(&(sort, number));
        let value = value.or_else(|| self.gained.get(&(sort, number)));
        value.expect("every value is added before the rules see it")
    }

    pub(super) fn numbers(self, sort: Sort) -> impl Iterator<Item = u64> {
        let both = [&self.fixed.initial, self.gained].into_iter();
        let values = both.flat_map(move |values| values.range((sort, 0)..=(sort, u64::MAX)));
        values.map(|((_, number), _)| *number)
    }

    fn symbol(self, name: &str) -> (&'a Symbol, Option<&'a Definition>) {
        let mut symbols = self.fixed.rules.symbols.iter().zip(&self.fixed.symbols);
        let found = symbols.find(|(symbol, _)| symbol.name == name);
        let (symbol, definition) = found.expect("a symbol of these rules");
        (symbol, definition.as_ref())
    }
}

impl Interpretation for World<'_> {
    fn values(&self, sort: &str) -> Vec<u64> {
        let sort = self.fixed.rules.sorts.iter().position(|one| *one == sort);
        self.numbers(Sort(sort.expect("a sort of these rules")))
            .collect()
    }

    fn holds(&self, relation: &str, arguments: &[u64]) -> bool {
        let (symbol, Some(Definition::Relation(_, holds))) = self.symbol(relation) else {
            unreachable!("every fixed relation is defined");
        };
        let values = symbol.arguments.iter().zip(arguments);
        let values = Vec::from_iter(values.map(|(sort, number)| self.get(*sort, *number)));
        holds(&values, &self.fixed.nodes)
    }

    fn value(&self, function: &str, argument: Option<u64>) -> u64 {
        match (self.symbol(function), argument) {
            ((_, Some(Definition::Constant(value))), None) => fixed_hash(value),
            ((symbol, Some(Definition::Function(function))), Some(argument)) => {
                let argument = self.get(symbol.arguments[0], argument);
                fixed_hash(&function(argument, &self.fixed.nodes))
            }
            _ => unreachable!("every constant and every function is defined"),
        }
    }
}
