//! Checks the limits of batches and windows on the messages that members receive.

use quorate_machine::NodeId;
use quorate_multi_paxos::{Ballot, Message, MultiPaxos, Run};
use quorate_replicated::{Config, Index, Payload};
use quorate_simulator::Violation;
use quorate_verify_consensus::simulation::Ledger;
use std::collections::BTreeMap;

const BATCH: &str = "a message respects the limits of a batch";
const WINDOW: &str = "proposals stay within the follower's window";

#[derive(Default)]
pub(super) struct Flow {
    batch_entries: usize,
    batch_bytes: usize,
    window_entries: usize,
    /// The chosen prefix of each leader at its election, where the windows begin.
    starts: BTreeMap<Ballot, Index>,
    /// The highest slot that an answer to a leader has named, by ballot and acceptor.
    answered: BTreeMap<(Ballot, NodeId), Index>,
    violation: Option<Violation>,
}

impl Flow {
    pub(super) fn new(config: &Config<Ledger>) -> Self {
        Flow {
            batch_entries: config.batch_entries,
            batch_bytes: config.batch_bytes,
            window_entries: config.window_entries,
            ..Flow::default()
        }
    }

    /// Notes a message that `to` is about to handle.
    pub(super) fn receives(&mut self, to: NodeId, from: NodeId, message: &Message<u64>) {
        let ballot = message.ballot();
        let violated = match message {
            Message::Accepted(answer) => {
                let highest = self.answered.entry((ballot, from)).or_default();
                *highest = answer.last.max(answer.through).max(*highest);
                None
            }
            Message::Promise(page) => (!self.fits(&page.votes)).then_some(BATCH),
            Message::Accept(accept) if !self.fits(std::slice::from_ref(&accept.run)) => Some(BATCH),
            Message::Accept(accept) if !accept.run.values.is_empty() => {
                let answered = self
                    .answered
                    .get(&(ballot, to))
                    .max(self.starts.get(&ballot));
                let limit = answered.map(|slot| slot.plus(self.window_entries));
                (Some(accept.run.last()) > limit).then_some(WINDOW)
            }
            _ => None,
        };
        self.violation =
            violated.map(|name| Violation::new(name, format!("{from} → {to}: {message:?}")));
    }

    /// Notes a member after an event, and reports a violation by the message that it has just handled.
    pub(super) fn check(&mut self, member: &MultiPaxos<Ledger>) -> Result<(), Violation> {
        if member.is_leader() {
            self.starts
                .entry(member.promised())
                .or_insert(member.chosen());
        }
        self.violation.take().map_or(Ok(()), Err)
    }

    fn fits(&self, runs: &[Run<u64>]) -> bool {
        let values = || runs.iter().flat_map(|run| &run.values);
        let writes = values().filter(|value| matches!(value, Payload::Write { .. }));
        let (count, bytes) = (values().count(), writes.count() * size_of::<u64>());
        count <= 1 || (count <= self.batch_entries && bytes <= self.batch_bytes)
    }
}
