//! Linearizable reads without a log entry (Ongaro's dissertation, section 6.4).
//!
//! A leader numbers *rounds* of messages to its followers. It answers a read once a majority has acknowledged a round
//! that began after the read arrived, which proves that no later leader existed then.

use crate::{Config, Index, Output, Request, StateMachine};
use std::collections::VecDeque;

/// A read that waits for its round.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PendingRead<Q> {
    /// The caller's id.
    pub id: u64,
    /// The application's query.
    pub query: Q,
    /// A majority must have acknowledged this round, which began after the read arrived.
    pub round: u64,
    /// The read waits until this index is applied. The index covers the commit index at the read's arrival, and every
    /// entry that an earlier leader may have committed.
    pub index: Index,
}

/// The reads that wait at a leader, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reads<S: StateMachine>(VecDeque<PendingRead<S::Query>>);

impl<S: StateMachine> Default for Reads<S> {
    fn default() -> Self {
        Reads(VecDeque::new())
    }
}

impl<S: StateMachine> Reads<S> {
    /// Queues a read. Returns its refusal if too many are waiting.
    #[must_use]
    pub fn offer(&mut self, config: &Config<S>, read: PendingRead<S::Query>) -> Option<Output<S>> {
        if self.0.len() >= config.max_waiting {
            return Some(Output::busy(Request::Read { id: read.id }));
        }
        self.0.push_back(read);
        None
    }

    /// Whether a read waits for a later round than `round`.
    pub fn needs_round_after(&self, round: u64) -> bool {
        self.0.back().is_some_and(|read| read.round > round)
    }

    /// Removes and answers the oldest read, if its round is `confirmed` and its index is `applied` to `state`.
    pub fn answer_next(&mut self, confirmed: u64, applied: Index, state: &S) -> Option<Output<S>> {
        let read = self
            .0
            .pop_front_if(|read| read.round <= confirmed && read.index <= applied)?;
        let (id, response) = (read.id, state.query(&read.query));
        Some(Output::Answered { id, response })
    }

    /// The waiting reads, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &PendingRead<S::Query>> {
        self.0.iter()
    }

    /// Whether no read is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
