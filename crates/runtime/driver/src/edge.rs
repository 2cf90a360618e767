//! The driver's interfaces: the log, the network, and the encodings of the machine's types.

use crate::driver::Counters;
use crate::rest::Rest;
use bytes::Bytes;
use quorate_handoff::{Batch, Budget};
use quorate_machine::{Event, GroupId, Machine, NodeId, Outline};
use quorate_storage::{RecordLog, Room};
use quorate_transport::{Inbound, Malformed, Transport, Wire};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};

/// A machine that can be driven: its messages and records have byte encodings, and so have its commands and timers, for
/// the event log.
pub trait DrivenMachine: Machine<Command: Wire, Message: Wire, Record: Wire, Timer: Wire> {}
impl<M: Machine<Command: Wire, Message: Wire, Record: Wire, Timer: Wire>> DrivenMachine for M {}

/// An error reported by a log.
pub type LogError = Box<dyn Error + Send + Sync>;

/// Durable storage for records.
pub trait Log: Send + 'static {
    /// Makes `records` durable together or not at all, after those of earlier calls for the same
    /// group, and calls `done` once they are, in the order of the calls. Must not block.
    ///
    /// An error, and a `done` that is dropped without having been called, stop the driver: the state of the disk is
    /// then unknown, so no message or output that waits for it may ever be released.
    fn append(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<(), LogError>;

    /// As [`Log::append`]; returns the number of the batch, for [`Log::release`]. `None` if the log keeps all records,
    /// which is the default.
    fn append_numbered(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<Option<u64>, LogError> {
        self.append(group, records, done)?;
        Ok(None)
    }

    /// As [`Log::append_numbered`], with the [outline](Machine::outline) of the state after `records`. By default it is ignored.
    fn append_outlined(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        _outline: Option<Outline>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<Option<u64>, LogError> {
        self.append_numbered(group, records, done)
    }

    /// Sets the outline of the records that were replayed, before the group's first append. By default it is ignored.
    fn set_outline(&self, _group: GroupId, _outline: Outline) {}

    /// Releases the batches of `group` up to this number: they are no longer needed. Must not block.
    fn release(&self, _group: GroupId, _up_to: u64) {}

    /// Bytes of the log that cannot be deleted because `group` needs a batch before them. Must not block.
    fn held_back_bytes(&self, _group: GroupId) -> u64 {
        0
    }

    /// Space that is left for the log. Must not block.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    /// The disk space that is kept free for the next compaction of `group`. By default none is.
    #[doc(hidden)]
    fn room(&self, _group: GroupId) -> Room {
        Room::default()
    }

    /// Passes the durable records of `group` to `each` in order, until it returns an error.
    fn replay(
        &self,
        group: GroupId,
        each: &mut dyn FnMut(Bytes) -> Result<(), Malformed>,
    ) -> Result<(), LogError>;

    /// Whether so much waits for the disk, of all groups together, that a group with records in
    /// flight should take no events until some of them are durable.
    fn is_congested(&self) -> bool {
        false
    }
}

impl Log for RecordLog {
    fn append(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<(), LogError> {
        RecordLog::append(self, group, records, done)?;
        Ok(())
    }

    fn append_numbered(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<Option<u64>, LogError> {
        Ok(Some(RecordLog::append(self, group, records, done)?))
    }

    fn append_outlined(
        &self,
        group: GroupId,
        records: Vec<Bytes>,
        outline: Option<Outline>,
        done: Box<dyn FnOnce() + Send>,
    ) -> Result<Option<u64>, LogError> {
        Ok(Some(RecordLog::append_outlined(
            self, group, records, outline, done,
        )?))
    }

    fn set_outline(&self, group: GroupId, outline: Outline) {
        RecordLog::set_outline(self, group, outline);
    }

    fn release(&self, group: GroupId, up_to: u64) {
        RecordLog::release(self, group, up_to);
    }

    fn held_back_bytes(&self, group: GroupId) -> u64 {
        RecordLog::held_back_bytes(self, group)
    }

    fn free_bytes(&self) -> u64 {
        RecordLog::free_bytes(self).unwrap_or(u64::MAX)
    }

    fn room(&self, group: GroupId) -> Room {
        RecordLog::room(self, Some(group))
    }

    fn replay(
        &self,
        group: GroupId,
        each: &mut dyn FnMut(Bytes) -> Result<(), Malformed>,
    ) -> Result<(), LogError> {
        RecordLog::replay(self, group, &mut |record| Ok(each(record)?))?;
        Ok(())
    }

    fn is_congested(&self) -> bool {
        RecordLog::is_congested(self)
    }
}

/// The transport for messages to other nodes.
pub trait Network: Clone + Send + 'static {
    fn me(&self) -> NodeId;
    /// Sends without waiting; may lose the message.
    fn send(&self, to: NodeId, group: GroupId, payload: Bytes);
    /// The maximum size of a message in bytes. Unlimited by default.
    fn message_bytes_max(&self) -> usize {
        usize::MAX
    }
    /// Hands the messages of `group` to `inbound` from now on.
    fn register(&self, group: GroupId, inbound: Arc<dyn Inbound>);
    /// Drops the messages of `group` from now on.
    fn unregister(&self, group: GroupId);

    /// A number that changes whenever messages to `to` are known to be lost. Constant by default.
    fn losses(&self, _to: NodeId) -> u64 {
        0
    }

    /// Whether timers that are due must wait, because the node has no cluster yet. False by default.
    fn holds_timers(&self) -> bool {
        false
    }

    /// Notifies `to` that messages for it wait for this node's slow disk. May do nothing, which is the default.
    fn notify_delay(&self, _to: NodeId) {}

    /// Notifies `to` that messages for it wait for a long turn of `group`, so that it counts this node among the
    /// [slow links](Network::slow_links) of that group. Called on a thread outside the runtime. Does nothing by default.
    fn notify_busy(&self, _to: NodeId, _group: GroupId) {}

    /// The peers that have sent a delay notice within the last `valid`.
    fn delayed(&self, _valid: Duration) -> Vec<NodeId> {
        Vec::new()
    }

    /// The peers to or from which a long message is on its way over a slow link, and those that have reported a long turn
    /// of `group`. None by default.
    fn slow_links(&self, _group: GroupId) -> Vec<NodeId> {
        Vec::new()
    }
}

impl Network for Transport {
    fn me(&self) -> NodeId {
        Transport::me(self)
    }
    fn send(&self, to: NodeId, group: GroupId, payload: Bytes) {
        Transport::send(self, to, group, payload);
    }
    fn message_bytes_max(&self) -> usize {
        self.limits().message_bytes
    }
    fn register(&self, group: GroupId, inbound: Arc<dyn Inbound>) {
        Transport::register(self, group, inbound);
    }
    fn unregister(&self, group: GroupId) {
        Transport::unregister(self, group);
    }
    fn holds_timers(&self) -> bool {
        Transport::holds_timers(self)
    }
    fn losses(&self, to: NodeId) -> u64 {
        self.stats().get(&to).map_or(0, |peer| {
            peer.failures + peer.reconnects + peer.dropped_full + peer.dropped_disconnected
        })
    }
    fn notify_delay(&self, to: NodeId) {
        Transport::notify_delay(self, to);
    }
    fn notify_busy(&self, to: NodeId, group: GroupId) {
        Transport::notify_busy(self, to, group);
    }
    fn delayed(&self, valid: Duration) -> Vec<NodeId> {
        Transport::delayed(self, valid)
    }
    fn slow_links(&self, group: GroupId) -> Vec<NodeId> {
        Transport::slow_links(self, Some(group))
    }
}

/// Something on its way to the machine.
pub(crate) enum Waiting<M: Machine> {
    Event {
        event: Event<M>,
        /// The bytes of a message. Empty for a command, because those are limited by number only.
        encoded: Bytes,
    },
    /// The inbox's [batch](Inbox::commands) has commands.
    Commands,
    /// A request to inspect the machine.
    Look(Box<dyn FnOnce(&M) + Send>),
    /// A caller that waits for a state of the machine.
    Until(Waiter<M>),
    /// A timer is to fire in this turn, if the machine as it is then has one armed that should.
    Hasten(Choice<M>),
    /// A new filter for the messages of peers.
    Filter(Filter<M>),
    /// A filter for the messages that pass the present one.
    AddFilter(Filter<M>),
    Observe(StepObserver<M>),
    /// The policy by which the machine rests.
    Rest(Box<dyn Rest<M>>),
}

/// Decides whether a peer's message is stepped.
#[doc(hidden)]
pub type Filter<M> = Box<dyn FnMut(&M, NodeId, &<M as Machine>::Message) -> bool + Send>;

/// See [`Handle::observe_steps`](crate::Handle::observe_steps).
pub(crate) type StepObserver<M> = Box<dyn FnMut(&M, Option<&Event<M>>) + Send>;

/// Fails for a record that this program can decode, but must not use.
#[doc(hidden)]
pub type AdmitRecord<M> = fn(&<M as Machine>::Record) -> Result<(), Malformed>;

/// Called at the end of each turn, until it returns true. See [`Handle::observe_turns`](crate::Handle::observe_turns).
pub(crate) type Waiter<M> = Box<dyn FnMut(&M, Option<Duration>) -> bool + Send>;

/// Chooses a timer of a machine, or none.
pub(crate) type Choice<M> = Box<dyn FnOnce(&M) -> Option<<M as Machine>::Timer> + Send>;

impl<M: Machine> Waiting<M> {
    fn bytes(&self) -> u64 {
        match self {
            Waiting::Event { encoded, .. } => encoded.len() as u64,
            _ => 0,
        }
    }
}

/// The driver's end of the queue of events.
pub(crate) struct Inbox<M: Machine> {
    pub(crate) events: Receiver<Waiting<M>>,
    /// The bytes of messages that may wait.
    pub(crate) budget: Arc<Budget>,
    /// Commands that together are one item of `events`.
    pub(crate) commands: Arc<Batch<M::Command>>,
}

impl<M: Machine> Drop for Inbox<M> {
    fn drop(&mut self) {
        self.commands.close();
    }
}

impl<M: Machine> Inbox<M> {
    /// Waits for events and takes up to `most`, at least one; returns how many. None if nobody is left
    /// who could send any.
    pub(crate) async fn take(&mut self, into: &mut Vec<Waiting<M>>, most: usize) -> usize {
        let count = self.events.recv_many(into, most.max(1)).await;
        self.took(&into[into.len() - count..]);
        count
    }

    /// Takes what waits now, until there are `most` altogether.
    pub(crate) fn take_more(&mut self, into: &mut Vec<Waiting<M>>, most: usize) {
        let before = into.len();
        while into.len() < most
            && let Ok(event) = self.events.try_recv()
        {
            into.push(event);
        }
        self.took(&into[before..]);
    }

    /// Accepts no more events, and wakes senders that wait for room.
    pub(crate) fn close(&mut self) {
        self.events.close();
        self.commands.close();
    }

    fn took(&self, events: &[Waiting<M>]) {
        let bytes = events.iter().map(Waiting::bytes).sum();
        if bytes > 0 {
            self.budget.give_back(bytes);
        }
    }
}

/// Parses what peers send, on the connection's task, so that the driver's task only steps.
pub(crate) struct Edge<M: Machine> {
    pub(crate) inbox: Sender<Waiting<M>>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) counters: Arc<Counters>,
}

impl<M: DrivenMachine> Inbound for Edge<M> {
    fn receive(&self, from: NodeId, encoded: Bytes) -> Result<(), Malformed> {
        let bytes = encoded.len() as u64;
        let message = M::Message::decode(encoded.clone())?;
        let event = Event::Receive { from, message };
        let queue = || {
            self.inbox
                .try_send(Waiting::Event { event, encoded })
                .is_ok()
        };
        if !self.budget.admit(bytes, queue) {
            self.counters.dropped_full.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }
}
