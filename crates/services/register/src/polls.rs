//! Reads of undecided registers that write nothing.
//!
//! A Paxos read is phase 1, and its promises are kept for ever. So a read first *polls* the members: has any of them
//! accepted a value for this key? A decided value was accepted by a majority, and acceptors never forget. If a majority
//! replies "no" after the read began, nothing was decided at that time, and the read returns without a promise. After
//! any "yes" the read goes through Paxos, which completes the decision.
//!
//! Only replies from one membership view count, and a member that has stopped in that view does not reply. A member
//! that enters a view takes over all earlier decisions, and a later view begins only when every majority of this one
//! has a stopped member.
//!
//! Polls do not step the machine. They travel in a group of their own.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use quorate::node::SideChannel;
use quorate::protocol::driver::Handle;
use quorate::protocol::transport::{Inbound, Transport};
use quorate::protocol::{View, majority};
use quorate::{GroupId, Malformed, Node, NodeId};
use quorate_paxos::Instance;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::registers::WAITING_MAX;
use crate::{Key, Member, RegisterError, Value};

/// The time after which a poll without a result is sent again.
const RETRY: Duration = Duration::from_millis(200);

/// The number of questions that are answered in one visit to the machine.
const BATCH_MAX: usize = 1024;

/// A question if it has a key, and a reply otherwise.
#[derive(prost::Message)]
struct Packet {
    #[prost(fixed64, tag = "1")]
    poll: u64,
    #[prost(bytes = "bytes", optional, tag = "2")]
    key: Option<Bytes>,
    /// The membership view of the member that replies.
    #[prost(uint64, tag = "3")]
    view: u64,
    #[prost(bool, tag = "4")]
    has_value: bool,
}

/// The result of a poll.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Polled {
    /// Nothing was decided when the poll began.
    Undecided,
    /// Only Paxos can tell.
    Inconclusive,
    /// This member knows the decision.
    Decided(Value),
}

/// The members of one view that have replied that they have no value.
struct Tally {
    view: View,
    without_value: BTreeSet<NodeId>,
}

impl Tally {
    fn new(view: View) -> Self {
        let without_value = BTreeSet::new();
        Tally {
            view,
            without_value,
        }
    }

    /// Counts a reply, and returns the result once there is one.
    fn count(&mut self, from: NodeId, view: u64, has_value: bool) -> Option<Polled> {
        if has_value {
            return Some(Polled::Inconclusive);
        }
        if view == self.view.number && self.view.has(from) {
            self.without_value.insert(from);
        }
        let needed = majority(self.view.members.len());
        (self.without_value.len() >= needed).then_some(Polled::Undecided)
    }
}

/// The view in which `member` takes part now, and whether it has accepted or learned a value for `key`.
fn observe<'m>(member: &'m Member, key: &Key) -> Option<(&'m View, bool)> {
    let machine = member.machine().filter(|_| member.next().is_none())?;
    let instance = machine.state().instances.get(key);
    Some((member.view(), instance.and_then(latest_value).is_some()))
}

/// The decided value, or else the one that was accepted last.
pub(crate) fn latest_value(instance: &Instance<Value>) -> Option<&Value> {
    match instance {
        Instance::Decided(value) => Some(value),
        Instance::Open(acceptor) => acceptor.accepted.as_ref().map(|proposal| &proposal.value),
    }
}

/// One member's polls, and its replies to those of the others.
pub(crate) struct Polls {
    /// Not the node, which would keep the data directory locked until the replying task has ended.
    transport: Transport,
    group: GroupId,
    handle: Handle<Member>,
    questions: mpsc::Sender<(NodeId, u64, Key)>,
    open: Mutex<HashMap<u64, (Tally, oneshot::Sender<Polled>)>>,
    /// Begins at random, so that a reply to a poll from before a restart is not counted.
    next: AtomicU64,
    readers: Semaphore,
}

/// Forgets a poll whose reader has its result or has gone.
struct Open<'p>(&'p Polls, u64);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.open.lock().remove(&self.1);
    }
}

impl Polls {
    /// Replies to polls for the registers in `group` until their machine stops.
    pub(crate) fn start(node: &Node, group: GroupId, handle: Handle<Member>) -> Arc<Self> {
        let (questions, received) = mpsc::channel(WAITING_MAX);
        let polls = Arc::new(Polls {
            transport: node.transport().clone(),
            group: SideChannel::Requests.of(group),
            handle,
            questions,
            open: Mutex::default(),
            next: AtomicU64::new(rand::random()),
            readers: Semaphore::new(WAITING_MAX),
        });
        node.transport().register(polls.group, polls.clone());
        let replying = polls.clone();
        node.tasks().spawn("register polls", async move {
            tokio::select! {
                () = replying.reply(received) => {}
                () = replying.handle.stopped() => {}
            }
            replying.transport.unregister(replying.group);
        });
        polls
    }

    /// The number of reads that wait for a poll.
    pub(crate) fn waiting(&self) -> usize {
        WAITING_MAX - self.readers.available_permits()
    }

    /// Polls until there is a result, which takes as long as no majority can be reached.
    pub(crate) async fn poll(&self, key: &Key) -> Result<Polled, RegisterError> {
        let reader = self.readers.try_acquire();
        let _reader = reader.map_err(|_| RegisterError::Busy)?;
        loop {
            let asked = key.clone();
            let own = self.handle.look(move |member| {
                let decided = member.machine().and_then(|paxos| paxos.decided(&asked));
                let seen = observe(member, &asked).map(|(view, has)| (view.clone(), has));
                (decided.cloned(), seen)
            });
            match own.await.map_err(|_| RegisterError::Stopped)? {
                (Some(value), _) => return Ok(Polled::Decided(value)),
                (None, None) => sleep(RETRY).await,
                (None, Some((view, has_value))) => {
                    if let Some(result) = self.ask(key, view, has_value).await {
                        return Ok(result);
                    }
                }
            }
        }
    }

    /// Asks the other members of `view`. Returns `None` once this member has left that view.
    async fn ask(&self, key: &Key, view: View, has_value: bool) -> Option<Polled> {
        let me = self.transport.me();
        let mut tally = Tally::new(view.clone());
        if let Some(result) = tally.count(me, view.number, has_value) {
            return Some(result);
        }
        let poll = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, mut result) = oneshot::channel();
        self.open.lock().insert(poll, (tally, sender));
        let _open = Open(self, poll);
        let question = Packet {
            poll,
            key: Some(key.clone().into()),
            ..Packet::default()
        };
        loop {
            let peers = view.members.iter().filter(|peer| **peer != me);
            peers.for_each(|peer| self.send(*peer, &question));
            if let Ok(result) = timeout(RETRY, &mut result).await {
                return result.ok();
            }
            let now = self.handle.look(|member| member.view().number).await;
            if now.ok() != Some(view.number) {
                return None;
            }
        }
    }

    fn send(&self, to: NodeId, packet: &Packet) {
        let payload = packet.encode_to_vec().into();
        self.transport.send(to, self.group, payload);
    }

    async fn reply(&self, mut questions: mpsc::Receiver<(NodeId, u64, Key)>) {
        loop {
            let mut batch = Vec::new();
            questions.recv_many(&mut batch, BATCH_MAX).await;
            let replies = self.handle.look(move |member| {
                let replies = batch.into_iter().filter_map(|(from, poll, key)| {
                    let (view, has_value) = observe(member, &key)?;
                    let reply = Packet {
                        poll,
                        key: None,
                        view: view.number,
                        has_value,
                    };
                    Some((from, reply))
                });
                replies.collect::<Vec<_>>()
            });
            let Ok(replies) = replies.await else { return };
            for (to, reply) in replies {
                self.send(to, &reply);
            }
        }
    }
}

impl Inbound for Polls {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let packet = Packet::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        if let Some(key) = packet.key {
            let key = Key::new(&key).map_err(|why| Malformed::new(why.to_string()))?;
            // A question that does not fit into the queue is sent again.
            let _ = self.questions.try_send((from, packet.poll, key));
            return Ok(());
        }
        let mut open = self.open.lock();
        if let Some((tally, _)) = open.get_mut(&packet.poll)
            && let Some(result) = tally.count(from, packet.view, packet.has_value)
            && let Some((_, reader)) = open.remove(&packet.poll)
        {
            // The reader may have gone.
            let _ = reader.send(result);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally() -> Tally {
        Tally::new(View::new(7, [1, 2, 3, 4].map(NodeId)))
    }

    #[test]
    fn only_a_majority_of_distinct_members_of_one_view_proves_undecided() {
        let mut tally = tally();
        for (from, view) in [(1, 7), (2, 7), (2, 7), (3, 6), (3, 8), (5, 7)] {
            assert_eq!(tally.count(NodeId(from), view, false), None);
        }
        assert_eq!(tally.count(NodeId(3), 7, false), Some(Polled::Undecided));
    }

    #[test]
    fn an_accepted_value_leaves_the_read_to_paxos() {
        assert_eq!(
            tally().count(NodeId(2), 7, true),
            Some(Polled::Inconclusive)
        );
    }
}
