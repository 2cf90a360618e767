//! Compares states of Raft regardless of their absolute term numbers.
//!
//! The liveness checker searches for cycles of states. Endless failed elections form no cycle, because the terms keep
//! growing. This module renumbers the terms so that the cycle appears.
//!
//! Renumbering is safe because Raft only compares terms. For the terms of log entries and positions, Raft tests which of
//! two is higher, or whether they are equal. A *live term* is a node's currentTerm, in memory, on disk or in a message. For
//! live terms, Raft also tests whether one directly follows another.
//!
//! Two states count as the same if they are equal after **renumbering**. Let *m* be the lowest live term. Terms below *m*
//! occur only in log entries and positions; they become 1, 2, 3 and so on, in ascending order. The term *m* gets the next
//! number, and all higher terms keep their distance from *m*.
//!
//! Two states that are equal after renumbering allow the same steps, and their next states are again equal after
//! renumbering (a *bisimulation*). A test below checks this on two groups that differ only in their term numbers.

use super::RaftLiveness;
use crate::Digits;
use quorate_machine::{NodeId, Promise};
use quorate_model::liveness::digest as digest_of;
use quorate_model::{Node, State, Up};
use quorate_raft::{
    Entry, Index, Message, Output, Position, Raft, Record, Replicated, Role, Term, Timer,
};
use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// The form in which states are compared: the digests of a state's nodes and messages after their terms are renumbered.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CanonicalState {
    nodes: Vec<u128>,
    /// The digests of the messages. The list is sorted so that its order does not depend on the original term numbers.
    network: Vec<u128>,
    clients: u64,
    crashes: u8,
}

/// Returns the form of `state` that the checker compares, with the terms renumbered. If crashes are unlimited, the result
/// ignores how many have occurred.
pub(super) fn canonical_state(
    digests: &Digests,
    model: &RaftLiveness,
    state: &State<RaftLiveness>,
) -> CanonicalState {
    let renumbering = Renumbering::of(state);
    let mut known = digests.0.lock().unwrap_or_else(PoisonError::into_inner);
    let known = known.entry(renumbering.clone()).or_default();
    let nodes = state.hashed_nodes().iter().map(|node| {
        let digest = known.nodes.entry(node.cached_hash());
        *digest.or_insert_with(|| digest_of(&renumbering.node(node)))
    });
    let nodes = nodes.collect();
    let network = state.hashed_network().iter().map(|envelope| {
        let digest = known.envelopes.entry(envelope.cached_hash());
        *digest.or_insert_with(|| {
            let message = renumbering.message(&envelope.message);
            digest_of(&(envelope.from, envelope.to, message))
        })
    });
    let mut network: Vec<u128> = network.collect();
    network.sort_unstable();
    let unlimited = model.limits().crashes == u8::MAX;
    CanonicalState {
        nodes,
        network,
        clients: state.hashed_clients().cached_hash(),
        crashes: if unlimited { 0 } else { state.spent().crashes },
    }
}

/// Caches the digests of renumbered nodes and messages, because many states contain the same nodes and messages. A
/// digest is looked up first by the renumbering, and then by the hash of the original node or message.
#[derive(Default)]
pub(super) struct Digests(Mutex<HashMap<Renumbering, Parts>>);

#[derive(Default)]
struct Parts {
    nodes: HashMap<u64, u128>,
    envelopes: HashMap<u64, u128>,
}

#[derive(PartialEq, Eq, Hash)]
enum EssentialNode {
    Up(Box<Running>),
    Down(Disk),
    Failed,
}

#[derive(PartialEq, Eq, Hash)]
struct Disk {
    term: Term,
    vote: Option<NodeId>,
    log: Vec<Entry<u8>>,
}

/// The state of a running node, copied from [`Up`] and [`Raft`] with its terms renumbered. `role` is copied unchanged,
/// because it contains no terms.
#[derive(PartialEq, Eq, Hash)]
struct Running {
    term: Term,
    vote: Option<NodeId>,
    log: Vec<Entry<u8>>,
    commit: Index,
    role: Role<Digits>,
    leader: Option<NodeId>,
    promise: Option<quorate_raft::Promise>,
    replicated: Replicated<Digits>,
    disk: Disk,
    unsynced: Vec<Vec<Record<u8>>>,
    waiting: Vec<(u64, Promise<Raft<Digits>>)>,
    timers: Vec<Timer>,
}

/// The difference between the highest and the lowest current term among all nodes, disks and messages.
pub(super) fn spread(state: &State<RaftLiveness>) -> u64 {
    let mut terms = Vec::new();
    live_terms(state, &mut terms);
    let (low, high) = (terms.iter().min(), terms.iter().max());
    low.zip(high).map_or(0, |(low, high)| high.0 - low.0)
}

/// Collects the live terms: the current terms of all nodes, disks and messages.
fn live_terms(state: &State<RaftLiveness>, out: &mut Vec<Term>) {
    out.extend(state.network().map(|envelope| envelope.message.term()));
    for node in state.nodes() {
        out.push(node.durable().term);
        let Some(up) = node.up() else {
            continue;
        };
        out.push(up.machine.term());
        let records = up.unsynced.iter().flatten();
        out.extend(records.filter_map(|record| match record {
            Record::Vote { term, .. } => Some(*term),
            _ => None,
        }));
        out.extend(up.gate().waiting().filter_map(|promise| match promise {
            Promise::Send { message, .. } => Some(message.term()),
            Promise::Output(Output::Became { term, .. }) => Some(*term),
            Promise::Output(_) => None,
        }));
    }
}

/// Collects the terms of all log entries and positions, in logs, records and messages.
fn log_terms(state: &State<RaftLiveness>, out: &mut Vec<Term>) {
    for envelope in state.network() {
        of_message(&envelope.message, out);
    }
    for node in state.nodes() {
        out.extend(node.durable().log.entries().map(|entry| entry.term));
        let Some(up) = node.up() else {
            continue;
        };
        out.extend(up.machine.log().entries().map(|entry| entry.term));
        for record in up.unsynced.iter().flatten() {
            if let Record::Append { entries, .. } = record {
                out.extend(entries.iter().map(|entry| entry.term));
            }
        }
        for promise in up.gate().waiting() {
            if let Promise::Send { message, .. } = promise {
                of_message(message, out);
            }
        }
    }
}

fn of_message(message: &Message<u8>, out: &mut Vec<Term>) {
    match message {
        Message::RequestPreVote { last, .. } | Message::RequestVote { last, .. } => {
            out.push(last.term);
        }
        Message::Append { prev, entries, .. } => {
            out.push(prev.term);
            out.extend(entries.iter().map(|entry| entry.term));
        }
        Message::Conflicted { hint, .. } => out.push(hint.term),
        Message::Install { part, .. } => out.push(part.at.term),
        Message::Installing { at, .. } => out.push(at.term),
        Message::PreVoted { .. }
        | Message::Voted { .. }
        | Message::Appended { .. }
        | Message::HandOver { .. }
        | Message::Lease { .. }
        | Message::Promised { .. } => {}
    }
}

/// Maps the terms of one state to the small numbers that the checker uses to compare states.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Renumbering {
    /// The lowest live term, which is the lowest current term of any node, disk or message.
    low: Term,
    /// The terms below `low` that occur in log entries and positions, in ascending order and without duplicates.
    past: Vec<Term>,
}

impl Renumbering {
    fn of(state: &State<RaftLiveness>) -> Self {
        let mut terms = Vec::new();
        live_terms(state, &mut terms);
        let low = terms.iter().min().copied().unwrap_or_default();
        let mut past = Vec::new();
        log_terms(state, &mut past);
        past.retain(|term| Term(0) < *term && *term < low);
        past.sort_unstable();
        past.dedup();
        Renumbering { low, past }
    }

    /// Returns the new number of `term`. `term` must occur in the state that was passed to `Renumbering::of`.
    fn term(&self, term: Term) -> Term {
        let past = self.past.len() as u64;
        match term.0.checked_sub(self.low.0) {
            Some(distance) => Term(past + 1 + distance),
            None => Term(1 + self.past.partition_point(|earlier| *earlier < term) as u64),
        }
    }

    /// Renumbers a position. Index 0 has no entry, so its term stays unchanged.
    fn position(&self, position: Position) -> Position {
        match position.index {
            Index(0) => position,
            index => Position {
                term: self.term(position.term),
                index,
            },
        }
    }

    fn entry(&self, entry: &Entry<u8>) -> Entry<u8> {
        Entry {
            term: self.term(entry.term),
            payload: entry.payload.clone(),
        }
    }

    fn entries<'a>(&self, entries: impl Iterator<Item = &'a Entry<u8>>) -> Vec<Entry<u8>> {
        entries.map(|entry| self.entry(entry)).collect()
    }

    fn message(&self, message: &Message<u8>) -> Message<u8> {
        let mut message = message.clone();
        match &mut message {
            Message::RequestPreVote { term, last } | Message::RequestVote { term, last } => {
                *term = self.term(*term);
                *last = self.position(*last);
            }
            Message::PreVoted { term, .. }
            | Message::Voted { term, .. }
            | Message::Appended { term, .. }
            | Message::HandOver { term, .. }
            | Message::Lease { term, .. }
            | Message::Promised { term, .. } => *term = self.term(*term),
            Message::Append {
                term,
                prev,
                entries,
                ..
            } => {
                *term = self.term(*term);
                *prev = self.position(*prev);
                *entries = self.entries(entries.iter());
            }
            Message::Conflicted { term, hint, .. } => {
                *term = self.term(*term);
                *hint = self.position(*hint);
            }
            Message::Install { term, part } => {
                *term = self.term(*term);
                part.at = self.position(part.at);
            }
            Message::Installing { term, at, .. } => {
                *term = self.term(*term);
                *at = self.position(*at);
            }
        }
        message
    }

    fn record(&self, record: &Record<u8>) -> Record<u8> {
        match record {
            Record::Vote { term, vote } => Record::Vote {
                term: self.term(*term),
                vote: *vote,
            },
            Record::Append { after, entries } => Record::Append {
                after: *after,
                entries: self.entries(entries.iter()),
            },
            // Copy snapshot records without renumbering. They never occur, because the liveness models take no snapshots.
            other => other.clone(),
        }
    }

    fn promise(&self, promise: Promise<Raft<Digits>>) -> Promise<Raft<Digits>> {
        match promise {
            Promise::Send { to, message } => Promise::Send {
                to,
                message: self.message(&message),
            },
            Promise::Output(Output::Became { term, role, leader }) => {
                let term = self.term(term);
                Promise::Output(Output::Became { term, role, leader })
            }
            output => output,
        }
    }

    /// Returns the messages and outputs that wait for a node's disk, with their terms renumbered. Each is paired with
    /// the number of unsynced records that it waits for.
    fn waiting(&self, up: &Up<Raft<Digits>>) -> Vec<(u64, Promise<Raft<Digits>>)> {
        let waiting = up.gate().waiting_for_records();
        waiting
            .map(|(records, promise)| (records, self.promise(promise.clone())))
            .collect()
    }

    fn node(&self, node: &Node<Raft<Digits>>) -> EssentialNode {
        let disk = node.durable();
        let disk = Disk {
            term: self.term(disk.term),
            vote: disk.vote,
            log: self.entries(disk.log.entries()),
        };
        match node {
            Node::Up(up) => EssentialNode::Up(Box::new(Running {
                term: self.term(up.machine.term()),
                vote: up.machine.vote(),
                log: self.entries(up.machine.log().entries()),
                commit: up.machine.commit(),
                role: up.machine.role().clone(),
                leader: up.machine.leader(),
                promise: up.machine.promise(),
                replicated: up.machine.replicated().clone(),
                disk,
                unsynced: (up.unsynced.iter())
                    .map(|records| records.iter().map(|record| self.record(record)).collect())
                    .collect(),
                waiting: self.waiting(up),
                timers: up.timers.clone(),
            })),
            Node::Down { .. } | Node::Lost { .. } => EssentialNode::Down(disk),
            Node::Failed { .. } => EssentialNode::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::liveness::{Limits, Missing};
    use quorate_model::{Action, Protocol, System};
    use quorate_raft::{Durable, Log, Payload};
    use stateright::Model;
    use std::collections::{HashSet, VecDeque};
    use std::sync::Arc;

    /// Returns a system of three nodes with different terms and logs. The first node's log has an entry for each term
    /// in `past`, the second has only the first entry, and the third is empty. The second node's current term is
    /// `live[1]`, and that of the others is `live[0]`.
    fn system(past: [u64; 2], live: [u64; 2]) -> System<RaftLiveness> {
        let disk = |term: u64, entries: &[u64]| {
            let mut log = Log::default();
            let noop = |term: &u64| Entry {
                term: Term(*term),
                payload: Payload::Noop,
            };
            log.splice(Index(0), entries.iter().map(noop));
            Durable {
                term: Term(term),
                vote: None,
                log,
                ..Durable::default()
            }
        };
        let limits = Limits {
            commands: 1,
            crashes: 1,
            check_quorum: true,
            disks: vec![
                disk(live[0], &past),
                disk(live[1], &past[..1]),
                disk(live[0], &[]),
            ],
            ..Limits::default()
        };
        let model = RaftLiveness::new("terms", limits, Missing::Nothing(Vec::new()));
        System::new(Arc::new(model))
    }

    /// Returns all steps that are possible in `state`. Each item has a description of the action, a digest of the next
    /// state, and the next state itself. The description and the digest use renumbered terms.
    fn steps(
        digests: &Digests,
        system: &System<RaftLiveness>,
        state: &State<RaftLiveness>,
    ) -> Vec<(String, u128, State<RaftLiveness>)> {
        let terms = Renumbering::of(state);
        let told = |action: &Action<Raft<Digits>>| match action {
            Action::Deliver(envelope) => {
                let message = terms.message(&envelope.message);
                format!("{} {} {message:?}", envelope.from, envelope.to)
            }
            other => format!("{other:?}"),
        };
        let steps = system.next_steps(state).into_iter();
        let mut steps: Vec<_> = steps
            .map(|(action, next)| {
                let canonical = digest_of(&canonical_state(digests, system.protocol(), &next));
                (told(&action), canonical, next)
            })
            .collect();
        steps.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
        steps
    }

    /// Two systems whose terms differ, but are equal after renumbering, must allow the same steps in every state.
    #[test]
    fn renumbering_terms_preserves_all_steps() {
        compare_pairs(4_000);
    }

    #[test]
    #[ignore = "repeats a test on more states"]
    fn renumbering_terms_preserves_all_steps_at_length() {
        compare_pairs(12_000);
    }

    /// Explores two systems that differ only in their term numbers, and asserts that `count` pairs of corresponding
    /// states allow the same steps. At least one of the pairs must have a leader.
    fn compare_pairs(count: usize) {
        let low = system([1, 2], [3, 4]);
        let high = system([5, 9], [20, 21]);
        let initial = (low.init_states().remove(0), high.init_states().remove(0));
        let digests = Digests::default();
        let mut seen = HashSet::new();
        let mut pairs = VecDeque::from([initial]);
        let (mut looked_at, mut led) = (0, 0);
        while let Some((one, other)) = pairs.pop_front() {
            looked_at += 1;
            led += usize::from(one.machines().any(Raft::is_leader));
            let (from_one, from_other) =
                (steps(&digests, &low, &one), steps(&digests, &high, &other));
            let same = |(told, canonical, _): &(String, u128, _)| (told.clone(), *canonical);
            let left: Vec<_> = from_one.iter().map(same).collect();
            let right: Vec<_> = from_other.iter().map(same).collect();
            assert_eq!(left, right, "{one:#?}\n{other:#?}");
            for ((_, canonical, one), (_, _, other)) in from_one.into_iter().zip(from_other) {
                let within = low.protocol().within(&one) && one.network().len() <= 2;
                if within && seen.len() < count && seen.insert(canonical) {
                    pairs.push_back((one, other));
                }
            }
        }
        assert!(
            looked_at >= count && led > 0,
            "{looked_at} pairs, {led} with a leader"
        );
    }

    /// Renumbering must preserve the differences between the nodes' current terms, and the order of the entries' terms.
    #[test]
    fn renumbering_keeps_distances_of_live_terms_and_order_of_entries() {
        let digest_of_initial = |system: System<RaftLiveness>| {
            digest_of(&canonical_state(
                &Digests::default(),
                system.protocol(),
                &system.init_states()[0],
            ))
        };
        let base = digest_of_initial(system([1, 2], [3, 4]));
        assert_eq!(base, digest_of_initial(system([1, 3], [4, 5])));
        assert_ne!(base, digest_of_initial(system([1, 2], [3, 5])));
        assert_ne!(base, digest_of_initial(system([1, 1], [3, 4])));
        assert_ne!(base, digest_of_initial(system([1, 3], [3, 4])));
    }
}
