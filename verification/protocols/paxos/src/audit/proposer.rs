//! The audit of one attempt: what a proposer owes after the events that it has received for one key.

use super::step::{Sent, Step};
use super::{ACCESSORS, BALLOTS, Checked, Violation, require, require_equal};
use crate::Key;
use quorate_machine::{Event, NodeId, Ticks, majority};
use quorate_paxos::{
    Attempt, Ballot, Config, Message, Output, Phase, Proposal, Refusal, RequestKind, Timer,
};

/// The effects that a step must have, apart from its records.
#[derive(Default)]
pub(super) struct Owed {
    /// The answers and refusals.
    pub(super) answers: Vec<Output<Key, u8>>,
    /// The proposer's messages to its peers.
    pub(super) sent: Vec<Sent>,
    /// The value that the node learns for the step's key.
    pub(super) learned: Option<u8>,
    /// The duration with which the timer of the step's key is armed.
    pub(super) ticks: Option<Ticks>,
}

/// The unanswered requests for one key, and the progress of the node's proposer as its messages show it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Proposer {
    key: Key,
    pub(super) requests: Vec<(u64, RequestKind)>,
    /// The value of the first proposal among the requests.
    value: Option<u8>,
    phase: Phase<u8>,
    /// How often the upper bound of the next backoff is doubled.
    doublings: u8,
    pub(super) timer: Option<Timer>,
}

impl Proposer {
    pub(super) fn new(key: Key) -> Self {
        Proposer {
            key,
            requests: Vec::new(),
            value: None,
            phase: Phase::SetBack { above: 0 },
            doublings: 0,
            timer: None,
        }
    }

    /// Adds a proposal of `value`, or a read if there is none.
    pub(super) fn add(&mut self, request: u64, value: Option<u8>) {
        let read = RequestKind::Answer { covered: false };
        let kind = value.map_or(read, |_| RequestKind::Decision);
        self.requests.push((request, kind));
        self.value = self.value.or(value);
    }

    /// Follows a step that concerns this key. `promised` is the ballot that the node had stored for it before.
    pub(super) fn follow(&mut self, step: &Step<'_>, promised: Ballot, owed: &mut Owed) -> Checked {
        let config = step.config;
        match (step.event, &self.phase) {
            (Event::Timeout(_), Phase::SetBack { .. }) => self.prepare(step, promised, owed)?,
            (Event::Timeout(_), _) => self.ask(config, owed),
            (Event::Command(_), _) if self.timer.is_none() => self.prepare(step, promised, owed)?,
            (Event::Command(_), _) => {}
            (Event::Receive { from, message }, _) => {
                self.receive(config, *from, message, owed);
                self.advance(step, promised, owed)?;
            }
        }
        Ok(())
    }

    fn ballot(&self) -> Option<Ballot> {
        match &self.phase {
            Phase::Preparing { ballot, .. } => Some(*ballot),
            Phase::Accepting { proposal, .. } => Some(proposal.ballot),
            Phase::SetBack { .. } => None,
        }
    }

    /// Counts a reply to the current ballot, or backs off if `message` shows a higher one.
    fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: &Message<Key, u8>,
        owed: &mut Owed,
    ) {
        let Some(own) = self.ballot() else { return };
        let count = |nodes: &mut Vec<NodeId>| {
            nodes.push(from);
            nodes.sort_unstable();
            nodes.dedup();
        };
        match (message, &mut self.phase) {
            (Message::Prepare { ballot, .. } | Message::Accept { ballot, .. }, _)
                if *ballot > own =>
            {
                // The node stores this ballot as its promise, which the next ballot must exceed anyway.
                self.back_off(config, 0, owed);
            }
            (
                Message::Refused {
                    ballot, promised, ..
                },
                _,
            ) if *ballot == own => self.back_off(config, promised.round, owed),
            (
                Message::Promised {
                    ballot, accepted, ..
                },
                Phase::Preparing {
                    promised,
                    uncovered,
                    ..
                },
            ) if *ballot == own => {
                count(promised);
                let reported = uncovered.iter().chain(accepted);
                *uncovered = reported.max_by_key(|proposal| proposal.ballot).cloned();
            }
            (Message::Accepted { ballot, .. }, Phase::Accepting { accepted, .. })
                if *ballot == own =>
            {
                count(accepted);
            }
            _ => {}
        }
    }

    /// Ends the current phase if a majority has replied.
    fn advance(&mut self, step: &Step<'_>, stored: Ballot, owed: &mut Owed) -> Checked {
        let (config, key) = (step.config, self.key);
        let enough = majority(config.members.len());
        match &self.phase {
            Phase::Preparing {
                ballot,
                promised,
                uncovered,
            } if promised.len() >= enough => {
                let (ballot, reported) = (*ballot, uncovered.as_ref().map(|one| one.value));
                if reported.is_none() {
                    let covered = RequestKind::Answer { covered: true };
                    let reads = self.requests.extract_if(.., |(_, kind)| *kind == covered);
                    let undecided = reads.map(|(request, _)| Output::Undecided { request });
                    owed.answers.extend(undecided);
                }
                if let Some(value) = reported.or(self.value) {
                    self.phase = Phase::Accepting {
                        proposal: Proposal { ballot, value },
                        accepted: Vec::new(),
                    };
                    self.ask(config, owed);
                } else if !self.requests.is_empty() {
                    self.prepare(step, stored, owed)?;
                }
            }
            Phase::Accepting { proposal, accepted } if accepted.len() >= enough => {
                let value = proposal.value;
                let notify = |peer| (peer, Message::Decided { key, value });
                owed.sent.extend(config.peers().map(notify));
                owed.learned = Some(value);
            }
            _ => {}
        }
        Ok(())
    }

    /// Begins phase 1 with the ballot that the step has stored, or refuses all requests if no round is left.
    fn prepare(&mut self, step: &Step<'_>, promised: Ballot, owed: &mut Owed) -> Checked {
        let mut known = promised.round.max(step.config.above_round);
        if let Phase::SetBack { above } = self.phase {
            known = known.max(above);
        }
        if known == u64::MAX {
            self.refuse(Refusal::Exhausted, owed);
            return Ok(());
        }
        let ballot = step.new_ballot().ok_or_else(|| Violation {
            property: BALLOTS,
            reason: format!("phase 1 is due for key {}, but has no ballot", self.key),
        })?;
        require(BALLOTS, ballot.round > known, || {
            format!("{ballot} does not exceed round {known}")
        })?;
        self.phase = Phase::Preparing {
            ballot,
            promised: Vec::new(),
            uncovered: None,
        };
        for (_, kind) in &mut self.requests {
            if let RequestKind::Answer { covered } = kind {
                *covered = true;
            }
        }
        self.ask(step.config, owed);
        Ok(())
    }

    /// Expects the request of the current phase for each peer that has not answered it.
    fn ask(&self, config: &Config, owed: &mut Owed) {
        let key = self.key;
        let (request, answered) = match self.phase {
            Phase::Preparing {
                ballot,
                ref promised,
                ..
            } => (Message::Prepare { key, ballot }, promised),
            Phase::Accepting {
                proposal: Proposal { ballot, value },
                ref accepted,
            } => (Message::Accept { key, ballot, value }, accepted),
            Phase::SetBack { .. } => return,
        };
        let silent = config.peers().filter(|peer| !answered.contains(peer));
        owed.sent.extend(silent.map(|peer| (peer, request.clone())));
        owed.ticks = Some(config.retry_ticks.clone());
    }

    fn back_off(&mut self, config: &Config, above: u64, owed: &mut Owed) {
        let (shortest, longest) = config.backoff_ticks.clone().into_inner();
        let factor = 2_u32.saturating_pow(self.doublings.into());
        owed.ticks = Some(shortest..=longest.saturating_mul(factor));
        self.doublings += u8::from(self.doublings < config.doublings_max);
        self.phase = Phase::SetBack { above };
    }

    /// Expects `value` as the answer to all requests.
    pub(super) fn answer(&mut self, value: u8, owed: &mut Owed) {
        let answer = |(request, _)| Output::Decided { request, value };
        owed.answers.extend(self.requests.drain(..).map(answer));
    }

    /// Expects that all requests are refused.
    pub(super) fn refuse(&mut self, refusal: Refusal, owed: &mut Owed) {
        let refuse = |(request, _)| Output::Refused { request, refusal };
        owed.answers.extend(self.requests.drain(..).map(refuse));
    }

    /// Compares each accessor of `attempt` with the history.
    pub(super) fn check_accessors(&self, attempt: &Attempt<u8>) -> Checked {
        let requests = self.requests.iter().copied();
        require(ACCESSORS, attempt.requests().eq(requests), || {
            format!("{:?} wait, but the node has {attempt:?}", self.requests)
        })?;
        require_equal(ACCESSORS, &attempt.waiting(), &self.requests.len())?;
        require_equal(ACCESSORS, &attempt.value(), &self.value.as_ref())?;
        require_equal(ACCESSORS, attempt.phase(), &self.phase)?;
        require_equal(ACCESSORS, &attempt.ballot(), &self.ballot())?;
        require_equal(ACCESSORS, &Some(Timer::Retry(attempt.slot())), &self.timer)
    }
}
