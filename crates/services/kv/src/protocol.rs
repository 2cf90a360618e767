//! The consensus protocols that the store runs on. Each is instantiated here, so it is compiled once, in this crate.

use crate::Map;
use quorate::node::StoppedMember;
use quorate::protocol::driver::{Divergence, ReplayReport, replay};
use quorate::replica::{Consensus, ConsensusError, Reads, SalvageError};
use quorate::{GroupId, Index, Node, Replica, Tuning};
use quorate_multi_paxos::MultiPaxos;
use quorate_raft::{Config, Raft};
use quorate_zab::Zab;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// A consensus protocol. Parses from, and displays as, its [name](Consensus::NAME).
///
/// Under a stable leader, each protocol commits a batch with one round trip and one sync on a majority. They differ when the leader changes:
///
/// | | Raft | Multi-Paxos | ZAB |
/// |---|---|---|---|
/// | A new leader must have | a log as recent as those of a majority | all that a majority's snapshots have | a history as recent as those of a majority |
/// | It first | appends an empty entry | proposes a majority's votes again, and fills gaps with no-ops | makes a majority adopt its history |
/// | A follower that has missed entries | accepts no later ones until it has caught up | votes on later ones, and fills its holes meanwhile | is synchronized first |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Protocol {
    /// Raft, the only one with membership changes, lease reads and hand-over.
    #[default]
    Raft,
    /// Multi-Paxos.
    MultiPaxos,
    /// ZooKeeper's atomic broadcast.
    Zab,
}

/// Evaluates `$body` with `$machine` as the type of the protocol's machine.
macro_rules! with_machine {
    ($protocol:expr, $machine:ident => $body:expr) => {
        match $protocol {
            Protocol::Raft => {
                type $machine = Raft<Map>;
                $body
            }
            Protocol::MultiPaxos => {
                type $machine = MultiPaxos<Map>;
                $body
            }
            Protocol::Zab => {
                type $machine = Zab<Map>;
                $body
            }
        }
    };
}

impl Protocol {
    /// All protocols.
    pub const ALL: &[Protocol] = &[Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab];

    /// The name in configurations and data directories.
    pub fn name(self) -> &'static str {
        with_machine!(self, M => M::NAME)
    }

    /// Starts this member's replica of the store on this protocol.
    ///
    /// # Errors
    ///
    /// As [`Replica::start_on`].
    pub fn start(
        self,
        node: &Node,
        group: GroupId,
        tuning: Tuning,
        reads: Reads,
    ) -> Result<Replica<Map>, ConsensusError> {
        with_machine!(self, M => Replica::start_on::<M>(node, group, tuning, reads, Map::new()))
    }

    /// The store that a `stopped` member has in `group`, whatever its protocol, and the last entry that it reflects.
    ///
    /// # Errors
    ///
    /// As [`StoppedMember::state`].
    pub fn salvage(stopped: &StoppedMember, group: GroupId) -> Result<(Map, Index), SalvageError> {
        let name = stopped.protocol(group)?;
        let Ok(protocol) = name.parse::<Protocol>() else {
            // The store of a program with a protocol of its own.
            quorate::replica::Unsupported::check(&name, quorate::replica::Unsupported::SALVAGE)?;
            return Err(SalvageError::Unreadable(group));
        };
        with_machine!(protocol, M => stopped.state::<M, Map>(group, Map::new()))
    }

    /// Runs a member's event logs through this protocol's machine again.
    ///
    /// # Errors
    ///
    /// As [`replay`].
    pub fn replay(
        self,
        config: &Config<Map>,
        logs: &[PathBuf],
    ) -> Result<ReplayReport, Divergence> {
        with_machine!(self, M => replay::<M>(config, logs))
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A name that is not that of a [`Protocol`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a consensus protocol; use one of {names}", names = names())]
pub struct UnknownProtocol(String);

fn names() -> String {
    let names: Vec<_> = Protocol::ALL.iter().map(|one| one.name()).collect();
    names.join(", ")
}

impl FromStr for Protocol {
    type Err = UnknownProtocol;

    fn from_str(name: &str) -> Result<Self, UnknownProtocol> {
        let found = Protocol::ALL.iter().find(|one| one.name() == name);
        found
            .copied()
            .ok_or_else(|| UnknownProtocol(name.to_owned()))
    }
}
