//! A canonical form of states, which treats two states as equal if all their rounds differ by the same amount.
//!
//! This module lowers all rounds of a state by the same amount, until the lowest round is 1. The checker needs this shift
//! to detect endless preemption as a cycle: rounds only grow, so the original states never repeat. The shift does not
//! change how Paxos behaves, because Paxos only compares ballots and adds one to the highest known round.
//!
//! Rounds are lowered only after every node has promised a ballot. A node that has promised nothing counts its rounds
//! from 0, and round 0 cannot be lowered.

use super::PaxosLiveness;
use crate::{Key, Member};
use quorate_machine::{NodeId, Promise};
use quorate_model::liveness::digest;
use quorate_model::{Node, State, Up};
use quorate_paxos::{Acceptor, Ballot, Durable, Instance, Message, Phase, Proposal, Record, Timer};

/// The form in which the liveness checker compares states. It keeps only what affects future steps, and lowers all ballot
/// rounds by the same amount.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CanonicalState {
    nodes: Vec<u128>,
    /// The hashes of the messages in flight, computed after their rounds are lowered. The hashes are sorted, so that
    /// two states that differ only in their absolute rounds give the same list.
    network: Vec<u128>,
    clients: super::Clients,
    crashes: u8,
}

/// Returns the canonical form of `state`, in which rounds are shifted down so that the lowest is 1.
pub(super) fn canonical_state(state: &State<PaxosLiveness>) -> CanonicalState {
    let down = lowest_round(state).saturating_sub(1);
    let network = state.network().map(|envelope| {
        let message = message(&envelope.message, down);
        digest(&(envelope.from, envelope.to, message))
    });
    let mut network: Vec<u128> = network.collect();
    network.sort_unstable();
    CanonicalState {
        nodes: state
            .nodes()
            .map(|node| digest(&shift_node(node, down)))
            .collect(),
        network,
        clients: state.clients().clone(),
        crashes: state.spent().crashes,
    }
}

/// Returns the lowest round in the state, or 0 if some node has not promised a ballot yet.
fn lowest_round(state: &State<PaxosLiveness>) -> u64 {
    let mut rounds = Vec::new();
    for node in state.nodes() {
        collect_state_rounds(node.durable(), &mut rounds);
        let Some(up) = node.up() else {
            continue;
        };
        collect_state_rounds(up.machine.state(), &mut rounds);
        for attempt in up.machine.attempts().values() {
            rounds.extend(match attempt.phase() {
                Phase::SetBack { above: 0 } => None,
                Phase::SetBack { above } => Some(*above),
                Phase::Preparing { ballot, .. } => Some(ballot.round),
                Phase::Accepting { proposal, .. } => Some(proposal.ballot.round),
            });
        }
        for record in up.unsynced.iter().flatten() {
            rounds.extend(match record {
                Record::Promised { ballot, .. } => Some(ballot.round),
                Record::Accepted { proposal, .. } => Some(proposal.ballot.round),
                Record::Decided { .. } | Record::Released { .. } => None,
            });
        }
        for promise in up.gate().waiting() {
            if let Promise::Send { message, .. } = promise {
                collect_message_rounds(message, &mut rounds);
            }
        }
    }
    for envelope in state.network() {
        collect_message_rounds(&envelope.message, &mut rounds);
    }
    rounds.into_iter().min().unwrap_or(0)
}

fn collect_state_rounds(durable: &Durable<Key, u8>, rounds: &mut Vec<u64>) {
    let instance = durable.instances.values().next();
    match instance {
        None => rounds.push(0),
        Some(Instance::Decided(_)) => {}
        Some(Instance::Open(acceptor)) => {
            rounds.push(acceptor.promised.round);
            let accepted = acceptor.accepted.as_ref();
            rounds.extend(accepted.map(|proposal| proposal.ballot.round));
        }
    }
}

fn collect_message_rounds(message: &Message<Key, u8>, rounds: &mut Vec<u64>) {
    match message {
        Message::Prepare { ballot, .. }
        | Message::Accept { ballot, .. }
        | Message::Accepted { ballot, .. } => rounds.push(ballot.round),
        Message::Promised {
            ballot, accepted, ..
        } => {
            rounds.push(ballot.round);
            rounds.extend(accepted.as_ref().map(|proposal| proposal.ballot.round));
        }
        Message::Refused {
            ballot, promised, ..
        } => rounds.extend([ballot.round, promised.round]),
        Message::Decided { .. } | Message::Released { .. } => {}
    }
}

fn ballot(ballot: Ballot, down: u64) -> Ballot {
    Ballot {
        round: ballot.round.saturating_sub(down),
        ..ballot
    }
}

fn proposal(known: &Proposal<u8>, down: u64) -> Proposal<u8> {
    Proposal {
        ballot: ballot(known.ballot, down),
        value: known.value,
    }
}

fn message(message: &Message<Key, u8>, down: u64) -> Message<Key, u8> {
    let mut moved = message.clone();
    match &mut moved {
        Message::Prepare { ballot: of, .. }
        | Message::Accept { ballot: of, .. }
        | Message::Accepted { ballot: of, .. } => *of = ballot(*of, down),
        Message::Promised {
            ballot: of,
            accepted,
            ..
        } => {
            *of = ballot(*of, down);
            *accepted = accepted.as_ref().map(|one| proposal(one, down));
        }
        Message::Refused {
            ballot: of,
            promised,
            ..
        } => {
            *of = ballot(*of, down);
            *promised = ballot(*promised, down);
        }
        Message::Decided { .. } | Message::Released { .. } => {}
    }
    moved
}

fn record(written: &Record<Key, u8>, down: u64) -> Record<Key, u8> {
    let mut moved = written.clone();
    match &mut moved {
        Record::Promised { ballot: of, .. } => *of = ballot(*of, down),
        Record::Accepted { proposal: one, .. } => *one = proposal(one, down),
        Record::Decided { .. } | Record::Released { .. } => {}
    }
    moved
}

fn durable(known: &Durable<Key, u8>, down: u64) -> Durable<Key, u8> {
    let mut moved = known.clone();
    for instance in moved.instances.values_mut() {
        if let Instance::Open(Acceptor { promised, accepted }) = instance {
            *promised = ballot(*promised, down);
            *accepted = accepted.as_ref().map(|one| proposal(one, down));
        }
    }
    moved
}

fn phase(known: &Phase<u8>, down: u64) -> Phase<u8> {
    let mut moved = known.clone();
    match &mut moved {
        Phase::Preparing {
            ballot: of,
            uncovered,
            ..
        } => {
            *of = ballot(*of, down);
            *uncovered = uncovered.as_ref().map(|one| proposal(one, down));
        }
        Phase::Accepting { proposal: one, .. } => *one = proposal(one, down),
        Phase::SetBack { above } => *above = above.saturating_sub(down),
    }
    moved
}

#[derive(Hash)]
enum ShiftedNode {
    Up(Box<Running>),
    Down(Durable<Key, u8>),
    Failed,
}

/// The state of a running node ([`Up`] and [`Member`]), with all rounds lowered by the same amount so that states can
/// be compared. Request ids are omitted, because each node has only one client.
#[derive(Hash)]
struct Running {
    state: Durable<Key, u8>,
    attempts: Vec<(usize, Phase<u8>)>,
    disk: Durable<Key, u8>,
    unsynced: Vec<Vec<Record<Key, u8>>>,
    waiting: Vec<(u64, WaitingEffect)>,
    timers: Vec<Timer>,
}

/// A message or an output that the node emits only after a pending disk sync. A message is stored as `(Some((receiver,
/// message)), "")`, and an output as `(None, debug_text)`.
type WaitingEffect = (Option<(NodeId, Message<Key, u8>)>, String);

fn shift_node(node: &Node<Member>, down: u64) -> ShiftedNode {
    match node {
        Node::Up(up) => {
            let attempts = up.machine.attempts().values();
            let batches = up.unsynced.iter();
            ShiftedNode::Up(Box::new(Running {
                state: durable(up.machine.state(), down),
                attempts: attempts
                    .map(|one| (one.waiting(), phase(one.phase(), down)))
                    .collect(),
                disk: durable(&up.durable, down),
                unsynced: batches
                    .map(|batch| batch.iter().map(|one| record(one, down)).collect())
                    .collect(),
                waiting: waiting(up, down),
                timers: up.timers.clone(),
            }))
        }
        Node::Down { durable: disk } | Node::Lost { durable: disk, .. } => {
            ShiftedNode::Down(durable(disk, down))
        }
        Node::Failed { .. } => ShiftedNode::Failed,
    }
}

/// Returns the messages and outputs that wait for the node's disk to sync. Each comes with the number of syncs that it
/// still waits for. The ballot rounds in the messages are lowered by `down`.
fn waiting(up: &Up<Member>, down: u64) -> Vec<(u64, WaitingEffect)> {
    let shifted = |promise: &Promise<Member>| match promise {
        Promise::Send { to, message: sent } => (Some((*to, message(sent, down))), String::new()),
        Promise::Output(output) => (None, format!("{output:?}")),
    };
    let batches = up.unsynced.iter().map(Vec::len);
    let waiting = up.gate().waiting_for_batches(batches);
    waiting
        .map(|(batches, promise)| (batches, shifted(promise)))
        .collect()
}
