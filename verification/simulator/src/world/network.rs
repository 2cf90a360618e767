//! The simulated network: bandwidth, delays and faults between a message's sender and its receiver.

use super::World;
use crate::Time;
use crate::fault::Fault;
use crate::node::INBOX_MAX;
use crate::queue::{Delivery, What};
use crate::subject::Subject;
use quorate_machine::{Machine, NodeId, Retransmissions};
use std::collections::BTreeMap;
use std::time::Duration;

/// A time for each link. This type is not generic, so its map is compiled only once.
pub(super) struct LinkTimes(BTreeMap<(usize, usize), Time>);

impl LinkTimes {
    pub(super) fn new() -> Self {
        LinkTimes(BTreeMap::new())
    }

    fn of(&mut self, from: usize, to: usize) -> &mut Time {
        self.0.entry((from, to)).or_default()
    }
}

impl<S: Subject> World<S> {
    pub(super) fn send(
        &mut self,
        from: usize,
        to: NodeId,
        message: <S::Machine as Machine>::Message,
        sent_in: u64,
    ) {
        let Some(to) = self.nodes.iter().position(|node| node.id == to) else {
            return;
        };
        let delivery = Delivery {
            from,
            to,
            disks: self.nodes[from].disks + self.nodes[to].disks,
            message,
            sent_in,
        };
        self.counts.messages += 1;
        let Some(sent) = self.transmit(&delivery) else {
            return;
        };
        let random = &mut self.random.network;
        let mut arrival = sent + Time(random.within(100..=500));
        let mut again = None;
        for &fault in &self.active {
            let injected = &self.faults[fault];
            match injected.fault {
                Fault::Loss(percent) if random.percent(percent) => {
                    self.counts.lost += 1;
                    return;
                }
                Fault::Duplication(percent) if random.percent(percent) => {
                    again = Some(random.heavy_tail(1_000));
                }
                Fault::Delay(scale) => arrival = arrival + Time(random.heavy_tail(scale.0)),
                Fault::SlowLink(a, b, by) if (a, b) == (from, to) => arrival = arrival + by,
                Fault::Clog(a, b) if (a, b) == (from, to) => {
                    arrival = arrival.max(injected.until + Time(random.below(50)));
                }
                Fault::Replay if random.percent(1) && self.kept.len() < INBOX_MAX => {
                    self.kept.push(delivery.clone());
                }
                _ if injected.fault.cuts(from, to) => {
                    self.counts.cut += 1;
                    return;
                }
                _ => {}
            }
        }
        if self.subject.has_ordered_links() {
            // The queue keeps the order of events that have the same time.
            let latest = self.latest_arrivals.of(from, to);
            arrival = arrival.max(*latest);
            *latest = arrival;
        }
        if let Some(later) = again {
            self.counts.duplicated += 1;
            let copy = What::Deliver(delivery.clone());
            self.queue.push(arrival + Time(later), copy);
        }
        self.queue.push(arrival, What::Deliver(delivery));
    }

    /// Queues a message on its link, and returns when its last byte is sent. On a link with limited bandwidth, copies of
    /// large messages are dropped by the rule of the production driver.
    fn transmit(&mut self, delivery: &Delivery<S::Machine>) -> Option<Time> {
        let (from, to, message) = (delivery.from, delivery.to, &delivery.message);
        let Some(rate) = self.subject.bytes_per_second(from, to) else {
            return Some(self.now);
        };
        let bytes = self.subject.message_bytes(message);
        // A restart of the receiver breaks the connection.
        let (receiver, losses) = (self.nodes[to].id, self.nodes[to].life.into());
        let now = Duration::from_micros(self.now.0);
        let sent = &mut self.nodes[from].up.as_mut()?.retransmissions;
        if let Some(key) = Retransmissions::key::<S::Machine>(message, bytes)
            && !sent.admit(receiver, key, bytes, now, losses)
        {
            return None;
        }
        if self.nodes[to].up.is_none() {
            self.counts.undelivered += 1;
            return None;
        }
        let takes = Time(Time::seconds(bytes as u64).0 / rate.get());
        let busy_until = self.busy_until.of(from, to);
        *busy_until = self.now.max(*busy_until) + takes;
        Some(*busy_until)
    }
}
