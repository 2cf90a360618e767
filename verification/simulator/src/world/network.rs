//! The simulated network: bandwidth, delays and faults between a message's sender and its receiver.

use super::{Step, World, check_backing};
use crate::Time;
use crate::driver::Deed;
use crate::fault::Fault;
use crate::node::INBOX_MAX;
use crate::queue::{Delivery, What};
use crate::scramble::FAULT_MAX;
use crate::subject::Subject;
use quorate_machine::{Machine, NodeId, Retransmissions};
use std::collections::BTreeMap;
use std::time::Duration;

/// The size of every message in a run that limits copies: the least at which the driver does.
const LARGE_BYTES: usize = 4 << 10;

type Message<S> = <<S as Subject>::Machine as Machine>::Message;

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
    /// Sends a message, which follows `previous` in its node's turn.
    pub(super) fn send(
        &mut self,
        from: usize,
        to: NodeId,
        message: Message<S>,
        sent_in: u64,
        previous: &mut Option<Message<S>>,
    ) -> Step {
        let Some(to) = self.nodes.iter().position(|node| node.id == to) else {
            return Ok(());
        };
        let delivery = Delivery {
            from,
            to,
            disks: self.nodes[from].disks + self.nodes[to].disks,
            message,
            sent_in,
        };
        self.send_pieces(delivery, self.driver.split_depth, &mut Time(0), previous)
    }

    /// Splits a message up to `depth` times. Its pieces can be lost or repeated, but keep their order: none arrives
    /// before `earliest`.
    fn send_pieces(
        &mut self,
        delivery: Delivery<S::Machine>,
        depth: u32,
        earliest: &mut Time,
        previous: &mut Option<Message<S>>,
    ) -> Step {
        let halves = if depth > 0 {
            S::Machine::split(&delivery.message)
        } else {
            None
        };
        let Some(halves) = halves else {
            let message = self.driver.encode_message(delivery.message, previous)?;
            self.dispatch(
                Delivery {
                    message,
                    ..delivery
                },
                earliest,
            );
            return Ok(());
        };
        let (from, to) = (self.nodes[delivery.from].id, self.nodes[delivery.to].id);
        self.driver.count(Deed::SplitMessage);
        self.journal.note(self.now, || {
            format!("{from} splits a message to {to} into {halves:?}")
        });
        for message in halves {
            let disk = &self.nodes[delivery.from].disk.durable;
            check_backing(&self.subject, from, to, &message, disk)?;
            self.send_pieces(
                Delivery {
                    message,
                    ..delivery
                },
                depth - 1,
                earliest,
                previous,
            )?;
        }
        Ok(())
    }

    /// Applies the faults of the network to a message, and schedules its arrival.
    fn dispatch(&mut self, delivery: Delivery<S::Machine>, earliest: &mut Time) {
        let (from, to) = (delivery.from, delivery.to);
        self.counts.messages += 1;
        let Some(sent) = self.transmit(&delivery) else {
            return;
        };
        self.keep_old(&delivery, sent);
        let is_aimed = self.driver.aim().is_some();
        let limited = |at: Time| match is_aimed {
            true => at.min(sent + FAULT_MAX),
            false => at,
        };
        let random = &mut self.random.network;
        let mut arrival = sent + Time(random.within(100..=500));
        let (undelayed, mut again, mut echo) = (arrival, None, None);
        for &fault in &self.active {
            let injected = &self.faults[fault];
            match injected.fault {
                Fault::Loss(percent) if random.percent(percent) => {
                    self.counts.lost += 1;
                    self.counts.lost_between_nodes += 1;
                    return;
                }
                Fault::Duplication(percent) if random.percent(percent) => {
                    again = Some(random.heavy_tail(1_000));
                }
                Fault::Delay(scale) => match self.driver.tempo {
                    Some(tempo) => {
                        arrival = arrival + tempo.delay(scale, random);
                        echo = Some((tempo, scale));
                    }
                    None => arrival = arrival + Time(random.heavy_tail(scale.0)),
                },
                Fault::SlowLink(a, b, by) if (a, b) == (from, to) => arrival = arrival + by,
                Fault::Clog(a, b) if (a, b) == (from, to) => {
                    arrival = arrival.max(injected.until + Time(random.below(50)));
                }
                Fault::Replay if is_aimed => {}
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
        arrival = limited(arrival);
        if arrival > undelayed {
            self.delayed_until = self.delayed_until.max(arrival);
        }
        arrival = arrival.max(*earliest);
        *earliest = arrival;
        if self.subject.has_ordered_links() {
            // The queue keeps the order of events that have the same time.
            let latest = self.latest_arrivals.of(from, to);
            arrival = arrival.max(*latest);
            *latest = arrival;
        }
        if let Some(later) = again {
            self.counts.duplicated += 1;
            let delay = echo.map_or(Time(0), |(tempo, scale)| tempo.delay(scale, random));
            let copy = What::Deliver(delivery.clone());
            self.queue
                .push(limited(arrival + Time(later) + delay), copy);
        }
        self.queue.push(arrival, What::Deliver(delivery));
    }

    /// Whether the driver drops a message as a copy of one in transit, in a run in which all messages count as large.
    fn drops_copy(&mut self, delivery: &Delivery<S::Machine>) -> bool {
        let Delivery {
            from, to, message, ..
        } = delivery;
        if !self.driver.limits_copies {
            return false;
        }
        let key = Retransmissions::key::<S::Machine>(message, LARGE_BYTES);
        let (id, receiver, life) = (
            self.nodes[*from].id,
            self.nodes[*to].id,
            self.nodes[*to].life,
        );
        let (Some(key), Some(up)) = (key, &mut self.nodes[*from].up) else {
            return false;
        };
        // Small messages are not limited in production, so a protocol need not make progress under this limit. After the
        // last fault it therefore applies only within a turn, where it starves a message that shares the key of another.
        let losses = self.calm.map_or(life.into(), |_| self.now.0);
        let now = Duration::from_micros(self.now.0);
        if up
            .retransmissions
            .admit(receiver, key, LARGE_BYTES, now, losses)
        {
            return false;
        }
        self.counts.lost += 1;
        self.driver.count(Deed::DroppedCopy);
        self.journal.note(self.now, || {
            format!("{id} drops a message to {receiver} as a retransmission: {message:?}")
        });
        true
    }

    /// Queues a message on its link, and returns when its last byte is sent. On a link with limited bandwidth, copies of
    /// large messages are dropped by the rule of the production driver.
    fn transmit(&mut self, delivery: &Delivery<S::Machine>) -> Option<Time> {
        let (from, to, message) = (delivery.from, delivery.to, &delivery.message);
        let Some(rate) = self.subject.bytes_per_second(from, to) else {
            return (!self.drops_copy(delivery)).then_some(self.now);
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
