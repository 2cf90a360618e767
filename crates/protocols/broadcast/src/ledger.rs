//! A member's ledger: the messages that it keeps of each sender, and the order in which it has delivered them.
//!
//! `Ledger` is both the state in memory and the durable state. Records list the accepted batches, and the ledger derives
//! the deliveries from them deterministically, in [`Ledger::take`]. So replaying the records gives the same deliveries at
//! the same positions, and a delivery needs no record of its own.
//!
//! ```text
//! the messages of one sender, by sequence number
//!
//!   1 … min(stable, consumed) … delivered … received
//!   └────── discarded ──────┘└── kept ──┘└ pending ┘
//! ```
//!
//! A delivered message is kept while a peer may lack it, or the application has not consumed it. A pending message
//! waits for its causes; the pending messages are the paper's delay queue.
//!
//! # Checking the delivery condition
//!
//! The cost of a delivery does not depend on the number of pending batches. Each sender's batches are delivered in order,
//! so the ledger checks only the first pending batch of each sender. If that batch is blocked, the ledger remembers its
//! first missing cause. The ledger checks the batch again only when that cause is no longer missing.

use crate::lost::{Returns, is_return};
use crate::{Batch, Clock, Delivery, Payload};
use quorate_machine::NodeId;
use std::collections::VecDeque;
use std::sync::Arc;

/// The messages that a member keeps of one sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream<P> {
    sender: NodeId,
    /// The batches in the order of their sequence numbers, without gaps. The pending batches come last.
    batches: VecDeque<Arc<Batch<P>>>,
    /// The number of batches that are not delivered yet.
    pending: usize,
    /// The number of messages in `batches`. `bytes` is the total size of their payloads.
    messages: usize,
    bytes: usize,
    /// The vector timestamp of the last delivered batch, without the sender's own entry.
    causes: Clock,
    /// The timestamp of the last discarded batch, in the same form. See [`Ledger::discarded_causes`].
    discarded_causes: Clock,
    /// The missing cause that blocks the first pending batch, as a sender and a sequence number.
    waits: Option<(NodeId, u64)>,
}

impl<P> Stream<P> {
    fn candidate(&self) -> Option<&Arc<Batch<P>>> {
        let delivered = self.batches.len().checked_sub(self.pending)?;
        self.batches.get(delivered)
    }
}

/// The messages that a member has received and their delivery state, in memory or on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ledger<P> {
    /// The kept messages, as one stream per sender, sorted by sender. A member that has never broadcast has no stream.
    streams: Vec<Stream<P>>,
    /// The number of messages received from each member.
    holds: Clock,
    /// The paper's vector clock: the number of delivered messages of each member.
    delivered: Clock,
    /// The number of messages of each member that the application has consumed.
    consumed: Clock,
    /// The number of stable messages of each member. A message is stable if every member has it.
    floor: Clock,
    /// The position of the last delivered message.
    position: u64,
    /// The deliveries that the application has not consumed yet, in order.
    unconsumed: VecDeque<Arc<Delivery<P>>>,
    /// For each former member, the sequence number of its first lost message. That message and all later ones will
    /// never arrive.
    lost: Clock,
    /// The former members that have returned after some of their messages were lost.
    returns: Returns,
}

impl<P> Default for Ledger<P> {
    fn default() -> Self {
        Ledger {
            streams: Vec::new(),
            holds: Clock::new(),
            delivered: Clock::new(),
            consumed: Clock::new(),
            floor: Clock::new(),
            position: 0,
            unconsumed: VecDeque::new(),
            lost: Clock::new(),
            returns: Returns::default(),
        }
    }
}

impl<P: Payload> Ledger<P> {
    /// The number of messages received from each member. The count includes messages that have since been discarded. A
    /// sender's messages are accepted without gaps, so the count is also the sequence number of the last one.
    pub fn received(&self) -> &Clock {
        &self.holds
    }

    /// This member's vector clock: the number of delivered messages of each member.
    pub fn delivered(&self) -> &Clock {
        &self.delivered
    }

    /// The number of stable messages of each member: those known to have reached every member.
    pub fn stable(&self) -> &Clock {
        &self.floor
    }

    /// The number of messages of each member that the application has consumed. Only whole batches count.
    pub fn consumed_of_each(&self) -> &Clock {
        &self.consumed
    }

    /// The vector timestamp of the last delivered batch of `sender`, without the sender's own entry.
    pub fn causes(&self, sender: NodeId) -> Clock {
        let stream = self.stream(sender);
        stream.map_or_else(Clock::new, |stream| stream.causes.clone())
    }

    /// The position of the last delivered message.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The position up to which the application has consumed messages. This is always the end of a batch.
    pub fn consumed(&self) -> u64 {
        let first = self.unconsumed.front();
        first.map_or(self.position, |delivery| {
            delivery.position.saturating_sub(1)
        })
    }

    /// The deliveries that are not consumed yet, in order.
    pub fn unconsumed(&self) -> impl ExactSizeIterator<Item = &Arc<Delivery<P>>> {
        self.unconsumed.iter()
    }

    /// The unconsumed deliveries after `position`.
    pub(crate) fn delivered_after(
        &self,
        position: u64,
    ) -> impl Iterator<Item = &Arc<Delivery<P>>> + use<'_, P> {
        let news = self.unconsumed.iter().rev();
        let news = news.take_while(move |delivery| delivery.position > position);
        let first = self.unconsumed.len() - news.count();
        self.unconsumed.range(first..)
    }

    /// The number of messages of `sender` that this ledger keeps, and their size in bytes.
    pub fn kept(&self, sender: NodeId) -> (usize, usize) {
        let stream = self.stream(sender);
        stream.map_or((0, 0), |stream| (stream.messages, stream.bytes))
    }

    /// How many batches of `sender` wait for their causes.
    pub fn pending(&self, sender: NodeId) -> usize {
        self.stream(sender).map_or(0, |stream| stream.pending)
    }

    /// The stored batches of `sender` that begin after the sequence number `number`.
    pub fn kept_after(
        &self,
        sender: NodeId,
        number: u64,
    ) -> impl Iterator<Item = &Arc<Batch<P>>> + use<'_, P> {
        let batches = self.stream(sender).map(|stream| &stream.batches);
        batches.into_iter().flat_map(move |batches| {
            let first = batches.partition_point(|batch| batch.first <= number);
            batches.range(first..)
        })
    }

    /// Returns the vector timestamp ([`Batch::after`]) for this member's next batch. `sender` must be this member's id.
    pub(crate) fn next_causes(&self, sender: NodeId) -> Clock {
        let mut causes = self.delivered.clone();
        causes.set(sender, 0);
        causes
    }

    /// Adds `batch` if it has its sender's next sequence number, and then delivers all batches whose causes are
    /// delivered. Returns whether the batch was added.
    pub fn take(&mut self, batch: Arc<Batch<P>>) -> bool {
        let sender = batch.sender;
        let next = self.holds.get(sender).saturating_add(1);
        let Some(last) = batch.last().filter(|_| batch.first == next) else {
            return false;
        };
        let at = self.stream_or_new(sender);
        let stream = &mut self.streams[at];
        stream.messages = stream.messages.saturating_add(batch.payloads.len());
        stream.bytes = stream.bytes.saturating_add(batch.size_bytes());
        stream.batches.push_back(batch);
        stream.pending += 1;
        self.holds.set(sender, last);
        self.deliver_ready();
        true
    }

    /// Records that the application has finished with (consumed) the deliveries up to `position`. A batch counts only if
    /// `position` covers all its messages. The call has no effect on future deliveries, even if `position` is beyond the
    /// last delivery.
    pub fn consume(&mut self, position: u64) {
        while let Some(first) = self.unconsumed.front()
            && first.last() <= position
        {
            if let Some(last) = first.batch.last() {
                // A restore may have skipped later messages of the sender, which count as consumed.
                let sender = first.batch.sender;
                self.consumed
                    .set(sender, last.max(self.consumed.get(sender)));
            }
            self.unconsumed.pop_front();
        }
        self.discard();
    }

    /// Skips the missing messages up to the counts in `floor`, by marking them as received, delivered and consumed. Also
    /// raises the last delivery position to `position`.
    ///
    /// A member that has lost its disk calls this function to skip the messages that all peers have discarded. It passes
    /// an upper bound of its earlier delivery positions as `position`, so that no position is reused.
    ///
    /// Replaying a compacted log also calls this function, to skip the messages that the log omits.
    pub(crate) fn skip_to(&mut self, floor: &Clock, position: u64) {
        self.position = self.position.max(position);
        for (sender, number) in floor.iter() {
            if number <= self.holds.get(sender) {
                continue;
            }
            // Remove the stored batches of this sender. Their sequence numbers are all below `number`, so they are in the
            // skipped range.
            let at = self.stream_or_new(sender);
            let stream = &mut self.streams[at];
            stream.batches.clear();
            (stream.pending, stream.messages, stream.bytes) = (0, 0, 0);
            stream.waits = None;
            for clock in [&mut self.holds, &mut self.delivered, &mut self.consumed] {
                clock.set(sender, number);
            }
            self.unblock_waiting(at);
        }
        self.deliver_ready();
    }

    /// Applies [`Record::causes`](crate::Record::causes): the timestamps of discarded batches, and the returns of former
    /// members.
    pub(crate) fn restore_causes(&mut self, causes: &[(NodeId, Clock)]) {
        for entry @ (sender, clock) in causes {
            if is_return(entry) {
                self.returns.insert(*sender, clock);
                if self.lost.get(*sender) <= clock.get(*sender) {
                    self.lost.set(*sender, 0);
                }
                self.check_pending_again();
            } else {
                let at = self.stream_or_new(*sender);
                self.streams[at].causes.merge(clock);
                self.streams[at].discarded_causes.merge(clock);
            }
        }
    }

    /// For each sender, the vector timestamp of its last discarded batch, without the sender's own entry. It completes the
    /// compressed timestamps in the kept batches of releases before 0.9.
    ///
    /// After a compaction by such a release, the timestamp may be that of a later, kept batch.
    pub(crate) fn discarded_causes(&self) -> impl Iterator<Item = (NodeId, Clock)> {
        let streams = self.streams.iter();
        streams.map(|stream| (stream.sender, stream.discarded_causes.clone()))
    }

    /// [`Self::discarded_causes`] for a member that will deliver all kept batches. Entries that may stem from a kept batch
    /// are left out, because they would add false causes to the batches before it.
    pub(crate) fn causes_before_kept(&self) -> impl Iterator<Item = (NodeId, Clock)> {
        self.discarded_causes().map(|(sender, mut causes)| {
            let kept = self.kept_after(sender, 0);
            for (member, number) in kept.flat_map(|batch| batch.after.iter()) {
                if number <= causes.get(member) {
                    causes.set(member, 0);
                }
            }
            (sender, causes)
        })
    }

    pub(crate) fn returns(&self) -> &Returns {
        &self.returns
    }

    /// The sequence number of the first lost message of each former member.
    pub(crate) fn lost(&self) -> &Clock {
        &self.lost
    }

    /// Marks messages as lost, so that pending batches stop waiting for them. For each sender, `lost` has the sequence
    /// number of the first lost message; all later messages of that sender are lost too.
    pub(crate) fn mark_lost(&mut self, lost: &Clock) {
        if lost.is_empty() {
            return;
        }
        self.lost.merge(lost);
        self.check_pending_again();
    }

    fn check_pending_again(&mut self) {
        for stream in &mut self.streams {
            stream.waits = None;
        }
        self.deliver_ready();
    }

    /// The missing causes that block pending batches, each as a sender and a sequence number.
    pub(crate) fn missing_causes(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.streams.iter().filter_map(|stream| stream.waits)
    }

    /// Whether each message of `sender` up to `number` is either delivered or lost.
    fn is_delivered_or_lost(&self, sender: NodeId, number: u64) -> bool {
        let delivered = self.delivered.get(sender);
        let lost = self.lost.get(sender);
        delivered >= number || (lost > 0 && delivered.saturating_add(1) >= lost)
    }

    /// The number of messages of each member that this ledger has discarded.
    pub(crate) fn discarded(&self) -> Clock {
        let mut forgotten = self.holds.clone();
        for stream in &self.streams {
            if let Some(first) = stream.batches.front() {
                forgotten.set(stream.sender, first.first.saturating_sub(1));
            }
        }
        forgotten
    }

    /// Marks the messages up to `floor` as stable, and discards those that are also consumed.
    pub fn collect(&mut self, floor: &Clock) {
        self.floor.merge(floor);
        self.discard();
    }

    /// Discards the batches that are both stable and consumed.
    fn discard(&mut self) {
        for stream in &mut self.streams {
            let done = self.consumed.get(stream.sender);
            let done = self.floor.get(stream.sender).min(done);
            while let Some(first) = stream.batches.front()
                && first.last().is_some_and(|last| last <= done)
            {
                stream.messages = stream.messages.saturating_sub(first.payloads.len());
                stream.bytes = stream.bytes.saturating_sub(first.size_bytes());
                stream.discarded_causes.merge(&first.after);
                stream.batches.pop_front();
            }
        }
    }

    /// Delivers every pending batch whose causes are delivered, and repeats until none is left that can be delivered. The
    /// sender with the lowest id goes first, so that the order is deterministic.
    fn deliver_ready(&mut self) {
        let unchecked = |stream: &Stream<P>| stream.pending > 0 && stream.waits.is_none();
        while let Some(at) = self.streams.iter().position(unchecked) {
            let Some(batch) = self.streams[at].candidate().cloned() else {
                return; // Unreachable, because the stream has a pending batch.
            };
            match self.missing_cause(&batch) {
                Some(missing) => self.streams[at].waits = Some(missing),
                None => {
                    self.deliver(at, batch);
                    self.unblock_waiting(at);
                }
            }
        }
    }

    /// Unblocks the pending batches that waited for a message of `streams[at]` that is now available. Clearing their
    /// `waits` field makes `deliver_ready` check them again. Call this function after delivering or skipping a batch of
    /// `streams[at]`.
    fn unblock_waiting(&mut self, at: usize) {
        let sender = self.streams[at].sender;
        for at in 0..self.streams.len() {
            if let Some((member, number)) = self.streams[at].waits
                && member == sender
                && self.is_delivered_or_lost(sender, number)
            {
                self.streams[at].waits = None;
            }
        }
    }

    /// Returns the first cause of `batch` that is neither delivered nor lost. This is the paper's delivery condition
    /// for the other members' entries: `VT(m)[k] ≤ VT(p)[k]`.
    fn missing_cause(&self, batch: &Batch<P>) -> Option<(NodeId, u64)> {
        let mut causes = batch.after.iter().map(|(member, number)| {
            let surviving = self.returns.without_reused(batch, member, number);
            (member, surviving)
        });
        causes.find(|(member, number)| !self.is_delivered_or_lost(*member, *number))
    }

    fn deliver(&mut self, at: usize, batch: Arc<Batch<P>>) {
        let stream = &mut self.streams[at];
        stream.pending -= 1;
        stream.causes.merge(&batch.after);
        let mut clock = stream.causes.clone();
        clock.set(batch.sender, batch.first);
        let last = batch.last().unwrap_or(batch.first);
        self.delivered.set(batch.sender, last);
        let delivery = Delivery {
            position: self.position.saturating_add(1),
            clock,
            batch,
        };
        self.position = delivery.last();
        self.unconsumed.push_back(Arc::new(delivery));
    }

    fn stream(&self, sender: NodeId) -> Option<&Stream<P>> {
        let at = self.find(sender).ok()?;
        self.streams.get(at)
    }

    fn find(&self, sender: NodeId) -> Result<usize, usize> {
        self.streams
            .binary_search_by_key(&sender, |stream| stream.sender)
    }

    fn stream_or_new(&mut self, sender: NodeId) -> usize {
        self.find(sender).unwrap_or_else(|at| {
            let stream = Stream {
                sender,
                batches: VecDeque::new(),
                pending: 0,
                messages: 0,
                bytes: 0,
                causes: Clock::new(),
                discarded_causes: Clock::new(),
                waits: None,
            };
            self.streams.insert(at, stream);
            at
        })
    }

    /// Checks the ledger's invariants.
    pub(crate) fn consistent(&self) -> Result<(), &'static str> {
        let at_most = |less: &Clock, more: &Clock| less.iter().all(|(m, n)| n <= more.get(m));
        if !at_most(&self.delivered, &self.holds) {
            return Err("a delivered message has been received");
        }
        if !at_most(&self.consumed, &self.delivered) {
            return Err("a consumed message has been delivered");
        }
        if !at_most(&self.floor, &self.holds) {
            return Err("a stable message has been received by this member");
        }
        for stream in &self.streams {
            if stream.candidate().is_some() != stream.waits.is_some() {
                return Err("a pending message waits for a cause");
            }
            if let Some((member, number)) = stream.waits
                && self.is_delivered_or_lost(member, number)
            {
                return Err("a message is delivered as soon as its causes are");
            }
            let mut next = None;
            for batch in &stream.batches {
                if next.is_some_and(|next| next != batch.first) {
                    return Err("a sender's messages are held without gaps");
                }
                next = batch.last().and_then(|last| last.checked_add(1));
            }
            if next.is_some_and(|next| next - 1 != self.holds.get(stream.sender)) {
                return Err("a sender's last stored message is the last one received");
            }
        }
        Ok(())
    }
}
