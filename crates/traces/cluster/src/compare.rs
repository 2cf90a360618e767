//! Comparing this node's store with those of the other holders, and copying what it lacks.
//!
//! Each node looks only for what it lacks itself. It gets lists of trace ids and revisions, not digests: stores delete
//! their oldest traces at different moments, so their digests would hardly ever be equal.

use crate::call::{Listing, Request};
use crate::contact::{Contact, Holding};
use crate::inventory::before_now;
use crate::monitor::Stage;
use crate::peers::CallError;
use crate::{Cluster, LedgerId, NodeId, Shared, Slots, Table, aside, blocking, slot_of};
use quorate_trace::TraceId;
use quorate_trace_store::{Bookmark, TraceStore};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The interval at which the node looks for work.
const POLL: Duration = Duration::from_secs(1);

/// The pause before slots are compared that are new, or whose comparison has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(600);

/// A revision that another holder has may still be on its way into this store for so long.
const GRACE: Duration = Duration::from_secs(5);

/// A round rests this many times as long as it works, which keeps it below 0.4 % of one core.
const REST_FACTOR: u32 = 250;
const REST_MAX: Duration = Duration::from_secs(60);

/// The work that a round may do before its first rest, so that a small store takes no time.
const BURST: Duration = Duration::from_millis(500);

/// Limits the share of the time in which a round works.
struct Pace {
    allowance: Duration,
    /// The work that has not been followed by a rest yet.
    excess: Duration,
    /// All work so far.
    worked: Duration,
}

impl Pace {
    fn with_allowance(allowance: Duration) -> Pace {
        Pace {
            allowance,
            excess: Duration::ZERO,
            worked: Duration::ZERO,
        }
    }

    fn note(&mut self, worked: Duration) {
        self.worked += worked;
        self.excess += worked.saturating_sub(self.allowance);
        self.allowance = self.allowance.saturating_sub(worked);
    }

    async fn rest(&mut self) {
        sleep((std::mem::take(&mut self.excess) * REST_FACTOR).min(REST_MAX)).await;
    }
}

/// Verifies the store and compares it with the other holders, for as long as the node runs.
pub(crate) async fn run(shared: Arc<Shared>) {
    let (mut verified, mut pace) = (None::<Instant>, Pace::with_allowance(BURST));
    loop {
        sleep(RETRY_PAUSE.min(shared.options.compare_interval)).await;
        if *shared.stage.borrow() != Stage::Running {
            continue;
        }
        if verified.is_some_and(|at| at.elapsed() < shared.options.compare_interval) {
            let slots = Slots::ALL - shared.inventory.confirmed();
            shared.compare(slots, &mut pace).await;
            // Only a complete verification ends the warning about a failed read.
            if shared.inventory.has_read_error() {
                verify(&shared.inventory.store, &mut pace).await;
            }
            continue;
        }
        // Comparing comes first: it is faster, and a store that has just been started may be an old copy.
        pace = Pace::with_allowance(BURST);
        shared.compare(Slots::ALL, &mut pace).await;
        verify(&shared.inventory.store, &mut pace).await;
        verified = Some(Instant::now());
        let worked_ms = pace.worked.as_millis() as u64;
        tracing::info!(worked_ms, "the store is compared and verified");
    }
}

/// Follows the store's horizon, and copies traces that were deleted early once there is room for them.
pub(crate) async fn repair(shared: Arc<Shared>) {
    let (mut pause, mut due) = (POLL, Instant::now());
    loop {
        shared.cadence.next(POLL).await;
        let own = Arc::clone(&shared);
        blocking(move || own.take_inventory()).await;
        if Instant::now() < due {
            continue;
        }
        match shared.copy_deleted().await {
            Ok(()) => pause = POLL,
            Err(error) => {
                tracing::warn!(%error, "cannot copy deleted traces again; trying later");
                pause = (pause * 2).min(REPAIR_PAUSE_MAX);
                due = Instant::now() + pause;
            }
        }
    }
}

/// Reads a whole store slowly, so that it finds and cuts out its [damage](TraceStore::damage).
#[doc(hidden)]
pub async fn scrub(store: &Arc<dyn TraceStore>) {
    verify(store, &mut Pace::with_allowance(BURST)).await;
}

async fn verify(store: &Arc<dyn TraceStore>, pace: &mut Pace) {
    let mut next = Some(Bookmark::default());
    while let Some(from) = next {
        pace.rest().await;
        let (store, begun) = (Arc::clone(store), Instant::now());
        next = match blocking(move || store.verify(&from)).await {
            Ok(next) => next,
            Err(error) => return tracing::warn!(%error, "cannot verify the store"),
        };
        pace.note(begun.elapsed());
    }
}

impl Cluster {
    /// Notes that the store has deleted or lost traces, so that queries avoid it at once; blocks.
    #[doc(hidden)]
    pub fn note_expiry(&self) {
        self.0.inventory.refresh();
    }
}

impl Shared {
    /// Blocks.
    fn take_inventory(&self) {
        self.inventory.refresh();
        if *self.stage.borrow() != Stage::Running {
            return;
        }
        let max_age = self.options.max_age.saturating_add(self.clock_lead());
        self.inventory
            .note_set_aside(aside::expire(&self.options.dir, max_age));
        let table = self.table();
        let complete: Slots = table
            .slots()
            .filter(|slot| table.is_complete(*slot, self.id))
            .collect();
        // Without a majority, the stores of the nodes that are gone cannot be compared with this one.
        let short = match self.replica.status().leader {
            Some(_) => self.shortfall(&table).of(self.id),
            None => return,
        };
        let contact = Contact {
            cluster: self.replica.node().options().cluster.clone(),
            former_cluster: None,
            former_peers: Vec::new(),
            peers: self.peers.addresses().into_values().collect(),
            copies: Some(table.copies()),
            holding: Some(Holding {
                complete: complete - short,
                next_ledger: table.view().next,
            }),
        };
        if let Err(error) = contact.write(&self.options.dir) {
            tracing::debug!(%error, "cannot record the complete slots");
        }
    }

    /// Compares those of `slots` for which this node is complete, with every other complete node.
    async fn compare(self: &Arc<Self>, slots: Slots, pace: &mut Pace) {
        let table = self.table();
        let complete = |node| -> Slots {
            let all = table.slots();
            all.filter(|slot| table.is_complete(*slot, node)).collect()
        };
        let stock = self.inventory.details(self.options.max_age).stock;
        let mut slots = slots & complete(self.id);
        if stock.is_damaged || slots.is_empty() {
            return;
        }
        let others = table.members().keys().filter(|node| **node != self.id);
        let mut sources = Vec::from_iter(others.map(|node| (*node, complete(*node))));
        sources.retain(|(node, _)| !self.is_damaged(*node));
        for (_, theirs) in sources
            .iter()
            .filter(|(node, _)| !self.monitor.is_reachable(*node))
        {
            slots = slots - *theirs;
        }
        let mut missing = Slots::default();
        for (source, theirs) in sources {
            match self.copy_from(source, slots & theirs, None, pace).await {
                Ok(left) => missing = missing | left,
                Err(error) => {
                    tracing::debug!(source = source.0, %error, "cannot compare stored traces");
                    slots = slots - theirs;
                }
            }
        }
        self.inventory.note_compared(slots, missing);
    }

    /// Copies what this store has deleted early from the nodes that still have it.
    async fn copy_deleted(self: &Arc<Self>) -> Result<(), CallError> {
        let (table, before) = (self.table(), self.inventory.horizons());
        let Some((sources, horizon_secs)) = self.sources_of_deleted(&table) else {
            return Ok(());
        };
        let horizon = horizon_secs.map(before_now);
        // The oldest partition of a source begins before the traces in it.
        let within_secs = Some(self.options.max_age.as_secs().saturating_mul(2));
        let mut pace = Pace::with_allowance(Duration::MAX);
        for (source, slots) in sources {
            let left = self.copy_from(source, slots, within_secs, &mut pace);
            if !left.await?.is_empty() {
                return Err(CallError::new("the store has no room for them"));
            }
        }
        tracing::info!("the traces that were deleted early are copied again");
        let own = Arc::clone(self);
        let restored = blocking(move || own.inventory.restore(before, horizon)).await;
        restored.map_err(CallError::new)
    }

    /// The nodes that have traces that this one has deleted early, with the slots concerned, and the horizon that it
    /// reaches by copying from all of them. `None` if there are none, or if it cannot copy now.
    fn sources_of_deleted(&self, table: &Table) -> Option<(BTreeMap<NodeId, Slots>, Option<u64>)> {
        let stocks = self.stocks(table);
        let own = stocks.get(&self.id)?;
        if !own.is_cut() || own.is_damaged || *self.stage.borrow() != Stage::Running {
            return None;
        }
        let (held, room) = (table.stored_at(self.id), self.collector.store_bytes_max());
        let (mut sources, mut horizons) = (BTreeMap::new(), Vec::new());
        for (node, theirs) in stocks.iter().filter(|(_, theirs)| own.is_behind(theirs)) {
            let slots = held & table.may_have(*node);
            if *node == self.id || slots.is_empty() {
                continue;
            }
            if !self.monitor.is_reachable(*node) || self.monitor.details(*node)?.stored_bytes > room
            {
                return None;
            }
            sources.insert(*node, slots);
            horizons.push(theirs.horizon_secs.unwrap_or(u64::MAX));
        }
        // A store that is nearly at its limit would only delete the copies again.
        let horizon_secs = horizons.into_iter().max().filter(|_| self.has_room(4))?;
        Some((sources, (horizon_secs < u64::MAX).then_some(horizon_secs)))
    }

    /// Whether the `part`th part of the store's limit is still free.
    fn has_room(&self, part: u64) -> bool {
        let stored = self.inventory.details(self.options.max_age).stored_bytes;
        let most = self.collector.store_bytes_max();
        !self.collector.load().is_disk_full && stored < most - most / part
    }

    fn is_damaged(&self, node: NodeId) -> bool {
        let details = self.monitor.details(node);
        details.is_some_and(|details| details.stock.is_damaged)
    }

    /// Copies the traces of `slots` that `source` has stored within so many seconds, and that this node lacks. Without a
    /// time, it copies only what it has not deleted itself. Returns the slots for whose traces there was no room.
    async fn copy_from(
        self: &Arc<Self>,
        source: NodeId,
        slots: Slots,
        within_secs: Option<u64>,
        pace: &mut Pace,
    ) -> Result<Slots, CallError> {
        let (mut rest, mut left) = (None, Slots::default());
        if slots.is_empty() {
            return Ok(left);
        }
        loop {
            pace.rest().await;
            let begun = Instant::now();
            let request = Request::ListRecent {
                slots,
                within_secs: within_secs.unwrap_or_else(|| self.kept_secs()),
                rest,
            };
            let (listing, _): (Listing, _) = self.peers.call(source, &request, Vec::new()).await?;
            let mut lacking = self.absent(listing.highest_revisions()).await?;
            let worked = begun.elapsed();
            if !lacking.is_empty() && within_secs.is_none() {
                sleep(GRACE).await;
                lacking = self.absent(lacking).await?;
            }
            let concerned: Slots = lacking.iter().map(|(trace, _)| slot_of(*trace)).collect();
            if lacking.is_empty() {
                pace.note(worked);
            } else if within_secs.is_some() && !self.has_room(8) {
                return Ok(slots);
            } else if self.collector.load().is_disk_full {
                left = left | concerned;
                self.inventory.note_missing(concerned, 0);
                pace.note(worked);
            } else {
                let copied = self.copy_lacking(source, lacking).await;
                // The deleted traces are accounted for by the horizon. Other ones suggest that more are missing.
                let is_suspect = within_secs.is_none() && !matches!(copied, Ok(0));
                let suspect = if is_suspect {
                    concerned
                } else {
                    Slots::default()
                };
                let count = copied.as_ref().map_or(0, |count| *count);
                self.inventory.note_missing(suspect, count);
                copied?;
            }
            rest = listing.rest;
            if rest.is_none() {
                return Ok(left);
            }
        }
    }

    /// The age up to which this store should have all traces.
    fn kept_secs(&self) -> u64 {
        let stock = self.inventory.details(self.options.max_age).stock;
        let kept = stock.horizon_secs.unwrap_or(u64::MAX);
        kept.min(stock.max_age_secs)
    }

    /// Returns how many of the traces the store has afterwards. It may stay below a revision number that adds no spans.
    pub(crate) async fn copy_lacking(
        self: &Arc<Self>,
        source: NodeId,
        traces: Vec<(TraceId, u32)>,
    ) -> Result<usize, CallError> {
        // The ledger makes the copy keep to the rate of a backfill.
        self.fetch(source, traces.clone(), Some(LedgerId(0)))
            .await?;
        self.refresh_inventory().await;
        Ok(traces.len() - self.absent(traces).await?.len())
    }

    /// Those of the given revisions that the store lacks.
    pub(crate) async fn absent(
        self: &Arc<Self>,
        mut traces: Vec<(TraceId, u32)>,
    ) -> Result<Vec<(TraceId, u32)>, CallError> {
        let lacking = BTreeMap::from_iter(self.lacking(traces.clone(), None).await?);
        traces.retain(|(trace, _)| lacking.contains_key(trace));
        Ok(traces)
    }
}
