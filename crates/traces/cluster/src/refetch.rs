//! Getting back the traces that this node's store has lost to damage.
//!
//! The store usually names them, and they are fetched one by one. A store that was rebuilt, or that is an older copy, is
//! *unverified*: it is compared with all other stores. Meanwhile the slots concerned do not count. The
//! [table](quorate_ownership::repair) decides when they count again.

use crate::call::{Listing, Request, Revision};
use crate::monitor::Stage;
use crate::peers::CallError;
use crate::{LedgerId, NodeId, Shared, Slots, Table, blocking};
use quorate_trace::TraceId;
use quorate_trace_store::{Lost, decode_fragments};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval at which the node looks for work.
const POLL: Duration = Duration::from_secs(1);

/// The traces in one request.
const REQUEST_TRACES: usize = 1024;

/// The progress of the comparison of an unverified store.
#[derive(Default)]
struct Verification {
    slots: Slots,
    /// The members that have sent everything that they have of these slots.
    compared: BTreeSet<NodeId>,
}

/// Repairs the store, for as long as the node runs.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut verification = Verification::default();
    let mut retried = Instant::now();
    loop {
        shared.cadence.next(POLL).await;
        if *shared.stage.borrow() != Stage::Running {
            continue;
        }
        // A member may have copied a trace since, or a removed one may have been added again with its store.
        let asks_again = retried.elapsed() >= shared.options.compare_interval;
        if asks_again {
            retried = Instant::now();
        }
        shared.restore_lost(asks_again).await;
        match shared.inventory.unverified().is_empty() {
            true => verification = Verification::default(),
            false => shared.verify_with_others(&mut verification).await,
        }
    }
}

impl Shared {
    fn reachable_others(&self, table: &Table) -> Vec<NodeId> {
        let others = table.members().keys().filter(|node| **node != self.id);
        let reachable = others.filter(|node| self.monitor.is_reachable(**node));
        reachable.copied().collect()
    }

    /// Asks the other members for the lost traces, with or without those that were given up before.
    async fn restore_lost(self: &Arc<Self>, with_given_up: bool) {
        let mut lost = self.inventory.lost(with_given_up);
        let (before, mut answered) = (lost.len(), BTreeSet::new());
        if lost.is_empty() {
            return;
        }
        for source in self.reachable_others(&self.table()) {
            match self.restore_from(source, &mut lost).await {
                Ok(()) => drop(answered.insert(source)),
                Err(error) => {
                    tracing::debug!(source = source.0, %error, "cannot fetch lost traces")
                }
            }
        }
        if let traces @ 1.. = before - lost.len() {
            self.inventory.note_missing(Slots::default(), traces);
            self.refresh_inventory().await;
            tracing::warn!(traces, "damaged traces are restored from other nodes");
        }
        let has_answered = |node| answered.contains(&node);
        if self.table().may_give_up(self.id, has_answered)
            && let traces @ 1.. = self.inventory.give_up(lost.into_keys())
        {
            tracing::error!(traces, "damaged traces are lost: no node has a whole copy");
        }
    }

    /// Restores the traces of which `source` has a whole copy, and removes them from `lost`.
    async fn restore_from(
        self: &Arc<Self>,
        source: NodeId,
        lost: &mut BTreeMap<TraceId, Lost>,
    ) -> Result<(), CallError> {
        let all = Vec::<Revision>::from_iter(lost.keys().map(|trace| (*trace.bytes(), 0)));
        for mut wanted in all.chunks(REQUEST_TRACES).map(<[_]>::to_vec) {
            while !wanted.is_empty() {
                let page = self.fetch_page(source, &mut wanted).await?;
                let partial = BTreeSet::from_iter(page.lost.iter().map(|it| it.trace));
                let (mut copies, mut traces) = (Vec::new(), Vec::new());
                for (copy, _) in &page.copies {
                    let fragments = decode_fragments(copy.clone()).map_err(CallError::new)?;
                    // A former holder keeps a copy that lacks the later revisions.
                    if let Some(last) = fragments.last()
                        && let Some(own) = lost.get(&last.trace_id)
                        && last.revision >= own.revision
                        && !partial.contains(&last.trace_id)
                    {
                        traces.push(last.trace_id);
                        copies.push(fragments);
                    }
                }
                if !copies.is_empty() {
                    let (own, epoch) = (Arc::clone(self), page.epoch);
                    let restored = blocking(move || own.traces.restore(&copies, epoch)).await;
                    restored.map_err(CallError::new)?;
                }
                for trace in &traces {
                    lost.remove(trace);
                }
                self.keep_repair_rate(&page).await;
            }
        }
        Ok(())
    }

    /// Copies everything that the store lacks from the members that are not compared yet, and draws the conclusions.
    async fn verify_with_others(self: &Arc<Self>, verification: &mut Verification) {
        let table = self.table();
        let held = table.stored_at(self.id);
        let Verification { slots, compared } = verification;
        if !(held - std::mem::replace(slots, held)).is_empty() {
            compared.clear();
        }
        for source in self.reachable_others(&table) {
            if !compared.contains(&source) {
                match self.copy_all(source, held).await {
                    Ok(()) => drop(compared.insert(source)),
                    Err(error) => {
                        tracing::debug!(source = source.0, %error, "cannot verify the store")
                    }
                }
            }
        }
        // A backfill adds slots that have not been compared, perhaps from a store that is unverified too.
        let is_copying = self.copying.lock().is_some();
        let table = self.table();
        if is_copying || !(table.stored_at(self.id) - held).is_empty() {
            return;
        }
        let shortfall = self.shortfall(&table);
        let confirmed = |is_strict: bool| -> Slots {
            let is_source = |node: NodeId, slot| {
                let details = self.monitor.details(node);
                compared.contains(&node)
                    && details.is_none_or(|it| !it.has_unnamed_loss)
                    && (!is_strict || shortfall.counts(node, slot))
            };
            let is_confirmed =
                |slot: &_| table.is_confirmed(self.id, *slot, |it| is_source(it, *slot));
            held.iter().filter(is_confirmed).collect()
        };
        let has_all_answers = table.may_give_up(self.id, |node| compared.contains(&node));
        // With all answers, a source that is being repaired has nothing to add that this node has not got or named.
        let left = held - confirmed(!has_all_answers);
        if !has_all_answers && !left.is_empty() {
            return self.inventory.confirm(held - left);
        }
        let own = Arc::clone(self);
        match blocking(move || own.inventory.end_verification(left.is_empty())).await {
            Ok(()) => tracing::warn!("the store has all traces again that the other nodes have"),
            Err(error) => tracing::warn!(%error, "cannot record the verification of the store"),
        }
    }

    /// Copies the traces of `slots` that `source` has, and that this store lacks although it has not deleted them.
    async fn copy_all(self: &Arc<Self>, source: NodeId, slots: Slots) -> Result<(), CallError> {
        let stock = self.inventory.details(self.options.max_age).stock;
        // A listing leaves out the partition that spans its limit.
        let limit = |age: u64| age.saturating_add(stock.max_age_secs / 8);
        let within_secs = stock.horizon_secs.map_or(u64::MAX, limit);
        let mut rest = None;
        loop {
            let request = Request::ListRecent {
                slots,
                within_secs,
                rest,
            };
            let (listing, _): (Listing, _) = self.peers.call(source, &request, Vec::new()).await?;
            let lacking = self.absent(listing.highest_revisions()).await?;
            if !lacking.is_empty() {
                let copied = self.copy_lacking(source, lacking).await?;
                self.inventory.note_missing(Slots::default(), copied);
            }
            rest = listing.rest;
            if rest.is_none() {
                return Ok(());
            }
        }
    }

    pub(crate) async fn refresh_inventory(self: &Arc<Self>) {
        let own = Arc::clone(self);
        blocking(move || own.inventory.refresh()).await;
    }

    /// Lets the ledger machine answer fences only where the table allows that. Call this before the machine learns of a
    /// new table, and whenever details arrive.
    pub(crate) fn choose_fences(&self, table: &Table) {
        let own = self.inventory.lost_before();
        if own == LedgerId(0) {
            return;
        }
        let lost_before = |node| match node == self.id {
            true => own,
            false => self
                .monitor
                .details(node)
                .map(|it| it.lost_before)
                .unwrap_or_default(),
        };
        let ledgers = table.view().ledgers.range(..own).map(|(id, _)| *id);
        let answered = ledgers.filter(|id| table.may_answer_fence(self.id, *id, lost_before));
        self.engine.withhold_fences(own, answered.collect());
    }
}
