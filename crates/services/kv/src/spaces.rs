//! Key spaces: prefixes of keys with their own behaviour during a partition.
//!
//! A key has one write path. An *ordered* space (CP or single-site) is a part of the replicated [`Map`], and offers every
//! [`Level`](crate::Level). An *available* space (AP) is replicated by [`quorate_gossip`], and offers the levels up to
//! causal. No guarantee spans both kinds.
//!
//! - `definition.rs` has a [`Space`] and its validation, and `catalog.rs` all definitions as a part of the map.
//! - `keeper.rs` copies the catalog to a file, so that a member serves available spaces after a restart without a majority.
//! - `available.rs` is the shell of the gossip machine.
//! - `complete.rs` makes a member wait for their keys, and `compared.rs` compares those with the other members'.
//! - `members.rs` keeps their writes through membership changes.
//! - `probes.rs` asks other members how far they are, for quorums above a majority and for backups.

mod available;
mod catalog;
mod compared;
mod complete;
mod definition;
mod keeper;
mod members;
mod probes;

pub use available::{salvage, saved_keys};
pub use definition::{Conflicts, Kind, Mode, Quorum, SPACES_MAX, Settings, Space, SpaceError};
pub use quorate_gossip::{Gossip, LawViolation, Merge, check_merge};

pub(crate) use available::{
    Available, SIBLINGS_BYTES_MAX, TOKEN_WAIT, behind, now_ms, saved_values, stored_key, user_key,
};
pub(crate) use catalog::{Catalog, Defined, NO_ORDER, impossible, refusal};

use crate::state::{Command, Map};
use compared::ComparedSpaces;
use keeper::Keeper;
use probes::Probes;
use quorate::checksums::Checksums;
use quorate::node::GroupError;
use quorate::replica::{Comparison, RoleName};
use quorate::spans::{until, wait_span};
use quorate::{GroupId, NodeId, Replica};
use quorate_client::elsewhere;
use quorate_client::reason::REFUSED;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

/// The time for which a write waits for its quorum, in a space without a timeout.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// A refusal without effect, after which a client asks another member or asks again.
pub(crate) fn refused_for_now(why: impl Display) -> Status {
    REFUSED.attach(elsewhere(format!("{REFUSED}{why}"), ""))
}

/// The refusal of a member whose copy of `data` differs from the one that a majority has.
pub(crate) fn in_minority(member: u32, data: &str) -> Status {
    refused_for_now(format!(
        "the copy of the {data} on member {member} differs from the majority; restore that member"
    ))
}

/// The key spaces on one member. Cheap to clone. It runs until its node is shut down.
#[derive(Clone)]
pub struct Spaces(Arc<Inner>);

struct Inner {
    replica: Replica<Map>,
    keeper: Arc<Keeper>,
    available: Available,
    probes: Arc<Probes>,
    /// Whether this member has caught up with the others' available spaces since it started.
    is_current: AtomicBool,
    checksums: Checksums,
}

/// The state of a member's available spaces, for metrics.
pub type AvailableStatus = quorate_gossip::Status;

/// The configuration of the gossip machine on member `id`, for replaying its event logs.
pub fn gossip_config(id: NodeId) -> quorate_gossip::Config {
    available::config(id, 0)
}

impl Spaces {
    /// Starts the key spaces of `replica`. The machine of the available spaces runs in the group `gossip`, and members
    /// ask for each other's progress in the group `probes`. Must be called within a tokio runtime, and before the node
    /// connects.
    ///
    /// # Errors
    ///
    /// If a group is in use, or its records cannot be read.
    pub fn start(
        replica: &Replica<Map>,
        gossip: GroupId,
        probes: GroupId,
    ) -> Result<Self, GroupError> {
        replica.node().reserve_side_channels(gossip)?;
        let available = Available::start(replica.node(), gossip)?;
        let keeper = Keeper::start(replica.clone(), available.clone());
        let probes = Probes::start(replica.clone(), probes, keeper.clone(), available.clone());
        let (checksums, rounds) = Checksums::new(replica.node().transport(), gossip, 0);
        let spaces = Spaces(Arc::new(Inner {
            replica: replica.clone(),
            keeper,
            available,
            probes,
            is_current: AtomicBool::new(false),
            checksums,
        }));
        spaces.follow_members();
        let inner = spaces.0.clone();
        replica.node().tasks().spawn("spaces upkeep", async move {
            tokio::select! {
                () = inner.replica.stopped() => {}
                never = inner.keep_complete() => match never {},
                never = rounds.run(ComparedSpaces(inner.clone())) => match never {},
            }
        });
        Ok(spaces)
    }

    /// The definitions that this member knows, in the order of their prefixes.
    pub fn list(&self) -> Vec<Space> {
        let catalog = self.catalog();
        catalog.iter().map(|it| it.space.clone()).collect()
    }

    /// The size and the lag of the available spaces; `None` if the member has stopped.
    pub async fn status(&self) -> Option<AvailableStatus> {
        self.0.available.status().await
    }

    /// The results of comparing checksums of the members' available spaces.
    pub fn comparison(&self) -> Comparison {
        self.0.checksums.comparison()
    }

    /// Returns once the machine of the available spaces has stopped.
    pub async fn stopped(&self) {
        self.0.available.stopped().await;
    }

    pub(crate) fn catalog(&self) -> Catalog {
        self.0.keeper.catalog()
    }

    /// The catalog with all changes that this member has applied.
    pub(crate) async fn latest_catalog(&self) -> Catalog {
        self.0.keeper.refresh().await;
        self.catalog()
    }

    /// Refuses to answer from a map that may be older than the one which this member had before it started.
    pub(crate) fn check_caught_up(&self) -> Result<(), Status> {
        match self.0.keeper.has_caught_up() {
            true => Ok(()),
            false => Err(refused_for_now(format!(
                "member {} has not caught up with a leader since it started, so it may lack acknowledged writes; \
                 until then it serves only the AP key spaces that it knows",
                self.0.replica.id().0
            ))),
        }
    }

    pub(crate) fn available(&self) -> &Available {
        &self.0.available
    }

    pub(crate) fn probes(&self) -> &Probes {
        &self.0.probes
    }

    /// The quorum and the timeout that the spaces of `command` add to an ordinary write, if any.
    pub(crate) fn demands(&self, command: &Command) -> Option<Demands<'_>> {
        let catalog = self.catalog();
        let touched = catalog.touched_by(command);
        if touched.is_empty() {
            return None;
        }
        let members = self.0.replica.voters().len();
        let modes = || touched.iter().map(|space| space.mode);
        let quorums = modes().filter_map(|mode| mode.quorum_above_majority(members));
        let demands = Demands {
            spaces: self,
            quorum: quorums.max(),
            timeout: modes().filter_map(Mode::timeout).min(),
        };
        (demands.quorum.is_some() || demands.timeout.is_some()).then_some(demands)
    }
}

/// The conditions of one write in CP spaces.
pub(crate) struct Demands<'s> {
    spaces: &'s Spaces,
    /// A number of members above a majority.
    quorum: Option<usize>,
    timeout: Option<Duration>,
}

impl Demands<'_> {
    /// Runs `write`, which commits a command, and returns its result once the quorum has applied the command.
    pub(crate) async fn meet<T>(
        self,
        write: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let Inner {
            replica, probes, ..
        } = &*self.spaces.0;
        let limit = self.timeout.unwrap_or(QUORUM_TIMEOUT);
        let deadline = Instant::now() + limit;
        let late = || {
            Status::aborted(format!(
                "the key space's quorum did not confirm the write within {limit:?}"
            ))
        };
        // A write that is refused before it enters the log has a known outcome.
        if let Some(quorum) = self.quorum
            && replica.status().role == RoleName::Leader
            && let connected = 1 + probes.connected().len()
            && connected < quorum
        {
            let why = format!(
                "the key space needs a quorum of {quorum} members, and only {connected} are connected"
            );
            return Err(refused_for_now(why));
        }
        let written = timeout_at(deadline, write).await.map_err(|_| late())??;
        if let Some(quorum) = self.quorum {
            let applied = probes.wait_for_applied(replica.status().applied, quorum);
            until(wait_span!("wait for quorum"), deadline, applied)
                .await
                .map_err(|_| late())?;
        }
        Ok(written)
    }
}
