//! The events of a simulated node, in the order in which a search reports them to a monitor.
//!
//! The simulator syncs the records of several steps at once, and releases their messages afterwards. A mapping would
//! then see a message of an old term beside a disk with a new one, which it never does in a search. So a message or an
//! output is reported as soon as the records that it waits for are durable. If the node crashes before it leaves, the
//! monitor has seen a message that the network could have lost.

use quorate_machine::{Host, Machine, NodeId, Promise};
use quorate_model::monitor::Observed;
use std::collections::VecDeque;

/// Takes an event, with the node's disk after it.
pub(crate) type Notify<'a, M> = &'a mut dyn FnMut(&<M as Machine>::Durable, Observed<'_, M>);

pub(crate) struct Feed<M: Machine> {
    node: NodeId,
    disk: M::Durable,
    /// The promises that are not due, each with the number of records that it still waits for.
    waiting: VecDeque<(u64, Promise<M>)>,
    /// The promises that were reported and have not left the node yet.
    reported: VecDeque<Promise<M>>,
}

impl<M: Machine> Feed<M> {
    pub(crate) fn new(node: NodeId) -> Self {
        Feed {
            node,
            disk: Default::default(),
            waiting: VecDeque::new(),
            reported: VecDeque::new(),
        }
    }

    /// The node has started or has made a step. Its gate knows of every sync by then.
    pub(crate) fn stepped(&mut self, host: &Host<M>, notify: Notify<'_, M>) {
        let new = host.gate().waiting_for_records().skip(self.waiting.len());
        self.waiting
            .extend(new.map(|(records, promise)| (records, promise.clone())));
        notify(&self.disk, Observed::Stepped(&host.machine));
    }

    /// The records of one step have become durable.
    pub(crate) fn synced(&mut self, records: &[M::Record], notify: Notify<'_, M>) {
        let before = &self.disk.clone();
        for record in records {
            M::apply(&mut self.disk, record);
        }
        notify(&self.disk, Observed::Synced { before, records });
        for (outstanding, _) in &mut self.waiting {
            *outstanding = outstanding.saturating_sub(records.len() as u64);
        }
        // Messages to other nodes come first, then outputs, and then the node's messages to itself.
        let mut due = [Vec::new(), Vec::new(), Vec::new()];
        while let Some((_, promise)) = self.waiting.pop_front_if(|(records, _)| *records == 0) {
            let rank = match promise {
                Promise::Send { to, .. } if to == self.node => 2,
                Promise::Send { .. } => 0,
                Promise::Output(_) => 1,
            };
            due[rank].push(promise);
        }
        for promises in due {
            for promise in promises {
                notify(&self.disk, observed(&promise));
                self.reported.push_back(promise);
            }
        }
    }

    /// A message or an output leaves the node, or the node handles a message to itself.
    pub(crate) fn released(&mut self, promise: &Promise<M>, notify: Notify<'_, M>) {
        match self.reported.iter().position(|other| other == promise) {
            Some(position) => _ = self.reported.remove(position),
            None => notify(&self.disk, observed(promise)),
        }
    }

    pub(crate) fn crashed(&mut self) {
        self.waiting.clear();
        self.reported.clear();
    }
}

fn observed<M: Machine>(promise: &Promise<M>) -> Observed<'_, M> {
    match promise {
        Promise::Send { to, message } => Observed::Sent(*to, message),
        Promise::Output(output) => Observed::Output(output),
    }
}
