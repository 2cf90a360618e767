//! The members, and what a replica knows about each peer. None of it is durable.

use crate::{Config, Delta, Dot, Gossip, Record, Snapshot, Token};
use quorate_machine::{Effects, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The number of peers that are tracked although they are not members. Messages of further ones are ignored.
const NON_MEMBERS_MAX: usize = 64;

/// The state of the exchange with one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Peer {
    /// The vector in the peer's latest message. It can go back, because the peer can lose its disk.
    pub reported: Option<Token>,
    /// The latest reported vector that this replica covered. This replica has every write of the peer that is
    /// concurrent with a write in it.
    pub confirmed: Token,
    /// Whether the peer has offered unknown writes since the last pull from it.
    pub is_offering: bool,
    /// The delta that the peer is sending in parts, and the last dot received.
    pub incoming: Option<(Delta, Dot)>,
    /// The delta that the peer is pulling in parts, and the data from which all of its parts are taken.
    pub outgoing: Option<(Delta, Snapshot)>,
}

/// The members and the other peers.
///
/// A peer that is not a member still exchanges data, so that a leaving member can hand over its writes and a joining one
/// can catch up. It receives no pushes or periodic digests, and does not hold back purges or writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peers {
    pub(crate) is_member: bool,
    /// The members other than this node.
    pub(crate) members: BTreeSet<NodeId>,
    pub(crate) unreachable: BTreeSet<NodeId>,
    pub(crate) states: BTreeMap<NodeId, Peer>,
    /// The last reachable and the last unreachable member that received a digest, if not all of them did.
    rotation: [Option<NodeId>; 2],
}

impl Peers {
    pub(crate) fn new(own: NodeId, members: &[NodeId]) -> Self {
        let mut peers = Peers {
            is_member: false,
            members: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            states: BTreeMap::new(),
            rotation: [None; 2],
        };
        peers.set_members(own, members);
        peers
    }

    fn set_members(&mut self, own: NodeId, members: &[NodeId]) {
        self.members = members.iter().copied().collect();
        self.is_member = self.members.remove(&own);
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_member && self.members.is_empty()
    }

    /// Returns the state of `id`, or `None` if too many peers are tracked.
    pub(crate) fn admit(&mut self, id: NodeId) -> Option<&mut Peer> {
        let has_room = self.states.len() < self.members.len() + NON_MEMBERS_MAX;
        let is_admitted = has_room || self.members.contains(&id) || self.states.contains_key(&id);
        is_admitted.then(|| self.states.entry(id).or_default())
    }

    pub(crate) fn reachable(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members.difference(&self.unreachable).copied()
    }

    /// Returns the receivers of this round's digests. Each member's turn comes, whatever the failure detector says.
    pub(crate) fn next_partners(&mut self, fanout: usize) -> Vec<NodeId> {
        let reachable = self.reachable().collect();
        let unreachable = self.members.intersection(&self.unreachable);
        let unreachable = unreachable.copied().collect();
        let mut partners = rotate(reachable, fanout.max(1), &mut self.rotation[0]);
        partners.extend(rotate(unreachable, 1, &mut self.rotation[1]));
        partners
    }

    /// Returns the writes in `own` that every member has confirmed.
    pub(crate) fn stable(&self, own: &Token) -> Token {
        self.members
            .iter()
            .fold(own.clone(), |stable, id| match self.states.get(id) {
                Some(peer) => stable.intersection(&peer.confirmed),
                None => Token::default(),
            })
    }

    fn reported(&self, id: NodeId) -> Option<&Token> {
        self.states.get(&id)?.reported.as_ref()
    }
}

/// Takes `count` of the sorted `ids`, beginning after `last` and wrapping around.
fn rotate(mut ids: Vec<NodeId>, count: usize, last: &mut Option<NodeId>) -> Vec<NodeId> {
    if ids.len() > count {
        let start = ids.partition_point(|id| Some(*id) <= *last);
        ids.rotate_left(start);
        ids.truncate(count);
        *last = ids.last().copied();
    }
    ids
}

/// The state of a replica in numbers, for metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The stored keys, including deleted ones whose tombstones are not purged yet.
    pub keys: usize,
    /// The tombstones that are not purged yet.
    pub tombstones: usize,
    /// The size that counts towards [`Config::size_bytes_max`](crate::Config::size_bytes_max).
    pub size_bytes: u64,
    /// The requests that wait for their tokens.
    pub waiting: usize,
    /// The writes on this replica that no other member has confirmed.
    pub unreplicated: u64,
    /// The other members.
    pub peers: Vec<PeerStatus>,
}

/// The state of another member, as far as this replica knows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerStatus {
    /// The member.
    pub id: NodeId,
    /// The writes accepted by this replica that the member has not confirmed.
    pub lag: u64,
    /// Whether the failure detector considers the member alive.
    pub reachable: bool,
}

impl Gossip {
    /// Returns the state of the replica in numbers.
    pub fn status(&self) -> Status {
        let mut elsewhere = Token::default();
        for id in &self.peers.members {
            elsewhere.merge(self.peers.reported(*id).unwrap_or(&Token::default()));
        }
        let peers = self.lags().map(|(id, lag)| PeerStatus {
            id,
            lag,
            reachable: !self.peers.unreachable.contains(&id),
        });
        let data = self.store.data();
        Status {
            keys: data.entries.size(),
            tombstones: data.tombstones.size(),
            size_bytes: data.size_bytes,
            waiting: self.waiting.len(),
            unreplicated: self.vector().ahead_of(&elsewhere),
            peers: peers.collect(),
        }
    }

    /// Returns for each other member how many of this actor's writes it has not confirmed.
    pub(crate) fn lags(&self) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        let written = self.vector().count(self.actor);
        self.peers.members.iter().map(move |id| {
            let reported = self.peers.reported(*id);
            let has = reported.map_or(self.store.replicated, |vector| vector.count(self.actor));
            (*id, written.saturating_sub(has))
        })
    }

    /// Persists the progress of replication. Without it, a replica that restarts during a partition would count all of
    /// its writes as lag.
    pub(crate) fn record_replicated(&mut self, fx: &mut Effects<Self>) {
        let lag = self.lags().map(|(_, lag)| lag).max().unwrap_or(0);
        let replicated = self.vector().count(self.actor) - lag;
        if replicated > self.store.replicated {
            self.record(Record::Replicated(replicated), fx);
        }
    }

    pub(crate) fn set_members(
        &mut self,
        config: &Config,
        members: &[NodeId],
        fx: &mut Effects<Self>,
    ) {
        let (before, was_idle) = (self.peers.members.clone(), self.peers.is_empty());
        self.peers.set_members(config.id, members);
        if was_idle {
            self.schedule_round(config, fx);
        }
        for removed in Vec::from_iter(before.difference(&self.peers.members).copied()) {
            self.discard_incoming(removed, fx);
            self.peers.states.remove(&removed);
        }
        for added in self.peers.members.difference(&before) {
            self.send_digest(*added, fx);
        }
    }

    pub(crate) fn set_unreachable(&mut self, unreachable: Vec<NodeId>, fx: &mut Effects<Self>) {
        let before = std::mem::replace(
            &mut self.peers.unreachable,
            unreachable.into_iter().collect(),
        );
        for returned in self.peers.reachable().filter(|id| before.contains(id)) {
            self.send_digest(returned, fx);
        }
        // An abandoned transfer would keep overwritten values in memory.
        for suspected in self.peers.unreachable.difference(&before) {
            if let Some(peer) = self.peers.states.get_mut(suspected) {
                peer.outgoing = None;
            }
        }
    }
}
