//! Reliable causal broadcast with vector clocks, as one deterministic [`Machine`].
//!
//! Every member of a group may broadcast messages, and every member delivers every message to its application. The
//! *causes* of a message are the messages that its sender had broadcast or delivered before it. No member delivers a
//! message before its causes, so a reply never appears before its question. Members may deliver concurrent messages in
//! different orders.
//!
//! The protocol is CBCAST from Birman, Schiper and Stephenson, "Lightweight Causal and Atomic Group Multicast" (1991).
//! The guarantees are those of Cachin, Guerraoui and Rodrigues, *Introduction to Reliable and Secure Distributed
//! Programming* (2011), section 3.9, for processes that crash and recover with their disks.
//!
//! [`Broadcast`] does no I/O and reads no clock. In each *step*, it handles one event, and returns records to persist,
//! messages to send and timers to arm. The code that performs these effects is the *driver*. It works in *turns*, each
//! of which handles all events that have arrived. A member's *log* is the sequence of its records on disk.
//!
//! # The protocol
//!
//! Each member `p` has a vector clock `VT(p)`, which counts the delivered messages of each member
//! ([`Ledger::delivered`]). The sender `i` of a message `m` increments its own entry, and attaches its clock as the
//! timestamp `VT(m)`. A member `p` delays the delivery of `m` until both of these conditions hold:
//!
//! ```text
//! VT(m)[i] = VT(p)[i] + 1                 m is the next message of its sender
//! VT(m)[k] ≤ VT(p)[k]   for all k ≠ i     p has delivered all other causes of m
//! ```
//!
//! In this crate, messages travel in a [`Batch`]. `VT(m)[i]` is the sequence number [`Batch::first`], and the other
//! entries are [`Batch::after`]. [`Ledger::take`] applies both conditions. In the tables below, the TLA+ column names
//! the action and its operators in `specs/broadcast/Broadcast.tla`. The last column names the properties that guard the
//! rule. The crate `quorate-verify-broadcast` checks them, with the help of [`invariants`].
//!
//! | rule | function | TLA+ | property |
//! |---|---|---|---|
//! | The sender timestamps a message with its vector clock. | [`create_batch`](Broadcast::create_batch), after [`Command::Broadcast`] | `Submit`, `Flush` | a message number is used once; a message is delivered after its causes |
//! | The sender delivers its own message without delay, and sends it to all peers. | [`on_flush`](Broadcast::on_flush), as [`Message::Update`] | `Flush` | own messages are delivered at once |
//! | A message must be the next one of its sender. | [`Ledger::take`] | `Receive`, with `Take` | messages of a sender are delivered in order; no message is delivered twice |
//! | A message stays pending until its other causes are delivered. | [`missing_cause`](Ledger::missing_cause) | `Receive`, with `Deliverable` | a message is delivered after its causes |
//! | A delivery advances the vector clock, which may unblock pending messages. | [`deliver_ready`](Ledger::deliver_ready), for [`Output::Delivered`] | `Receive`, with `Deliver` and `Settle` | a message is delivered as soon as its causes are |
//! | A member keeps a message until it is *stable*, which means that every member has it. | [`advance_stable`](Broadcast::advance_stable) and [`Ledger::collect`] | `Receive`, with `Learn` and `Collect` | a member keeps a message until every member has it |
//!
//! # Differences from the paper
//!
//! The paper assumes lossless FIFO links, and a membership service that removes a crashed process from the group. Here,
//! links may lose, duplicate and reorder messages, and a crashed member restarts from its disk. That needs more rules:
//!
//! | rule | reason | function | TLA+ | property |
//! |---|---|---|---|---|
//! | A member persists a message before it sends, acknowledges or delivers it. | After a restart, the member must not reuse a sequence number, or lack a message that it has acknowledged. | [`Effects::send`] and [`Effects::output`] wait for the [`Record`] | `Sync`, `Crash` | a received message is on its sender's disk; a released message is backed by its sender's disk |
//! | A member drops a message that arrives before an earlier one of the same sender, and requests both. | The stored messages of a sender then have no gaps, so one count acknowledges them all. | [`on_update`](Broadcast::on_update), with [`Message::Ask`] | `Receive`, with `OnUpdate` | a sender's messages are held without gaps |
//! | Any member retransmits the messages that a peer lacks. | A message that one member has delivered must reach the others, even if its sender never recovers. | [`on_repair`](Broadcast::on_repair), after [`Timer::Repair`]; [`on_ask`](Broadcast::on_ask) | `Repair`; `Receive`, with `OnAsk` | every member delivers every message |
//! | A restarted member delivers its unconsumed messages again. | The application may have crashed before it processed them. | [`Machine::start`] | `Recover`, `Consumes` | redelivery keeps the order |
//!
//! To save writes and bytes, the protocol stores and sends messages in batches. All messages of a [`Batch`] share one
//! timestamp. Messages are queued until [`Timer::Flush`] fires, at the end of the driver's turn. They then become one
//! batch, one record, and one update for each peer.
//!
//! The paper's totally ordered multicast (ABCAST) and its overlapping groups are not implemented.
//!
//! # Use in production
//!
//! **Delivery and restarts.** A member numbers its deliveries with consecutive *positions*. The order of delivery depends
//! only on the member's records, so each message has the same position after a restart. The application reports the
//! position up to which it has [consumed](Command::Consumed) messages, and a restarted member delivers the later ones
//! again. So delivery is **at least once, always in the same order, and exactly once for an application that remembers
//! the last position that it has processed.** The loss of the member's disk, described below, is an exception.
//!
//! **Durability.** An [accepted](Output::Accepted) message is on its sender's disk, and may be lost with that disk. A
//! [stable](Output::Stable) message is on every disk.
//!
//! **Acknowledgements** (`retransmit.rs`). Every [`Message`] reports how many messages of each member its sender has on
//! disk. A member keeps the reports of each peer as one row of a [matrix clock](Broadcast::matrix_clock). This is the
//! time table of Wuu and Bernstein (1984), except that members do not forward each other's rows. A member periodically
//! sends an [offer](Message::Offer) to each peer whose row shows that it lacks messages.
//!
//! **Flow control.** A member keeps a message until it is both stable and consumed. Its
//! [*window*](Config::window_messages) is the limit on the number of its own messages that it keeps. The member refuses
//! further broadcasts while its window is full. It also [limits](Config::hold_messages) the messages that it keeps of
//! each peer. It neither accepts nor acknowledges a batch beyond that limit, so the batch is retransmitted later. As a
//! result, **a member that stays down stops the group** once all windows are full, and [`Refusal::Full`] names that
//! member. An application that never consumes its messages eventually stops the group too.
//!
//! **Membership changes** (`lost.rs`). The crate `quorate-views` adds and removes members. Any member that has messages of
//! a former member relays them to the peers that lack them. If a pending message waits for one that no member has, the
//! missing message is reported as [lost](Output::Lost), and other messages stop waiting for it.
//!
//! `quorate-views` gives a member that returns a new id. If you change the members yourself, stop all of them, and start
//! them with the new configuration. A former member may return under its old id, with an empty disk that is restored. Add
//! it only once all members have delivered the same messages. Otherwise a message that waits for a lost one may wait forever.
//!
//! **A lost disk** ([`Machine::restore`], in `restore.rs`). The member copies the messages that its peers keep, and
//! delivers them at new positions. So its application may receive a message twice. The member's own messages that had
//! reached no peer are lost.
//!
//! The new positions are higher than any that the member has used before, with one exception (`positions.rs`). If the
//! member was restored or repaired before, the first peer that it learns from must have received more messages than the
//! group had then. One message is usually enough. An application that remembers its position must therefore call
//! [`Ledger::check_new_positions`] at every start.
//!
//! The alternative needs no such check, and also recognises the messages that a recovery delivers twice. Save the last
//! processed sequence number of each sender, which is a vector clock, and ignore the messages that it counts. A recovered
//! member reuses the numbers of its own lost messages. So before each start, durably lower the clock's entry for this
//! member to its entry in [`Ledger::received`]. Do the same for a former member before it returns under its old id.
//!
//! A restored member may get back an own message that depends on a lost message of a former member. It still accepts
//! broadcasts, but delivers its own messages only after it has an acknowledgement from every peer and has reported the loss.
//!
//! **A damaged log** ([`Machine::repair`], in `repair.rs`). The member keeps its intact messages, and copies the others
//! from any log that has them.
//!
//! # Promises and their properties
//!
//! `quorate-verify-broadcast` checks these promises against the commands, outputs, messages and records of whole groups.
//!
//! | promise | property |
//! |---|---|
//! | [`Output::Accepted`], and the answer to each command | each broadcast is answered once, in its turn; a number is reused only if no member has its message |
//! | [`Output::Refused`] has no effect. | only accepted messages are delivered, with their numbers |
//! | the variants of [`Refusal`]; the window in messages and in bytes | a broadcast is refused exactly if it is empty, too large or beyond the window |
//! | `waiting_for` of [`Refusal::Full`] | a full window names the member that it waits for |
//! | the order of [`Output::Delivered`], also with former members | a message is delivered after each cause that was not reported lost |
//! | the delivery of a member's own messages, also after a restore | an own message waits only for an earlier own message |
//! | [`Delivery::clock`] and [`Delivery::clock_of`] | the clock of a delivery equals the causes that the applications recorded |
//! | [`Delivery::position`], [`Delivery::last`] and [`Delivery::messages`] | positions are consecutive, and a restart keeps them |
//! | [`Command::Consumed`] | a restart delivers the unconsumed messages again |
//! | [`Output::Stable`] | a message is reported stable once every member has acknowledged it |
//! | [`Output::Lost`] | a message that a member has is not reported lost |
//! | [`Config::batch_messages`] and [`Config::batch_bytes`] | batches and supplies are within their limits; the commands of a turn share a batch if they fit |
//! | [`Config::hold_messages`] and [`Config::hold_bytes`] | a member accepts and requests messages exactly up to its limit |
//! | Retransmission ends, and needs no timer after a later update. | a connected group delivers and discards every message, and becomes quiet; connected members exchange their messages without a further timeout |
//! | A member ignores messages that no correct peer sends. | an invalid message has no effect |
//! | [`Machine::hash_retransmitted`] | only a repeated supply counts as a retransmission |
//! | [`Machine::compact`] | a compaction can be continued after any of its records |
//! | [`Machine::restore`] | a restore copies every message that a peer has; a recovery skips only messages that an application has consumed |
//! | the positions after a restore or a repair; [`Ledger::check_new_positions`] | a recovery raises the positions, or their reuse is reported; a repair of one gap with one sender keeps the positions |
//! | the messages after [`Machine::repair`] | a repair skips no unconsumed message that has an intact copy; a repair does not bring back discarded messages |
//! | [`Repair::Lost`] | a repair reports every loss that the logs show; a repair reports only messages without an intact copy |

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the introduction links private functions, so that rustdoc checks their names"
)]

mod batch;
mod compact;
mod config;
pub mod invariants;
mod ledger;
mod lost;
mod message;
mod positions;
mod repair;
mod replay;
mod restore;
mod retransmit;
mod spread;
#[cfg(feature = "wire")]
mod wire;

pub use batch::{Batch, Clock, Delivered, Delivery, Payload};
pub use config::{Config, ConfigError};
pub use ledger::Ledger;
pub use message::{Command, Message, Output, Record, Refusal, Timer};
pub use positions::PositionsReused;

use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use std::fmt;
use std::hash::{Hash, Hasher};

/// One member of a broadcast group. See the [crate's introduction](crate).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Broadcast<P> {
    id: NodeId,
    /// The messages that this member has received or broadcast, including those that are not durable yet.
    ledger: Ledger<P>,
    /// The matrix clock, with one row per member in the order of [`Config::members`]. A row counts the messages that its
    /// member is known to have on disk. This member's own row stays empty.
    rows: Vec<Clock>,
    /// The messages that the next [`Timer::Flush`] broadcasts.
    outbox: spread::Outbox<P>,
    /// Whether this member has received a batch that it has not yet acknowledged to all peers.
    untold: bool,
    /// Whether a request for missing batches is outstanding.
    asking: bool,
    /// Whether the log is out of date: [`Ledger::stable`] or [`Ledger::consumed`] has grown since the last record.
    unrecorded: bool,
    /// Set only during a step that replays the event log of an earlier release.
    compresses_timestamps: bool,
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

    /// The matrix clock, with one row per member in the order of [`Config::members`]. A row counts the messages that its
    /// member is known to have on disk.
    pub fn matrix_clock(&self) -> &[Clock] {
        &self.rows
    }

    /// The number of messages queued for broadcast.
    pub fn gathered(&self) -> usize {
        self.outbox.messages
    }

    /// The payloads queued for broadcast.
    pub fn outbox(&self) -> impl Iterator<Item = &P> {
        self.outbox.payloads()
    }

    /// Whether this member has received a batch that it has not yet acknowledged to all peers.
    pub fn is_untold(&self) -> bool {
        self.untold
    }

    /// Whether a request for missing batches is outstanding.
    pub fn is_asking(&self) -> bool {
        self.asking
    }

    /// Whether more messages have become stable or were consumed since this member last wrote a record.
    pub fn is_unrecorded(&self) -> bool {
        self.unrecorded
    }

    /// Persists `batches`, together with the current counts of stable and of consumed messages.
    fn record(&mut self, batches: Vec<std::sync::Arc<Batch<P>>>, fx: &mut Effects<Self>) {
        self.unrecorded = false;
        fx.persist(Record {
            batches,
            ..Record::without_batches(self.ledger.stable(), self.ledger.consumed())
        });
    }

    /// Outputs the unconsumed deliveries after `position` to the application.
    fn output_deliveries(&self, position: u64, fx: &mut Effects<Self>) {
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
        if from == config.id || !self.is_valid_acknowledgement(config, from, message.received()) {
            return;
        }
        self.update_matrix_clock(config, from, message.received(), fx);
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
        durable.restore_causes(&record.causes);
        durable.mark_lost(&record.lost);
        for batch in &record.batches {
            durable.take(batch.clone());
        }
        durable.skip_to(&record.floor, record.consumed);
        durable.collect(&record.floor);
        durable.consume(record.consumed);
    }

    fn start(config: &Config, durable: &Ledger<P>, fx: &mut Effects<Self>) -> Self {
        fx.arm(Timer::Repair, config.repair_ticks..=config.repair_ticks);
        let machine = Broadcast {
            id: config.id,
            ledger: durable.clone(),
            compresses_timestamps: false,
            rows: vec![Clock::new(); config.members.len()],
            outbox: spread::Outbox::default(),
            untold: false,
            asking: false,
            unrecorded: false,
        };
        machine.output_deliveries(0, fx);
        machine
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        self.record_returns(config, fx);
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

    /// Splits a `Supply` between its batches. A supply has a batch of every sender that the peer lacks, so its size grows
    /// with the group.
    fn split(message: &Message<P>) -> Option<[Message<P>; 2]> {
        let Message::Supply { holds, batches } = message else {
            return None;
        };
        let (first, second) = batches.split_at(batches.len() / 2);
        let supply = |batches: &[_]| Message::Supply {
            holds: holds.clone(),
            batches: batches.to_vec(),
        };
        (!first.is_empty()).then(|| [supply(first), supply(second)])
    }

    /// Gives a retransmitted `Supply` the same hash as the original, so that the driver can drop the copy while the
    /// original may still be in transit.
    ///
    /// A peer repeats its `Ask` at each `Timer::Repair`, so this member may send the same `Supply` several times. Only
    /// the first batch of each sender is hashed, because a later reply may have additional batches.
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
        Some(repair::outline(self.id, &self.ledger))
    }

    fn repair(
        config: &Config,
        own: Remains<'_, Record<P>>,
        peers: Vec<Remains<'_, Record<P>>>,
    ) -> Repair<Record<P>> {
        repair::repair(config, own, peers)
    }
}
