//! One step of a node, as its driver sees it.

use crate::{Key, Member};
use quorate_machine::{Effects, Event, NodeId, Promise};
use quorate_paxos::{Ballot, Config, Message, Output, Record};

/// A message with its receiver.
pub(super) type Sent = (NodeId, Message<Key, u8>);

/// An event, and the effects with which the machine has responded.
pub(super) struct Step<'a> {
    pub(super) config: &'a Config,
    pub(super) event: &'a Event<Member>,
    pub(super) effects: &'a Effects<Member>,
}

impl Step<'_> {
    fn promises(&self) -> impl Iterator<Item = &Promise<Member>> {
        let immediate = self.effects.immediate().iter();
        immediate.chain(self.effects.promises())
    }

    /// The outputs for which `wanted` is true, in order.
    pub(super) fn outputs(&self, wanted: fn(&Output<Key, u8>) -> bool) -> Vec<Output<Key, u8>> {
        let outputs = self.promises().filter_map(|promise| match promise {
            Promise::Output(output) if wanted(output) => Some(output.clone()),
            _ => None,
        });
        outputs.collect()
    }

    /// The messages to other nodes, in order.
    pub(super) fn sent(&self) -> Vec<Sent> {
        let sent = self.promises().filter_map(|promise| match promise {
            Promise::Send { to, message } if *to != self.config.id => Some((*to, message.clone())),
            _ => None,
        });
        sent.collect()
    }

    /// The ballot of the node's own that the step stores as promised.
    pub(super) fn new_ballot(&self) -> Option<Ballot> {
        let mut records = self.effects.records().iter();
        records.find_map(|record| match record {
            Record::Promised { ballot, .. } if ballot.node == self.config.id => Some(*ballot),
            _ => None,
        })
    }

    /// Whether an answer with a decided value waits for a record of this step.
    pub(super) fn delays_decision(&self) -> bool {
        let mut promises = self.effects.promises_after_records();
        promises.any(|(records, promise)| {
            records > 0 && matches!(promise, Promise::Output(Output::Decided { .. }))
        })
    }
}
