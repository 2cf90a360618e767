//! Idle Raft groups *rest*: their timers stand still, and one heartbeat between their nodes replaces all of theirs.
//!
//! A node's heartbeat stands for a list of the resting groups that it leads, each with its term and last index.
//!
//! - A leader rests once nothing has happened for an election timeout, every connected member has its whole log, and a
//!   majority of the nodes sends heartbeats. It wakes as soon as one of these no longer holds.
//! - A follower rests while its leader's node lists the group exactly as the follower knows it. If the list differs, as after
//!   a restart, the follower's node asks the leader to wake.
//! - A heartbeat also names the groups that are *down* on its node, because the replica has stopped or its store is stuck.
//!   Their leaders stay awake.
//! - If a node falls silent, the followers of its groups resume their timers *as of its last heartbeat*, so they elect
//!   another leader in the usual time.
//!
//! Resting only delays timers, and Raft's safety depends on no timer. A read still waits for a majority. Leases do depend on
//! timers, so a group with leases never rests.
//!
//! `table` and `rule` make all decisions, and are pure. `model` checks that no failure stays unnoticed.

#[cfg(test)]
mod model;
mod rule;
mod table;

use crate::replica::groups::balance::preferred;
use crate::{Bytes, GroupId, Malformed, Node, NodeId, StateMachine, Tuning};
use parking_lot::Mutex;
use prost::Message;
use quorate_driver::{Handle, Rest};
use quorate_raft::{Flow, Leader, Raft, Role};
use quorate_transport::{Inbound, Transport};
use rule::{Facts, Rule};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use table::{Heartbeat, Mark, Table};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The group number of the nodes' heartbeats.
const HEARTBEATS: GroupId = GroupId(u64::MAX - 2);

/// With fewer groups, their own heartbeats cost too little to be worth replacing.
const GROUPS_MIN: usize = 8;

/// A node is silent after missing this many heartbeats. They take at most half of the shortest election timeout.
const HEARTBEATS_MISSED: u32 = 5;

/// The resting groups of a node.
#[derive(Default)]
pub(in crate::replica) struct Resting {
    table: Mutex<Table>,
    /// Each function makes a driver take a turn, and does not block.
    wakers: Mutex<BTreeMap<GroupId, Box<dyn Fn() + Send>>>,
}

impl Resting {
    /// Changes the table, and wakes the drivers that the change concerns.
    fn change<T>(&self, change: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = self.table.lock();
        let (result, woken) = (change(&mut table), table.take_woken());
        drop(table);
        let wakers = self.wakers.lock();
        woken
            .iter()
            .filter_map(|group| wakers.get(group))
            .for_each(|wake| wake());
        result
    }

    /// A successor for the leader of `group`, if it rests. Such a leader does not know which of its `voters` have
    /// failed meanwhile.
    pub(in crate::replica) fn successor(
        &self,
        group: GroupId,
        voters: &[NodeId],
    ) -> Option<NodeId> {
        let table = self.table.lock();
        let is_fit = |id: &NodeId| table.is_alive(*id, group) && table.is_connected(*id);
        let alive: Vec<NodeId> = voters.iter().copied().filter(is_fit).collect();
        preferred(group, &alive).filter(|_| table.lists(group))
    }

    /// Sets whether this node's running replica of `group` takes no part. The group's leader stays awake meanwhile.
    pub(in crate::replica) fn set_down(&self, group: GroupId, is_down: bool) {
        self.change(|table| table.set_down(group, is_down));
    }
}

impl Inbound for Resting {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let heartbeat =
            Heartbeat::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        self.change(|table| table.receive(from, heartbeat, Instant::now()));
        Ok(())
    }
}

/// Lets a replica's periodic tasks pause while its group rests. The default never pauses.
#[derive(Clone, Default)]
pub(crate) struct Idle(Option<watch::Receiver<bool>>);

impl Idle {
    /// Waits while the group rests. Returns at once if the group has been awake since the last call, so that a task sees
    /// the final state before it pauses.
    pub(crate) async fn until_active(&mut self) {
        let Some(rests) = &mut self.0 else { return };
        let is_unchanged = {
            let rests = rests.borrow_and_update();
            *rests && !rests.has_changed()
        };
        if is_unchanged {
            // An error means that the group has stopped, which the task notices by itself.
            let _ = rests.changed().await;
        }
    }
}

/// Lets the group of `raft` rest when it is idle.
pub(in crate::replica) fn allow<S: StateMachine>(
    node: &Node,
    group: GroupId,
    tuning: &Tuning,
    raft: &Handle<Raft<S>>,
) -> Idle {
    let (resting, tick) = (node.replicas().resting.clone(), node.options().tick);
    let (shortest, longest) = (*tuning.election_ticks.start(), *tuning.election_ticks.end());
    let interval = (tick * tuning.heartbeat_ticks).min(tick * shortest / (2 * HEARTBEATS_MISSED));
    let waker = raft.clone();
    (resting.wakers.lock()).insert(group, Box::new(move || waker.wake()));
    let mut table = resting.table.lock();
    let groups = table.add(group, interval);
    if groups == 1 {
        node.transport().register(HEARTBEATS, resting.clone());
    }
    if groups >= GROUPS_MIN && table.enable(rand::random()) {
        node.tasks().spawn(
            "shared heartbeats",
            send_heartbeats(resting.clone(), node.transport().clone()),
        );
    }
    drop(table);
    let removing = resting.clone();
    node.on_removal(group, move || removing.table.lock().remove(group));
    let (rests, watched) = watch::channel(false);
    raft.allow_rest(Policy {
        resting,
        me: node.id(),
        rule: Rule::new(
            node.id(),
            group,
            (tick * shortest, tick * longest),
            Instant::now(),
        ),
        rests,
    });
    Idle(Some(watched))
}

/// Runs until the node has no groups left.
async fn send_heartbeats(resting: Arc<Resting>, transport: Transport) {
    loop {
        let Some(interval) = resting.table.lock().interval() else {
            return;
        };
        let (before, silence) = (Instant::now(), interval * HEARTBEATS_MISSED);
        sleep(interval).await;
        let slow = transport.slow_links(None);
        let peers = transport.stats().into_iter().filter(|(_, it)| it.connected);
        let connected: BTreeSet<NodeId> = peers.map(|(peer, _)| peer).collect();
        let now = Instant::now();
        resting.change(|table| {
            // Heartbeats wait behind a long message, whose progress shows as well that the peer is alive.
            slow.into_iter().for_each(|peer| table.excuse(peer, now));
            // If this node itself was held up, the heartbeats of the others may still be in its sockets.
            if now - before < silence {
                table.drop_silent(now, silence);
            }
            for peer in &connected {
                let heartbeat = table.heartbeat(*peer).encode_to_vec();
                transport.send(*peer, HEARTBEATS, heartbeat.into());
            }
            table.set_connected(connected);
        });
    }
}

/// Applies the rule after each turn of a driver. It is dropped when the driver stops.
struct Policy {
    resting: Arc<Resting>,
    me: NodeId,
    rule: Rule,
    rests: watch::Sender<bool>,
}

/// The machine of a member, and that member.
struct Member<'a, S: StateMachine>(&'a Raft<S>, NodeId);

impl<S: StateMachine> Member<'_, S> {
    fn leading(&self) -> Option<&Leader<S>> {
        match self.0.role() {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }
}

impl<S: StateMachine> Facts for Member<'_, S> {
    fn mark(&self) -> Mark {
        Mark {
            term: self.0.term().0,
            index: self.0.log().last().index.0,
        }
    }

    fn is_applied(&self) -> bool {
        self.0.commit() == self.0.log().last().index
    }

    fn leader(&self) -> Option<NodeId> {
        self.0.leader()
    }

    fn round(&self) -> Option<u64> {
        self.leading().map(Leader::round)
    }

    fn is_idle(&self) -> bool {
        self.leading().is_some_and(|leader| {
            let has_work = !leader.proposals().is_empty() || leader.reads().next().is_some();
            !has_work && leader.successor().is_none() && self.0.members().is_settled()
        })
    }

    fn all_members(&self, holds: impl Fn(NodeId, bool) -> bool) -> bool {
        let last = self.0.log().last().index;
        let mut members = self.leading().into_iter().flat_map(Leader::progress);
        members.all(|of| {
            let is_streaming = of.flow == Flow::Stream || of.member == self.1;
            holds(of.member, of.matched == last && is_streaming)
        })
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.0.members().contains(node)
    }

    fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.0.members().decide(counts)
    }
}

impl<S: StateMachine> Rest<Raft<S>> for Policy {
    fn rests(&mut self, raft: &Raft<S>, now: Instant) -> bool {
        let member = Member(raft, self.me);
        let rests = self
            .rule
            .rests(&mut self.resting.table.lock(), &member, now);
        if *self.rests.borrow() != rests {
            self.rests.send_replace(rests);
        }
        rests
    }

    fn rested_until(&mut self, now: Instant) -> Option<Instant> {
        match self.rule.leader {
            Some(leader) => (self.resting.table.lock()).listed_until(self.rule.group, leader),
            None => Some(now),
        }
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        self.resting.table.lock().stop(self.rule.group);
        self.resting.wakers.lock().remove(&self.rule.group);
    }
}
