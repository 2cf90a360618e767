//! The configuration, fixed while a node runs.

use crate::{Replicated, StateMachine};
use quorate_machine::{NodeId, Ticks};
use std::fmt;

/// The configuration of one node; all but `id` must be the same on every member.
#[derive(Clone, Debug)]
pub struct Config<S: StateMachine> {
    /// This node.
    pub id: NodeId,
    /// The initial members, including this node, in ascending order and without duplicates. Later changes are in the
    /// log.
    pub members: Vec<NodeId>,
    /// Whether the group began without this node, and [adds](crate::Command::ChangeMembers) it. Then `members` is empty.
    pub joins: bool,
    /// The election timeout, in ticks. A follower forgets a silent leader after the minimum of the range, and starts an
    /// election after a further random delay of up to the width of the range.
    pub election_ticks: Ticks,
    /// The time between two heartbeats, in ticks; well below the election timeout.
    ///
    /// Property: *without faults, the leader stays*.
    pub heartbeat_ticks: u32,
    /// How long a follower votes for no other node after a promise to its leader, in ticks. A
    /// restarted node votes for nobody for as long. Must be the same duration on every member, whatever its tick
    /// length; 0 if no leader uses leases.
    pub promise_ticks: u32,
    /// How long a leader relies on promises without renewing them, in ticks: less than half of `promise_ticks`, by a
    /// margin for the clock drift between members. 0 disables leases: each read waits for a round trip.
    pub lease_ticks: u32,
    /// Whether a candidate first asks whether it could win.
    pub pre_vote: bool,
    /// Whether a leader steps down when it gets no responses from a majority.
    pub check_quorum: bool,
    /// Entries in one append message, at most. Property, of Multi-Paxos and ZAB: *a message respects the limits of a batch*.
    pub batch_entries: usize,
    /// Bytes of commands in one append message, at most (one entry always fits). A follower is sent up to sixteen times as
    /// many before it acknowledges any.
    pub batch_bytes: usize,
    /// Entries sent to a follower and not acknowledged, at most. Multi-Paxos sends one batch more to fill a hole.
    ///
    /// Property, of Multi-Paxos and ZAB: *proposals stay within the follower's window*.
    pub window_entries: usize,
    /// Commands, and likewise reads, that may wait at the leader; more are refused as busy.
    ///
    /// Property: *a refusal has its documented reason*.
    pub max_waiting: usize,
    /// Bytes of commands that may wait at the leader, at most (one command always may).
    ///
    /// Property: *a refusal has its documented reason*.
    pub max_waiting_bytes: usize,
    /// Open sessions; beyond it the least recently used expire. Property: *outcomes follow the table of sessions*.
    pub max_sessions: u32,
    /// The replicated state before the first entry.
    pub genesis: Replicated<S>,
}

impl<S: StateMachine> Config<S> {
    /// A configuration for production with ticks of some ten milliseconds.
    pub fn new(id: NodeId, members: impl IntoIterator<Item = NodeId>, genesis: S) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Config {
            id,
            members,
            joins: false,
            election_ticks: 100..=200,
            heartbeat_ticks: 10,
            promise_ticks: 0,
            lease_ticks: 0,
            pre_vote: true,
            check_quorum: true,
            batch_entries: 1024,
            batch_bytes: 1 << 20,
            window_entries: 16 * 1024,
            max_waiting: 16 * 1024,
            max_waiting_bytes: 8 << 20,
            max_sessions: 64 * 1024,
            genesis: Replicated::new(genesis),
        }
    }

    /// The configuration of a node that a running group will add. It waits for a leader.
    pub fn joining(id: NodeId, genesis: S) -> Self {
        Config {
            joins: true,
            ..Config::new(id, [], genesis)
        }
    }

    /// The initial members except this node.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + use<'_, S> {
        let id = self.id;
        self.members.iter().copied().filter(move |peer| *peer != id)
    }

    /// The size of a majority of the initial members.
    pub fn majority(&self) -> usize {
        quorate_machine::majority(self.members.len())
    }

    /// The first election timeout after a start. With pre-vote, an early attempt cannot disrupt a working leader, so
    /// the timeout is short and a restarted cluster becomes available sooner.
    pub fn first_election_ticks(&self, has_promised: bool) -> Ticks {
        if !self.pre_vote {
            return self.election_ticks.clone();
        }
        let least = *self.election_ticks.start();
        // If there is no leader, the other members have probably restarted too, and cannot vote until their lease
        // promises have expired.
        let bound = if has_promised { self.promise_ticks } else { 0 };
        let after = |ticks: u32| bound.saturating_add(ticks.max(1));
        after(least / 10)..=after(least / 2)
    }

    /// Checks that a node can run with this configuration.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.joins && !self.members.is_empty() {
            return Err(ConfigError::JoinsItself);
        }
        if !self.joins && !self.members.contains(&self.id) {
            return Err(ConfigError::NotAMember(self.id));
        }
        if !self.members.windows(2).all(|pair| pair[0] < pair[1]) {
            return Err(ConfigError::MembersNotAscending);
        }
        if self.heartbeat_ticks == 0 || *self.election_ticks.start() <= self.heartbeat_ticks {
            return Err(ConfigError::ElectionBeforeHeartbeat {
                election_ticks: *self.election_ticks.start(),
                heartbeat_ticks: self.heartbeat_ticks,
            });
        }
        if self.election_ticks.is_empty() {
            return Err(ConfigError::EmptyElectionRange);
        }
        if self.lease_ticks > 0 && self.promise_ticks <= self.lease_ticks.saturating_mul(2) {
            return Err(ConfigError::LeaseBeyondPromise);
        }
        let limits = [
            ("batch_entries", self.batch_entries),
            ("window_entries", self.window_entries),
            ("max_waiting", self.max_waiting),
            ("max_sessions", self.max_sessions as usize),
        ];
        match limits.iter().find(|(_, limit)| *limit == 0) {
            Some((name, _)) => Err(ConfigError::ZeroLimit(name)),
            None => Ok(()),
        }
    }
}

/// Why a configuration cannot be run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The node is not among the members.
    NotAMember(NodeId),
    /// A joining node lists members, but must learn them from the log.
    JoinsItself,
    /// A member is listed twice or out of order.
    MembersNotAscending,
    /// The election timeout is so short that followers would start an election between two heartbeats.
    ElectionBeforeHeartbeat {
        /// The shortest election timeout.
        election_ticks: u32,
        /// The heartbeat interval.
        heartbeat_ticks: u32,
    },
    /// The range of election timeouts is empty.
    EmptyElectionRange,
    /// The lease is too long: a leader would rely on promises that may have expired.
    LeaseBeyondPromise,
    /// A limit of zero would stop everything.
    ZeroLimit(&'static str),
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::NotAMember(id) => write!(f, "node {id} is not among the members"),
            ConfigError::JoinsItself => {
                f.write_str("a node that joins a running group learns its members from the log")
            }
            ConfigError::MembersNotAscending => {
                f.write_str("members must be listed once each, in ascending order")
            }
            ConfigError::ElectionBeforeHeartbeat {
                election_ticks,
                heartbeat_ticks,
            } => write!(
                f,
                "the election timeout ({election_ticks} ticks) must be longer than the heartbeat \
                 interval ({heartbeat_ticks} ticks, at least 1)"
            ),
            ConfigError::EmptyElectionRange => {
                f.write_str("the range of election timeouts is empty")
            }
            ConfigError::LeaseBeyondPromise => {
                f.write_str("promise_ticks must be more than twice lease_ticks")
            }
            ConfigError::ZeroLimit(name) => write!(f, "{name} must be at least 1"),
        }
    }
}
