//! Reliable causal broadcast as one deterministic [`Machine`].
//!
//! Every member of a group may broadcast, and every member delivers every message to its application: an answer never
//! before the question, whoever asked and whoever answered. It is the causal broadcast of Birman, Schiper and
//! Stephenson ("Lightweight Causal and Atomic Group Multicast", 1991), in the terms of Cachin, Guerraoui and Rodrigues
//! (2011, section 3.9) for processes that crash and recover with their disks. How it goes, from top to bottom:
//!
//! **Broadcasting** (`spread.rs`). Messages gather until [`Timer::Flush`], a timer of zero ticks, fires at the end of
//! the driver's turn; then they become one [`Batch`], one record and one [`Message::Update`] to each peer. A batch
//! names its causes: how many messages of each member its sender had delivered before. It is durable before it leaves,
//! which [`Effects::send`] sees to, so a member that restarts never gives a number to two messages.
//!
//! **Delivery** (`ledger.rs`). A member takes the batches of each sender in the order of their numbers, and delivers
//! each when all of its causes are delivered. Both follow from the records alone; so a member that restarts finds the
//! same order, and the same position for each message. The application says what it has [consumed](Command::Consumed);
//! what it has not is delivered again. That is: **at least once, always in the same order, and exactly once for an
//! application that remembers the last position it has seen.**
//!
//! **Guarantees.** A member delivers every message, including its own, after all messages that the sender had delivered
//! before it. Members may deliver concurrent messages in different orders. An application that never consumes its
//! messages fills its node, and eventually stops the group. A message that is only [`Output::Accepted`] may be lost with
//! its sender's disk. A message that is [`Output::Stable`] is on every disk.
//!
//! **Repair** (`repair.rs`). A member that delivers a message keeps it on disk until every member has it, and supplies
//! it to members that lack it. So a message that one member delivered reaches all that are up or recover, even if its
//! sender never does. Every message between members reports what its sender has received (a matrix clock: Wuu and
//! Bernstein's two-dimensional time table, 1984, of which each member keeps the rows that it has received directly). A
//! member whose row shows that it lacks messages is sent an offer periodically.
//!
//! **Limits.** A member keeps, per sender, what is pending, what somebody lacks and what its application has not
//! consumed, up to a limit; beyond it nothing is taken, nothing acknowledged, and so nothing lost. A sender counts its
//! own messages that are not stable yet, and refuses broadcasts beyond a window. So **a member that stays down stops
//! the group** once every window is full: [`Refusal::Full`] names it.
//!
//! **Former members.** The machine of `crates/protocols/views` changes the members. Any member that has messages of
//! former members relays them to all that lack them. A message that no member has is [lost](Output::Lost), and nothing
//! waits for it.
//!
//! **A lost disk** (`restore.rs`). The member takes over what the others keep and delivers it, perhaps once more and at
//! new positions, which are beyond all that it ever gave. Lost are its own messages that had reached nobody.
//!
//! **A damaged log** (`salvage.rs`). The member keeps its intact messages, and takes the others from any log that has them.
//!
//! Properties that must hold are in [`invariants`]; the model checker, the simulator and the tests share
//! them.

mod batch;
mod compact;
mod config;
pub mod invariants;
mod ledger;
mod message;
mod repair;
mod restore;
mod salvage;
mod spread;
#[cfg(feature = "wire")]
mod wire;

pub use batch::{Batch, Clock, Delivered, Delivery, Payload};
pub use config::{Config, ConfigError};
pub use ledger::Ledger;
pub use message::{Command, Message, Output, Record, Refusal, Timer};

use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use std::fmt;
use std::hash::{Hash, Hasher};

/// One member of a broadcast group. See the [crate's introduction](crate).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Broadcast<P> {
    /// This member.
    id: NodeId,
    /// This member's messages, durable or not yet.
    ledger: Ledger<P>,
    /// The matrix clock: the messages that each member is known to have on its disk, in the order of
    /// [`Config::members`]. This member's own entry is not used.
    rows: Vec<Clock>,
    /// Messages to broadcast at the end of the turn.
    outbox: spread::Outbox<P>,
    /// Whether a batch was received since the last update to all peers.
    untold: bool,
    /// Whether a request for missing batches is outstanding.
    asking: bool,
    /// Whether [`Ledger::stable`] or [`Ledger::consumed`] has grown since the last record.
    unrecorded: bool,
}

/// The member's id is omitted, because traces already name the node.
impl<P: fmt::Debug> fmt::Debug for Broadcast<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broadcast")
            .field("ledger", &self.ledger)
            .field("rows", &self.rows)
            .field("outbox", &self.outbox)
            .field("untold", &self.untold)
            .field("asking", &self.asking)
            .field("unrecorded", &self.unrecorded)
            .finish()
    }
}

impl<P: Payload> Broadcast<P> {
    /// This member's ledger, including changes that are not durable yet.
    pub fn ledger(&self) -> &Ledger<P> {
        &self.ledger
    }

    /// The matrix clock: the messages that each member is known to have on disk, in the order of [`Config::members`].
    pub fn matrix_clock(&self) -> &[Clock] {
        &self.rows
    }

    /// The earlier name of [`Self::matrix_clock`].
    pub fn rows(&self) -> &[Clock] {
        self.matrix_clock()
    }

    /// The number of messages queued for broadcast.
    pub fn gathered(&self) -> usize {
        self.outbox.messages
    }

    /// The payloads queued for broadcast.
    pub fn outbox(&self) -> impl Iterator<Item = &P> {
        self.outbox.payloads()
    }

    /// Whether a batch was received since the last update to all peers.
    pub fn is_untold(&self) -> bool {
        self.untold
    }

    /// Whether a request for missing batches is outstanding.
    pub fn is_asking(&self) -> bool {
        self.asking
    }

    /// Whether more messages have become stable or were consumed since the last record.
    pub fn is_unrecorded(&self) -> bool {
        self.unrecorded
    }

    /// Writes down what was taken, and how far everybody else is by now.
    fn record(&mut self, batches: Vec<std::sync::Arc<Batch<P>>>, fx: &mut Effects<Self>) {
        self.unrecorded = false;
        fx.persist(Record {
            batches,
            ..Record::about(self.ledger.stable(), self.ledger.consumed())
        });
    }

    /// Tells the application what was delivered after this position.
    fn tell_deliveries(&self, position: u64, fx: &mut Effects<Self>) {
        for delivery in self.ledger.delivered_after(position) {
            fx.output(Output::Delivered(delivery.clone()));
        }
    }

    fn receive(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message<P>,
        fx: &mut Effects<Self>,
    ) {
        if from == config.id || !self.is_credible(config, from, message.received()) {
            return;
        }
        self.learn(config, from, message.received(), fx);
        match message {
            Message::Update { holds, news } => self.on_update(config, from, &holds, news, fx),
            Message::Offer { holds } => self.on_offer(config, from, &holds, fx),
            Message::Ask { holds } => self.on_ask(config, from, &holds, fx),
            Message::Supply { holds, batches } => {
                self.on_supply(config, from, &holds, batches, fx);
            }
        }
    }
}

impl<P: Payload> Machine for Broadcast<P> {
    type Config = Config;
    type Command = Command<P>;
    type Message = Message<P>;
    type Timer = Timer;
    type Record = Record<P>;
    type Durable = Ledger<P>;
    type Output = Output<P>;

    fn apply(durable: &mut Ledger<P>, record: &Record<P>) {
        durable.pass_over(&record.causes);
        durable.lose(&record.lost);
        for batch in &record.batches {
            durable.take(batch.clone());
        }
        durable.begin(&record.floor, record.consumed);
        durable.collect(&record.floor);
        durable.consume(record.consumed);
    }

    fn start(config: &Config, durable: &Ledger<P>, fx: &mut Effects<Self>) -> Self {
        fx.arm(Timer::Repair, config.repair_ticks..=config.repair_ticks);
        let machine = Broadcast {
            id: config.id,
            ledger: durable.clone(),
            rows: vec![Clock::new(); config.members.len()],
            outbox: spread::Outbox::default(),
            untold: false,
            asking: false,
            unrecorded: false,
        };
        machine.tell_deliveries(0, fx);
        machine
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Broadcast { id, payloads }) => {
                self.on_broadcast(config, id, payloads, fx);
            }
            Event::Command(Command::Consumed { position }) => self.on_consumed(position),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(Timer::Flush) => self.on_flush(config, fx),
            Event::Timeout(Timer::Repair) => self.on_repair(config, fx),
        }
        debug_assert_eq!(invariants::node(config, self), Ok(()));
    }

    fn compact(&self, _config: &Config, last: Option<&Record<P>>) -> Vec<Record<P>> {
        self.ledger.compacted_after(last)
    }

    // The deprecated name of `compact`, for existing callers.
    fn restate(&self, config: &Config, last: Option<&Record<P>>) -> Vec<Record<P>> {
        self.compact(config, last)
    }

    /// A peer asks again at each repair interval. The supplies begin with the same batch of each sender, but later ones
    /// may be longer.
    fn hash_retransmitted(message: &Message<P>, hasher: &mut impl Hasher) -> bool {
        let Message::Supply { batches, .. } = message else {
            return false;
        };
        let mut senders = Vec::new();
        for batch in batches {
            if senders.contains(&batch.sender) {
                break;
            }
            senders.push(batch.sender);
            (batch.sender, batch.first).hash(hasher);
        }
        true
    }

    fn backed(_: NodeId, message: &Message<P>, sender: &Ledger<P>) -> bool {
        let holds = |member: NodeId, number: u64| sender.received().get(member) >= number;
        let mut claims = message.received().iter();
        let mut batches = message.batches().iter();
        claims.all(|(member, number)| holds(member, number))
            && batches.all(|batch| batch.last().is_some_and(|last| holds(batch.sender, last)))
    }

    fn restore(
        config: &Config,
        durable: &Ledger<P>,
        peer: &Ledger<P>,
    ) -> Option<Vec<Self::Record>> {
        Some(restore::records(config, durable, peer))
    }

    fn outline(&self) -> Option<Outline> {
        Some(salvage::outline(self.id, &self.ledger))
    }

    fn repair(
        config: &Config,
        own: Remains<'_, Record<P>>,
        peers: Vec<Remains<'_, Record<P>>>,
    ) -> Repair<Record<P>> {
        salvage::repair(config, own, peers)
    }
}
