//! The tables that the search works on.
//!
//! The states of a key are the nodes of a trie of all values that are read from it. Any other value can never become
//! one that is read by appending to it, so all of them share the state [`UNOBSERVED`].

use std::collections::HashMap;

use crate::encoded::{Key, Names, Shape, Token};
use crate::graph::Graph;
use crate::transaction::{Effect, Transaction};

pub(super) type State = usize;

pub(super) const UNOBSERVED: State = 0;

#[derive(Default)]
pub(super) struct StateInfo {
    /// The number of required reads of this state.
    pub(super) demand: usize,
    /// Whether the state matters even after its required reads: to an optional or negated read, or as a prefix.
    pub(super) stays_observable: bool,
    /// Identifies the key and the last token. Only a change with the same ending can produce this state.
    pub(super) ending: usize,
}

pub(super) struct KeyInfo {
    root: State,
    pub(super) initial: State,
    pub(super) has_negated_read: bool,
}

pub(super) struct Condition {
    pub(super) key: usize,
    pub(super) state: State,
    pub(super) is_negated: bool,
}

enum Action {
    Set(State),
    Append(Vec<Token>),
}

pub(super) struct Change {
    pub(super) key: usize,
    action: Action,
    pub(super) ending: usize,
    /// The result is [`UNOBSERVED`] wherever the change is placed.
    pub(super) is_never_read: bool,
    /// A required read contains a token that only this change writes.
    pub(super) must_be_read: bool,
}

impl Change {
    pub(super) fn is_append(&self) -> bool {
        matches!(self.action, Action::Append(_))
    }
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) reads: Vec<Condition>,
    pub(super) changes: Vec<Change>,
    pub(super) successors: Vec<usize>,
    pub(super) predecessors: usize,
    pub(super) has_one_key: bool,
    /// The previous optional node with the same reads and effects.
    pub(super) twin: Option<usize>,
}

#[derive(Default)]
pub(super) struct Problem {
    /// The nodes in the order in which they are tried. The required ones come first.
    pub(super) nodes: Vec<Node>,
    pub(super) required: usize,
    pub(super) keys: Vec<KeyInfo>,
    pub(super) states: Vec<StateInfo>,
    /// For each ending, the number of changes with it.
    pub(super) supply: Vec<usize>,
    children: HashMap<(State, Token), State>,
}

impl Problem {
    /// Returns `None` if a required transaction fits nowhere.
    pub(super) fn new(transactions: &[Transaction], names: &Names, graph: &Graph) -> Option<Self> {
        if transactions.iter().any(|it| it.contradiction.is_some()) {
            return None;
        }
        // The graph has edges from a transaction of unknown outcome only if it is known to have taken effect.
        let is_committed = |node| {
            transactions
                .get(node)
                .is_none_or(|it: &Transaction| it.is_committed)
        };
        let mut is_required: Vec<bool> = (0..graph.nodes).map(is_committed).collect();
        for edge in &graph.edges {
            is_required[edge.from] = true;
        }
        let mut order: Vec<usize> = (0..graph.nodes).collect();
        order.sort_by_key(|&node| {
            let deadline = |it: &Transaction| if it.is_committed { it.end } else { it.start };
            (!is_required[node], transactions.get(node).map(deadline))
        });

        let mut builder = Builder::default();
        builder.problem.required = is_required.iter().filter(|&&it| it).count();
        builder.add_state(Key::MAX, None);
        let mut ranks = vec![0; graph.nodes];
        for (rank, &node) in order.iter().enumerate() {
            ranks[node] = rank;
            let reads = transactions
                .get(node)
                .map(|it| builder.add_reads(it, is_required[node], names));
            builder.problem.nodes.push(Node {
                reads: reads.unwrap_or_default(),
                ..Node::default()
            });
        }
        let mut twins = HashMap::new();
        for (index, transaction) in transactions.iter().enumerate() {
            let changes = transaction
                .effects
                .iter()
                .map(|it| builder.change(it))
                .collect();
            let node = &mut builder.problem.nodes[ranks[index]];
            node.changes = changes;
            if !is_required[index] {
                node.has_one_key = transaction.keys().min() == transaction.keys().max();
                node.twin = twins.insert((&transaction.reads, &transaction.effects), ranks[index]);
            }
        }
        let mut problem = builder.problem;
        for (key, index) in builder.keys {
            problem.keys[index].initial =
                problem.walk(problem.keys[index].root, &names.keys[key].initial);
        }
        for edge in &graph.edges {
            problem.nodes[ranks[edge.from]]
                .successors
                .push(ranks[edge.to]);
            problem.nodes[ranks[edge.to]].predecessors += 1;
        }
        let mut reads = problem.nodes[..problem.required]
            .iter()
            .flat_map(|node| &node.reads);
        let is_possible = reads.all(|read| {
            let is_supplied = problem.supply[problem.states[read.state].ending] > 0;
            read.is_negated || is_supplied || problem.keys[read.key].initial == read.state
        });
        is_possible.then_some(problem)
    }

    pub(super) fn apply(&self, change: &Change, old: State) -> State {
        match &change.action {
            Action::Set(new) => *new,
            Action::Append(tokens) => self.walk(old, tokens),
        }
    }

    fn walk(&self, from: State, tokens: &[Token]) -> State {
        let child = |state, &token| self.children.get(&(state, token)).copied();
        tokens.iter().try_fold(from, child).unwrap_or(UNOBSERVED)
    }
}

#[derive(Default)]
struct Builder {
    problem: Problem,
    keys: HashMap<Key, usize>,
    endings: HashMap<(Key, Option<Token>), usize>,
    /// For each token that is read, whether a required read contains it.
    read: HashMap<Token, bool>,
    /// How often each token occurs in effects and initial values.
    written: HashMap<Token, usize>,
}

impl Builder {
    fn ending(&mut self, key: Key, token: Option<Token>) -> usize {
        let supply = &mut self.problem.supply;
        *self.endings.entry((key, token)).or_insert_with(|| {
            supply.push(0);
            supply.len() - 1
        })
    }

    fn add_state(&mut self, key: Key, token: Option<Token>) -> State {
        let ending = self.ending(key, token);
        self.problem.states.push(StateInfo {
            ending,
            ..StateInfo::default()
        });
        self.problem.states.len() - 1
    }

    /// Extends the tries by the transaction's reads, and counts its tokens.
    fn add_reads(
        &mut self,
        transaction: &Transaction,
        is_required: bool,
        names: &Names,
    ) -> Vec<Condition> {
        for key in transaction.keys() {
            if !self.keys.contains_key(&key) {
                self.keys.insert(key, self.problem.keys.len());
                let root = self.add_state(key, None);
                self.problem.keys.push(KeyInfo {
                    root,
                    initial: root,
                    has_negated_read: false,
                });
                self.count_written(&names.keys[key].initial);
            }
        }
        for effect in &transaction.effects {
            self.count_written(&effect.tokens);
        }
        let mut conditions = Vec::new();
        for read in &transaction.reads {
            let (key, is_negated) = (self.keys[&read.key], read.is_negated);
            let is_demanded = is_required && !is_negated;
            let mut state = self.problem.keys[key].root;
            for &token in read.tokens.iter() {
                *self.read.entry(token).or_default() |= is_demanded;
                self.problem.states[state].stays_observable |=
                    names.keys[read.key].shape != Shape::Register;
                state = self
                    .problem
                    .children
                    .get(&(state, token))
                    .copied()
                    .unwrap_or_else(|| {
                        let child = self.add_state(read.key, Some(token));
                        self.problem.children.insert((state, token), child);
                        child
                    });
            }
            self.problem.states[state].demand += usize::from(is_demanded);
            self.problem.states[state].stays_observable |= !is_demanded;
            self.problem.keys[key].has_negated_read |= is_negated;
            conditions.push(Condition {
                key,
                state,
                is_negated,
            });
        }
        conditions
    }

    fn count_written(&mut self, tokens: &[Token]) {
        for &token in tokens {
            *self.written.entry(token).or_default() += 1;
        }
    }

    /// The tries must be complete.
    fn change(&mut self, effect: &Effect) -> Change {
        let (key, last) = (self.keys[&effect.key], effect.tokens.last().copied());
        let ending = self.ending(effect.key, last);
        self.problem.supply[ending] += 1;
        let (action, is_never_read) = if effect.replaces {
            let state = self
                .problem
                .walk(self.problem.keys[key].root, &effect.tokens);
            (Action::Set(state), state == UNOBSERVED)
        } else {
            let is_never_read = effect.tokens.iter().any(|it| !self.read.contains_key(it));
            (Action::Append(effect.tokens.clone()), is_never_read)
        };
        let must_be_read =
            last.is_some_and(|it| self.written[&it] == 1 && self.read.get(&it) == Some(&true));
        Change {
            key,
            action,
            ending,
            is_never_read,
            must_be_read,
        }
    }
}
