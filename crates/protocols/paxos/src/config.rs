//! The configuration, fixed while a node runs.

use quorate_machine::{NodeId, Ticks};
use std::fmt;

/// The configuration of one node. All nodes must list the same members.
///
/// The durations are checked by the property *only attempts have timers, with the configured durations*, and the limits
/// by *a request is refused exactly for the documented reasons*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// All members including this node, in ascending order and without duplicates.
    ///
    /// Property: *messages from non-members are ignored*.
    pub members: Vec<NodeId>,
    /// How long a proposer waits before it resends its request to the acceptors that have not answered.
    pub retry_ticks: Ticks,
    /// How long a preempted proposer waits before it tries a higher ballot. The time is drawn at random from this
    /// range, so that competing proposers do not retry together.
    pub backoff_ticks: Ticks,
    /// The maximum number of times that the upper bound of `backoff_ticks` doubles. The bound doubles each time that a
    /// proposer is preempted again for the same key.
    pub doublings_max: u8,
    /// The maximum number of keys that this node proposes or reads at once. Requests for further keys are refused.
    pub open_max: u32,
    /// The maximum number of requests that wait for one key. Further requests are refused.
    pub waiting_max: usize,
    /// The maximum number of keys that the node stores. At this limit it refuses requests for new keys, and ignores
    /// messages about them, until some keys are released. A restore or a repair copies the keys of other nodes regardless
    /// of this limit, so the node may start with more. It then adds none.
    ///
    /// Property: *a node at keys_max stores no further key*.
    pub keys_max: usize,
    /// The node's ballots use only rounds greater than this value. Raise the value whenever a member rejoins with the
    /// same id but an empty disk. Otherwise the member could reuse a ballot that it has forgotten.
    ///
    /// Property: *a new ballot exceeds every known round*.
    pub above_round: u64,
}

impl Config {
    /// Returns a configuration for production, which assumes ticks of about 10 ms.
    pub fn new(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Config {
            id,
            members,
            retry_ticks: 20..=30,
            backoff_ticks: 2..=20,
            doublings_max: 4,
            open_max: 16 * 1024,
            waiting_max: 1024,
            keys_max: 1 << 20,
            above_round: 0,
        }
    }

    /// Returns the configuration to use after the membership has changed `changes` times. Ballots then start above
    /// round `changes * 2^32`, so that they are higher than those used under earlier memberships.
    #[must_use]
    pub fn after_changes(self, changes: u64) -> Self {
        Config {
            above_round: changes << 32,
            ..self
        }
    }

    /// Every member but this node.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        let id = self.id;
        self.members.iter().copied().filter(move |peer| *peer != id)
    }

    /// Checks that a node can run with this configuration.
    ///
    /// # Errors
    ///
    /// The first problem that is found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if !self.members.contains(&self.id) {
            return Err(ConfigError::NotAMember(self.id));
        }
        if !self.members.windows(2).all(|pair| pair[0] < pair[1]) {
            return Err(ConfigError::MembersNotAscending);
        }
        let ranges = [
            ("retry_ticks", &self.retry_ticks),
            ("backoff_ticks", &self.backoff_ticks),
        ];
        for (name, ticks) in ranges {
            if ticks.is_empty() || *ticks.start() == 0 {
                return Err(ConfigError::Ticks(name));
            }
        }
        let limits = [
            ("open_max", self.open_max as usize),
            ("waiting_max", self.waiting_max),
            ("keys_max", self.keys_max),
        ];
        match limits.iter().find(|(_, limit)| *limit == 0) {
            Some((name, _)) => Err(ConfigError::ZeroLimit(name)),
            None => Ok(()),
        }
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The node is not among the members.
    NotAMember(NodeId),
    /// A member is listed twice or out of order.
    MembersNotAscending,
    /// The named timeout setting is invalid: its range is empty or begins at zero. A timeout of zero could fire before
    /// any answer can arrive.
    Ticks(&'static str),
    /// A limit is zero, so no request could succeed. The string is the name of the limit's field in `Config`.
    ZeroLimit(&'static str),
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::NotAMember(id) => write!(f, "node {id} is not among the members"),
            ConfigError::MembersNotAscending => {
                f.write_str("members must be listed once each, in ascending order")
            }
            ConfigError::Ticks(name) => {
                write!(f, "{name} must be a range that begins at 1 or later")
            }
            ConfigError::ZeroLimit(name) => write!(f, "{name} must be at least 1"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Paxos, Record};
    use quorate_machine::{Effects, Event, Machine};

    /// The ballot that a node with an empty disk uses first.
    fn first_ballot(config: &Config) -> crate::Ballot {
        let mut fx = Effects::new();
        let mut node = Paxos::<u8, u8>::start(config, &Default::default(), &mut fx);
        let (request, key, value) = (1, 2, 3);
        let propose = Command::Propose {
            request,
            key,
            value,
        };
        node.step(config, Event::Command(propose), &mut fx);
        match fx.records() {
            [Record::Promised { ballot, .. }, ..] => *ballot,
            other => panic!("no promise: {other:?}"),
        }
    }

    #[test]
    fn a_member_that_rejoins_without_its_disk_reuses_no_ballot() {
        let config = || Config::new(NodeId(1), [1, 2].map(NodeId));
        let before = first_ballot(&config());
        let after = first_ballot(&config().after_changes(1));
        assert!(after.round > before.round + u64::from(u32::MAX) - 1);
    }
}
