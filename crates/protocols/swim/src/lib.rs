//! Failure detection by SWIM (Das, Gupta and Motivala, 2002) with the refinements of Lifeguard (Dadgar, Phillips and
//! Currey, 2018).
//!
//! Every member eventually declares a crashed member dead, and a member that is alive and reachable does not stay
//! suspected. An idle member sends two small messages in each period, whatever the size of the cluster.
//!
//! 1. **Probing** (`probe.rs`). In each period a member pings one peer. If no acknowledgement arrives, it asks a few
//!    others to ping the peer too, so that one broken link does not cause a suspicion.
//! 2. **Suspicion** (`suspicion.rs`). A peer that answers neither is suspected, and declared dead after a timeout. The
//!    timeout shrinks as other members confirm the suspicion with failed probes of their own.
//! 3. **Refutation.** A member that learns that it is suspected or dead raises its [`Generation`], which overrides
//!    everything that was reported about earlier ones.
//! 4. **Dissemination** (`gossip.rs`). Changes travel on the probes' messages, and on gossip messages while there are
//!    any changes to send.
//!
//! The machine does not decide who is a member. Its caller sets the [roster](Command::Roster), and messages from or about
//! other nodes are ignored. A dead member stays in the roster and is still probed, so the sides of a partition find each
//! other again.
//!
//! The verdicts are hints. No safety property of another protocol may depend on them, because a slow member cannot be
//! told from a crashed one.
//!
//! # Lifeguard
//!
//! Three refinements keep a slow member from declaring healthy ones dead. The times are the defaults for a period of one
//! second.
//!
//! | refinement | here |
//! |---|---|
//! | local health | A member's *strain* rises, up to 8, if its helpers do not answer or if it must refute. Each answered probe lowers it. Probes take `strain + 1` times as long. |
//! | dynamic suspicion | A suspicion lasts 24 s. Each further accuser shortens it, down to 4 s with three of them, or with all that a small cluster has. |
//! | buddy system | Every message has the sender's belief about its receiver, so a suspect learns of the suspicion from any message. |
//!
//! # Differences from the papers
//!
//! - **Every second probe goes to a suspect, or else to the next member by id.** With the paper's pseudo-random order
//!   alone, some crashes are noticed and confirmed late.
//! - **A reported death counts only as a fully confirmed suspicion.** A member that was cut off has declared all others
//!   dead. When it returns, they have 4 s to refute that.
//! - **The generation is durable, and rises at every start,** so suspicions of a crashed process do not apply to its
//!   successor. The paper calls it the incarnation number. A member with a lost or damaged log learns its old generation
//!   from the first message and continues above it, so its repair needs no other member.
//! - **There is no exchange of the whole state.** A member that misses a change learns it from its own probe of that
//!   peer, within `2 * members` probes. Peers report the dead members to one that has just started.
//! - **A timeout waits while messages are known to be delayed** by a slow link or a slow disk.
//!
//! A dead member cannot reappear after its entry was garbage-collected (quickwit-oss/chitchat#155), because an entry is
//! deleted only when its member leaves the roster.
//!
//! # What is checked
//!
//! `quorate check swim` searches two and three members with crashes, a lost disk, a broken link and a change of the
//! roster, and simulates up to five. Liveness assumes that only a bounded number of messages is lost and of timers fires
//! early. The model has no durations, so `tests/swim/scenarios.rs` checks the timeouts.

#![warn(missing_docs)]

mod config;
mod gossip;
pub mod invariants;
mod message;
mod probe;
mod suspicion;
#[cfg(feature = "wire")]
mod wire;

pub use config::{Config, Tuning};
pub use message::{ACCUSERS_MAX, Belief, Generation, Kind, Message, REPORTS_MAX, Report, Status};
pub use probe::Probe;

use quorate_machine::{Effects, Event, Machine, NodeId, Piece, Remains, Repair};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A request from the node's own shell.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Replaces the members. A new one is presumed alive. The set may include this node.
    Roster(BTreeSet<NodeId>),
}

/// The machine's timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Timer {
    /// Ends the present phase of the probe, or starts the next probe.
    Probe,
    /// Sends the changes that are still to be disseminated.
    Gossip,
    /// Gives up the ping that this member has requested.
    Relay(NodeId),
    /// Ends a stage of the suspicion of this member.
    Suspicion(NodeId),
}

/// The output: a peer has entered the roster, or its status has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Changed {
    /// The peer.
    pub member: NodeId,
    /// Its new status.
    pub status: Status,
}

/// A member's state for one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Peer {
    /// The peer's latest known generation, and the status of that generation.
    pub belief: Belief,
    /// The members whose own probes of this generation have failed. Empty unless the peer is suspected.
    pub accusers: BTreeSet<NodeId>,
    /// Whether another member has declared the suspected generation dead, which counts as all confirmations.
    pub is_confirmed: bool,
    /// The number of stages of the suspicion's timeout that have passed.
    pub stages: u8,
}

/// One member's failure detector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Swim {
    generation: Generation,
    peers: BTreeMap<NodeId, Peer>,
    /// The peers in the order of [`Config::order`].
    order: Vec<NodeId>,
    /// The position in `order` of the next probe's target.
    next_target: usize,
    /// The position in `order` of the next helper or gossip partner.
    next_partner: usize,
    /// Whether the next probe is an extra one, which does not follow `order`.
    is_extra_turn: bool,
    /// The probe that has no answer yet.
    probe: Option<Probe>,
    /// For each member that has requested a ping, its target.
    relays: BTreeMap<NodeId, NodeId>,
    /// For each member whose status is being disseminated, the number of transmissions that are left.
    rumors: BTreeMap<NodeId, u8>,
    /// Lifeguard's local health multiplier, less one.
    strain: u8,
}

impl Machine for Swim {
    type Config = Config;
    type Command = Command;
    type Message = Message;
    type Timer = Timer;
    type Record = Generation;
    type Durable = Generation;
    type Output = Changed;

    fn apply(durable: &mut Generation, record: &Generation) {
        *durable = (*durable).max(*record);
    }

    fn start(config: &Config, durable: &Generation, fx: &mut Effects<Self>) -> Self {
        let mut swim = Swim {
            generation: *durable,
            peers: BTreeMap::new(),
            order: Vec::new(),
            next_target: 0,
            next_partner: 0,
            is_extra_turn: false,
            probe: None,
            relays: BTreeMap::new(),
            rumors: BTreeMap::new(),
            strain: 0,
        };
        swim.set_roster(config, &config.members, fx);
        // A new generation keeps suspicions of the previous process from applying to this one.
        swim.supersede(config, *durable, fx);
        swim.schedule_gossip(config, false, fx);
        // Members that start together must not probe in step.
        let period = config.tuning.period_ticks;
        fx.arm(Timer::Probe, period / 2..=period);
        swim
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let mut is_gossip_armed = !self.rumors.is_empty();
        match event {
            Event::Command(Command::Roster(members)) => self.set_roster(config, &members, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Probe) => self.advance_probe(config, fx),
            Event::Timeout(Timer::Relay(origin)) => self.give_up_relay(config, origin, fx),
            Event::Timeout(Timer::Suspicion(member)) => self.end_stage(config, member, fx),
            Event::Timeout(Timer::Gossip) => {
                is_gossip_armed = false;
                self.gossip(config, fx);
            }
        }
        self.schedule_gossip(config, is_gossip_armed, fx);
    }

    fn compact(&self, _: &Config, last: Option<&Generation>) -> Vec<Generation> {
        Vec::from_iter(last.is_none().then_some(self.generation))
    }

    /// A peer whose messages wait for a slow disk or link has not failed.
    fn waits_for(&self, config: &Config, timer: Timer, delayed: &[NodeId]) -> bool {
        let awaited = match timer {
            Timer::Probe => self.probe.as_ref().map(|probe| probe.target),
            Timer::Suspicion(member) => Some(member),
            Timer::Gossip | Timer::Relay(_) => None,
        };
        awaited.is_some_and(|peer| delayed.contains(&peer) || delayed.contains(&config.id))
    }

    fn backed(_: NodeId, message: &Message, sender: &Generation) -> bool {
        message.generation <= *sender
    }

    /// A restored member needs no records. Every message names the generation that its sender knows of the receiver, and
    /// the member continues above that.
    fn restore(_: &Config, _: &Generation, _: &Generation) -> Option<Vec<Generation>> {
        Some(Vec::new())
    }

    /// The member keeps its highest intact generation, and learns a higher one as a restored member does.
    fn repair(
        _: &Config,
        own: Remains<'_, Generation>,
        _: Vec<Remains<'_, Generation>>,
    ) -> Repair<Generation> {
        let generations = own.pieces.filter_map(|piece| match piece {
            Piece::Record(generation) => Some(generation),
            _ => None,
        });
        Repair::Complete(Vec::from_iter(generations.max()))
    }
}

impl Swim {
    fn receive(&mut self, config: &Config, from: NodeId, message: Message, fx: &mut Effects<Self>) {
        if !self.peers.contains_key(&from) {
            return;
        }
        let is_first_contact = message.is_first_contact(config.id);
        self.learn(config, &Report::alive(from, message.generation), fx);
        for report in message.reports.iter().take(REPORTS_MAX) {
            self.learn(config, report, fx);
        }
        match message.kind {
            Kind::Ping if is_first_contact => self.welcome(config, from, fx),
            Kind::Ping => self.send(config, from, Kind::Ack, fx),
            Kind::Ack => {
                self.acknowledged(config, from, fx);
                self.forward_ack(config, from, fx);
            }
            Kind::PingRequest(target) => self.relay(config, from, target, fx),
            Kind::IndirectAck(target) => self.acknowledged(config, target, fx),
            Kind::Nack(target) => self.note_nack(from, target),
            Kind::Gossip => {}
        }
    }

    fn set_roster(&mut self, config: &Config, members: &BTreeSet<NodeId>, fx: &mut Effects<Self>) {
        let has_left = |member: &NodeId| !members.contains(member);
        for (member, _) in self.peers.extract_if(.., |member, _| has_left(member)) {
            self.rumors.remove(&member);
            fx.disarm(Timer::Suspicion(member));
        }
        let is_void = |origin: &NodeId, target: &mut NodeId| has_left(origin) || has_left(target);
        for (origin, _) in self.relays.extract_if(.., is_void) {
            fx.disarm(Timer::Relay(origin));
        }
        self.probe.take_if(|probe| has_left(&probe.target));
        for &member in members {
            if member != config.id && !self.peers.contains_key(&member) {
                self.peers.insert(member, Peer::default());
                let status = Status::Alive;
                fx.output_before_sync(Changed { member, status });
                // The new peer may have declared this member dead, and need not wait for a probe to learn otherwise.
                self.spread(config, config.id);
            }
        }
        self.order = config.order(self.peers.keys().copied());
        self.next_target %= self.order.len().max(1);
        self.next_partner %= self.order.len().max(1);
    }

    /// This member's generation. It may not be durable yet.
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// The other members of the roster.
    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// The status of a peer; `None` for this member, and for a node that is not in the roster.
    pub fn status(&self, member: NodeId) -> Option<Status> {
        self.peers.get(&member).map(|peer| peer.belief.status)
    }

    /// The probe that has no answer yet.
    pub fn probe(&self) -> Option<&Probe> {
        self.probe.as_ref()
    }

    /// The target of the next probe that follows the member's [order](Config::order), and whether an extra probe comes
    /// before it.
    pub fn next_probe(&self) -> (Option<NodeId>, bool) {
        let target = self.order.get(self.next_target).copied();
        (target, self.is_extra_turn)
    }

    /// For each member that waits for a ping on its behalf, the target.
    pub fn relays(&self) -> &BTreeMap<NodeId, NodeId> {
        &self.relays
    }

    /// For each member whose status is being disseminated, the number of transmissions that are left.
    pub fn rumors(&self) -> &BTreeMap<NodeId, u8> {
        &self.rumors
    }

    /// The evidence that this member itself is slow or badly connected: 0 if there is none. Probes take `strain + 1`
    /// times as long, as with Lifeguard's local health multiplier.
    pub fn strain(&self) -> u8 {
        self.strain
    }
}
