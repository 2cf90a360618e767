//! The configuration, fixed while a node runs.

use quorate_machine::NodeId;
use std::fmt;

/// The configuration of one node. All fields except `id` must be the same on every member.
#[derive(Clone, Debug)]
pub struct Config {
    /// The id of this node.
    pub id: NodeId,
    /// All members including this node, in ascending order and without duplicates. The crate `quorate-views` changes
    /// the membership.
    pub members: Vec<NodeId>,
    /// Whether any member may have left the group. If so, this node also accepts and relays messages whose sender is not
    /// in `members`.
    pub has_former: bool,
    /// The interval between two checks for messages that peers lack, in ticks.
    pub repair_ticks: u32,
    /// The maximum number of messages in a batch. The messages of one command must fit into one batch.
    pub batch_messages: usize,
    /// The maximum total size of the payloads in a batch, in bytes. A batch is never split, so it must fit into one message
    /// of the transport. With `quorate-views`, two batches and another 2 MiB must fit.
    pub batch_bytes: usize,
    /// The size of the window: the maximum number of this node's own messages that are not yet both stable and consumed.
    /// The node refuses broadcasts that would exceed it.
    pub window_messages: usize,
    /// The maximum total size of the payloads in the window, in bytes.
    pub window_bytes: usize,
}

impl Config {
    /// Returns a configuration for production, which assumes ticks of about ten milliseconds.
    pub fn new(id: NodeId, members: impl IntoIterator<Item = NodeId>) -> Self {
        let mut members: Vec<NodeId> = members.into_iter().collect();
        members.sort_unstable();
        members.dedup();
        Config {
            id,
            members,
            has_former: false,
            repair_ticks: 20,
            batch_messages: 4 * 1024,
            batch_bytes: 1 << 20,
            window_messages: 64 * 1024,
            window_bytes: 16 << 20,
        }
    }

    /// Returns this configuration for a group whose membership has changed `changes` times. After any change, the group
    /// may have former members.
    #[must_use]
    pub fn after_changes(self, changes: u64) -> Self {
        Config {
            has_former: changes > 0,
            ..self
        }
    }

    /// All members except this node.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        let id = self.id;
        self.members.iter().copied().filter(move |peer| *peer != id)
    }

    /// The index of `node` in `members`, or `None` if it is not a member.
    pub(crate) fn slot(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search(&node).ok()
    }

    /// Whether `node` may have broadcast messages in this group. Always returns true if `has_former` is set: the
    /// configuration does not list former members, so any node could be a former member.
    pub(crate) fn may_have_sent(&self, node: NodeId) -> bool {
        self.has_former || self.slot(node).is_some()
    }

    /// The maximum number of messages of one sender that a node keeps. The limit is twice `window_messages`, because the
    /// sender may be the first to learn that its messages are stable. The sender can then broadcast `window_messages` new
    /// messages while this node still keeps the old ones.
    pub fn hold_messages(&self) -> usize {
        self.window_messages.saturating_mul(2)
    }

    /// The maximum total size of one sender's payloads that a node keeps, in bytes. The limit is twice `window_bytes`,
    /// because the sender may broadcast a second window of messages before this node has discarded the first.
    pub fn hold_bytes(&self) -> usize {
        self.window_bytes.saturating_mul(2)
    }

    /// Checks that a node can run with this configuration.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if !self.members.contains(&self.id) {
            return Err(ConfigError::NotAMember(self.id));
        }
        if !self.members.windows(2).all(|pair| pair[0] < pair[1]) {
            return Err(ConfigError::MembersNotAscending);
        }
        let limits = [
            ("repair_ticks", self.repair_ticks as usize),
            ("batch_messages", self.batch_messages),
            ("batch_bytes", self.batch_bytes),
        ];
        if let Some((name, _)) = limits.iter().find(|(_, limit)| *limit == 0) {
            return Err(ConfigError::ZeroLimit(name));
        }
        if self.window_messages < self.batch_messages || self.window_bytes < self.batch_bytes {
            return Err(ConfigError::BatchBeyondWindow);
        }
        Ok(())
    }
}

/// The reason why a configuration is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The node is not among the members.
    NotAMember(NodeId),
    /// A member is listed twice or out of order.
    MembersNotAscending,
    /// The named setting is zero, which would prevent all progress.
    ZeroLimit(&'static str),
    /// The size limit of a batch is larger than that of the window, in messages or in bytes.
    BatchBeyondWindow,
}

impl std::error::Error for ConfigError {}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::NotAMember(id) => write!(f, "node {id} is not among the members"),
            ConfigError::MembersNotAscending => {
                f.write_str("members must be listed once each, in ascending order")
            }
            ConfigError::ZeroLimit(name) => write!(f, "{name} must be at least 1"),
            ConfigError::BatchBeyondWindow => f.write_str(
                "the window must have room for a whole batch: window_messages at least \
                 batch_messages, window_bytes at least batch_bytes",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `change` to a valid configuration, and validates the result.
    fn validate_with(change: impl FnOnce(&mut Config)) -> Result<(), ConfigError> {
        let mut config = Config::new(NodeId(2), [3, 1, 2, 2].map(NodeId));
        change(&mut config);
        config.validate()
    }

    #[test]
    fn members_must_be_sorted_unique_and_include_the_node() {
        assert_eq!(validate_with(|_| ()), Ok(()));
        let refused = validate_with(|config| config.id = NodeId(4));
        assert_eq!(refused, Err(ConfigError::NotAMember(NodeId(4))));
        for members in [vec![1, 2, 2], vec![2, 1, 3]] {
            let members = members.into_iter().map(NodeId).collect();
            let refused = validate_with(|config| config.members = members);
            assert_eq!(refused, Err(ConfigError::MembersNotAscending));
        }
    }

    #[test]
    fn zero_limits_and_windows_below_one_batch_are_rejected() {
        let zero = |name| Err(ConfigError::ZeroLimit(name));
        assert_eq!(
            validate_with(|config| config.repair_ticks = 0),
            zero("repair_ticks")
        );
        assert_eq!(
            validate_with(|config| config.batch_messages = 0),
            zero("batch_messages")
        );
        assert_eq!(
            validate_with(|config| config.batch_bytes = 0),
            zero("batch_bytes")
        );
        let small = validate_with(|config| config.window_messages = config.batch_messages - 1);
        assert_eq!(small, Err(ConfigError::BatchBeyondWindow));
        let small = validate_with(|config| config.window_bytes = config.batch_bytes - 1);
        assert_eq!(small, Err(ConfigError::BatchBeyondWindow));
    }
}
