//! The normal path of a message: the sender puts it into a batch and sends that to all peers, which accept it.

use crate::{Batch, Broadcast, Config, Message, Output, Payload, Refusal, Timer};
use quorate_machine::{Effects, NodeId};
use std::collections::VecDeque;
use std::sync::Arc;

/// The broadcast commands that are queued until a flush puts them into a batch. Each has its id and its payloads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outbox<P> {
    commands: VecDeque<(u64, Vec<P>)>,
    pub(crate) messages: usize,
    bytes: usize,
}

impl<P> Default for Outbox<P> {
    fn default() -> Self {
        Outbox {
            commands: VecDeque::new(),
            messages: 0,
            bytes: 0,
        }
    }
}

fn size_bytes<P: Payload>(payloads: &[P]) -> usize {
    let sizes = payloads.iter().map(Payload::size_bytes);
    sizes.fold(0, usize::saturating_add)
}

impl<P: Payload> Outbox<P> {
    fn push(&mut self, id: u64, payloads: Vec<P>) {
        self.messages = self.messages.saturating_add(payloads.len());
        self.bytes = self.bytes.saturating_add(size_bytes(&payloads));
        self.commands.push_back((id, payloads));
    }

    pub(crate) fn payloads(&self) -> impl Iterator<Item = &P> {
        self.commands.iter().flat_map(|(_, payloads)| payloads)
    }

    /// Removes as many commands as fit into one batch. Returns their payloads, and for each command its id and the
    /// index of its first payload.
    fn pop_batch(&mut self, config: &Config) -> (Vec<P>, Vec<(u64, usize)>) {
        let (mut payloads, mut ids) = (Vec::new(), Vec::new());
        let mut bytes = 0_usize;
        while let Some((_, next)) = self.commands.front() {
            let more = size_bytes(next);
            let messages = payloads.len() + next.len();
            let fits = messages <= config.batch_messages
                && bytes.saturating_add(more) <= config.batch_bytes;
            if !fits && !payloads.is_empty() {
                break;
            }
            if let Some((id, next)) = self.commands.pop_front() {
                bytes = bytes.saturating_add(more);
                self.messages = self.messages.saturating_sub(next.len());
                self.bytes = self.bytes.saturating_sub(more);
                ids.push((id, payloads.len()));
                payloads.extend(next);
            }
        }
        (payloads, ids)
    }
}

impl<P: Payload> Broadcast<P> {
    pub(crate) fn on_broadcast(
        &mut self,
        config: &Config,
        id: u64,
        payloads: Vec<P>,
        fx: &mut Effects<Self>,
    ) {
        match self.refusal(config, &payloads) {
            Some(refusal) => fx.output(Output::Refused { id, refusal }),
            None => {
                self.outbox.push(id, payloads);
                fx.arm(Timer::Flush, 0..=0);
            }
        }
    }

    fn refusal(&self, config: &Config, payloads: &[P]) -> Option<Refusal> {
        let (messages, bytes) = (payloads.len(), size_bytes(payloads));
        if messages == 0 {
            return Some(Refusal::Empty);
        }
        if messages > config.batch_messages || bytes > config.batch_bytes {
            return Some(Refusal::TooLarge);
        }
        let (kept, kept_bytes) = self.ledger.kept(config.id);
        let waiting = kept.saturating_add(self.outbox.messages);
        let waiting_bytes = kept_bytes.saturating_add(self.outbox.bytes);
        let full = waiting.saturating_add(messages) > config.window_messages
            || waiting_bytes.saturating_add(bytes) > config.window_bytes;
        full.then(|| Refusal::Full {
            waiting_for: self.slowest_member(config),
        })
    }

    /// Returns the member that `Refusal::Full` reports as the reason for a full window. That is the peer that has
    /// acknowledged the fewest of this member's messages. Returns this member's own id if the peers have acknowledged all
    /// of them.
    fn slowest_member(&self, config: &Config) -> NodeId {
        let mine = self.ledger.stable().get(config.id);
        let lacks = |(_, row): &(&NodeId, &crate::Clock)| row.get(config.id) <= mine;
        let others = config.members.iter().zip(&self.rows);
        let mut others = others.filter(|(member, _)| **member != config.id);
        // If all peers have all of this member's messages, the window is full because the local application has not
        // consumed them.
        let behind = mine < self.ledger.received().get(config.id);
        let slowest = others.find(lacks).filter(|_| behind);
        slowest.map_or(config.id, |(member, _)| *member)
    }

    /// Creates one batch from the outbox, persists it, and sends it to each peer in an update. If the outbox is empty,
    /// sends updates only if received batches still have to be acknowledged.
    pub(crate) fn on_flush(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let news = self.create_batch(config, fx);
        if news.is_some() || self.untold {
            self.untold = false;
            for peer in config.peers() {
                let message = Message::Update {
                    holds: self.ledger.received().clone(),
                    news: news.clone(),
                };
                fx.send(peer, message);
            }
        }
        if self.outbox.messages > 0 {
            fx.arm(Timer::Flush, 0..=0);
        }
    }

    fn create_batch(&mut self, config: &Config, fx: &mut Effects<Self>) -> Option<Arc<Batch<P>>> {
        let (payloads, ids) = self.outbox.pop_batch(config);
        let first = self.ledger.received().get(config.id).saturating_add(1);
        let batch = Arc::new(Batch {
            sender: config.id,
            first,
            after: self.compressed_in_replay(self.ledger.next_causes(config.id)),
            payloads: payloads.into(),
        });
        let position = self.ledger.position();
        if !self.ledger.take(batch.clone()) {
            return None; // The outbox was empty.
        }
        self.record(vec![batch.clone()], fx);
        for (id, at) in ids {
            let first = first.saturating_add(at as u64);
            fx.output(Output::Accepted { id, first });
        }
        self.output_deliveries(position, fx);
        self.advance_stable(config, fx); // In a group of one, the batch is stable at once.
        Some(batch)
    }

    pub(crate) fn on_consumed(&mut self, position: u64) {
        let before = self.ledger.consumed();
        self.ledger.consume(position);
        self.unrecorded |= self.ledger.consumed() > before;
    }

    /// Handles a peer's update, which may carry its next batch.
    pub(crate) fn on_update(
        &mut self,
        config: &Config,
        from: NodeId,
        holds: &crate::Clock,
        news: Option<Arc<Batch<P>>>,
        fx: &mut Effects<Self>,
    ) {
        self.accept_batches(config, news, fx);
        // If the peer has broadcast messages that this member still lacks, an update was lost, so request them at once.
        // Missing messages of other senders do not trigger a request, because they are probably still in flight.
        if holds.get(from) > self.ledger.received().get(from) && self.has_room(config, from) {
            self.ask(from, fx);
        }
    }

    /// Stores each batch that has its sender's next sequence number and fits within the storage limit for that sender.
    /// Returns whether any batch was stored.
    pub(crate) fn accept_batches(
        &mut self,
        config: &Config,
        batches: impl IntoIterator<Item = Arc<Batch<P>>>,
        fx: &mut Effects<Self>,
    ) -> bool {
        let position = self.ledger.position();
        let mut taken = Vec::new();
        for batch in batches {
            if self.can_accept(config, &batch) && self.ledger.take(batch.clone()) {
                taken.push(batch);
            }
        }
        let any = !taken.is_empty();
        if any {
            self.advance_stable(config, fx); // The batches are stable if all peers already have them.
            self.record(taken, fx);
            self.output_deliveries(position, fx);
            self.untold = true;
            fx.arm(Timer::Flush, 0..=0);
        }
        any
    }

    /// Whether `batch` is well-formed, comes from another member, and fits within the limit on the messages that this
    /// member keeps of one sender.
    fn can_accept(&self, config: &Config, batch: &Batch<P>) -> bool {
        let mut causes = batch.after.iter();
        let well_formed = batch.sender != config.id
            && config.may_have_sent(batch.sender)
            && causes.all(|(node, _)| config.may_have_sent(node) && node != batch.sender);
        let (kept, kept_bytes) = self.ledger.kept(batch.sender);
        let messages = kept.saturating_add(batch.payloads.len());
        let bytes = kept_bytes.saturating_add(batch.size_bytes());
        well_formed
            && (kept == 0 || (messages <= config.hold_messages() && bytes <= config.hold_bytes()))
    }

    /// Whether this member can store another batch of the maximum size from `sender`.
    ///
    /// Each sender has its own storage limit, to avoid a deadlock. With a shared limit, pending messages could use all
    /// the space, and leave none for the message that they wait for.
    pub(crate) fn has_room(&self, config: &Config, sender: NodeId) -> bool {
        let (kept, kept_bytes) = self.ledger.kept(sender);
        let messages = kept.saturating_add(config.batch_messages);
        let bytes = kept_bytes.saturating_add(config.batch_bytes);
        kept == 0 || (messages <= config.hold_messages() && bytes <= config.hold_bytes())
    }
}
