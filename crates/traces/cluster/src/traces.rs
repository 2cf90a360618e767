//! This node's trace store, as one copy among several.
//!
//! Everything is written through [`Traces::merge`], which is idempotent by content. So a revision may arrive through a
//! ledger, again through its adoption, and inside a copy of the whole trace, in any order.

use crate::call::{Fetched, Listing, LostTrace, PAGE_BYTES, Revision};
use crate::epochs::Epochs;
use crate::failures::Failures;
use crate::inventory::before_now;
use crate::{StartError, slot_of};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_ledger::{LedgerId, Slots};
use quorate_trace::wire::{Batch, Limits, Span, encode};
use quorate_trace::{SpanKey, TraceId};
use quorate_trace_store::{
    Changes, Fragment, Known, Prepared, StoreError, TraceStore, encode_fragments,
};
use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The store with its epochs.
pub(crate) struct Traces {
    store: Arc<dyn TraceStore>,
    /// Locked from looking up what the store has until the put has ended.
    epochs: Mutex<Epochs>,
    /// Revisions whose number the store had already, with other spans.
    conflicts: AtomicU64,
    pub(crate) failures: Failures,
}

impl Traces {
    pub(crate) fn open(dir: &Path, store: Arc<dyn TraceStore>) -> Result<Self, StartError> {
        let has_revisions = store.figures().traces > 0 && crate::is_member(dir);
        let epochs = Epochs::open(dir, has_revisions, store.position());
        let attempt = format!("writing epochs.json in {}", dir.display());
        Ok(Traces {
            store,
            epochs: Mutex::new(epochs.map_err(StartError::io(attempt))?),
            conflicts: AtomicU64::new(0),
            failures: Failures::default(),
        })
    }

    /// The traces of which the store lacks the given revision, each with its stored revision or 0; blocks. The others
    /// count for ledger `epoch` from now on, if one is given.
    pub(crate) fn lacking(
        &self,
        traces: Vec<(TraceId, u32)>,
        epoch: Option<LedgerId>,
    ) -> Result<Vec<(TraceId, u32)>, StoreError> {
        let (mut lacking, mut earliest) = (Vec::new(), u64::MAX);
        for (trace, wanted) in traces {
            match self.store.latest(trace)? {
                Some((stored, position)) if stored >= wanted => earliest = earliest.min(position),
                latest => lacking.push((trace, latest.map_or(0, |(stored, _)| stored))),
            }
        }
        if let Some(epoch) = epoch.filter(|_| earliest < u64::MAX) {
            self.epochs.lock().note(epoch, earliest)?;
        }
        Ok(lacking)
    }

    /// The number of revisions that arrived with another content than the store had for their number. Apart from traces
    /// that had expired on one node only, there must be none.
    pub(crate) fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    /// Stores the spans of `prepared` that the store lacks; blocks. They were sealed in ledger `epoch` or earlier.
    /// `stored_at` is the time from which the age of copies is counted.
    pub(crate) fn merge(
        &self,
        prepared: &Prepared,
        epoch: LedgerId,
        stored_at: Option<SystemTime>,
    ) -> Result<(), StoreError> {
        let merged = self.put_missing(prepared, epoch, stored_at);
        self.failures.note(&merged, Instant::now());
        merged
    }

    fn put_missing(
        &self,
        prepared: &Prepared,
        epoch: LedgerId,
        stored_at: Option<SystemTime>,
    ) -> Result<(), StoreError> {
        let fragments = &prepared.fragments()[..];
        let mut epochs = self.epochs.lock();
        let mut new = Vec::with_capacity(fragments.len());
        let (mut amended, mut earliest) = (HashMap::new(), self.store.position());
        for fragment in fragments {
            match self.missing_part(fragment, &mut amended)? {
                Some(missing) => new.push(missing),
                None => {
                    let latest = self.store.latest(fragment.trace_id)?;
                    earliest = latest.map_or(earliest, |(_, position)| position.min(earliest));
                }
            }
        }
        epochs.note(epoch, earliest)?;
        let is_unchanged =
            new.len() == fragments.len() && new.iter().all(|it| matches!(it, Cow::Borrowed(_)));
        let put = |fragments: &[Fragment]| match stored_at {
            Some(stored_at) => self.store.put_copies(fragments, stored_at),
            None => self.store.put(fragments),
        };
        match is_unchanged {
            _ if new.is_empty() => Ok(()),
            true if stored_at.is_none() => self.store.put_prepared(prepared),
            true => put(fragments),
            false => put(&Vec::from_iter(new.into_iter().map(Cow::into_owned))),
        }
    }

    /// The part of a fragment that the store lacks, under a revision above the stored one. `amended` has the revisions
    /// that earlier fragments of the same put got.
    fn missing_part<'f>(
        &self,
        fragment: &'f Fragment,
        amended: &mut HashMap<TraceId, u32>,
    ) -> Result<Option<Cow<'f, Fragment>>, StoreError> {
        let trace = fragment.trace_id;
        let (revision, stored): (u32, HashSet<SpanKey>) =
            match self.store.known(trace, &fragment.ids)? {
                None => return Ok(Some(Cow::Borrowed(fragment))),
                Some(Known::Whole(base)) => {
                    let keys = base.ids.into_iter().map(|(key, _)| key);
                    (base.revision, keys.collect())
                }
                Some(Known::Large(outline)) => {
                    let keys = outline.stored.into_iter();
                    (outline.summary.revision, keys.collect())
                }
            };
        let mut missing = fragment.clone();
        missing.ids.retain(|(key, _)| !stored.contains(key));
        if missing.ids.is_empty() {
            return Ok(None);
        }
        let latest = amended.entry(trace).or_insert(revision);
        if fragment.revision <= *latest {
            self.conflicts.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(%trace, revision, "a revision has other spans than the stored one; keeping both");
        }
        *latest = fragment.revision.max(latest.saturating_add(1));
        if *latest == fragment.revision && missing.ids.len() == fragment.ids.len() {
            return Ok(Some(Cow::Borrowed(fragment)));
        }
        missing.revision = *latest;
        if missing.ids.len() < fragment.ids.len() && !fragment.spans.is_empty() {
            let batch = Batch::scan(fragment.spans.clone(), &Limits::NONE);
            let batch = batch.map_err(|error| StoreError::Damaged {
                problem: format!("a copy of trace {trace} cannot be read: {error}"),
            })?;
            let spans = batch.spans().filter(|span| !stored.contains(&span.key()));
            missing.spans = encode(&spans.collect::<Vec<Span<'_>>>());
        }
        Ok(Some(Cow::Owned(missing)))
    }

    /// Overwrites lost traces with copies that were sealed in ledger `epoch` or earlier; blocks.
    pub(crate) fn restore(
        &self,
        copies: &[Vec<Fragment>],
        epoch: LedgerId,
    ) -> Result<(), StoreError> {
        let mut epochs = self.epochs.lock();
        epochs.note(epoch, self.store.position())?;
        self.store.restore(copies)
    }

    /// A page of a listing. The last one also has the lost traces, so that a node that copies them learns of the loss.
    fn listing(&self, mut changes: Changes, slots: Slots, since: SystemTime, end: u64) -> Listing {
        if changes.next.is_none() {
            let lost = self.store.damage().traces.into_iter();
            let lost = lost.filter(|it| slots.contains(slot_of(it.trace)) && it.stored_at >= since);
            changes
                .traces
                .extend(lost.map(|it| (it.trace, it.revision)));
        }
        let traces = changes.traces.into_iter();
        Listing {
            traces: Vec::from_iter(traces.map(|(id, revision)| (*id.bytes(), revision))),
            rest: changes.next.map(|next| (next, end)),
        }
    }

    /// One page of the traces of `slots` that may have been sealed in ledger `since` or later; blocks.
    pub(crate) fn list(
        &self,
        slots: Slots,
        since: LedgerId,
        rest: Option<(u64, u64)>,
    ) -> Result<Listing, StoreError> {
        let (from, end) = rest.unwrap_or_else(|| {
            let epochs = self.epochs.lock();
            let end = self.store.position();
            (epochs.position(since).unwrap_or(end), end)
        });
        let is_wanted = |trace| slots.contains(slot_of(trace));
        let changes = self.store.changes(from..end, &is_wanted)?;
        Ok(self.listing(changes, slots, UNIX_EPOCH, end))
    }

    /// One page of the traces of `slots` that were stored within so many seconds; blocks.
    pub(crate) fn list_recent(
        &self,
        slots: Slots,
        within_secs: u64,
        rest: Option<(u64, u64)>,
    ) -> Result<Listing, StoreError> {
        let (from, end) = rest.unwrap_or_else(|| (0, self.store.position()));
        let since = UNIX_EPOCH + Duration::from_secs(before_now(within_secs));
        let is_wanted = |trace| slots.contains(slot_of(trace));
        let changes = self.store.changes_since(since, from..end, &is_wanted)?;
        Ok(self.listing(changes, slots, since, end))
    }

    /// Whole copies of the first traces of `wanted` that have a higher revision here; blocks.
    pub(crate) fn copies(&self, wanted: &[Revision]) -> Result<(Fetched, Vec<Bytes>), StoreError> {
        let (mut copies, mut stored_at, mut bytes, mut done) = (Vec::new(), Vec::new(), 0, 0);
        for (trace, theirs) in wanted {
            if bytes >= 4 * PAGE_BYTES {
                break;
            }
            done += 1;
            let Some(trace) = TraceId::new(*trace) else {
                continue;
            };
            if self
                .store
                .latest(trace)?
                .is_some_and(|(own, _)| own > *theirs)
                && let Some(copy) = self.store.copy(trace)?
            {
                let encoded = encode_fragments(&copy.fragments);
                bytes += encoded.len();
                copies.push(encoded);
                let age = copy.stored_at.duration_since(UNIX_EPOCH);
                stored_at.push(age.map_or(0, |age| age.as_secs()));
            }
        }
        // Only a reply with traces waits for a put that is under way.
        let epoch = (!copies.is_empty()).then(|| self.epochs.lock().latest());
        // The copies come first, because reading them may find damage.
        let asked = HashMap::<_, _>::from_iter(wanted[..done].iter().copied());
        let mut lost = self.store.damage().traces;
        lost.retain(|it| {
            asked
                .get(it.trace.bytes())
                .is_some_and(|theirs| *theirs < it.revision)
        });
        if !lost.is_empty() {
            copies.push(crate::peers::encode(&Vec::from_iter(
                lost.iter().map(LostTrace::new),
            )));
        }
        let fetched = Fetched {
            done,
            epoch: epoch.unwrap_or_default(),
            stored_at,
        };
        Ok((fetched, copies))
    }
}
