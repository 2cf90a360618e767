//! The clients of the Paxos model: their operations and the observed results.

use super::{Key, PaxosModel};
use quorate_machine::NodeId;
use quorate_paxos::Command;
use std::collections::{BTreeMap, BTreeSet};

/// A client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Propose a value, and learn what is decided.
    Propose(Key, u8),
    /// Read the decided value.
    Read(Key),
}

impl Op {
    /// What is proposed for which key.
    pub(super) fn proposal(&self) -> Option<(Key, u8)> {
        match *self {
            Op::Propose(key, value) => Some((key, value)),
            Op::Read(_) => None,
        }
    }

    /// What is proposed.
    pub(super) fn value(self) -> Option<u8> {
        match self {
            Op::Propose(_, value) => Some(value),
            Op::Read(_) => None,
        }
    }
}

/// What came of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    /// This value is decided.
    Decided(u8),
    /// Nothing was decided.
    Undecided,
    /// The decision was released: whether the operation took effect cannot be told.
    Released,
}

/// Is what clients saw linearizable?
///
/// In general that is a search. For registers that are written once it is a comparison: there is a moment at which a
/// key gets its value, after all reads that found nothing and before all answers that name it. So a history is
/// linearizable if, and only if, for each key
///
/// - all answers name one value, which was proposed before the first of them,
/// - a read that finds nothing was asked before any of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The value that clients were answered.
    answered: BTreeMap<Key, u8>,
    violated: bool,
}

impl History {
    /// Whether the value of `key` is known, so that a read that is asked now must find it.
    pub(super) fn is_answered(&self, key: Key) -> bool {
        self.answered.contains_key(&key)
    }

    /// A client has its answer to `op`. When it asked, its key was answered if `was_answered`; by now the value in the
    /// answer was proposed if `is_proposed`.
    pub(super) fn returned(
        &mut self,
        op: Op,
        answer: Answer,
        was_answered: bool,
        is_proposed: bool,
    ) {
        let (Op::Propose(key, _) | Op::Read(key)) = op;
        let fits = match (answer, op) {
            (Answer::Decided(value), _) => {
                is_proposed && *self.answered.entry(key).or_insert(value) == value
            }
            (Answer::Undecided, Op::Read(_)) => !was_answered,
            (Answer::Undecided, Op::Propose(..)) => false,
            (Answer::Released, _) => true,
        };
        self.violated |= !fits;
    }

    pub(super) fn is_linearizable(&self) -> bool {
        !self.violated
    }
}

/// One client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// How many operations of its script it has invoked.
    pub(super) invoked: usize,
    /// The answers so far; one less than `invoked` while an operation is outstanding.
    pub(super) answers: Vec<Answer>,
    /// Whether the outstanding operation is about a key whose value was known when it was invoked.
    pub(super) was_answered: bool,
}

impl Client {
    /// Whether an operation is outstanding.
    pub(super) fn waits(&self) -> bool {
        self.answers.len() < self.invoked
    }
}

/// All clients, and the observations that must never change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients {
    pub(super) clients: Vec<Client>,
    pub(super) retries: u32,
    pub(super) releases: u8,
    pub(super) history: History,
    /// Everything that anybody was ever told to be decided, whatever crashed or was released since.
    pub(super) decided: BTreeSet<(Key, u8)>,
}

impl PaxosModel {
    /// The operation of `client` that a request names by its number.
    pub(super) fn op(&self, client: usize, number: usize) -> Option<Op> {
        self.limits.scripts.get(client)?.get(number).copied()
    }

    /// The node that `client` asks first.
    pub(super) fn home(&self, client: usize) -> NodeId {
        let home = self.limits.homes.get(client);
        NodeId(home.copied().unwrap_or(client as u32 + 1))
    }

    /// What the clients of a node do.
    pub(super) fn ops_at(&self, node: NodeId) -> impl Iterator<Item = Op> {
        let clients = self.limits.scripts.iter().enumerate();
        let own = clients.filter(move |(client, _)| self.home(*client) == node);
        own.flat_map(|(_, script)| script.iter().copied())
    }

    /// The command by which `client` asks for its operation `number`.
    pub(super) fn command(&self, client: usize, number: usize) -> Option<Command<Key, u8>> {
        let request = token(client, number);
        Some(match self.op(client, number)? {
            Op::Propose(key, value) => Command::Propose {
                request,
                key,
                value,
            },
            Op::Read(key) => Command::Read { request, key },
        })
    }

    /// A client hears the answer to a request of its own; of two answers the first counts.
    pub(super) fn answer(&self, clients: &mut Clients, request: u64, answer: Answer) {
        let (client, number) = untoken(request);
        let Some(op) = self.op(client, number) else {
            return;
        };
        let (Op::Propose(key, _) | Op::Read(key)) = op;
        let is_proposed = (0..).zip(&clients.clients).any(|(client, state)| {
            let mut invoked = (0..state.invoked).filter_map(|number| self.op(client, number));
            invoked.any(|op| matches!(op, Op::Propose(of, value) if of == key && answer == Answer::Decided(value)))
        });
        let state = &mut clients.clients[client];
        if number == state.answers.len() && state.waits() {
            state.answers.push(answer);
            let history = &mut clients.history;
            history.returned(op, answer, state.was_answered, is_proposed);
        }
    }
}

/// Names an operation; small, and unambiguous.
fn token(client: usize, number: usize) -> u64 {
    (client * 100 + number) as u64
}

/// The client and the number of an operation, by its name.
pub(super) fn untoken(token: u64) -> (usize, usize) {
    (token as usize / 100, token as usize % 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_simulator::Random;
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

    /// Registers that are written once.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Registers(BTreeMap<Key, u8>);

    impl SequentialSpec for Registers {
        type Op = Op;
        type Ret = Answer;

        fn invoke(&mut self, op: &Op) -> Answer {
            match *op {
                Op::Propose(key, value) => Answer::Decided(*self.0.entry(key).or_insert(value)),
                Op::Read(key) => {
                    let value = self.0.get(&key);
                    value.map_or(Answer::Undecided, |value| Answer::Decided(*value))
                }
            }
        }
    }

    /// A few operations of three clients about two keys, with any answers; whether the search for an order and the
    /// comparison say that they are linearizable.
    fn judged(random: &mut Random) -> [bool; 2] {
        let mut search = LinearizabilityTester::new(Registers::default());
        let mut history = History::default();
        let mut proposed = BTreeSet::new();
        let mut pending = [None; 3];
        for _ in 0..random.within(2..=12) {
            let client = random.below(3) as usize;
            match pending[client].take() {
                None => {
                    let (key, value) = (random.below(2) as Key, random.below(2) as u8);
                    let op = match random.percent(50) {
                        true => Op::Propose(key, value),
                        false => Op::Read(key),
                    };
                    if let Op::Propose(..) = op {
                        proposed.insert((key, value));
                    }
                    pending[client] = Some((op, history.is_answered(key)));
                    search.on_invoke(client, op).unwrap();
                }
                Some((op, was_answered)) => {
                    let (Op::Propose(key, _) | Op::Read(key)) = op;
                    let value = random.below(2) as u8;
                    let answer = match random.percent(70) {
                        true => Answer::Decided(value),
                        false => Answer::Undecided,
                    };
                    let is_proposed = proposed.contains(&(key, value));
                    history.returned(op, answer, was_answered, is_proposed);
                    search.on_return(client, answer).unwrap();
                }
            }
        }
        [search.is_consistent(), history.is_linearizable()]
    }

    #[test]
    fn the_comparison_says_what_a_search_for_an_order_says() {
        let mut random = Random::new(1, 0);
        let judged: Vec<_> = (0..20_000).map(|_| judged(&mut random)).collect();
        assert!(
            judged
                .iter()
                .all(|[search, comparison]| search == comparison)
        );
        let linearizable = judged.iter().filter(|[search, _]| *search).count();
        assert!((1_000..19_000).contains(&linearizable), "{linearizable}");
    }
}
