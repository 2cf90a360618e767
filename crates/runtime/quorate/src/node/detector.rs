//! Failure detection: runs SWIM as a group of the node, and keeps its roster in line with the cluster's.
//!
//! A peer is probed once it has connected, or after two seconds without a connection.
//!
//! The period is one second, and is not configurable. The verdicts appear in the status, in the metrics and in
//! `Node::peer_states`, and a collector cluster places its copies by them. A dead member keeps its vote, and elections
//! use their own timeouts.

use super::{Inner, Node};
use crate::node::GroupError;
use crate::{GroupId, NodeId, NodeOptions};
use parking_lot::Mutex;
use quorate_driver::Handle;
use quorate_swim::{Changed, Command, Config, Status, Swim, Tuning};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The time from one probe to the next. All timeouts are multiples of it.
const PERIOD: Duration = Duration::from_secs(1);

/// How often the roster is read.
const ROSTER_INTERVAL: Duration = Duration::from_millis(100);

/// Once the roster has not changed for [`SETTLED_AFTER`], it is read less often, so that an idle node sleeps longer.
const SETTLED_INTERVAL: Duration = Duration::from_millis(500);
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// The time that a peer has to connect before it is probed, so that members which start together do not suspect each other.
const CONNECT_WAIT: Duration = Duration::from_secs(2);

/// A node's verdict on one of its peers. It is a hint: a peer that is slow or cut off looks like one that has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PeerState {
    /// The peer answers, directly or through other members.
    Alive,
    /// The peer has missed a probe, and still has a few seconds to answer.
    Suspected,
    /// The peer has not answered in time. It remains a member, and is alive again as soon as it answers.
    Dead,
}

impl PeerState {
    /// `alive`, `suspected` or `dead`.
    pub fn name(self) -> &'static str {
        match self {
            PeerState::Alive => "alive",
            PeerState::Suspected => "suspected",
            PeerState::Dead => "dead",
        }
    }
}

impl fmt::Display for PeerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The failure detector's latest output for each peer.
pub(super) type Verdicts = BTreeMap<NodeId, PeerState>;

impl NodeOptions {
    /// The configuration of the machine that [`Node::detect_failures`] runs, for replaying its event logs.
    pub fn detector_config(&self) -> Config {
        let ticks = PERIOD.as_nanos() / self.tick.as_nanos().max(1);
        let tuning = Tuning::with_period(ticks.try_into().unwrap_or(u32::MAX));
        Config::new(self.id, tuning)
    }
}

impl Node {
    /// Starts this node's failure detector, SWIM, as `group`. Every member must make the same call before
    /// [`Node::connect`], or the others declare it dead. Read the verdicts with [`Node::peer_states`].
    ///
    /// # Errors
    ///
    /// See [`GroupError`].
    pub fn detect_failures(&self, group: GroupId) -> Result<Handle<Swim>, GroupError> {
        // A program without a detector lists the group as lost when it restores a member, but SWIM needs no records.
        self.0.recovery.forget_loss(group);
        let verdicts = Arc::<Mutex<Verdicts>>::default();
        let recorded = Arc::clone(&verdicts);
        let config = self.options().detector_config();
        let handle = self.spawn::<Swim>(group, config, move |change| record(&recorded, change))?;
        *self.0.verdicts.lock() = Some(Arc::clone(&verdicts));
        let node = Arc::downgrade(&self.0);
        self.tasks().spawn(
            "failure detector",
            follow_roster(node, handle.clone(), verdicts),
        );
        Ok(handle)
    }

    /// The failure detector's verdict on each other member. A peer is missing until it has connected or two seconds have
    /// passed, and all are missing until this node takes part in its cluster.
    ///
    /// Without [`Node::detect_failures`], a peer is alive while it is connected, and dead otherwise.
    pub fn peer_states(&self) -> BTreeMap<NodeId, PeerState> {
        let verdicts = self.0.verdicts.lock().clone();
        let links = self.transport().stats();
        let verdicts = verdicts.as_ref().map(|verdicts| verdicts.lock());
        let states = links.into_iter().filter_map(|(peer, link)| {
            let state = match &verdicts {
                Some(verdicts) => *verdicts.get(&peer)?,
                None if link.connected => PeerState::Alive,
                None => PeerState::Dead,
            };
            Some((peer, state))
        });
        states.collect()
    }

    /// The other members that are not [dead](Node::peer_states). One of them may be reachable only through other members.
    pub fn live_peers(&self) -> Vec<NodeId> {
        let states = self.peer_states().into_iter();
        let live = states.filter(|(_, state)| *state != PeerState::Dead);
        live.map(|(peer, _)| peer).collect()
    }
}

fn record(verdicts: &Mutex<Verdicts>, change: Changed) {
    let state = match change.status {
        Status::Alive => PeerState::Alive,
        Status::Dead => PeerState::Dead,
        _ => PeerState::Suspected,
    };
    let before = verdicts.lock().insert(change.member, state);
    if before.is_some_and(|before| before != state) {
        tracing::info!(peer = change.member.0, %state, "the state of a peer has changed");
    }
}

/// Passes each change of the roster to the machine, until the group stops.
async fn follow_roster(node: Weak<Inner>, handle: Handle<Swim>, verdicts: Arc<Mutex<Verdicts>>) {
    let mut roster = BTreeSet::new();
    let mut listed_since = BTreeMap::new();
    let mut changed = Instant::now();
    loop {
        let interval = match changed.elapsed() < SETTLED_AFTER {
            true => ROSTER_INTERVAL,
            false => SETTLED_INTERVAL,
        };
        tokio::select! {
            () = sleep(interval) => {}
            () = handle.stopped() => return,
        }
        let Some(node) = node.upgrade().map(Node) else {
            return;
        };
        let next = participants(&node, &roster, &mut listed_since);
        verdicts.lock().retain(|peer, _| next.contains(peer));
        if next != roster {
            (roster, changed) = (next, Instant::now());
            if handle
                .submit(Command::Roster(roster.clone()))
                .await
                .is_err()
            {
                return;
            }
        }
    }
}

/// Returns the peers that SWIM is to probe. `probed` are those that it probes already.
fn participants(
    node: &Node,
    probed: &BTreeSet<NodeId>,
    listed_since: &mut BTreeMap<NodeId, Instant>,
) -> BTreeSet<NodeId> {
    let mut links = match node.check_founded() {
        Ok(()) => node.transport().stats(),
        Err(_) => BTreeMap::new(),
    };
    listed_since.retain(|peer, _| links.contains_key(peer));
    links.retain(|peer, link| {
        let since = listed_since.entry(*peer).or_insert_with(Instant::now);
        link.connected || probed.contains(peer) || since.elapsed() >= CONNECT_WAIT
    });
    links.into_keys().collect()
}
