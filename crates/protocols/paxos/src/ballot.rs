//! The protocol's basic types: ballots, proposals, and an acceptor's state for one decision.

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The paper's proposal number. Ballots are ordered by round and then by node.
///
/// A ballot is unique, because it contains its proposer's id, and the proposer makes it durable before sending it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// The round number. A proposer picks a round higher than any that it has seen for the key.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

impl Ballot {
    /// A placeholder that is lower than every ballot that a proposer uses.
    pub const NONE: Ballot = Ballot {
        round: 0,
        node: NodeId(0),
    };
}

/// The default is [`Ballot::NONE`].
impl Default for Ballot {
    fn default() -> Self {
        Ballot::NONE
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Ballot::NONE {
            return f.write_str("b0");
        }
        write!(f, "b{}.{}", self.round, self.node.0)
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A value and the ballot under which it was proposed. Each ballot proposes at most one value.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Proposal<V> {
    pub ballot: Ballot,
    pub value: V,
}

impl<V: fmt::Debug> fmt::Debug for Proposal<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.value, self.ballot)
    }
}

/// A node's state for one decision, in memory and on disk.
///
/// A node that knows the decided value keeps only that value. It answers `Prepare` and `Accept` with the value, and no
/// longer promises or accepts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Instance<V> {
    /// This node does not know a decided value.
    Open(Acceptor<V>),
    /// The decided value, which never changes.
    Decided(V),
}

/// An acceptor's state for one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acceptor<V> {
    /// The highest promised ballot. The acceptor accepts no proposal with a lower one.
    pub promised: Ballot,
    /// The last accepted proposal, which is also the one with the highest ballot.
    pub accepted: Option<Proposal<V>>,
}

impl<V> Default for Acceptor<V> {
    fn default() -> Self {
        Acceptor {
            promised: Ballot::NONE,
            accepted: None,
        }
    }
}

impl<V> Default for Instance<V> {
    fn default() -> Self {
        Instance::Open(Acceptor::default())
    }
}

impl<V> Instance<V> {
    /// The acceptor's state, or `None` if the decided value is known.
    pub fn acceptor(&self) -> Option<&Acceptor<V>> {
        match self {
            Instance::Open(acceptor) => Some(acceptor),
            Instance::Decided(_) => None,
        }
    }

    /// The decided value, if known.
    pub fn decided(&self) -> Option<&V> {
        match self {
            Instance::Open(_) => None,
            Instance::Decided(value) => Some(value),
        }
    }
}
