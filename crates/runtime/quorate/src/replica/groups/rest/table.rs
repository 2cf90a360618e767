//! The lists of resting groups that nodes exchange. This part has no I/O and reads no clock.
//!
//! A list has a version, which each heartbeat carries. The list itself is sent until the receiver's heartbeats confirm that
//! version, so a lost heartbeat or a restart needs no special handling.

use crate::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The term of a resting leader, and the end of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Mark {
    pub(super) term: u64,
    pub(super) index: u64,
}

#[derive(prost::Message)]
pub(super) struct Heartbeat {
    /// The version of the sender's list.
    #[prost(fixed64, tag = "1")]
    version: u64,
    /// The version of the receiver's list that the sender has; 0 for none.
    #[prost(fixed64, tag = "2")]
    confirmed: u64,
    #[prost(message, optional, tag = "3")]
    list: Option<List>,
    /// The groups whose leaders the sender asks to wake.
    #[prost(uint64, repeated, tag = "4")]
    wake: Vec<u64>,
    /// The groups in which the sender takes no part, although it has started them.
    #[prost(uint64, repeated, tag = "5")]
    down: Vec<u64>,
}

#[derive(prost::Message)]
struct List {
    /// The group, the term and the index of each entry.
    #[prost(uint64, repeated, tag = "1")]
    numbers: Vec<u64>,
}

/// A node whose heartbeats arrive.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Peer {
    heard: Instant,
    version: u64,
    list: BTreeMap<GroupId, Mark>,
    /// The version of this node's list that the peer has.
    confirmed: u64,
    /// The groups to name in the next heartbeat.
    wake: BTreeSet<GroupId>,
    down: BTreeSet<GroupId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Group {
    /// The peers that have asked this leader to wake.
    askers: BTreeSet<NodeId>,
    /// The last heartbeat that stood for the group, once it is no longer listed.
    listed_until: Option<Instant>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Table {
    groups: BTreeMap<GroupId, Group>,
    /// The shortest heartbeat interval that a group has needed.
    interval: Option<Duration>,
    is_enabled: bool,
    /// The resting groups that this node leads.
    list: BTreeMap<GroupId, Mark>,
    version: u64,
    /// The groups whose replicas on this node have stopped, or have a stuck store.
    down: BTreeSet<GroupId>,
    peers: BTreeMap<NodeId, Peer>,
    connected: BTreeSet<NodeId>,
    arrivals: u64,
    /// The groups whose drivers must take a turn.
    woken: BTreeSet<GroupId>,
}

impl Table {
    /// Adds a group that needs a heartbeat at each `interval`, and returns the number of groups.
    pub(super) fn add(&mut self, group: GroupId, interval: Duration) -> usize {
        self.interval = Some(self.interval.map_or(interval, |other| other.min(interval)));
        self.groups.insert(group, Group::default());
        self.groups.len()
    }

    /// The groups whose drivers must take a turn because of the calls since the last one of this.
    pub(super) fn take_woken(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.woken)
    }

    pub(super) fn remove(&mut self, group: GroupId) {
        self.lead(group, None);
        self.groups.remove(&group);
        self.down.remove(&group);
    }

    /// Notes that the replica of `group` has stopped. It counts as down until the group is [removed](Table::remove).
    pub(super) fn stop(&mut self, group: GroupId) {
        self.lead(group, None);
        if self.groups.remove(&group).is_some() {
            self.down.insert(group);
        }
    }

    /// Sets whether the running replica of `group` takes no part.
    pub(super) fn set_down(&mut self, group: GroupId, is_down: bool) {
        if !self.groups.contains_key(&group) {
            return;
        }
        match is_down {
            true => self.down.insert(group),
            false => self.down.remove(&group),
        };
        self.woken.insert(group);
    }

    pub(super) fn is_down(&self, group: GroupId) -> bool {
        self.down.contains(&group)
    }

    /// Lets groups rest. `start` must differ between two starts of a node, to keep their versions apart. Returns true if the
    /// caller must start sending heartbeats.
    pub(super) fn enable(&mut self, start: u32) -> bool {
        if self.is_enabled {
            return false;
        }
        self.version = u64::from(start) << 31 | 1;
        self.is_enabled = true;
        true
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// The time until the next heartbeat. `None` if no group is left, which disables the table.
    pub(super) fn interval(&mut self) -> Option<Duration> {
        if self.groups.is_empty() {
            *self = Table::default();
        }
        self.interval
    }

    /// Whether `peer` sends heartbeats, which do not report `group` as down.
    pub(super) fn is_alive(&self, peer: NodeId, group: GroupId) -> bool {
        (self.peers.get(&peer)).is_some_and(|peer| !peer.down.contains(&group))
    }

    pub(super) fn is_connected(&self, peer: NodeId) -> bool {
        self.connected.contains(&peer)
    }

    /// How often a peer has begun to send heartbeats.
    pub(super) fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// Whether this node leads `group`, and the group rests.
    pub(super) fn lists(&self, group: GroupId) -> bool {
        self.list.contains_key(&group)
    }

    /// Lists `group` with `mark`, or takes it off this node's list.
    pub(super) fn lead(&mut self, group: GroupId, mark: Option<Mark>) {
        let before = match mark {
            Some(mark) => self.list.insert(group, mark),
            None => self.list.remove(&group),
        };
        self.version += u64::from(before != mark);
    }

    pub(super) fn take_askers(&mut self, group: GroupId) -> BTreeSet<NodeId> {
        let entry = self.groups.get_mut(&group);
        entry
            .map(|it| std::mem::take(&mut it.askers))
            .unwrap_or_default()
    }

    /// Returns the leader if it lists `group` as the follower `knows` it. Any other node that lists it is asked to wake.
    pub(super) fn follow(
        &mut self,
        group: GroupId,
        knows: Option<(NodeId, Mark)>,
    ) -> Option<NodeId> {
        let mut leader = None;
        for (id, peer) in &mut self.peers {
            match peer.list.get(&group) {
                Some(mark) if knows == Some((*id, *mark)) => leader = Some(*id),
                Some(_) => drop(peer.wake.insert(group)),
                None => {}
            }
        }
        leader
    }

    /// The time of the last heartbeat of `leader` that stood for `group`.
    pub(super) fn listed_until(&self, group: GroupId, leader: NodeId) -> Option<Instant> {
        match self.peers.get(&leader) {
            Some(peer) if peer.list.contains_key(&group) => Some(peer.heard),
            _ => self.groups.get(&group)?.listed_until,
        }
    }

    pub(super) fn heartbeat(&mut self, to: NodeId) -> Heartbeat {
        let mut heartbeat = Heartbeat {
            version: self.version,
            down: self.down.iter().map(|group| group.0).collect(),
            ..Heartbeat::default()
        };
        // A peer that is silent gets no list, so its followers do not rest under a leader that cannot hear them.
        if let Some(peer) = self.peers.get_mut(&to) {
            heartbeat.confirmed = peer.version;
            heartbeat.wake = Vec::from_iter(std::mem::take(&mut peer.wake).iter().map(|it| it.0));
            heartbeat.list = (peer.confirmed != self.version).then(|| {
                let numbers = self
                    .list
                    .iter()
                    .flat_map(|(group, it)| [group.0, it.term, it.index]);
                let numbers = numbers.collect();
                List { numbers }
            });
        }
        heartbeat
    }

    pub(super) fn receive(&mut self, from: NodeId, heartbeat: Heartbeat, now: Instant) {
        if !self.is_enabled {
            return;
        }
        let mut peer = self.peers.remove(&from).unwrap_or_else(|| {
            self.arrivals += 1;
            self.wake_leaders();
            Peer {
                heard: now,
                version: 0,
                list: BTreeMap::new(),
                confirmed: 0,
                wake: BTreeSet::new(),
                down: BTreeSet::new(),
            }
        });
        if heartbeat.version != peer.version {
            let is_first = peer.version == 0;
            peer.version = heartbeat.list.as_ref().map_or(0, |_| heartbeat.version);
            let numbers = heartbeat.list.unwrap_or_default().numbers;
            let entries = numbers.as_chunks().0.iter();
            let list = entries.map(|&[group, term, index]| (GroupId(group), Mark { term, index }));
            self.replace_list(&mut peer, list.collect());
            if is_first {
                // The followers' timers have run meanwhile, and only their leaders' own heartbeats reset them.
                peer.wake.extend(peer.list.keys());
            }
        }
        let down = BTreeSet::from_iter(heartbeat.down.into_iter().map(GroupId));
        self.woken.extend(down.difference(&peer.down));
        (peer.heard, peer.confirmed, peer.down) = (now, heartbeat.confirmed, down);
        self.peers.insert(from, peer);
        for group in heartbeat.wake.into_iter().map(GroupId) {
            if self.list.contains_key(&group)
                && let Some(entry) = self.groups.get_mut(&group)
            {
                entry.askers.insert(from);
                self.woken.insert(group);
            }
        }
    }

    /// Counts `peer` as heard at `now`, unless it is silent already.
    pub(super) fn excuse(&mut self, peer: NodeId, now: Instant) {
        self.peers.entry(peer).and_modify(|peer| peer.heard = now);
    }

    /// Forgets the peers that have sent nothing for `silence`, and wakes the groups that have relied on them.
    pub(super) fn drop_silent(&mut self, now: Instant, silence: Duration) {
        for (id, mut peer) in std::mem::take(&mut self.peers) {
            if now < peer.heard + silence {
                self.peers.insert(id, peer);
                continue;
            }
            self.replace_list(&mut peer, BTreeMap::new());
            self.wake_leaders();
        }
    }

    pub(super) fn set_connected(&mut self, connected: BTreeSet<NodeId>) {
        if self.connected != connected {
            self.connected = connected;
            self.wake_leaders();
        }
    }

    /// Gives `peer` another list, and wakes the groups whose entries differ.
    fn replace_list(&mut self, peer: &mut Peer, list: BTreeMap<GroupId, Mark>) {
        let old = std::mem::replace(&mut peer.list, list);
        let gone = old.keys().filter(|group| !peer.list.contains_key(group));
        let changed = peer
            .list
            .iter()
            .filter(|(group, mark)| old.get(group) != Some(mark));
        for group in gone.chain(changed.map(|(group, _)| group)) {
            if let Some(entry) = self.groups.get_mut(group) {
                entry.listed_until = Some(peer.heard);
                self.woken.insert(*group);
            }
        }
    }

    fn wake_leaders(&mut self) {
        self.woken.extend(self.list.keys());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(7);
    const LEADER: NodeId = NodeId(1);
    const FOLLOWER: NodeId = NodeId(2);
    const MARK: Mark = Mark { term: 3, index: 9 };
    const SECOND: Duration = Duration::from_secs(1);

    struct Side(Table);

    impl Side {
        fn new() -> Self {
            let mut table = Table::default();
            table.add(GROUP, SECOND);
            table.enable(rand::random());
            Side(table)
        }

        fn was_woken(&mut self) -> bool {
            self.0.take_woken().contains(&GROUP)
        }
    }

    fn exchange(leader: &mut Side, follower: &mut Side, now: Instant) {
        for _ in 0..3 {
            follower
                .0
                .receive(LEADER, leader.0.heartbeat(FOLLOWER), now);
            leader
                .0
                .receive(FOLLOWER, follower.0.heartbeat(LEADER), now);
        }
    }

    fn resting(now: Instant) -> (Side, Side) {
        let (mut leader, mut follower) = (Side::new(), Side::new());
        exchange(&mut leader, &mut follower, now);
        leader.0.lead(GROUP, Some(MARK));
        // A lost heartbeat does no harm.
        assert!(leader.0.heartbeat(FOLLOWER).list.is_some());
        exchange(&mut leader, &mut follower, now);
        assert!(follower.was_woken());
        assert_eq!(follower.0.follow(GROUP, Some((LEADER, MARK))), Some(LEADER));
        (leader, follower)
    }

    #[test]
    fn heartbeats_of_resting_groups_carry_no_list_and_wake_nothing() {
        let now = Instant::now();
        let (mut leader, mut follower) = resting(now);
        exchange(&mut leader, &mut follower, now + SECOND);
        assert!(leader.0.heartbeat(FOLLOWER).list.is_none());
        assert!(!leader.was_woken() && !follower.was_woken());
        assert_eq!(follower.0.listed_until(GROUP, LEADER), Some(now + SECOND));
    }

    #[test]
    fn a_follower_resumes_as_of_the_last_heartbeat_of_a_silent_leader() {
        let now = Instant::now();
        let (mut leader, mut follower) = resting(now);
        follower.0.drop_silent(now + 5 * SECOND, 5 * SECOND);
        assert!(follower.was_woken());
        assert_eq!(follower.0.listed_until(GROUP, LEADER), Some(now));
        assert_eq!(follower.0.follow(GROUP, Some((LEADER, MARK))), None);
        // The leader has noticed nothing, and must reset the follower's timer.
        exchange(&mut leader, &mut follower, now + 6 * SECOND);
        assert_eq!(leader.0.take_askers(GROUP), [FOLLOWER].into());
    }

    #[test]
    fn a_follower_wakes_when_its_leader_stops_or_restarts() {
        let ends: [fn(&mut Side); 2] = [|it| it.0.remove(GROUP), |it| *it = Side::new()];
        for end in ends {
            let now = Instant::now();
            let (mut leader, mut follower) = resting(now);
            end(&mut leader);
            exchange(&mut leader, &mut follower, now + SECOND);
            assert!(follower.was_woken());
            assert_eq!(follower.0.listed_until(GROUP, LEADER), Some(now));
            assert_eq!(follower.0.follow(GROUP, Some((LEADER, MARK))), None);
        }
    }

    #[test]
    fn a_follower_that_is_stuck_or_has_stopped_wakes_the_leader_and_no_longer_counts() {
        let failures: [fn(&mut Table); 2] = [|it| it.set_down(GROUP, true), |it| it.stop(GROUP)];
        for fail in failures {
            let now = Instant::now();
            let (mut leader, mut follower) = resting(now);
            assert!(leader.0.is_alive(FOLLOWER, GROUP));
            fail(&mut follower.0);
            exchange(&mut leader, &mut follower, now);
            assert!(leader.was_woken() && !leader.0.is_alive(FOLLOWER, GROUP));
            assert!(leader.0.is_alive(FOLLOWER, GroupId(8)));
            follower.0.remove(GROUP);
            assert!(follower.0.heartbeat(LEADER).down.is_empty());
        }
    }

    #[test]
    fn a_follower_that_knows_something_else_wakes_the_leader() {
        let behind = Mark { index: 8, ..MARK };
        for knows in [None, Some((LEADER, behind)), Some((NodeId(3), MARK))] {
            let now = Instant::now();
            let (mut leader, mut follower) = resting(now);
            assert_eq!(follower.0.follow(GROUP, knows), None);
            exchange(&mut leader, &mut follower, now);
            assert!(leader.was_woken());
            assert_eq!(leader.0.take_askers(GROUP), [FOLLOWER].into());
        }
    }
}
