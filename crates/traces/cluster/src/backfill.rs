//! Copying stored traces from other nodes.
//!
//! A node *pulls* single traces when it is about to amend them and may lack their earlier revisions. It *backfills*
//! whole periods of the slots that it should have, in the background and at a limited rate.

use crate::cadence::BEAT;
use crate::call::{Fetched, Listing, LostTrace, Request, Revision};
use crate::details::Details;
use crate::inventory::before_now;
use crate::monitor::Stage;
use crate::peers::{CallError, decode};
use crate::{Cluster, Health, Kind, Shared, Table, blocking, slot_of};
use bytes::Bytes;
use quorate::NodeId;
use quorate_ledger::{LedgerId, Slots};
use quorate_ownership::{Command, Gap};
use quorate_trace::TraceId;
use quorate_trace_store::{Fragment, Lost, decode_fragments};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::time::{sleep, timeout};

/// How long a sealer waits for other nodes' copies of the traces of one round.
const PULL_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the table is searched for gaps, and a failed page is tried again.
const PAUSE: Duration = Duration::from_millis(250);

/// How long a backfill waits for its source before it begins again with another one.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a backfill waits for the verification of a rebuilt source. A copy that is made earlier inherits its unknown losses,
/// and can then no longer confirm that there are none.
const VERIFICATION_WAIT: Duration = Duration::from_secs(15);

/// The state of a backfill.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) source: NodeId,
    pub(crate) bytes: u64,
    /// The part of the source's store that has been searched, in per cent.
    pub(crate) percent: u8,
}

/// One reply to a [`Request::Fetch`].
pub(crate) struct Page {
    /// Encoded fragments, each with the seconds since 1970 from which the trace's age is counted.
    pub(crate) copies: Vec<(Bytes, u64)>,
    /// The traces of which the source has lost spans. It may have sent the other spans.
    pub(crate) lost: Vec<Lost>,
    pub(crate) epoch: LedgerId,
    requested_at: Instant,
}

impl Page {
    fn bytes(&self) -> u64 {
        self.copies.iter().map(|(copy, _)| copy.len() as u64).sum()
    }
}

impl Cluster {
    /// Whether this node has once had all stored traces that it should have and could copy, since its start.
    pub fn has_caught_up(&self) -> bool {
        self.0.has_caught_up.load(Ordering::Relaxed)
    }

    /// Brings the latest revision of each trace into this node's store, so that the trace can be judged there. Returns
    /// the slots for which that is not possible now, because no node with their earlier traces answers.
    pub async fn pull(&self, traces: &[TraceId]) -> Slots {
        let all = || traces.iter().map(|trace| slot_of(*trace)).collect();
        let pulled = timeout(PULL_TIMEOUT, self.0.pull(traces)).await;
        pulled.unwrap_or_else(|_| all())
    }
}

impl Shared {
    /// Pulls the traces that `fragments` amend, if the store lacks the revisions before them.
    pub(crate) async fn pull_earlier_revisions(
        self: &Arc<Self>,
        ledger: LedgerId,
        fragments: &[Fragment],
    ) -> Result<(), CallError> {
        let amended = fragments.iter().filter(|fragment| fragment.revision > 1);
        let amended: Vec<_> = amended.map(|it| (it.trace_id, it.revision - 1)).collect();
        if amended.is_empty() {
            return Ok(());
        }
        // An older table lacks the periods just before this ledger.
        let mut tables = self.table.subscribe();
        let _ = tables.wait_for(|table| table.view().next > ledger).await;
        let table = self.table();
        let short = self.shortfall(&table).of(self.id);
        let is_complete = |(trace, _): &(TraceId, u32)| {
            table.is_complete(slot_of(*trace), self.id) && !short.contains(slot_of(*trace))
        };
        if amended.iter().all(is_complete) {
            return Ok(());
        }
        let lacking = self.lacking(amended, None).await?;
        let traces: Vec<TraceId> = lacking.into_iter().map(|(trace, _)| trace).collect();
        match self.pull(&traces).await.is_empty() {
            true => Ok(()),
            false => Err(CallError::new(
                "no node with their earlier revisions answers",
            )),
        }
    }

    async fn pull(self: &Arc<Self>, traces: &[TraceId]) -> Slots {
        let table = self.table();
        let mut unavailable = Slots::default();
        let mut sources = BTreeMap::<NodeId, Slots>::new();
        let slots: Slots = traces.iter().map(|trace| slot_of(*trace)).collect();
        for slot in slots
            .iter()
            .filter(|slot| !table.is_complete(*slot, self.id))
        {
            let cover = table.cover(slot, Some(self.id), |node| self.monitor.is_reachable(node));
            if !cover.is_whole {
                unavailable.insert(slot);
                continue;
            }
            for node in cover.nodes {
                sources.entry(node).or_default().insert(slot);
            }
        }
        let required: Slots = sources.values().fold(Slots::default(), |all, it| all | *it);
        // This store or a source may have deleted the earlier revisions early. A trace that is sealed without them gets a
        // revision number again, and no comparison would notice that. Sealing does not wait for the further sources,
        // because the revisions may be gone everywhere.
        let shortfall = self.shortfall(&table);
        let short = sources.iter().map(|(node, it)| shortfall.of(*node) & *it);
        let short = short.fold(slots & shortfall.of(self.id), |all, it| all | it);
        for slot in (short - unavailable).iter() {
            let is_usable = |node| node != self.id && self.monitor.is_reachable(node);
            for node in table.measured_cover(slot, &shortfall, is_usable).nodes {
                sources.entry(node).or_default().insert(slot);
            }
        }
        for (source, slots) in sources {
            let wanted = traces.iter().filter(|it| slots.contains(slot_of(**it)));
            let wanted = wanted.map(|trace| (*trace, u32::MAX)).collect();
            if let Err(error) = self.fetch(source, wanted, None).await {
                tracing::debug!(source = source.0, %error, "cannot pull traces");
                unavailable = unavailable | (slots & required);
            }
        }
        unavailable
    }

    /// See [`Traces::lacking`](crate::traces::Traces::lacking).
    pub(crate) async fn lacking(
        self: &Arc<Self>,
        traces: Vec<(TraceId, u32)>,
        epoch: Option<LedgerId>,
    ) -> Result<Vec<(TraceId, u32)>, CallError> {
        let own = Arc::clone(self);
        let lacking = blocking(move || own.traces.lacking(traces, epoch)).await;
        lacking.map_err(CallError::new)
    }

    /// Copies the traces from `source` of which the store lacks the given revision.
    ///
    /// A backfill gives the last ledger of its gaps as `filled`. It is throttled, and counts in the progress.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        source: NodeId,
        traces: Vec<(TraceId, u32)>,
        filled: Option<LedgerId>,
    ) -> Result<(), CallError> {
        let lacking = self.lacking(traces, filled).await?.into_iter();
        let mut wanted: Vec<Revision> = lacking.map(|(id, own)| (*id.bytes(), own)).collect();
        while !wanted.is_empty() {
            let page = self.fetch_page(source, &mut wanted).await?;
            if !page.lost.is_empty() {
                let (own, lost) = (Arc::clone(self), page.lost.clone());
                let noted = blocking(move || own.inventory.store.note_lost(&lost)).await;
                noted.map_err(CallError::new)?;
                self.refresh_inventory().await;
            }
            let epoch = page.epoch.max(filled.unwrap_or_default());
            let mut by_age = BTreeMap::<u64, Vec<Fragment>>::new();
            for (copy, stored_at) in page.copies.iter().cloned() {
                let fragments = decode_fragments(copy).map_err(CallError::new)?;
                by_age.entry(stored_at).or_default().extend(fragments);
            }
            for (stored_at, fragments) in by_age {
                let own = Arc::clone(self);
                let stored_at = UNIX_EPOCH.checked_add(Duration::from_secs(stored_at));
                let merged =
                    blocking(move || own.traces.merge(&fragments.into(), epoch, stored_at));
                merged.await.map_err(CallError::new)?;
            }
            if filled.is_some() {
                if let Some(progress) = &mut *self.copying.lock() {
                    progress.bytes += page.bytes();
                }
                self.keep_repair_rate(&page).await;
            }
        }
        Ok(())
    }

    /// Asks `source` for traces, and removes those from `wanted` that its reply covers.
    pub(crate) async fn fetch_page(
        &self,
        source: NodeId,
        wanted: &mut Vec<Revision>,
    ) -> Result<Page, CallError> {
        let (request, requested_at) = (Request::Fetch(wanted.clone()), Instant::now());
        let (fetched, copies): (Fetched, _) = self.peers.call(source, &request, Vec::new()).await?;
        if !(1..=wanted.len()).contains(&fetched.done) {
            return Err(CallError::new("the node's reply covers no requested trace"));
        }
        wanted.drain(..fetched.done);
        let lost = copies.get(fetched.stored_at.len()).map(|list| decode(list));
        let lost: Vec<LostTrace> = lost.transpose()?.unwrap_or_default();
        Ok(Page {
            copies: copies.into_iter().zip(fetched.stored_at).collect(),
            lost: lost.into_iter().filter_map(LostTrace::decoded).collect(),
            epoch: fetched.epoch,
            requested_at,
        })
    }

    pub(crate) async fn keep_repair_rate(&self, page: &Page) {
        let rate = self.options.repair_bytes_per_second.max(1);
        let due = Duration::from_secs_f64(page.bytes() as f64 / rate as f64);
        sleep(due.saturating_sub(page.requested_at.elapsed())).await;
    }

    /// A store that copies from one that may lack unknown traces may lack them too.
    async fn inherit_doubt(
        self: &Arc<Self>,
        source: Option<Arc<Details>>,
    ) -> Result<(), CallError> {
        let Some(source) = source.filter(|it| it.is_unverified || it.has_unnamed_loss) else {
            return Ok(());
        };
        let own = Arc::clone(self);
        let inherited = blocking(move || {
            own.inventory.distrust(false)?;
            match source.has_unnamed_loss {
                true => own.inventory.store.set_unnamed_loss(true),
                false => Ok(()),
            }
        });
        inherited.await.map_err(CallError::new)?;
        self.refresh_inventory().await;
        Ok(())
    }

    /// Copies all traces of `gaps` from `source`.
    async fn fill(self: &Arc<Self>, source: NodeId, gaps: &[Gap]) -> Result<(), CallError> {
        let slots: Slots = gaps.iter().map(|gap| gap.slot).collect();
        let since = gaps.iter().map(|gap| gap.from).min().unwrap_or_default();
        let before = gaps.iter().map(|gap| gap.before).max().unwrap_or_default();
        let last = LedgerId(before.0.saturating_sub(1));
        *self.copying.lock() = Some(Progress {
            source,
            bytes: 0,
            percent: 0,
        });
        let (mut rest, mut first, mut succeeded) = (None, None, Instant::now());
        loop {
            let request = Request::List { slots, since, rest };
            match self.fill_page(source, &request, last).await {
                Ok(None) if since == LedgerId(0) => return self.inherit_horizon(source).await,
                Ok(None) => return Ok(()),
                Ok(Some((next, end))) => {
                    let first = *first.get_or_insert(next);
                    let all = end.saturating_sub(first).max(1);
                    if let Some(progress) = &mut *self.copying.lock() {
                        progress.percent = (next.saturating_sub(first) * 100 / all).min(99) as u8;
                    }
                    (rest, succeeded) = (Some((next, end)), Instant::now());
                }
                Err(error) if rest.is_none() || succeeded.elapsed() > SOURCE_TIMEOUT => {
                    return Err(error);
                }
                Err(_) => sleep(PAUSE).await,
            }
            let table = self.table();
            if !slots
                .iter()
                .any(|slot| table.targets(slot).contains(&self.id))
            {
                return Err(CallError::new("the slots have moved to other nodes"));
            }
        }
    }

    /// A copy is no more complete than its source, so a store that copies the oldest traces takes over an early horizon.
    async fn inherit_horizon(self: &Arc<Self>, source: NodeId) -> Result<(), CallError> {
        let stock = self.monitor.details(source).map(|details| details.stock);
        let is_early = |age: &u64| *age < self.options.max_age.as_secs();
        let age = stock.and_then(|stock| stock.horizon_secs).filter(is_early);
        let own = Arc::clone(self);
        let inherited = blocking(move || own.inventory.inherit(age.map(before_now))).await;
        inherited.map_err(CallError::new)
    }

    /// Whether the table has drawn the consequences of this node's start, so that it shows all gaps of this node.
    fn is_placed(&self, table: &Table) -> bool {
        let is_left_out = self.impaired(table).left_out.contains_key(&self.id);
        let is_up = table.health(self.id) == Some(Health::Up);
        let is_settled =
            is_up && table.view().pending(Kind::Spans).is_empty() && table.plan().is_none();
        // A node that has just started may be left out for a moment, which says nothing about its store.
        (is_left_out || is_settled) && self.inventory.unverified().is_empty()
    }

    /// Copies one page of a listing. Returns the rest of the listing.
    async fn fill_page(
        self: &Arc<Self>,
        source: NodeId,
        request: &Request,
        last: LedgerId,
    ) -> Result<Option<(u64, u64)>, CallError> {
        let (listing, _): (Listing, _) = self.peers.call(source, request, Vec::new()).await?;
        let traces = listing.highest_revisions();
        self.fetch(source, traces, Some(last)).await?;
        Ok(listing.rest)
    }
}

/// Fills this node's gaps, for as long as it runs.
pub(crate) async fn run(shared: Arc<Shared>) {
    // A source that has failed is used again only if there is no other.
    let mut failed = None;
    let mut waiting_since = None;
    loop {
        shared.cadence.next(BEAT).await;
        if *shared.stage.borrow() != Stage::Running {
            continue;
        }
        if shared.collector.load().is_disk_full {
            shared.has_caught_up.store(true, Ordering::Relaxed);
            continue;
        }
        let table = shared.table();
        let avoided = failed.take();
        let is_usable = |node| shared.monitor.is_reachable(node) && Some(node) != avoided;
        let shortfall = shared.shortfall(&table);
        let Some((source, gaps)) = table.measured_backfill(shared.id, &shortfall, is_usable) else {
            waiting_since = waiting_since.filter(|_| avoided.is_some());
            let is_behind = !shared.has_caught_up.load(Ordering::Relaxed);
            if is_behind && avoided.is_none() && shared.is_placed(&table) {
                shared.has_caught_up.store(true, Ordering::Relaxed);
            }
            continue;
        };
        let before = shared.monitor.details(source);
        let mut must_wait = |details: &Option<Arc<Details>>| {
            let is_rebuilt = |it: &Arc<Details>| it.is_unverified && it.has_unnamed_loss;
            details.as_ref().is_some_and(is_rebuilt)
                && waiting_since.get_or_insert_with(Instant::now).elapsed() < VERIFICATION_WAIT
        };
        if must_wait(&before) {
            failed = Some(source);
            continue;
        }
        let filled = async {
            shared.fill(source, &gaps).await?;
            let after = shared.monitor.details(source);
            if must_wait(&after) {
                return Err(CallError::new("its store is being verified"));
            }
            shared.inherit_doubt(before).await?;
            shared.inherit_doubt(after).await
        };
        match filled.await {
            Ok(()) => {
                let filled = Command::Filled(shared.id, gaps);
                while shared.submit(filled.clone()).await.is_err() {
                    sleep(PAUSE).await;
                }
            }
            Err(error) => {
                tracing::warn!(source = source.0, %error, "cannot copy stored traces; trying again");
                failed = Some(source);
            }
        }
        *shared.copying.lock() = None;
    }
}
