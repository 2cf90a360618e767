//! Acknowledgements and retransmission: a member finds the messages that a peer lacks, and supplies them.
//!
//! A batch is retransmitted only on request, so that a peer gets it from one member instead of from all. A member reports
//! its messages in a [`Message::Offer`]. The peer replies with [`Message::Ask`], and the member sends a
//! [`Message::Supply`] of limited size. `Ask` and `Supply` repeat without delay until the peer has all messages. So a
//! member that was down for a long time catches up as fast as it can receive.

use crate::{Batch, Broadcast, Clock, Config, Message, Output, Payload, Timer};
use quorate_clocks::Causality;
use quorate_machine::{Effects, NodeId};
use std::sync::Arc;

impl<P: Payload> Broadcast<P> {
    /// Whether `from` is a member, and a correct member could have sent the acknowledgement `holds`.
    pub(crate) fn is_valid_acknowledgement(
        &self,
        config: &Config,
        from: NodeId,
        holds: &Clock,
    ) -> bool {
        let mut members = holds.iter();
        // Reject an acknowledgement of more messages than this member has broadcast. A member persists its messages
        // before it sends them, so even after a restart no peer can have more of them.
        config.slot(from).is_some()
            && holds.get(config.id) <= self.ledger.received().get(config.id)
            && members.all(|(member, _)| config.may_have_sent(member))
    }

    /// Records in the matrix clock that the peer `from` has acknowledged the message counts in `holds`.
    pub(crate) fn update_matrix_clock(
        &mut self,
        config: &Config,
        from: NodeId,
        holds: &Clock,
        fx: &mut Effects<Self>,
    ) {
        let slot = config.slot(from);
        if let Some(row) = slot.and_then(|slot| self.rows.get_mut(slot)) {
            if config.has_former {
                // A peer that has lost its disk may not get a former member's messages back. Keep its latest counts for
                // such senders instead of its highest, so that `detect_lost_messages` does not wait for that peer forever.
                let former = row
                    .iter()
                    .filter(|(sender, _)| config.slot(*sender).is_none());
                for (sender, count) in Vec::from_iter(former) {
                    row.set(sender, count.min(holds.get(sender)));
                }
            }
            if matches!(holds.compare(row), Causality::Before | Causality::Equal) {
                return; // The row already covers this acknowledgement.
            }
            row.merge(holds);
            self.advance_stable(config, fx);
        }
    }

    /// Marks the messages that every member has as stable, and discards those that are also consumed.
    pub(crate) fn advance_stable(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let mut floor = Clock::new();
        for (sender, held) in self.ledger.received().iter() {
            let rows = config.members.iter().zip(&self.rows);
            let others = rows.filter(|(member, _)| **member != config.id);
            // `held` may count messages that are not on this member's disk yet. Counting them as stable is safe: if this
            // member crashes, the peers still have them. A peer keeps a message until this member acknowledges it, and
            // this member sends the acknowledgement only after its write is durable.
            let least = others.map(|(_, row)| row.get(sender)).fold(held, u64::min);
            floor.set(sender, least);
        }
        let before = self.ledger.stable();
        let stable = floor.get(config.id);
        if stable > before.get(config.id) {
            fx.output(Output::Stable { sequence: stable });
        }
        if floor
            .iter()
            .any(|(sender, number)| number > before.get(sender))
        {
            self.ledger.collect(&floor);
            self.unrecorded = true;
        }
    }

    /// Whether this member should request messages from a peer. `holds` counts the messages that the peer has of each
    /// sender. Returns true if the peer is ahead for a sender of which this member can store another batch.
    fn needs_messages(&self, config: &Config, holds: &Clock) -> bool {
        let mut theirs = holds.iter();
        theirs.any(|(sender, number)| {
            number > self.ledger.received().get(sender) && self.has_room(config, sender)
        })
    }

    /// Requests the missing batches from `peer`, unless a request is outstanding. Without that check, every update that
    /// follows a lost one would trigger another request for the same batches.
    pub(crate) fn ask(&mut self, peer: NodeId, fx: &mut Effects<Self>) {
        if !self.asking {
            self.asking = true;
            let holds = self.ledger.received().clone();
            fx.send(peer, Message::Ask { holds });
        }
    }

    pub(crate) fn on_offer(
        &mut self,
        config: &Config,
        from: NodeId,
        holds: &Clock,
        fx: &mut Effects<Self>,
    ) {
        if self.needs_messages(config, holds) {
            return self.ask(from, fx);
        }
        // This member already has the offered messages, or has no room for them. The peer has probably missed an
        // acknowledgement, so send one again.
        let holds = self.ledger.received().clone();
        fx.send(from, Message::Update { holds, news: None });
    }

    pub(crate) fn on_ask(
        &mut self,
        config: &Config,
        from: NodeId,
        holds: &Clock,
        fx: &mut Effects<Self>,
    ) {
        let batches = self.supply(config, holds);
        if !batches.is_empty() {
            let holds = self.ledger.received().clone();
            fx.send(from, Message::Supply { holds, batches });
        }
    }

    pub(crate) fn on_supply(
        &mut self,
        config: &Config,
        from: NodeId,
        holds: &Clock,
        batches: Vec<Arc<Batch<P>>>,
        fx: &mut Effects<Self>,
    ) {
        self.asking = false;
        // Ask for more only if a batch was accepted. Otherwise, a batch that this member always rejects would be
        // requested forever.
        if self.accept_batches(config, batches, fx) && self.needs_messages(config, holds) {
            self.ask(from, fx);
        }
    }

    /// Returns batches that a peer lacks. `holds` counts the messages that the peer has acknowledged. Stops adding
    /// batches once they reach `batch_messages` or `batch_bytes` in total.
    ///
    /// The function takes one batch of each sender at a time (round-robin), to avoid a stall. The peer may have no room
    /// for more messages of one sender until it receives their causes from another sender.
    fn supply(&self, config: &Config, holds: &Clock) -> Vec<Arc<Batch<P>>> {
        let senders = self.ledger.received().iter();
        let mut streams: Vec<_> = senders
            .map(|(sender, _)| self.ledger.kept_after(sender, holds.get(sender)))
            .collect();
        let mut batches = Vec::new();
        let (mut messages, mut bytes) = (0_usize, 0_usize);
        loop {
            let before = batches.len();
            for stream in &mut streams {
                if let Some(batch) = stream.next() {
                    messages = messages.saturating_add(batch.payloads.len());
                    bytes = bytes.saturating_add(batch.size_bytes());
                    batches.push(batch.clone());
                }
            }
            if batches.len() == before
                || messages >= config.batch_messages
                || bytes >= config.batch_bytes
            {
                return batches;
            }
        }
    }

    /// Sends an offer to each peer that has not acknowledged all messages that this member has. Also persists the counts
    /// of stable and consumed messages if they have grown. Any unanswered `Ask` is treated as lost, so that this member
    /// can send a new one.
    pub(crate) fn on_repair(&mut self, config: &Config, fx: &mut Effects<Self>) {
        self.asking = false;
        self.detect_lost_messages(config, fx);
        self.advance_stable(config, fx); // The last member of a group receives no acknowledgement that would do this.
        if self.unrecorded {
            self.record(Vec::new(), fx);
        }
        let rows = config.members.iter().zip(&self.rows);
        for (member, row) in rows.filter(|(member, _)| **member != config.id) {
            let holds = self.ledger.received();
            if !matches!(holds.compare(row), Causality::Before | Causality::Equal) {
                let holds = holds.clone();
                fx.send(*member, Message::Offer { holds });
            }
        }
        fx.arm(Timer::Repair, config.repair_ticks..=config.repair_ticks);
    }
}
