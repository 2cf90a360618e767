//! Proposers: phases 1a and 2a, retransmission and backoff.
//!
//! An *attempt* is a node's work to decide or to read one key. The first request for a key starts an attempt, and later
//! requests wait for the same attempt. The attempt tries increasing ballots until a value is decided, or until all its
//! requests are answered or refused.
//!
//! In phase 1, the promises of a majority reveal the only value that may have been decided under a lower ballot. Phase
//! 2 proposes that value, or the client's value if the promises report none.

use crate::effects::{persist_for_key, report};
use crate::{Ballot, Config, Instance, Message, Output, Paxos, Proposal, Record, Refusal};
use crate::{Slot, Timer};
use quorate_machine::{Effects, NodeId, Ticks, Value, majority};

/// A node's attempt to decide or to learn the value of one key.
///
/// Property of all accessors: *the accessors agree with the node's inputs and effects*.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attempt<V> {
    pub(crate) slot: Slot,
    /// The client's value, which the node proposes if phase 1 finds no accepted value. `None` if only reads are waiting.
    pub(crate) value: Option<V>,
    pub(crate) waiting: Vec<Waiting>,
    /// How often a higher ballot has made this proposer back off for the key, capped at [`Config::doublings_max`].
    pub(crate) setbacks: u8,
    pub(crate) phase: Phase<V>,
}

/// The phase that a proposer has reached for one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Phase<V> {
    /// Phase 1 of a ballot.
    Preparing {
        ballot: Ballot,
        /// The acceptors that have promised, in ascending order.
        promised: Vec<NodeId>,
        /// The accepted proposal with the highest ballot that the promises have reported so far.
        uncovered: Option<Proposal<V>>,
    },
    /// Phase 2 of a ballot.
    Accepting {
        /// The proposal that the acceptors were asked to accept.
        proposal: Proposal<V>,
        /// The acceptors that have accepted the proposal, in ascending order.
        accepted: Vec<NodeId>,
    },
    /// A higher ballot has preempted the proposer, which now waits for a random time before it retries.
    SetBack {
        /// The round that the next ballot must exceed.
        above: u64,
    },
}

/// A client's request that waits while the node runs Paxos for the request's key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Waiting {
    pub(crate) request: u64,
    pub(crate) kind: RequestKind,
}

/// Whether a waiting request is a proposal or a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RequestKind {
    /// A client's proposal. It is answered once a value is decided.
    Decision,
    /// A read, which waits for the decided value or for proof that none was decided.
    Answer {
        /// True if the current phase 1 began after the read arrived. The read may be answered as undecided only if this
        /// flag is true. An earlier phase 1 could miss a value that was decided just before the read arrived.
        covered: bool,
    },
}

impl<V> Attempt<V> {
    /// The current phase.
    pub fn phase(&self) -> &Phase<V> {
        &self.phase
    }

    /// The proposer's current ballot, or `None` while the proposer waits to retry after being preempted.
    pub fn ballot(&self) -> Option<Ballot> {
        match &self.phase {
            Phase::Preparing { ballot, .. } => Some(*ballot),
            Phase::Accepting { proposal, .. } => Some(proposal.ballot),
            Phase::SetBack { .. } => None,
        }
    }

    /// The client's value, which the node proposes if phase 1 finds no accepted value. `None` if only reads are waiting.
    pub fn value(&self) -> Option<&V> {
        self.value.as_ref()
    }

    /// The id and kind of each waiting request, oldest first.
    pub fn requests(&self) -> impl Iterator<Item = (u64, RequestKind)> {
        self.waiting.iter().map(|one| (one.request, one.kind))
    }

    /// The number of waiting requests.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The number that identifies this attempt's retry timer. Each attempt in progress has a different number.
    pub fn slot(&self) -> Slot {
        self.slot
    }
}

impl<K: Value + Ord, V: Value> Paxos<K, V> {
    /// Handles a client's proposal, or its read if `value` is `None`.
    pub(crate) fn on_request(
        &mut self,
        config: &Config,
        request: u64,
        key: K,
        value: Option<V>,
        fx: &mut Effects<Self>,
    ) {
        if let Some(value) = self.decided(&key) {
            let value = value.clone();
            return report(fx, Output::Decided { request, value });
        }
        let refuse = |fx: &mut Effects<Self>, refusal| {
            report(fx, Output::Refused { request, refusal });
        };
        if self.state.is_released(&key) {
            return refuse(fx, Refusal::Released);
        }
        let kind = match value {
            Some(_) => RequestKind::Decision,
            None => RequestKind::Answer { covered: false },
        };
        if let Some(attempt) = self.attempts.get_mut(&key) {
            if attempt.waiting.iter().any(|one| one.request == request) {
                return; // This is a duplicate of a waiting request.
            }
            if attempt.waiting.len() >= config.waiting_max {
                return refuse(fx, Refusal::Busy);
            }
            attempt.waiting.push(Waiting { request, kind });
            attempt.value = attempt.value.take().or(value);
            return;
        }
        if !self.has_room(config, &key) {
            return refuse(fx, Refusal::Full);
        }
        let Some(slot) = self.slots.take(key.clone(), config.open_max) else {
            return refuse(fx, Refusal::Busy);
        };
        let attempt = Attempt {
            slot,
            value,
            waiting: vec![Waiting { request, kind }],
            setbacks: 0,
            phase: Phase::SetBack { above: 0 },
        };
        self.attempts.insert(key.clone(), attempt);
        self.start_phase_1(config, key, fx);
    }

    /// Phase 1a: sends `Prepare` with a ballot higher than any that this node has seen for `key`.
    fn start_phase_1(&mut self, config: &Config, key: K, fx: &mut Effects<Self>) {
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        let Instance::Open(acceptor) = self.state.instances.entry(key.clone()).or_default() else {
            return;
        };
        let above = match attempt.phase {
            Phase::SetBack { above } => above,
            Phase::Preparing { .. } | Phase::Accepting { .. } => 0,
        };
        let above = above.max(acceptor.promised.round).max(config.above_round);
        let Some(round) = above.checked_add(1) else {
            return self.abandon_attempt(&key, Refusal::Exhausted, fx);
        };
        let ballot = Ballot {
            round,
            node: config.id,
        };
        attempt.phase = Phase::Preparing {
            ballot,
            promised: Vec::new(),
            uncovered: None,
        };
        for waiting in &mut attempt.waiting {
            if let RequestKind::Answer { covered } = &mut waiting.kind {
                *covered = true;
            }
        }
        // Store the ballot as this node's own promise before sending `Prepare`, so that a restarted node never reuses a
        // ballot. A reused ballot would make answers from before the crash look like new ones.
        acceptor.promised = ballot;
        let accepted = acceptor.accepted.clone();
        fx.arm(Timer::Retry(attempt.slot), config.retry_ticks.clone());
        let record = Record::Promised {
            key: key.clone(),
            ballot,
        };
        persist_for_key(fx, record);
        for peer in config.peers() {
            let key = key.clone();
            fx.send(peer, Message::Prepare { key, ballot });
        }
        let own = Message::Promised {
            key,
            ballot,
            accepted,
        };
        fx.send(config.id, own);
    }

    pub(crate) fn on_promised(
        &mut self,
        config: &Config,
        from: NodeId,
        key: K,
        answered: Ballot,
        accepted: Option<Proposal<V>>,
        fx: &mut Effects<Self>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        let Phase::Preparing {
            ballot,
            promised,
            uncovered,
        } = &mut attempt.phase
        else {
            return;
        };
        if answered != *ballot {
            return; // The promise is for another ballot.
        }
        insert_once(promised, from);
        let higher = |proposal: &Proposal<V>| {
            let best = uncovered.as_ref().map(|best| best.ballot);
            proposal.ballot < answered && Some(proposal.ballot) > best
        };
        if let Some(proposal) = accepted.filter(higher) {
            *uncovered = Some(proposal);
        }
        if promised.len() >= majority(config.members.len()) {
            let uncovered = uncovered.take();
            self.finish_phase_1(config, key, answered, uncovered, fx);
        }
    }

    /// Ends phase 1 after a majority has promised `ballot`. `uncovered` is the highest-ballot proposal that those
    /// acceptors have accepted. If an earlier ballot decided a value, `uncovered` has that value.
    fn finish_phase_1(
        &mut self,
        config: &Config,
        key: K,
        ballot: Ballot,
        uncovered: Option<Proposal<V>>,
        fx: &mut Effects<Self>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        if uncovered.is_none() {
            // The promises report no accepted value, so nothing was decided when phase 1 began. Answer `Undecided` to
            // the reads that were already waiting at that time.
            attempt.waiting.retain(|waiting| {
                let answered = waiting.kind == RequestKind::Answer { covered: true };
                if answered {
                    let request = waiting.request;
                    report(fx, Output::Undecided { request });
                }
                !answered
            });
        }
        let proposed = attempt.value.clone();
        match uncovered.map(|proposal| proposal.value).or(proposed) {
            Some(value) => self.propose(config, key, Proposal { ballot, value }, fx),
            None if attempt.waiting.is_empty() => drop(self.end_attempt(&key, fx)),
            None => self.start_phase_1(config, key, fx), // Reads that arrived during phase 1 need a new phase 1.
        }
    }

    /// Phase 2a: sends `Accept` to all peers, and accepts the proposal locally.
    fn propose(&mut self, config: &Config, key: K, proposal: Proposal<V>, fx: &mut Effects<Self>) {
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        let Some(Instance::Open(acceptor)) = self.state.instances.get_mut(&key) else {
            return;
        };
        let ballot = proposal.ballot;
        attempt.phase = Phase::Accepting {
            proposal: proposal.clone(),
            accepted: Vec::new(),
        };
        fx.arm(Timer::Retry(attempt.slot), config.retry_ticks.clone());
        // Send `Accept` before persisting this node's own acceptance, so that the messages do not wait for that disk
        // write. `Accept` is safe to send as soon as the ballot is durable.
        for peer in config.peers() {
            let accept = Message::Accept {
                key: key.clone(),
                ballot,
                value: proposal.value.clone(),
            };
            fx.send(peer, accept);
        }
        acceptor.accepted = Some(proposal.clone());
        let record = Record::Accepted {
            key: key.clone(),
            proposal,
        };
        persist_for_key(fx, record);
        fx.send(config.id, Message::Accepted { key, ballot });
    }

    pub(crate) fn on_accepted(
        &mut self,
        config: &Config,
        from: NodeId,
        key: K,
        ballot: Ballot,
        fx: &mut Effects<Self>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&key) else {
            return;
        };
        let Phase::Accepting { proposal, accepted } = &mut attempt.phase else {
            return;
        };
        if proposal.ballot != ballot {
            return;
        }
        insert_once(accepted, from);
        if accepted.len() >= majority(config.members.len()) {
            let value = proposal.value.clone();
            for peer in config.peers() {
                let (key, value) = (key.clone(), value.clone());
                fx.send(peer, Message::Decided { key, value });
            }
            self.learn(key, value, fx);
        }
    }

    /// Handles a `Refused` message: backs off if an acceptor has rejected this proposer's current ballot.
    pub(crate) fn on_refused(
        &mut self,
        config: &Config,
        key: &K,
        ballot: Ballot,
        promised: Ballot,
        fx: &mut Effects<Self>,
    ) {
        let attempt = self.attempts.get(key);
        let current = attempt.and_then(Attempt::ballot) == Some(ballot);
        if current && promised > ballot {
            self.back_off(config, key, promised.round, fx);
        }
    }

    /// Called after this node's acceptor has promised `ballot`. If this node's proposer is using a lower ballot for
    /// `key`, the proposer backs off.
    pub(crate) fn back_off_if_preempted(
        &mut self,
        config: &Config,
        key: &K,
        ballot: Ballot,
        fx: &mut Effects<Self>,
    ) {
        let attempt = self.attempts.get(key);
        if attempt
            .and_then(Attempt::ballot)
            .is_some_and(|own| own < ballot)
        {
            self.back_off(config, key, 0, fx);
        }
    }

    /// Pauses this node's proposer for `key`, so that a competing proposer can finish. The proposer's next ballot will
    /// have a round higher than `above`.
    fn back_off(&mut self, config: &Config, key: &K, above: u64, fx: &mut Effects<Self>) {
        let Some(attempt) = self.attempts.get_mut(key) else {
            return;
        };
        attempt.phase = Phase::SetBack { above };
        let ticks = double_upper_bound(&config.backoff_ticks, attempt.setbacks);
        attempt.setbacks = config.doublings_max.min(attempt.setbacks.saturating_add(1));
        fx.arm(Timer::Retry(attempt.slot), ticks);
    }

    /// Handles the retry timer. In phase 1 or 2, resends `Prepare` or `Accept` to the acceptors that have not answered.
    /// After a backoff, starts phase 1 with a higher ballot.
    pub(crate) fn on_retry(&mut self, config: &Config, slot: Slot, fx: &mut Effects<Self>) {
        let Some(key) = self.slots.key(slot).cloned() else {
            return;
        };
        let Some(attempt) = self.attempts.get(&key) else {
            return;
        };
        let silent = |heard: &[NodeId]| {
            let silent = config.peers().filter(|peer| !heard.contains(peer));
            silent.collect::<Vec<_>>()
        };
        match &attempt.phase {
            Phase::SetBack { .. } => return self.start_phase_1(config, key, fx),
            Phase::Preparing {
                ballot, promised, ..
            } => {
                for peer in silent(promised) {
                    let (key, ballot) = (key.clone(), *ballot);
                    fx.send(peer, Message::Prepare { key, ballot });
                }
            }
            Phase::Accepting { proposal, accepted } => {
                for peer in silent(accepted) {
                    let accept = Message::Accept {
                        key: key.clone(),
                        ballot: proposal.ballot,
                        value: proposal.value.clone(),
                    };
                    fx.send(peer, accept);
                }
            }
        }
        fx.arm(Timer::Retry(slot), config.retry_ticks.clone());
    }

    /// Stops proposing or reading `key` without a decided value, and refuses the requests that wait for the key.
    pub(crate) fn abandon_attempt(&mut self, key: &K, refusal: Refusal, fx: &mut Effects<Self>) {
        for Waiting { request, .. } in self.end_attempt(key, fx) {
            report(fx, Output::Refused { request, refusal });
        }
    }

    /// Stops proposing or reading `key`, and returns the requests that still wait for an answer.
    pub(crate) fn end_attempt(&mut self, key: &K, fx: &mut Effects<Self>) -> Vec<Waiting> {
        let Some(attempt) = self.attempts.remove(key) else {
            return Vec::new();
        };
        self.slots.release(attempt.slot);
        fx.disarm(Timer::Retry(attempt.slot));
        attempt.waiting
    }
}

/// Inserts `node` into the sorted list, unless it is already there.
fn insert_once(nodes: &mut Vec<NodeId>, node: NodeId) {
    if let Err(place) = nodes.binary_search(&node) {
        nodes.insert(place, node);
    }
}

/// Returns `ticks` with its upper bound doubled `doublings` times.
fn double_upper_bound(ticks: &Ticks, doublings: u8) -> Ticks {
    let factor = 1_u32.checked_shl(doublings.into()).unwrap_or(u32::MAX);
    *ticks.start()..=ticks.end().saturating_mul(factor)
}
