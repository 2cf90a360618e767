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
    /// The promises that are not due, each with the number of records that it still waits for. The queues are in the order
    /// of reporting: messages to other nodes, outputs, and the node's messages to itself. The gate keeps the order within
    /// each of them, but an output can overtake messages.
    waiting: [VecDeque<(u64, Promise<M>)>; 3],
    /// The promises that were reported and have not left the node yet.
    reported: VecDeque<Promise<M>>,
}

impl<M: Machine> Feed<M> {
    pub(crate) fn new(node: NodeId) -> Self {
        Feed {
            node,
            disk: Default::default(),
            waiting: Default::default(),
            reported: VecDeque::new(),
        }
    }

    /// The node has started or has made a step. Its disk lacks `unsynced` records, but its gate may not know of every sync yet.
    pub(crate) fn stepped(&mut self, host: &Host<M>, unsynced: u64, notify: Notify<'_, M>) {
        let durable = host.gate().unsynced().saturating_sub(unsynced);
        let mut known = self.waiting.each_ref().map(VecDeque::len);
        let waiting = host.gate().waiting_for_records();
        for (records, promise) in waiting.filter(|(records, _)| *records > durable) {
            let queue = match promise {
                Promise::Send { to, .. } if *to == self.node => 2,
                Promise::Send { .. } => 0,
                Promise::Output(_) => 1,
            };
            match known[queue] {
                0 => self.waiting[queue].push_back((records - durable, promise.clone())),
                _ => known[queue] -= 1,
            }
        }
        notify(&self.disk, Observed::Stepped(&host.machine));
    }

    /// The records of one step have become durable.
    pub(crate) fn synced(&mut self, records: &[M::Record], notify: Notify<'_, M>) {
        let before = &self.disk.clone();
        for record in records {
            M::apply(&mut self.disk, record);
        }
        notify(&self.disk, Observed::Synced { before, records });
        for queue in &mut self.waiting {
            for (outstanding, _) in &mut *queue {
                *outstanding = outstanding.saturating_sub(records.len() as u64);
            }
            while let Some((_, promise)) = queue.pop_front_if(|(records, _)| *records == 0) {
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
        self.waiting = Default::default();
        self.reported.clear();
    }
}

fn observed<M: Machine>(promise: &Promise<M>) -> Observed<'_, M> {
    match promise {
        Promise::Send { to, message } => Observed::Sent(*to, message),
        Promise::Output(output) => Observed::Output(output),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_machine::{Effects, Environment, Event, Ticks};

    /// Appends and acknowledges the entry of each command. Any other event applies the first entry.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Follower;

    impl Machine for Follower {
        type Config = ();
        type Command = u64;
        type Message = u64;
        type Timer = ();
        type Record = u64;
        type Durable = u64;
        type Output = u64;

        fn apply(durable: &mut u64, record: &u64) {
            *durable = *record;
        }

        fn start((): &(), _: &u64, _: &mut Effects<Self>) -> Self {
            Follower
        }

        fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
            match event {
                Event::Command(index) => {
                    fx.persist_entries(index - 1, index);
                    fx.send(NodeId(2), index);
                }
                _ => fx.output_up_to(1, 1),
            }
        }

        fn backed(_: NodeId, index: &u64, durable: &u64) -> bool {
            index <= durable
        }
    }

    struct Nowhere;

    impl Environment<Follower> for Nowhere {
        fn arm(&mut self, (): (), _: Ticks) {}
        fn disarm(&mut self, (): ()) {}
        fn write(&mut self, _: impl ExactSizeIterator<Item = u64>) {}
        fn send(&mut self, _: NodeId, _: u64) {}
        fn output(&mut self, _: u64) {}
    }

    #[test]
    fn an_output_that_overtakes_a_message_is_reported_with_its_own_sync() {
        let (mut feed, mut reported) = (Feed::new(NodeId(1)), Vec::new());
        let mut notify = |disk: &u64, event: Observed<'_, Follower>| match event {
            Observed::Sent(_, index) => reported.push(("message", *index, *disk)),
            Observed::Output(index) => reported.push(("output", *index, *disk)),
            Observed::Synced { .. } | Observed::Stepped(_) => {}
        };
        let mut host = Host::start(NodeId(1), &(), &0, &mut Nowhere);
        for event in [Event::Command(1), Event::Command(2), Event::Timeout(())] {
            host.step(&(), event, &mut Effects::new(), &mut Nowhere);
            feed.stepped(&host, host.gate().unsynced(), &mut notify);
        }
        feed.synced(&[1], &mut notify);
        feed.synced(&[2], &mut notify);
        let expected = [("message", 1, 1), ("output", 1, 1), ("message", 2, 2)];
        assert_eq!(reported, expected);
    }
}
