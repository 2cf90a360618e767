//! Checks the limits of batches and windows on the messages that members receive.

use quorate_machine::NodeId;
use quorate_replicated::{Config, Entry, Index, Payload};
use quorate_simulator::Violation;
use quorate_verify_consensus::simulation::Ledger;
use quorate_zab::{Epoch, Message};
use std::collections::BTreeMap;

const BATCH: &str = "a message respects the limits of a batch";
const WINDOW: &str = "proposals stay within the follower's window";

#[derive(Default)]
pub(super) struct Flow {
    batch_entries: usize,
    batch_bytes: usize,
    window_entries: usize,
    /// The highest index that a leader has received in an acknowledgement, by epoch and follower.
    acknowledged: BTreeMap<(Epoch, NodeId), Index>,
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
        let violated = match message {
            Message::Ack { epoch, matched, .. } => {
                let highest = self.acknowledged.entry((*epoch, from)).or_default();
                *highest = (*matched).max(*highest);
                None
            }
            Message::Diff { entries, .. } | Message::Propose { entries, .. }
                if !self.fits(entries) =>
            {
                Some(BATCH)
            }
            Message::Propose {
                epoch,
                prev,
                entries,
                ..
            } => {
                let acknowledged = self.acknowledged.get(&(*epoch, to));
                let limit = acknowledged.map(|index| index.plus(self.window_entries));
                (Some(prev.index.plus(entries.len())) > limit).then_some(WINDOW)
            }
            _ => None,
        };
        self.violation =
            violated.map(|name| Violation::new(name, format!("{from} → {to}: {message:?}")));
    }

    /// Reports a violation by the message that was just handled.
    pub(super) fn check(&mut self) -> Result<(), Violation> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn fits(&self, entries: &[Entry<u64>]) -> bool {
        let writes = entries
            .iter()
            .filter(|entry| matches!(entry.payload, Payload::Write { .. }));
        let bytes = writes.count() * size_of::<u64>();
        entries.len() <= 1 || (entries.len() <= self.batch_entries && bytes <= self.batch_bytes)
    }
}
