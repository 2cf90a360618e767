//! The two faults of an aimed run, which react to what a node has just done.
//!
//! Most mistakes of replication do harm only if a node is cut off just after it has written or promised something, several
//! times in a row. Faults that are drawn before the run seldom hit those moments.
//!
//! Both act only while a fault of their kind is on, so the subject's statements and the minimiser apply to them too.

use super::World;
use crate::fault::{Fault, Kind};
use crate::queue::{Delivery, What};
use crate::scramble::{FAULT_MAX, SHIFTING};
use crate::trial::{Account, Trials};
use crate::{Random, Subject, Time};
use quorate_machine::{Effects, Event, Machine, Promise};
use std::collections::VecDeque;

/// The number of messages to each node that can arrive again.
const OLD_MAX: usize = 128;
/// The number of old messages that are tried, to find one that changes its receiver.
const TRIES: usize = 8;
/// The most old messages in a run. Each can cause turns that bring further ones.
const REPLAYS_MAX: u64 = 1_000;

/// The usual chance in a thousand that the partition changes after a step with these effects.
pub(crate) fn weight<M: Machine>(effects: &Effects<M>) -> u64 {
    let promises = effects.promises().chain(effects.immediate());
    let promised = promises.map(|promise| match promise {
        Promise::Send { .. } => 20,
        Promise::Output(_) => 250,
    });
    let written = (!effects.records().is_empty()).then_some(60);
    promised.chain(written).max().unwrap_or(0)
}

/// The state of the aimed faults. Other runs do not use it.
pub(crate) struct Aimed<M: Machine> {
    partitions: Random,
    replays: Random,
    /// The latest messages to each node, delivered or not, with the times at which they were sent. The newest is first.
    old: Vec<VecDeque<(Time, Delivery<M>)>>,
    pub(crate) trials: Account,
}

impl<M: Machine> Aimed<M> {
    pub(crate) fn new(nodes: usize, partitions: Random, replays: Random, trials: Account) -> Self {
        Aimed {
            partitions,
            replays,
            old: vec![VecDeque::new(); nodes],
            trials,
        }
    }
}

impl<S: Subject> World<S> {
    /// The place in `faults` of a fault of `kind` that is on, if the run is aimed.
    fn aimed_fault(&self, kind: Kind) -> Option<usize> {
        self.driver.aim()?;
        let mut active = self.active.iter().copied();
        active.find(|fault| self.faults[*fault].fault.kind() == kind)
    }

    /// Remembers a message that enters the network at `sent`.
    pub(super) fn keep_old(&mut self, delivery: &Delivery<S::Machine>, sent: Time) {
        if self.aimed_fault(Kind::Replay).is_some() && !self.subject.has_ordered_links() {
            let old = &mut self.aimed.old[delivery.to];
            old.truncate(OLD_MAX - 1);
            old.push_front((sent, delivery.clone()));
        }
    }

    /// May change the partition after a turn of `node` whose steps have this [`weight`], before its messages leave.
    pub(super) fn shift_partition(&mut self, node: usize, weight: u64) {
        let Some((aim, fault)) = self.driver.aim().zip(self.aimed_fault(Kind::Partition)) else {
            return;
        };
        if self.aimed.partitions.below(2_000) >= weight * aim.pace {
            return;
        }
        let sides = draw_sides(&mut self.aimed.partitions, self.nodes.len(), node);
        self.journal.note(self.now, || match sides == SHIFTING {
            true => "--- now no partition".to_owned(),
            false => format!("--- now {sides}"),
        });
        self.faults[fault].fault = sides;
    }

    /// May deliver an old message that would change `node`. A correct protocol ignores most, so blind copies are wasted.
    pub(super) fn replay_to(&mut self, node: usize) {
        let Some((aim, _)) = self.driver.aim().zip(self.aimed_fault(Kind::Replay)) else {
            return;
        };
        if self.counts.replayed >= REPLAYS_MAX || !self.aimed.replays.percent(aim.replay_percent) {
            return;
        }
        let arrival = self.now + Time(1);
        let old = &mut self.aimed.old[node];
        old.truncate(old.partition_point(|(sent, _)| arrival <= *sent + FAULT_MAX));
        let mut places = draw_places(&mut self.aimed.replays, old.len());
        places.retain(|place| {
            let (sent, delivery) = &self.aimed.old[node][*place];
            let is_in_time = *sent <= self.now && arrival <= *sent + FAULT_MAX;
            // No connection outlives the loss of a disk at either end.
            is_in_time && self.nodes[delivery.from].disks + self.nodes[node].disks == delivery.disks
        });
        if places.is_empty() {
            return;
        }
        let old = &self.aimed.old[node];
        let mut events = places.iter().map(|place| Event::Receive {
            from: self.nodes[old[*place].1.from].id,
            message: old[*place].1.message.clone(),
        });
        let mut trials = Trials {
            nodes: &self.nodes,
            steps: self.steps,
            account: &mut self.aimed.trials,
        };
        let Some(found) = trials.first_effective(node, self.subject.config(node), &mut events)
        else {
            return;
        };
        // A recorded answer may be for a longer list, if its run has taken another course.
        let (sent, delivery) = &old[places[found.min(places.len() - 1)]];
        let (from, to) = (self.nodes[delivery.from].id, self.nodes[node].id);
        self.journal.note(self.now, || {
            format!("--- replays a message from {from} to {to} that was sent at {sent}")
        });
        self.counts.replayed += 1;
        self.queue.push(arrival, What::Deliver(delivery.clone()));
    }
}

/// Draws no partition, or a minority that is mostly as large as possible and often includes `node`.
fn draw_sides(random: &mut Random, nodes: usize, node: usize) -> Fault {
    let mut order = Vec::from_iter(0..nodes);
    random.shuffle(&mut order);
    if random.percent(50) {
        order.sort_by_key(|other| *other != node);
    }
    let size = match random.below(10) {
        0..2 => return SHIFTING,
        2..7 => nodes / 2,
        _ => random.within(1..=nodes as u64 / 2) as usize,
    };
    Fault::Partition((0..nodes).map(|at| order[..size].contains(&at)).collect())
}

/// Draws some of the latest `count` messages. Every order of magnitude of their age is equally likely.
fn draw_places(random: &mut Random, count: usize) -> Vec<usize> {
    let place = |_| {
        let reach = (count as u64).min(4 << random.below(6));
        random.below(reach) as usize
    };
    (0..TRIES.min(count)).map(place).collect()
}
