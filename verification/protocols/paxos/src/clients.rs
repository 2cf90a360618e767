//! The clients of the Paxos model: their operations and the observed results.

use super::{Audited, Key, PaxosModel, unanswered};
use quorate_machine::NodeId;
use quorate_model::{Request, State};
use quorate_paxos::{Command, Refusal};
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
    /// The key and value, if this is a proposal.
    pub(super) fn proposal(&self) -> Option<(Key, u8)> {
        match *self {
            Op::Propose(key, value) => Some((key, value)),
            Op::Read(_) => None,
        }
    }

    /// The value, if this is a proposal.
    pub(super) fn value(self) -> Option<u8> {
        match self {
            Op::Propose(_, value) => Some(value),
            Op::Read(_) => None,
        }
    }
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    /// This value is decided.
    Decided(u8),
    /// Nothing was decided.
    Undecided,
    /// The key was released, so the client cannot know whether the operation took effect.
    Released,
}

/// A linearizability check of the results that clients have observed.
///
/// Each key is a write-once register, so the check need not search for a valid order of the operations. A key gets its
/// value at one moment. Reads before that moment find nothing, and all later operations return the value. So a history is
/// linearizable exactly if, for each key:
///
/// - all answers that contain a value contain the same value,
/// - the value was proposed before it was first returned, and
/// - every read that finds nothing began before the value was first returned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The value that was returned to clients for each key.
    answered: BTreeMap<Key, u8>,
    violated: bool,
}

impl History {
    /// Returns whether any client has received the decided value of `key`. From that moment, every new read must return
    /// the value.
    pub(super) fn is_answered(&self, key: Key) -> bool {
        self.answered.contains_key(&key)
    }

    /// Records the answer to `op`, and notes whether it violates linearizability.
    ///
    /// - `was_answered`: some client had already received the key's value when `op` was invoked.
    /// - `is_proposed`: some client has proposed the value in `answer`.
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

/// The progress of one client through its script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// The number of operations that the client has invoked.
    pub(super) invoked: usize,
    /// The answers that the client has received, in order. The length is `invoked - 1` while an operation is
    /// outstanding, and `invoked` otherwise.
    pub(super) answers: Vec<Answer>,
    /// True if any client had received the key's decided value before this client's current operation began. While this
    /// flag is true, answering a read as undecided violates linearizability.
    pub(super) was_answered: bool,
}

impl Client {
    /// Whether an operation is outstanding.
    pub(super) fn waits(&self) -> bool {
        self.answers.len() < self.invoked
    }
}

/// The state of all clients, and the results that they have observed. A node's crash does not change this state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients {
    pub(super) clients: Vec<Client>,
    pub(super) retries: u32,
    pub(super) releases: u8,
    pub(super) history: History,
    /// Every pair of a key and a value that a node has ever reported as decided. A pair stays in the set after that
    /// node crashes or releases the key.
    pub(super) decided: BTreeSet<(Key, u8)>,
    /// The reasons for which requests were refused, other than a release.
    pub(super) refusals: Refusals,
    /// Whether the faults of a simulation are over. This is never true in a search.
    pub(super) is_calm: bool,
}

/// A set of reasons for a refusal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Refusals(u8);

impl Refusals {
    pub(super) fn insert(&mut self, refusal: Refusal) {
        self.0 |= 1 << refusal as u8;
    }

    pub(super) fn contains(self, refusal: Refusal) -> bool {
        self.0 & (1 << refusal as u8) != 0
    }
}

impl PaxosModel {
    /// Returns the operation at position `number` in the script of `client`.
    pub(super) fn op(&self, client: usize, number: usize) -> Option<Op> {
        self.limits.scripts.get(client)?.get(number).copied()
    }

    /// The node to which `client` first sends each request.
    pub(super) fn home(&self, client: usize) -> NodeId {
        let home = self.limits.homes.get(client);
        NodeId(home.copied().unwrap_or(client as u32 + 1))
    }

    /// Returns the operations of all clients that use `node` for the first try of each request.
    pub(super) fn ops_at(&self, node: NodeId) -> impl Iterator<Item = Op> {
        let clients = self.limits.scripts.iter().enumerate();
        let own = clients.filter(move |(client, _)| self.home(*client) == node);
        own.flat_map(|(_, script)| script.iter().copied())
    }

    /// The command that submits operation `number` of `client`.
    pub(super) fn command(&self, client: usize, number: usize) -> Option<Command<Key, u8>> {
        let request = request_id(client, number);
        Some(match self.op(client, number)? {
            Op::Propose(key, value) => Command::Propose {
                request,
                key,
                value,
            },
            Op::Read(key) => Command::Read { request, key },
        })
    }

    /// Whether `client` may not send its operation `number` now. Its last operations wait for the calm period. In that
    /// period, it does not retry a request that a running node has received and not answered.
    pub(super) fn holds_back(&self, state: &State<Self>, client: usize, number: usize) -> bool {
        match state.clients().is_calm {
            true => unanswered(state).any(|request| request == request_id(client, number)),
            false => number + self.options.calm_operations >= self.limits.scripts[client].len(),
        }
    }

    /// The number of the client that releases keys at full nodes.
    pub(super) fn evicting_client(&self) -> u8 {
        self.limits.scripts.len() as u8 + 1
    }

    /// Offers to release the oldest key of each node that has reached [`keys_max`](crate::Options::keys_max). Such a node
    /// ignores new keys, so progress needs these commands.
    pub(super) fn offer_evictions(&self, state: &State<Self>, out: &mut Vec<Request<Audited>>) {
        let Some(keys_max) = self.options.keys_max else {
            return;
        };
        let nodes = self.nodes.iter().zip(state.nodes());
        out.extend(nodes.filter_map(|(id, node)| {
            let instances = &node.machine()?.paxos().state().instances;
            let (oldest, _) = instances.first_key_value()?;
            (instances.len() >= keys_max).then(|| Request {
                client: self.evicting_client(),
                node: *id,
                command: Command::Release { below: oldest + 1 },
            })
        }));
    }

    /// Delivers an answer to the client that sent `request`. If a retried request is answered twice, only the first
    /// answer counts.
    pub(super) fn answer(&self, clients: &mut Clients, request: u64, answer: Answer) {
        let (client, number) = split_request_id(request);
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

/// Encodes a client and the number of its operation as a request id. `number` must be below 100.
fn request_id(client: usize, number: usize) -> u64 {
    (client * 100 + number) as u64
}

/// Decodes a request id into the client and the number of its operation.
pub(super) fn split_request_id(token: u64) -> (usize, usize) {
    (token as usize / 100, token as usize % 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_simulator::Random;
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

    /// The sequential specification of write-once registers.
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

    /// Generates a short history of three clients and two keys, with random answers, and checks its linearizability
    /// twice. Returns the result of stateright's `LinearizabilityTester`, followed by the result of `History`.
    fn check_random_history(random: &mut Random) -> [bool; 2] {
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
    fn history_agrees_with_a_general_linearizability_checker() {
        let mut random = Random::new(1, 0);
        let judged: Vec<_> = (0..20_000)
            .map(|_| check_random_history(&mut random))
            .collect();
        assert!(
            judged
                .iter()
                .all(|[search, comparison]| search == comparison)
        );
        let linearizable = judged.iter().filter(|[search, _]| *search).count();
        assert!((1_000..19_000).contains(&linearizable), "{linearizable}");
    }
}
