//! The protocol's basic types: ballots, proposals, and an acceptor's state for one decision.

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of an attempt to decide. Unique, since the node that made it is part of it and makes each
/// round durable before anybody hears of it; totally ordered, by round and then by node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// Grows with every attempt that the node knows of.
    pub round: u64,
    /// The proposer.
    pub node: NodeId,
}

impl Ballot {
    /// Below every ballot that is ever used.
    pub const NONE: Ballot = Ballot {
        round: 0,
        node: NodeId(0),
    };
}

/// No ballot yet.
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

/// A value under a ballot. Under one ballot only one value is ever proposed.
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
/// A node that knows the decided value needs nothing else: it no longer promises or accepts, but answers with it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Instance<V> {
    /// Not known to be decided.
    Open(Acceptor<V>),
    /// Decided, for ever.
    Decided(V),
}

/// An acceptor's memory of one decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acceptor<V> {
    /// No proposal of a lower ballot will be accepted.
    pub promised: Ballot,
    /// The proposal that was accepted last, and hence under the highest ballot.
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
    /// The acceptor's memory, unless the decision is known.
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
