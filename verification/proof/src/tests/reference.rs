//! A brute-force search of rules on two and three nodes. It shares no evaluation with `prove`.

use crate::formula::{Atom, Operand, Tree};
use crate::rules::{Kind, Symbol, Update};
use crate::{Action, Expr, Meaning, Role, Rules, Sort};
use fastrand::Rng;
use std::collections::{HashSet, VecDeque};

/// The logs of every world, as the terms of their entries.
const LOGS: [&[usize]; 5] = [&[], &[1], &[2], &[1, 1], &[1, 2]];
/// The number of meanings of the user's fixed symbols that are searched for each number of nodes, at most.
const WORLDS: usize = 3;
/// A breadth-first search that has not ended after this many states gives way to random walks.
const STATES_MAX: usize = 1500;
const WALK_STEPS: usize = 40;

/// For each symbol its values for all arguments. A relation has the values 0 and 1.
type Tables = Vec<Vec<u8>>;

/// The result of the search in all worlds.
#[derive(Debug, Default)]
pub(super) struct Searched {
    pub(super) has_world: bool,
    /// Whether every state with two nodes was visited.
    pub(super) is_complete: bool,
    /// The properties and invariants that are false in a reachable state.
    pub(super) refuted: HashSet<String>,
    /// The properties that are false in some state, which need not be reachable.
    pub(super) can_fail: HashSet<String>,
    pub(super) taken: HashSet<&'static str>,
    /// The reached premises, by their property and their position.
    pub(super) premises: HashSet<(String, usize)>,
    /// Whether a step from some unreachable state breaks an invariant that was true.
    pub(super) is_not_inductive: bool,
}

pub(super) fn search(rules: &Rules, walks: usize, random: &mut Rng) -> Searched {
    let mut found = Searched {
        is_complete: true,
        ..Searched::default()
    };
    for nodes in [2, 3] {
        let world = World::new(rules, nodes);
        for start in world.starts(random) {
            found.has_world = true;
            world.sample(&start, random, &mut found);
            let states_max = if nodes == 2 {
                STATES_MAX
            } else {
                STATES_MAX / 10
            };
            if found.refuted.is_empty() && !world.visit_all(&start, states_max, &mut found) {
                found.is_complete &= nodes > 2;
                (0..walks).for_each(|_| world.walk(&start, random, &mut found));
            }
        }
    }
    found
}

/// Variables, and for each number of assigned variables the conditions that can then be evaluated.
struct Query {
    variables: Vec<usize>,
    conditions: Vec<Vec<Tree>>,
}

impl Query {
    fn new(variables: Vec<usize>, mut parts: Vec<Tree>) -> Self {
        let mut conditions = vec![Vec::new(); variables.len() + 1];
        while let Some(part) = parts.pop() {
            match part {
                Tree::And(both) => parts.extend(*both),
                Tree::Not(inner) if matches!(*inner, Tree::Or(_)) => {
                    let Tree::Or(both) = *inner else { continue };
                    parts.extend(both.map(Tree::negated));
                }
                part => {
                    let free = part.free_variables();
                    let last = variables.iter().rposition(|one| free.contains(one));
                    conditions[last.map_or(0, |at| at + 1)].push(part);
                }
            }
        }
        Query {
            variables,
            conditions,
        }
    }

    fn of(formula: Tree) -> Self {
        match formula {
            Tree::Exists(variables, body) => Query::new(variables, vec![*body]),
            formula => Query::new(Vec::new(), vec![formula]),
        }
    }
}

struct World<'a> {
    rules: &'a Rules,
    sizes: Vec<usize>,
    steps: Vec<Query>,
    /// For each invariant its violation, and its premises.
    invariants: Vec<(Query, Vec<Query>)>,
}

impl<'a> World<'a> {
    fn new(rules: &'a Rules, nodes: usize) -> Self {
        let sizes = rules.roles().map(|(sort, name, role)| match role {
            _ if name == "NodeSet" => nodes,
            Role::Quorums { .. } => nodes,
            Role::Logs => LOGS.len(),
            _ if rules.acting_sorts().contains(&sort) => nodes,
            _ if rules.order(sort).is_some() => 3,
            _ => 2,
        });
        let steps = rules.actions.iter().map(|action| {
            let guards = action.guards.iter().map(|one| one.formula.clone());
            Query::new(action.parameters.clone(), guards.collect())
        });
        let invariants = rules.invariants.iter().map(|one| {
            let premises = one.premises.iter().cloned().map(Query::of);
            (Query::of(one.formula.clone().negated()), premises.collect())
        });
        World {
            rules,
            sizes: sizes.collect(),
            steps: steps.collect(),
            invariants: invariants.collect(),
        }
    }

    /// All arguments of a symbol, in the order of its table.
    fn tuples(&self, sorts: &[Sort]) -> Vec<Vec<usize>> {
        sorts.iter().fold(vec![Vec::new()], |tuples, sort| {
            let longer = |tuple: Vec<usize>| {
                (0..self.sizes[sort.0]).map(move |value| [&tuple[..], &[value]].concat())
            };
            tuples.into_iter().flat_map(longer).collect()
        })
    }

    /// Initial states in which the axioms are true. Quorums are majorities, and the user's fixed symbols are drawn.
    fn starts(&self, random: &mut Rng) -> Vec<Tables> {
        let symbols = &self.rules.symbols;
        let tuples = Vec::from_iter(symbols.iter().map(|one| self.tuples(&one.arguments)));
        let mut starts = Vec::new();
        for _ in 0..400 {
            let mut tables = Tables::new();
            for (symbol, tuples) in symbols.iter().zip(&tuples) {
                let table = tuples.iter().map(|tuple| {
                    match (self.rules.meaning(symbol.name), symbol.kind) {
                        (Some(meaning), _) => self.standard(meaning, tuple),
                        _ if let Some(value) = self.of_raft(symbol, tuple) => value,
                        (_, Kind::Function(sort)) => random.usize(..self.sizes[sort.0]) as u8,
                        (_, Kind::Fixed) => u8::from(random.u8(..5) < 2),
                        (_, Kind::Register(initial)) => {
                            u8::from(tuple[1] == value(initial, &tables, &[]))
                        }
                        _ => 0,
                    }
                });
                tables.push(Vec::from_iter(table));
            }
            let mut values = vec![0; self.rules.variables.len()];
            let mut axioms = self.rules.axioms.iter().rev();
            if !starts.contains(&tables)
                && axioms.all(|one| self.is_true(&one.1, &tables, &mut values))
            {
                starts.push(tables);
            }
            let is_drawn =
                |one: &Symbol| !one.kind.is_state() && self.rules.meaning(one.name).is_none();
            if starts.len() == WORLDS || !symbols.iter().any(is_drawn) {
                break;
            }
        }
        starts
    }

    fn standard(&self, meaning: Meaning, tuple: &[usize]) -> u8 {
        let log = |at: usize| LOGS[tuple[at]];
        u8::from(match meaning {
            Meaning::Zero | Meaning::EmptyLog => return 0,
            Meaning::LastTerm => return log(0).last().map_or(0, |term| *term as u8),
            Meaning::LessOrEqual => tuple[0] <= tuple[1],
            Meaning::Member(sort) => self.sizes[sort.0] == 2 || tuple[0] != tuple[1],
            Meaning::Prefix => log(1).starts_with(log(0)),
            Meaning::NotLonger => log(0).len() <= log(1).len(),
            Meaning::Extends => log(0).split_last().is_some_and(|(_, rest)| rest == log(1)),
        })
    }

    /// The configurations of Raft's rules, whose axioms no drawn meaning satisfies. The fourth log ends with the only
    /// change, and all voters have the same majorities.
    fn of_raft(&self, symbol: &Symbol, tuple: &[usize]) -> Option<u8> {
        Some(match symbol.name {
            "member" => self.standard(Meaning::Member(symbol.arguments[1]), tuple),
            "majority" => 1,
            "old_voters" => 0,
            "new_voters" => tuple[0] as u8,
            "entry" => [0, 3][tuple[0]],
            "latest" => u8::from((tuple[0] == 1) == (tuple[1] == 3)),
            "follows" => u8::from(tuple[1] == 0),
            _ => return None,
        })
    }

    fn place(&self, atom: &Atom, tables: &Tables, values: &[usize]) -> usize {
        let pairs = atom
            .arguments
            .iter()
            .zip(&self.rules.symbols[atom.symbol].arguments);
        pairs.fold(0, |place, (argument, sort)| {
            place * self.sizes[sort.0] + value(*argument, tables, values)
        })
    }

    fn is_true(&self, formula: &Tree, tables: &Tables, values: &mut [usize]) -> bool {
        match formula {
            Tree::Atom(atom) => tables[atom.symbol][self.place(atom, tables, values)] == 1,
            Tree::Equal(left, right) => {
                value(*left, tables, values) == value(*right, tables, values)
            }
            Tree::Not(inner) => !self.is_true(inner, tables, values),
            Tree::And(both) => {
                self.is_true(&both[0], tables, values) && self.is_true(&both[1], tables, values)
            }
            Tree::Or(both) => {
                self.is_true(&both[0], tables, values) || self.is_true(&both[1], tables, values)
            }
            Tree::Exists(variables, body) => self.any(variables, values, &mut |values| {
                self.is_true(body, tables, values)
            }),
        }
    }

    /// Calls `visit` with all values of the variables until it returns true.
    fn any(
        &self,
        variables: &[usize],
        values: &mut [usize],
        visit: &mut dyn FnMut(&mut [usize]) -> bool,
    ) -> bool {
        let Some((&first, others)) = variables.split_first() else {
            return visit(values);
        };
        let shadowed = values[first];
        let is_found = (0..self.sizes[self.rules.variables[first].1.0]).any(|value| {
            values[first] = value;
            self.any(others, values, visit)
        });
        values[first] = shadowed;
        is_found
    }

    /// Calls `visit` with the solutions of a query until it returns true.
    fn solve(
        &self,
        query: &Query,
        tables: &Tables,
        visit: &mut dyn FnMut(&mut [usize]) -> bool,
    ) -> bool {
        self.solve_from(
            query,
            0,
            tables,
            &mut vec![0; self.rules.variables.len()],
            visit,
        )
    }

    fn solve_from(
        &self,
        query: &Query,
        assigned: usize,
        tables: &Tables,
        values: &mut [usize],
        visit: &mut dyn FnMut(&mut [usize]) -> bool,
    ) -> bool {
        let mut conditions = query.conditions[assigned].iter();
        conditions.all(|one| self.is_true(one, tables, values))
            && match query.variables.get(assigned..=assigned) {
                None => visit(values),
                Some(next) => self.any(next, values, &mut |values| {
                    self.solve_from(query, assigned + 1, tables, values, visit)
                }),
            }
    }

    fn after(&self, action: &Action, before: &Tables, values: &mut [usize]) -> Tables {
        let mut after = before.clone();
        let mut write = |atom: &Atom, condition: Option<&Tree>, new: u8, values: &mut [usize]| {
            let variables = atom.arguments.iter().filter_map(|one| one.variable());
            let free = Vec::from_iter(variables.filter(|one| !action.parameters.contains(one)));
            self.any(&free, values, &mut |values| {
                if condition.is_none_or(|one| self.is_true(one, before, values)) {
                    after[atom.symbol][self.place(atom, before, values)] = new;
                }
                false
            });
        };
        for (update, atom) in &action.updates {
            if *update == Update::Remove {
                write(atom, None, 0, values);
            } else if *update == Update::Set {
                // `Rules::register` has declared variables of the value's sort that are no parameters.
                let sort = self.rules.symbols[atom.symbol].arguments[1];
                let is_free = |one: &usize| {
                    self.rules.variables[*one].1 == sort && !action.parameters.contains(one)
                };
                let any = (0..values.len()).find(is_free).unwrap();
                let mut all = atom.clone();
                all.arguments[1] = Expr::new(Operand::Variable(any));
                write(&all, None, 0, values);
            }
        }
        for (_, atom) in action.updates.iter().filter(|one| one.0 != Update::Remove) {
            write(atom, None, 1, values);
        }
        for (atom, condition) in &action.conditional {
            write(atom, Some(condition), 1, values);
        }
        after
    }

    /// The parameters with which the action at this position can be taken.
    fn instances(&self, action: usize, state: &Tables) -> Vec<Vec<usize>> {
        let mut instances = Vec::new();
        self.solve(&self.steps[action], state, &mut |values| {
            instances.push(values.to_vec());
            false
        });
        instances
    }

    fn successors(&self, state: &Tables) -> Vec<(&'static str, Tables)> {
        let actions = self.rules.actions.iter().enumerate();
        let steps = actions.flat_map(|(at, action)| {
            let instances = self.instances(at, state).into_iter();
            instances.map(|mut values| (action.name, self.after(action, state, &mut values)))
        });
        steps.collect()
    }

    fn violated(&self, state: &Tables) -> Vec<String> {
        let invariants = self.rules.invariants.iter().zip(&self.invariants);
        let violated =
            invariants.filter(|(_, (violation, _))| self.solve(violation, state, &mut |_| true));
        violated.map(|(one, _)| one.name.clone()).collect()
    }

    fn observe(&self, state: &Tables, found: &mut Searched) {
        found.refuted.extend(self.violated(state));
        for (invariant, (_, premises)) in self.rules.invariants.iter().zip(&self.invariants) {
            for (at, premise) in premises.iter().enumerate() {
                let key = (invariant.name.clone(), at);
                if !found.premises.contains(&key) && self.solve(premise, state, &mut |_| true) {
                    found.premises.insert(key);
                }
            }
        }
    }

    /// Returns whether the search has ended, with a violation or after all states.
    fn visit_all(&self, start: &Tables, states_max: usize, found: &mut Searched) -> bool {
        let mut seen = HashSet::from([start.concat()]);
        let mut queue = VecDeque::from([start.clone()]);
        while let Some(state) = queue.pop_front() {
            self.observe(&state, found);
            if !found.refuted.is_empty() || seen.len() > states_max {
                return !found.refuted.is_empty();
            }
            for (action, next) in self.successors(&state) {
                found.taken.insert(action);
                if seen.insert(next.concat()) {
                    queue.push_back(next);
                }
            }
        }
        true
    }

    fn walk(&self, start: &Tables, random: &mut Rng, found: &mut Searched) {
        let mut state = start.clone();
        // Each walk has its own mix of actions, because an even mix soon uses up all terms.
        let actions = 0..self.rules.actions.len();
        let mix = Vec::from_iter(actions.flat_map(|at| vec![at; 1 << random.u8(..4)]));
        let mut steps = 0;
        for _ in 0..5 * WALK_STEPS {
            let at = mix[random.usize(..mix.len())];
            let Some(mut values) = random.choice(self.instances(at, &state)) else {
                continue;
            };
            found.taken.insert(self.rules.actions[at].name);
            let next = self.after(&self.rules.actions[at], &state, &mut values);
            if next != state {
                (state, steps) = (next, steps + 1);
                self.observe(&state, found);
            }
            if steps == WALK_STEPS || !found.refuted.is_empty() {
                return;
            }
        }
    }

    /// Looks at arbitrary states, in which the relations that no action inserts are as at the start.
    fn sample(&self, start: &Tables, random: &mut Rng, found: &mut Searched) {
        for _ in 0..60 {
            let mut state = start.clone();
            for (symbol, table) in state.iter_mut().enumerate() {
                if self.rules.actions.iter().any(|one| one.inserts(symbol)) {
                    let density = [0, 1, 2, 4][random.usize(..4)];
                    table.fill_with(|| u8::from(random.u8(..4) < density));
                }
            }
            let violated = self.violated(&state);
            if violated.is_empty() && !found.is_not_inductive {
                let mut successors = self.successors(&state).into_iter();
                found.is_not_inductive =
                    successors.any(|(_, next)| !self.violated(&next).is_empty());
            }
            found.can_fail.extend(violated);
        }
    }
}

fn value(expression: Expr, tables: &Tables, values: &[usize]) -> usize {
    let operand = match expression.operand {
        Operand::Variable(variable) => values[variable],
        Operand::Constant(symbol) => tables[symbol][0].into(),
    };
    let function = expression.function;
    function.map_or(operand, |symbol| tables[symbol][operand].into())
}
