//! Linearizable reads without a log entry (Ongaro's dissertation, section 6.4).
//!
//! A leader numbers *rounds* of messages to its followers. It answers a read once a majority has acknowledged a round
//! that began after the read arrived, which proves that no later leader existed then.

use crate::{Config, Index, Output, Refusal, Request, StateMachine};
use quorate_machine::{Effects, Machine, Work};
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

impl<Q> PendingRead<Q> {
    fn with<T>(&self, query: T) -> PendingRead<T> {
        PendingRead {
            id: self.id,
            query,
            round: self.round,
            index: self.index,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Read<Q> {
    Query(PendingRead<Q>),
    /// The member that was asked evaluates the query itself, and needs only the read index.
    Index(PendingRead<()>),
}

impl<Q> Read<Q> {
    fn without_query(&self) -> PendingRead<()> {
        match self {
            Read::Query(read) => read.with(()),
            Read::Index(read) => read.with(()),
        }
    }

    fn is_due(&self, confirmed: u64, applied: Index) -> bool {
        let read = self.without_query();
        read.round <= confirmed && read.index <= applied
    }
}

/// The reads that wait at a leader, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reads<S: StateMachine>(VecDeque<Read<S::Query>>);

impl<S: StateMachine> Default for Reads<S> {
    fn default() -> Self {
        Reads(VecDeque::new())
    }
}

impl<S: StateMachine> Reads<S> {
    /// Queues a read. Returns its refusal if too many are waiting.
    #[must_use]
    pub fn offer(&mut self, config: &Config<S>, read: PendingRead<S::Query>) -> Option<Output<S>> {
        self.push(config, Read::Query(read))
    }

    /// [`Reads::offer`] for a read that may have no query.
    #[doc(hidden)]
    #[must_use]
    pub fn queue(
        &mut self,
        config: &Config<S>,
        mut read: PendingRead<Option<S::Query>>,
    ) -> Option<Output<S>> {
        match read.query.take() {
            Some(query) => self.push(config, Read::Query(read.with(query))),
            None => self.push(config, Read::Index(read.with(()))),
        }
    }

    fn push(&mut self, config: &Config<S>, read: Read<S::Query>) -> Option<Output<S>> {
        if self.0.len() >= config.max_waiting {
            let id = read.without_query().id;
            return Some(Output::busy(Request::Read { id }));
        }
        self.0.push_back(read);
        None
    }

    /// Whether a read waits for a later round than `round`.
    pub fn needs_round_after(&self, round: u64) -> bool {
        let last = self.0.back();
        last.is_some_and(|read| read.without_query().round > round)
    }

    /// Lets the waiting reads do without a round, because the leader holds a lease.
    #[doc(hidden)]
    pub fn confirm_all(&mut self) {
        for read in &mut self.0 {
            match read {
                Read::Query(read) => read.round = 0,
                Read::Index(read) => read.round = 0,
            }
        }
    }

    /// Removes and answers the oldest read, if its round is `confirmed` and its index is `applied` to `state`.
    pub fn answer_next(&mut self, confirmed: u64, applied: Index, state: &S) -> Option<Output<S>> {
        let read = self.0.pop_front_if(|read| read.is_due(confirmed, applied));
        Some(match read? {
            Read::Query(read) => {
                let (id, response) = (read.id, state.query(&read.query));
                Output::Answered { id, response }
            }
            Read::Index(read) => Output::Confirmed { id: read.id },
        })
    }

    /// Outputs [the answers](Reads::answer_next) that are due, and refuses a read whose query panics. Arms `resume` with
    /// zero ticks if the step has no time for all of them.
    pub fn answer<M: Machine<Output = Output<S>>>(
        &mut self,
        confirmed: u64,
        applied: Index,
        state: &S,
        resume: M::Timer,
        fx: &mut Effects<M>,
    ) {
        while let Some(read) = self.0.front()
            && read.is_due(confirmed, applied)
        {
            if matches!(read, Read::Query(_)) && !fx.has_time_for(Work::Query) {
                return fx.arm(resume, 0..=0);
            }
            let id = read.without_query().id;
            let (request, refusal) = (Request::Read { id }, Refusal::QueryPanicked);
            let answer = fx.catch_panic(|| self.answer_next(confirmed, applied, state));
            let answer = (answer.flatten()).unwrap_or(Output::Refused { request, refusal });
            // The answer follows the outputs of the commands that it reflects, which may still wait for this disk.
            fx.output_up_to(applied.0, answer);
        }
    }

    /// The waiting reads that have a query, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &PendingRead<S::Query>> {
        self.0.iter().filter_map(|read| match read {
            Read::Query(read) => Some(read),
            Read::Index(_) => None,
        })
    }

    /// All waiting reads, oldest first, without their queries.
    #[doc(hidden)]
    pub fn all(&self) -> impl Iterator<Item = PendingRead<()>> {
        self.0.iter().map(Read::without_query)
    }

    /// Whether no read is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
