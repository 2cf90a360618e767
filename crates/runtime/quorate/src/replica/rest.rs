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

mod table;

use super::balance::preferred;
use crate::checksums::VERSION;
use crate::{Bytes, GroupId, Malformed, Node, NodeId, StateMachine, Tuning};
use parking_lot::Mutex;
use prost::Message;
use quorate_driver::{Handle, Rest};
use quorate_raft::{Flow, Leader, Raft, Role};
use quorate_transport::{Inbound, Transport};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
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
pub(super) struct Resting(Mutex<Table>);

impl Resting {
    /// A successor for the leader of `group`, if it rests. Such a leader does not know which of its `voters` have
    /// failed meanwhile.
    pub(super) fn successor(&self, group: GroupId, voters: &[NodeId]) -> Option<NodeId> {
        let table = self.0.lock();
        let is_fit = |id: &NodeId| table.is_alive(*id, group) && table.is_connected(*id);
        let alive: Vec<NodeId> = voters.iter().copied().filter(is_fit).collect();
        preferred(group, &alive).filter(|_| table.lists(group))
    }

    /// Sets whether this node's running replica of `group` takes no part. The group's leader stays awake meanwhile.
    pub(super) fn set_down(&self, group: GroupId, is_down: bool) {
        self.0.lock().set_down(group, is_down);
    }
}

impl Inbound for Resting {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let heartbeat =
            Heartbeat::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        self.0.lock().receive(from, heartbeat, Instant::now());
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
pub(super) fn allow<S: StateMachine>(
    node: &Node,
    group: GroupId,
    tuning: &Tuning,
    raft: &Handle<Raft<S>>,
) -> Idle {
    let (resting, tick) = (node.replicas().resting.clone(), node.options().tick);
    let (shortest, longest) = (*tuning.election_ticks.start(), *tuning.election_ticks.end());
    let interval = (tick * tuning.heartbeat_ticks).min(tick * shortest / (2 * HEARTBEATS_MISSED));
    let (mut table, waker) = (resting.0.lock(), raft.clone());
    let groups = table.add(group, interval, Box::new(move || waker.wake()));
    if groups == 1 {
        node.transport().register(HEARTBEATS, resting.clone());
    }
    if groups >= GROUPS_MIN && table.enable() {
        tokio::spawn(send_heartbeats(resting.clone(), node.transport().clone()));
    }
    drop(table);
    let removing = resting.clone();
    node.on_removal(group, move || removing.0.lock().remove(group));
    let (rests, watched) = watch::channel(false);
    raft.allow_rest(Policy {
        resting,
        me: node.id(),
        group,
        idle_after: tick * shortest,
        two_quorum_checks: 2 * tick * longest,
        activity: Default::default(),
        arrivals: 0,
        awake_until: Instant::now(),
        leader: None,
        rests,
    });
    Idle(Some(watched))
}

/// Runs until the node has no groups left.
async fn send_heartbeats(resting: Arc<Resting>, transport: Transport) {
    loop {
        let Some(interval) = resting.0.lock().interval() else {
            return;
        };
        let (before, silence) = (Instant::now(), interval * HEARTBEATS_MISSED);
        sleep(interval).await;
        let (older, slow) = (transport.members_below(VERSION), transport.slow_links());
        let peers = transport.stats().into_iter().filter(|(_, it)| it.connected);
        let connected: BTreeSet<NodeId> = peers.map(|(peer, _)| peer).collect();
        let (mut table, now) = (resting.0.lock(), Instant::now());
        // Heartbeats wait behind a long message, whose progress shows as well that the peer is alive.
        slow.into_iter().for_each(|peer| table.excuse(peer, now));
        // If this node itself was held up, the heartbeats of the others may still be in its sockets.
        if now - before < silence {
            table.drop_silent(now, silence);
        }
        for peer in connected.iter().filter(|peer| !older.contains(peer)) {
            let heartbeat = table.heartbeat(*peer).encode_to_vec();
            transport.send(*peer, HEARTBEATS, heartbeat.into());
        }
        table.set_connected(connected);
    }
}

/// Decides after each turn of a driver whether its group rests. It is dropped when the driver stops.
struct Policy {
    resting: Arc<Resting>,
    me: NodeId,
    group: GroupId,
    idle_after: Duration,
    two_quorum_checks: Duration,
    /// The end of the log and the read round at the leader's last turn. Every request changes one of them.
    activity: (Mark, u64),
    /// [`Table::arrivals`] at the leader's last turn.
    arrivals: u64,
    awake_until: Instant,
    /// The leader under which this follower rests.
    leader: Option<NodeId>,
    rests: watch::Sender<bool>,
}

impl Policy {
    fn leader_rests<S: StateMachine>(
        &mut self,
        table: &mut Table,
        (raft, leader): (&Raft<S>, &Leader<S>),
        mark: Mark,
        now: Instant,
    ) -> bool {
        let (members, activity) = (raft.members(), (mark, leader.round()));
        let askers = table.take_askers(self.group);
        let is_asked = askers.into_iter().any(|peer| members.contains(peer));
        if std::mem::replace(&mut self.activity, activity) != activity || is_asked {
            self.awake_until = self.awake_until.max(now + self.idle_after);
        }
        // A node that returns may not run the group. The leader must find that out before it hands over to that node.
        if std::mem::replace(&mut self.arrivals, table.arrivals()) != table.arrivals() {
            self.awake_until = now + self.two_quorum_checks;
        }
        let is_alive = |member| member == self.me || table.is_alive(member, self.group);
        let is_idle = || {
            let has_work = !leader.proposals().is_empty() || leader.reads().next().is_some();
            !has_work && leader.successor().is_none() && members.is_settled()
        };
        let all_have_the_log = || {
            leader
                .progress()
                .iter()
                .all(|of| match is_alive(of.member) {
                    true => {
                        of.matched.0 == mark.index
                            && (of.flow == Flow::Stream || of.member == self.me)
                    }
                    // A connected node that does not count runs an older release or too few groups, or its replica is down.
                    false => !table.is_connected(of.member),
                })
        };
        now >= self.awake_until && is_idle() && all_have_the_log() && members.decide(is_alive)
    }
}

impl<S: StateMachine> Rest<Raft<S>> for Policy {
    fn rests(&mut self, raft: &Raft<S>, now: Instant) -> bool {
        let resting = self.resting.clone();
        let mut table = resting.0.lock();
        let mark = Mark {
            term: raft.term().0,
            index: raft.log().last().index.0,
        };
        let is_applied = raft.commit().0 == mark.index;
        let leads = match raft.role() {
            Role::Leader(leader) if table.is_enabled() && !table.is_down(self.group) => {
                self.leader_rests(&mut table, (raft, leader), mark, now) && is_applied
            }
            _ => false,
        };
        table.lead(self.group, leads.then_some(mark));
        let known = raft.leader().filter(|_| is_applied);
        self.leader = table.follow(self.group, known.map(|leader| (leader, mark)));
        drop(table);
        let rests = leads || self.leader.is_some();
        if *self.rests.borrow() != rests {
            self.rests.send_replace(rests);
        }
        rests
    }

    fn rested_until(&mut self, now: Instant) -> Option<Instant> {
        match self.leader {
            Some(leader) => self.resting.0.lock().listed_until(self.group, leader),
            None => Some(now),
        }
    }
}

impl Drop for Policy {
    fn drop(&mut self) {
        self.resting.0.lock().stop(self.group);
    }
}
