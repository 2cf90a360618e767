//! One peer: the queue towards it, its counters, and which of its connections is the current one.
//!
//! Tasks and threads share the queue and the connections through an [`Outbox`], from which the HTTP/2 stream reads its
//! frames.

use crate::config::{Limits, PACKET_OVERHEAD};
use crate::frame::{Frame, Hello};
use crate::pace::Pace;
use crate::proto::{self, Packet};
use bytes::Bytes;
use quorate_handoff::{Connection, Outbox, OutboxLimits, Refused};
use quorate_machine::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio_stream::Stream;

/// The links of all peers there are.
#[derive(Default)]
pub(crate) struct Links(RwLock<BTreeMap<NodeId, Arc<Link>>>);

impl Links {
    pub(crate) fn get(&self, peer: NodeId) -> Option<Arc<Link>> {
        self.read().get(&peer).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        self.read().values().cloned().collect()
    }

    /// The link of `peer`, a new one if it has none.
    pub(crate) fn make(&self, peer: NodeId, limits: Limits) -> Arc<Link> {
        let mut links = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let link = links.entry(peer).or_insert_with(|| Link::new(peer, limits));
        link.clone()
    }

    /// Closes the links of those who are no peers any more.
    pub(crate) fn keep(&self, is_peer: impl Fn(NodeId) -> bool) {
        let mut links = self.0.write().unwrap_or_else(PoisonError::into_inner);
        links.retain(|peer, link| {
            let stays = is_peer(*peer);
            if !stays {
                link.close();
            }
            stays
        });
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Arc<Link>>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A peer, and what is queued for it.
pub(crate) struct Link {
    pub(crate) peer: NodeId,
    pub(crate) counters: Counters,
    limits: Limits,
    outbox: Outbox<Packet>,
    complaint: Mutex<Complaint>,
    /// When the peer has last said that its disk is slow.
    delayed: Mutex<Option<Instant>>,
    pub(crate) pace: parking_lot::Mutex<Pace>,
    /// Why the latest attempt to reach the peer has failed; `None` once it is connected.
    pub(crate) dial_error: parking_lot::Mutex<Option<String>>,
    /// Notified whenever a connection may have ended.
    pub(crate) interrupted: Notify,
}

/// The group number of notices that messages are delayed. A notice without a payload is about a slow disk.
pub(crate) const DELAYED: GroupId = GroupId(u64::MAX);

/// The payload of a notice that a frame of its receiver is arriving slowly. Release 0.9 also sends it for a long
/// step, until it has learned the receiver's version.
pub(crate) const SLOW_LINK: Bytes = Bytes::from_static(&[1]);

/// The first byte of a notice that a machine is in a long step. Its group follows, as eight bytes in little-endian order.
const BUSY: u8 = 2;

/// The payload of a notice that the machine of `group` is in a long step.
pub(crate) fn busy_notice(group: GroupId) -> Bytes {
    [&[BUSY][..], &group.0.to_le_bytes()].concat().into()
}

/// Notices of a peer after a longer pause are about another delay, which is logged.
const DELAY_PAUSE: Duration = Duration::from_secs(5);

/// Statistics of the link to one peer since the start.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) sent: AtomicU64,
    pub(crate) received: AtomicU64,
    sent_bytes: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) dropped_full: AtomicU64,
    pub(crate) dropped_disconnected: AtomicU64,
    pub(crate) dropped_oversize: AtomicU64,
    pub(crate) malformed: AtomicU64,
    pub(crate) unknown_group: AtomicU64,
    pub(crate) failures: AtomicU64,
    connections: AtomicU64,
}

/// A copy of a peer's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// Messages handed to the connection.
    pub sent: u64,
    /// Messages received, whether or not their group runs on this node.
    pub received: u64,
    /// Messages not sent because the queue was full: the peer, or the way to it, is too slow.
    pub dropped_full: u64,
    /// Messages not sent because the peer was not connected.
    pub dropped_disconnected: u64,
    /// Messages not sent because they exceed the limit on messages.
    pub dropped_oversize: u64,
    /// Frames and messages of the peer that did not parse or were too long.
    pub malformed: u64,
    /// Messages of the peer for groups that this node does not run.
    pub unknown_group: u64,
    /// Attempts of this node to connect to the peer that failed, and connections that broke.
    pub failures: u64,
    /// Connections after the first.
    pub reconnects: u64,
    /// Whether messages can be sent now.
    pub connected: bool,
    /// Messages that wait to be sent.
    pub queued_messages: usize,
    /// Bytes of the queued messages.
    pub queued_bytes: usize,
}

/// The payloads that a node has exchanged with one peer since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// The length of the messages that were handed to the connection.
    pub sent_bytes: u64,
    /// The length of the received messages.
    pub received_bytes: u64,
}

/// The length of the payloads of `packets`.
pub(crate) fn payload_bytes(packets: &[Packet]) -> u64 {
    packets.iter().map(|it| it.payload.len() as u64).sum()
}

impl Link {
    pub(crate) fn new(peer: NodeId, limits: Limits) -> Arc<Self> {
        Arc::new(Link {
            peer,
            limits,
            counters: Counters::default(),
            outbox: Outbox::new(OutboxLimits {
                frame_bytes: limits.frame_bytes,
                queue_bytes: limits.queue_bytes,
                queue_messages: limits.queue_messages,
            }),
            complaint: Mutex::new(Complaint::default()),
            delayed: Mutex::default(),
            pace: Default::default(),
            dial_error: Default::default(),
            interrupted: Notify::new(),
        })
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.outbox.is_established()
    }

    /// Queues a message, or drops and counts it.
    pub(crate) fn send(&self, group: GroupId, payload: Bytes) {
        let bytes = payload.len() + PACKET_OVERHEAD;
        if payload.len() > self.limits.message_bytes {
            self.counters.dropped_oversize.fetch_add(1, Relaxed);
            self.complain(|| {
                format!(
                    "a message of {} bytes for {group} exceeds the limit of {}, dropped",
                    payload.len(),
                    self.limits.message_bytes
                )
            });
            return;
        }
        let packet = Packet {
            group: group.0,
            payload,
        };
        match self.outbox.push(packet, bytes) {
            Ok(()) => {}
            Err(Refused::Disconnected) => {
                self.counters.dropped_disconnected.fetch_add(1, Relaxed);
            }
            Err(Refused::Full) => {
                self.counters.dropped_full.fetch_add(1, Relaxed);
            }
        }
    }

    /// The peer has sent a notice of a delay.
    pub(crate) fn delay(&self, notice: &Bytes) {
        if *notice == SLOW_LINK {
            return self.pace.lock().notice(Instant::now());
        }
        if let [BUSY, group @ ..] = &notice[..]
            && let Ok(group) = group.try_into()
        {
            let group = GroupId(u64::from_le_bytes(group));
            return self.pace.lock().notice_busy(group, Instant::now());
        }
        let before = self.latest_delay().replace(Instant::now());
        if before.is_none_or(|before| before.elapsed() > DELAY_PAUSE) {
            tracing::warn!(peer = %self.peer, "the peer's disk is slow: its answers wait for a sync");
        }
    }

    /// Whether a long frame is on its way in either direction, or the peer's machine of `group` is in a long step. `None`
    /// stands for any group.
    pub(crate) fn is_slow(&self, group: Option<GroupId>, now: Instant) -> bool {
        let pace = self.pace.lock();
        (pace.is_slow(now) || pace.is_busy(group, now)) && self.outbox.is_established()
    }

    /// Whether the peer has said within the last `valid` that its disk is slow.
    pub(crate) fn is_delayed(&self, valid: Duration) -> bool {
        self.latest_delay()
            .is_some_and(|latest| latest.elapsed() <= valid)
    }

    fn latest_delay(&self) -> MutexGuard<'_, Option<Instant>> {
        self.delayed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new connection, which replaces any older one. It starts with `hello` and sends nothing else
    /// until it is established. `None` after [`Link::close`].
    pub(crate) fn open(self: &Arc<Self>, hello: Hello) -> Option<Outgoing> {
        let connection = self.outbox.open()?;
        self.interrupted.notify_one();
        Some(Outgoing {
            link: self.clone(),
            connection,
            hello: Some(hello),
        })
    }

    /// Both hellos of `connection` were accepted: its queue, empty, takes messages. `reader` is
    /// stopped when the connection is replaced. False if that has happened already.
    pub(crate) fn establish(&self, connection: Connection, reader: Option<AbortHandle>) -> bool {
        let reader = reader.map(|task| Box::new(move || task.abort()) as _);
        let established = self.outbox.establish(connection, reader);
        if established {
            *self.pace.lock() = Pace::default();
            *self.dial_error.lock() = None;
            self.counters.connections.fetch_add(1, Relaxed);
        }
        established
    }

    /// Hands on what `connection` has received; false if it has been replaced.
    pub(crate) fn receive(&self, connection: Connection, deliver: impl FnOnce()) -> bool {
        self.outbox.receive(connection, deliver)
    }

    /// Ends `connection` if it is still the newest. Called by its reader.
    pub(crate) fn lost(&self, connection: Connection) {
        self.outbox.lost(connection);
        self.interrupted.notify_one();
    }

    /// Ends the newest connection: nothing that it has received is handed on after this. Others may follow.
    pub(crate) fn disconnect(&self) {
        // A new connection ends the one before it, and what that one hands on now is waited for.
        if let Some(connection) = self.outbox.open() {
            self.outbox.receive(connection, || ());
        }
        self.interrupted.notify_one();
    }

    /// Ends the newest connection, for good.
    pub(crate) fn close(&self) {
        self.outbox.close();
    }

    /// Logs what is wrong with the peer, at most once a second.
    pub(crate) fn complain(&self, what: impl FnOnce() -> String) {
        let mut complaint = self
            .complaint
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if complaint.not_before.is_some_and(|then| now < then) {
            complaint.withheld += 1;
            return;
        }
        let withheld = std::mem::take(&mut complaint.withheld);
        complaint.not_before = Some(now + Duration::from_secs(1));
        drop(complaint);
        tracing::warn!(peer = %self.peer, withheld, "{}", what());
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            sent_bytes: self.counters.sent_bytes.load(Relaxed),
            received_bytes: self.counters.received_bytes.load(Relaxed),
        }
    }

    pub(crate) fn stats(&self) -> PeerStats {
        let counters = &self.counters;
        let (queued_messages, queued_bytes) = self.outbox.queued();
        PeerStats {
            sent: counters.sent.load(Relaxed),
            received: counters.received.load(Relaxed),
            dropped_full: counters.dropped_full.load(Relaxed),
            dropped_disconnected: counters.dropped_disconnected.load(Relaxed),
            dropped_oversize: counters.dropped_oversize.load(Relaxed),
            malformed: counters.malformed.load(Relaxed),
            unknown_group: counters.unknown_group.load(Relaxed),
            failures: counters.failures.load(Relaxed),
            reconnects: counters.connections.load(Relaxed).saturating_sub(1),
            connected: self.outbox.is_established(),
            queued_messages,
            queued_bytes,
        }
    }
}

/// Limits how often one peer's faults are logged.
#[derive(Default)]
struct Complaint {
    not_before: Option<Instant>,
    withheld: u64,
}

/// The frames of one connection, in order; ends when the connection is replaced or lost.
pub(crate) struct Outgoing {
    link: Arc<Link>,
    connection: Connection,
    hello: Option<Hello>,
}

impl Outgoing {
    pub(crate) fn connection(&self) -> Connection {
        self.connection
    }
}

impl Stream for Outgoing {
    type Item = proto::Frame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<proto::Frame>> {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(Frame::Hello(hello).into()));
        }
        let Some(packets) = ready!(self.link.outbox.poll_frame(self.connection, cx)) else {
            return Poll::Ready(None);
        };
        let counters = &self.link.counters;
        counters.sent.fetch_add(packets.len() as u64, Relaxed);
        (counters.sent_bytes).fetch_add(payload_bytes(&packets), Relaxed);
        Poll::Ready(Some(Frame::Packets(packets).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_process::task;
    use std::task::Waker;
    use tokio_stream::StreamExt;

    const GROUP: GroupId = GroupId(1);

    fn link(limits: Limits) -> (Arc<Link>, Outgoing) {
        let link = Link::new(NodeId(2), limits);
        let mut outgoing = link.open(hello()).unwrap();
        outgoing.hello = None;
        (link, outgoing)
    }

    fn take(outgoing: &mut Outgoing) -> Option<Vec<usize>> {
        let mut cx = Context::from_waker(Waker::noop());
        match Pin::new(outgoing).poll_next(&mut cx) {
            Poll::Ready(frame) => {
                frame.map(|f| f.packets.iter().map(|p| p.payload.len()).collect())
            }
            Poll::Pending => Some(Vec::new()),
        }
    }

    #[test]
    fn a_burst_is_one_frame_until_it_is_full() {
        let (link, mut outgoing) = link(Limits {
            frame_bytes: 3 * (100 + PACKET_OVERHEAD),
            ..Limits::default()
        });
        assert!(link.establish(outgoing.connection(), None));
        for bytes in [100, 100, 100, 100, 5000, 100] {
            link.send(GROUP, Bytes::from(vec![0; bytes]));
        }
        assert_eq!(take(&mut outgoing), Some(vec![100; 3]));
        assert_eq!(take(&mut outgoing), Some(vec![100]));
        assert_eq!(take(&mut outgoing), Some(vec![5000]));
        assert_eq!(take(&mut outgoing), Some(vec![100]));
        assert_eq!(take(&mut outgoing), Some(vec![]));
        assert_eq!(link.stats().sent, 6);
    }

    #[test]
    fn a_full_queue_drops_and_counts_until_there_is_room() {
        let (link, mut outgoing) = link(Limits {
            queue_messages: 2,
            queue_bytes: 1000,
            ..Limits::default()
        });
        assert!(link.establish(outgoing.connection(), None));
        for _ in 0..5 {
            link.send(GROUP, Bytes::new());
        }
        assert_eq!(link.stats().dropped_full, 3);
        assert_eq!(take(&mut outgoing), Some(vec![0, 0]));
        link.send(GROUP, Bytes::from(vec![0; 900]));
        link.send(GROUP, Bytes::from(vec![0; 100]));
        assert_eq!(link.stats().dropped_full, 4);
        assert_eq!(take(&mut outgoing), Some(vec![900]));
    }

    #[test]
    fn oversize_messages_are_dropped_and_counted() {
        let (link, mut outgoing) = link(Limits {
            message_bytes: 10,
            ..Limits::default()
        });
        assert!(link.establish(outgoing.connection(), None));
        link.send(GROUP, Bytes::from(vec![0; 11]));
        link.send(GROUP, Bytes::from(vec![0; 10]));
        assert_eq!(link.stats().dropped_oversize, 1);
        assert_eq!(take(&mut outgoing), Some(vec![10]));
    }

    #[test]
    fn a_new_connection_ends_the_old_one_and_starts_empty() {
        let (link, mut old) = link(Limits::default());
        link.send(GROUP, Bytes::new()); // not established yet
        assert_eq!(link.stats().dropped_disconnected, 1);
        assert!(link.establish(old.connection(), None));
        link.send(GROUP, Bytes::new());

        let mut new = link.open(hello()).unwrap();
        assert_eq!(take(&mut old), None);
        link.lost(old.connection()); // too late to matter
        assert!(!link.establish(old.connection(), None));
        assert!(link.establish(new.connection(), None));
        assert!(new.hello.take().is_some());
        assert_eq!(take(&mut new), Some(vec![]));
        assert_eq!(link.stats().reconnects, 1);
    }

    fn hello() -> Hello {
        Hello {
            cluster: String::new(),
            from: NodeId(1),
            to: NodeId(2),
            versions: 1..=1,
            incarnation: crate::Incarnation::new(1).unwrap(),
            cluster_id: None,
            protocols: Default::default(),
            start: Default::default(),
            highest_start: 0,
        }
    }

    #[tokio::test]
    async fn a_waiting_connection_is_woken_by_a_message_and_by_its_end() {
        let (link, mut outgoing) = link(Limits::default());
        assert!(link.establish(outgoing.connection(), None));
        let reader = task::spawn(async move {
            let first = outgoing.next().await.map(|frame| frame.packets.len());
            (first, outgoing.next().await)
        });
        tokio::task::yield_now().await;
        link.send(GROUP, Bytes::new());
        tokio::task::yield_now().await;
        link.close();
        assert_eq!(reader.await.unwrap(), (Some(1), None));
        assert!(link.open(hello()).is_none(), "closed for good");
    }
}
