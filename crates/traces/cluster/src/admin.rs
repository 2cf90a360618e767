//! The changes that an operator asks for.

use crate::{Cluster, Shared, Slot, Table};
use quorate::{NodeId, RequestError};
use quorate_ownership::copies::{Claim, Obstacle};
use quorate_ownership::{Command, Refusal, Response};
use std::time::{Duration, Instant};

/// How long a lower number of copies waits for comparisons. The command line gives up after a minute.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(40);

/// A node that runs answers a probe within this time.
const NEXT_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a change was not made.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The table does not allow the change.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The node is down and has data that no other node has.
    #[error(
        "node {} is down and has the only copy of some traces, in {slots} slots. Start it and remove it then, or give \
         these traces up with --force",
        node.0
    )]
    OnlyCopy {
        /// The node.
        node: NodeId,
        /// The number of slots concerned.
        slots: usize,
    },
    /// The Raft group has no leader.
    #[error(transparent)]
    Unavailable(#[from] RequestError),
    /// The node is down, and may have acknowledged spans that it has not passed on.
    #[error(
        "node {} is down, and in AP mode its outbox may have the only copy of acknowledged spans. Start it, or remove it \
         with --force",
        .0.0
    )]
    Outbox(NodeId),
    /// With fewer copies, the cluster might keep only stores that lack traces.
    #[error(
        "in {0} slots, the copies that remain might all be ones that lack traces. Repair the nodes that `quorate collector \
         status` names first"
    )]
    ShortCopies(usize),
    /// A store may be an old copy, until it has been compared with the others.
    #[error(
        "the copies of {0} slots have not been compared since one of their holders started, so the ones that remain might \
         lack traces. Try again when `quorate collector status` says that all slots were compared, and none is being copied"
    )]
    NotCompared(usize),
}

impl Shared {
    /// The guard of every removal that is not forced.
    pub(crate) fn check_removal(&self, table: &Table, node: NodeId) -> Result<(), AdminError> {
        let details = self.monitor.details(node);
        let has_outbox = self.options.has_outbox || details.is_some_and(|it| it.has_outbox);
        // A node that runs reports what its outbox has, and is removed when that is empty.
        let may_have_outbox = has_outbox && !self.monitor.is_reachable(node);
        match table.removal_obstacle(node, &self.shortfall(table), may_have_outbox) {
            None => Ok(()),
            Some(Obstacle::OnlyCopy(slots)) => Err(AdminError::OnlyCopy {
                node,
                slots: slots.len(),
            }),
            Some(_) => Err(AdminError::Outbox(node)),
        }
    }

    /// How often a member is known to have started.
    pub(crate) fn starts(&self, node: NodeId) -> Option<u32> {
        let roster = self.replica.node().transport().roster()?;
        Some(roster.seats.get(&node)?.start.number)
    }

    /// Whether another member has joined to replace `node`.
    pub(crate) fn is_replaced(&self, table: &Table, node: NodeId) -> bool {
        let holds = |claim: &Claim| {
            let answers = self.monitor.answers(node);
            claim.member == node
                && self
                    .starts(node)
                    .is_some_and(|starts| claim.holds(starts, answers))
        };
        let members = table.members().keys();
        let mut details = members.filter_map(|member| self.monitor.details(*member));
        details.any(|details| details.replaces.iter().any(holds))
    }
}

impl Cluster {
    /// Begins to remove a node; the [status](Cluster::status) shows when it is gone.
    ///
    /// A running node first passes its slots and traces on. A node that is down is removed at once, and the others
    /// restore the number of copies. With `force` any node is removed at once, even if data is lost with it.
    ///
    /// # Errors
    ///
    /// See [`AdminError`].
    pub async fn remove(&self, node: NodeId, force: bool) -> Result<(), AdminError> {
        self.0.replica.query(()).await?;
        self.0.refresh_table().await;
        let table = self.table();
        if table.has_removed(node) {
            return Ok(());
        }
        let remove = Command::Remove {
            node,
            accept_loss: force,
        };
        if force {
            return self.change(remove).await;
        }
        if !self.is_reachable(node) {
            self.await_probes(node).await;
        }
        let (table, is_down) = (self.table(), !self.is_reachable(node));
        if is_down && table.members().contains_key(&node) {
            self.0.check_removal(&table, node)?;
        }
        self.change(Command::Leave(node)).await?;
        match is_down {
            true => self.change(remove).await,
            false => Ok(()),
        }
    }

    /// Waits until the members other than `node` have answered a new probe, if they run. A member that has just started may
    /// have lost traces of which `node` has the other copy, and only its answer shows that.
    async fn await_probes(&self, node: NodeId) {
        let (table, begun) = (self.table(), Instant::now());
        let is_current = |other: &NodeId| {
            let received = self.0.monitor.received(*other);
            *other == node || received.is_some_and(|it| it.at > begun)
        };
        while !table.members().keys().all(is_current) && begun.elapsed() < NEXT_PROBE_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Changes the number of copies. New spans get them at once, and stored traces in the background.
    ///
    /// # Errors
    ///
    /// See [`AdminError`].
    pub async fn set_copies(&self, copies: u8) -> Result<(), AdminError> {
        if copies < self.table().copies() {
            self.await_comparison().await?;
        }
        let table = self.table();
        let shortfall = self.shortfall(&table);
        let is_endangered = |slot: &Slot| {
            let members = table.members().keys();
            let short = members.filter(|node| !shortfall.counts(**node, *slot));
            short.count() >= copies.max(1).into()
        };
        match table.slots().filter(is_endangered).count() {
            slots @ 1.. if copies < table.copies() => Err(AdminError::ShortCopies(slots)),
            _ => self.change(Command::Copies(copies)).await,
        }
    }

    /// Whether all members on which a slot's earlier traces may depend have compared their copies.
    ///
    /// A node that has just restarted lacks the latest period, so it is not complete and compares nothing yet. But it
    /// copies only that period, and could then become the only holder of earlier ones that its store has lost.
    fn is_compared(&self, table: &Table, slot: Slot) -> bool {
        let earlier = table.history(slot).iter().rev().skip(1);
        let mut holders = earlier.flat_map(|period| &period.holders);
        let is_checked = |node: &NodeId| {
            !table.members().contains_key(node) || self.compared_secs_at(*node, slot).is_some()
        };
        self.compared_secs(table, slot).is_some() && holders.all(is_checked)
    }

    /// Waits until all copies have been compared, if that is possible. A cluster with a node that is down may need fewer
    /// copies in order to work at all.
    async fn await_comparison(&self) -> Result<(), AdminError> {
        let (monitor, begun) = (&self.0.monitor, Instant::now());
        let compares = |node: &NodeId| {
            let details = monitor.details(*node);
            monitor.answers(*node) && details.is_some_and(|it| !it.stock.is_damaged)
        };
        loop {
            let table = self.table();
            let is_open = |slot: &Slot| !self.is_compared(&table, *slot);
            let slots = table.slots().filter(is_open).count();
            // Since an earlier probe, a node may have restarted with an old copy of its store.
            let is_probed = |node: &NodeId| monitor.received(*node).is_some_and(|it| it.at > begun);
            let members = || table.members().keys();
            let is_current = members().all(is_probed) || begun.elapsed() > NEXT_PROBE_TIMEOUT;
            if is_current && (slots == 0 || !members().all(compares)) {
                return Ok(());
            }
            if begun.elapsed() > COMPARISON_TIMEOUT {
                return Err(AdminError::NotCompared(slots));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn change(&self, command: Command) -> Result<(), AdminError> {
        match self.0.submit(command).await? {
            Response::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}
