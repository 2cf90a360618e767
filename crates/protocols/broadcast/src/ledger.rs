//! A member's ledger: the messages of every sender, which of them are delivered, and in which order.
//!
//! The ledger is both the state in memory and the durable state. Records say which batches were taken, and
//! [`Ledger::take`] is all that decides about delivery, so folding the records gives the same deliveries in the same
//! order at the same positions as the first time. No record says "delivered", and none can be missing.
//!
//! ```text
//! one sender's messages          consumed ≤ delivered ≤ held
//!
//!   1 … floor … consumed … delivered … held
//!   └─ forgotten ─┘└─ delivered, ──┘└ pending ┘
//!    (held by all,    kept for who
//!     and consumed)    lacks it
//! ```
//!
//! # The check for delivery
//!
//! A sender's batches are taken in the order of their numbers, so there is one candidate per sender, the
//! first that is not delivered. It names what it waits for: the first of its causes that is missing. A
//! delivery looks at the candidates that wait for it, one per member at most, whatever is pending behind
//! them.

use crate::{Batch, Clock, Delivery, Payload};
use quorate_machine::NodeId;
use std::collections::VecDeque;
use std::sync::Arc;

/// The messages of one sender that are held.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Stream<P> {
    sender: NodeId,
    /// By number, without gaps; those that are not delivered come last.
    batches: VecDeque<Arc<Batch<P>>>,
    /// How many of them are not delivered.
    pending: usize,
    /// Messages in them, and the bytes of those.
    messages: usize,
    bytes: usize,
    /// The causes of the last delivered batch.
    causes: Clock,
    /// The dependency of the first pending batch: a member, and the number of its messages needed.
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
    /// Ordered by sender; those who never broadcast are absent.
    streams: Vec<Stream<P>>,
    /// How many messages of each member were taken.
    holds: Clock,
    /// How many of them are delivered.
    delivered: Clock,
    /// How many of them the application has consumed.
    consumed: Clock,
    /// How many of them every member holds.
    floor: Clock,
    /// The position of the last delivered message.
    position: u64,
    /// Deliveries that are not consumed yet.
    unconsumed: VecDeque<Arc<Delivery<P>>>,
    /// Of former members, the first message that no member has: it and those after it will not come.
    lost: Clock,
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
        }
    }
}

impl<P: Payload> Ledger<P> {
    /// The number of messages received from each member, without gaps, including those discarded since.
    pub fn received(&self) -> &Clock {
        &self.holds
    }

    /// The earlier name of [`Self::received`].
    pub fn holds(&self) -> &Clock {
        self.received()
    }

    /// How many messages of each member are delivered.
    pub fn delivered(&self) -> &Clock {
        &self.delivered
    }

    /// The number of stable messages of each member: those known to have reached every member.
    pub fn stable(&self) -> &Clock {
        &self.floor
    }

    /// The earlier name of [`Self::stable`].
    pub fn floor(&self) -> &Clock {
        self.stable()
    }

    /// How many messages of each member the application has consumed: whole batches only.
    pub fn consumed_of_each(&self) -> &Clock {
        &self.consumed
    }

    /// The causes of the last delivered batch of `sender`.
    pub fn causes(&self, sender: NodeId) -> Clock {
        let stream = self.stream(sender);
        stream.map_or_else(Clock::new, |stream| stream.causes.clone())
    }

    /// The position of the last delivered message.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The position up to which the application has consumed, at the end of a batch.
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

    /// How many messages of `sender` are kept, and their bytes.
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

    /// The causes that a batch of `sender` would name now: what is delivered of others since its last.
    pub(crate) fn causes_since_last(&self, sender: NodeId) -> Clock {
        let mut news = self.delivered.clone();
        news.set(sender, 0);
        if let Some(stream) = self.stream(sender) {
            for (member, count) in stream.causes.iter() {
                if news.get(member) <= count {
                    news.set(member, 0);
                }
            }
        }
        news
    }

    /// Takes a batch if it is the next of its sender, and delivers what has all its causes now. Says
    /// whether it was taken.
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

    /// The application has consumed everything up to `position`; what is beyond the last delivery, or in
    /// the middle of a batch, does not count.
    pub fn consume(&mut self, position: u64) {
        while let Some(first) = self.unconsumed.front()
            && first.last() <= position
        {
            if let Some(last) = first.batch.last() {
                self.consumed.set(first.batch.sender, last);
            }
            self.unconsumed.pop_front();
        }
        self.forget();
    }

    /// A member that has lost its disk goes on behind messages that all others have forgotten: it had them, and will
    /// not get them again. `position` is beyond that of anything that was delivered here before.
    ///
    /// A log that is written anew begins so, too.
    pub(crate) fn begin(&mut self, floor: &Clock, position: u64) {
        self.position = self.position.max(position);
        for (sender, number) in floor.iter() {
            if number <= self.holds.get(sender) {
                continue;
            }
            // Batches that wait here are older than the floor, so all of them go.
            let at = self.stream_or_new(sender);
            let stream = &mut self.streams[at];
            stream.batches.clear();
            (stream.pending, stream.messages, stream.bytes) = (0, 0, 0);
            stream.waits = None;
            for clock in [&mut self.holds, &mut self.delivered, &mut self.consumed] {
                clock.set(sender, number);
            }
            self.wake(at);
        }
        self.deliver_ready();
    }

    /// The causes of messages that a log which was written anew does not have.
    pub(crate) fn pass_over(&mut self, causes: &[(NodeId, Clock)]) {
        for (sender, causes) in causes {
            let at = self.stream_or_new(*sender);
            self.streams[at].causes.merge(causes);
        }
    }

    /// The number of the first lost message of each former member.
    pub(crate) fn lost(&self) -> &Clock {
        &self.lost
    }

    /// No message waits any longer for these and later ones of their senders.
    pub(crate) fn lose(&mut self, lost: &Clock) {
        if lost.is_empty() {
            return;
        }
        self.lost.merge(lost);
        for stream in &mut self.streams {
            stream.waits = None;
        }
        self.deliver_ready();
    }

    /// The missing dependencies: members, each with the number of its messages needed.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.streams.iter().filter_map(|stream| stream.waits)
    }

    /// Whether `sender`'s messages up to this one are delivered, as far as they are not lost.
    fn has_come(&self, sender: NodeId, number: u64) -> bool {
        let delivered = self.delivered.get(sender);
        let lost = self.lost.get(sender);
        delivered >= number || (lost > 0 && delivered.saturating_add(1) >= lost)
    }

    /// How many messages of each member are not kept any more.
    pub(crate) fn forgotten(&self) -> Clock {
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
        self.forget();
    }

    /// Forgets what every member holds and the application has consumed.
    fn forget(&mut self) {
        for stream in &mut self.streams {
            let done = self.consumed.get(stream.sender);
            let done = self.floor.get(stream.sender).min(done);
            while let Some(first) = stream.batches.front()
                && first.last().is_some_and(|last| last <= done)
            {
                stream.messages = stream.messages.saturating_sub(first.payloads.len());
                stream.bytes = stream.bytes.saturating_sub(first.size_bytes());
                stream.batches.pop_front();
            }
        }
    }

    /// Delivers what has all its causes, the candidate of the lowest sender first, until none has.
    fn deliver_ready(&mut self) {
        let unchecked = |stream: &Stream<P>| stream.pending > 0 && stream.waits.is_none();
        while let Some(at) = self.streams.iter().position(unchecked) {
            let Some(batch) = self.streams[at].candidate().cloned() else {
                return; // not reached: something is pending
            };
            match self.missing(&batch) {
                Some(missing) => self.streams[at].waits = Some(missing),
                None => {
                    self.deliver(at, batch);
                    self.wake(at);
                }
            }
        }
    }

    /// Those that waited for a message of this stream which is delivered now are to be checked again.
    fn wake(&mut self, at: usize) {
        let sender = self.streams[at].sender;
        for at in 0..self.streams.len() {
            if let Some((member, number)) = self.streams[at].waits
                && member == sender
                && self.has_come(sender, number)
            {
                self.streams[at].waits = None;
            }
        }
    }

    /// The first cause of a batch that is not delivered.
    fn missing(&self, batch: &Batch<P>) -> Option<(NodeId, u64)> {
        let mut causes = batch.after.iter();
        causes.find(|(member, number)| !self.has_come(*member, *number))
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
                && self.has_come(member, number)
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
