//! Cutting damaged parts out of the store, and putting intact copies of their traces back.
//!
//! A read that fails reports its [`Part`]. The revisions in that part are then removed from their heads, and each trace gets a
//! mark in its partition. The store is consistent again afterwards: it accepts late spans, and scans only have to look at the
//! marks. The partition's index is deleted too, because it describes the removed revisions, and is built again in the background.
//!
//! ```text
//! u, trace → the revision and the times that the trace had
//! u        → the time up to which traces may be missing that cannot be named
//! ```

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use fjall::{Keyspace, OwnedWriteBatch};
use quorate_trace::TraceId;
use quorate_trace::wire::encode;
use serde::{Deserialize, Serialize};

use super::block::{self, Kind};
use super::durable_batch;
use super::head::{Head, Location};
use super::members::Members;
use super::partition::Partition;
use super::reader::Part;
use super::{Tree, Writer, index, joined, new_id, unreadable};
use crate::plain::parse;
use crate::{Damage, Fragment, Lost, Scan, StoreError};

pub(super) const MARK: u8 = b'u';

/// The most marks in a partition. Further traces count as an unnamed loss.
pub(super) const MARKS_MAX: usize = 16_384;

/// The stored form of [`Lost`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Mark {
    pub(super) revision: u32,
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
}

/// The marks of one partition.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) named: BTreeMap<TraceId, Mark>,
    /// In nanoseconds since 1970.
    pub(super) unnamed_until_ns: Option<u64>,
}

impl Losses {
    pub(super) fn open(keyspace: &Keyspace) -> Result<Losses, StoreError> {
        let mut losses = Losses::default();
        for item in keyspace.prefix([MARK]) {
            let (key, value) = item.into_inner()?;
            losses.add_stored(&key, &value);
        }
        Ok(losses)
    }

    pub(super) fn add_stored(&mut self, key: &[u8], value: &[u8]) {
        match (TraceId::try_from(&key[1..]), postcard::from_bytes(value)) {
            (Ok(trace), Ok(mark)) => drop(self.named.insert(trace, mark)),
            _ => {
                let until = value.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
                self.unnamed_until_ns = Some(until.unwrap_or(u64::MAX));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.unnamed_until_ns.is_none()
    }

    /// Adds a mark, in memory and to `batch`. A mark that is visible early does no harm.
    fn mark(&mut self, batch: &mut OwnedWriteBatch, keyspace: &Keyspace, id: TraceId, new: Mark) {
        if self.named.len() >= MARKS_MAX && !self.named.contains_key(&id) {
            return self.mark_unnamed(batch, keyspace);
        }
        let mark = self.named.entry(id).or_insert(new);
        mark.revision = mark.revision.max(new.revision);
        mark.start_ns = mark.start_ns.min(new.start_ns);
        mark.end_ns = mark.end_ns.max(new.end_ns);
        // Three integers can always be encoded.
        let value = postcard::to_stdvec(mark).unwrap_or_default();
        batch.insert(keyspace, mark_key(id), value);
    }

    fn mark_unnamed(&mut self, batch: &mut OwnedWriteBatch, keyspace: &Keyspace) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ns = now.map_or(u64::MAX, |now| now.as_nanos() as u64);
        self.unnamed_until_ns = Some(now_ns);
        batch.insert(keyspace, [MARK], now_ns.to_be_bytes());
    }
}

fn mark_key(trace: TraceId) -> Vec<u8> {
    [&[MARK][..], trace.bytes()].concat()
}

/// The questions that readers ask.
impl Tree {
    fn all_partitions(&self) -> Vec<Arc<Partition>> {
        self.partitions.read().values().cloned().collect()
    }

    pub(super) fn read_damage(&self) -> Damage {
        let mut damage = Damage::default();
        for partition in self.all_partitions() {
            let stored_at = self.stored_at(partition.number);
            let losses = partition.losses.read();
            damage.has_unnamed |= losses.unnamed_until_ns.is_some();
            let lost = losses.named.iter().map(|(trace, mark)| Lost {
                trace: *trace,
                revision: mark.revision,
                range_ns: mark.start_ns..=mark.end_ns,
                stored_at,
            });
            damage.traces.extend(lost);
        }
        damage
    }

    /// The partition that has a mark for `trace`.
    fn marked(&self, trace: TraceId) -> Option<Arc<Partition>> {
        let partitions = self.partitions.read();
        let has_mark = |one: &&Arc<Partition>| one.losses.read().named.contains_key(&trace);
        partitions.values().find(has_mark).cloned()
    }

    pub(super) fn lacks(&self, trace: TraceId) -> bool {
        let has_unnamed = |one: &Arc<Partition>| one.losses.read().unnamed_until_ns.is_some();
        let has_unnamed = self.partitions.read().values().any(has_unnamed);
        self.marked(trace).is_some() || has_unnamed && !matches!(self.head(trace), Ok(Some(_)))
    }

    /// Whether a scan might have selected a trace that is lost.
    pub(super) fn lacks_some_of(&self, scan: &Scan<'_>) -> bool {
        let is_selected = |(trace, mark): (&TraceId, &Mark)| {
            let duration_ns = mark.end_ns.saturating_sub(mark.start_ns);
            scan.selects(*trace, mark.start_ns, duration_ns)
        };
        self.all_partitions().iter().any(|partition| {
            let losses = partition.losses.read();
            losses.unnamed_until_ns >= Some(scan.start_ns) || losses.named.iter().any(is_selected)
        })
    }
}

/// The changes. Those that affect the index lock `unreadable_blocks` before the writer, as the indexing does.
impl Tree {
    /// Cuts out the parts that reads have reported. Returns whether it has changed anything.
    pub(super) fn excise(&self) -> Result<bool, StoreError> {
        let mut unreadable = self.unreadable_blocks.lock();
        let mut reported = self.reader.take_failed();
        let mut has_changed = false;
        for partition in self.all_partitions() {
            let is_here =
                |part: &mut Part| partition.block_from(part.block()) == Some(part.block());
            let mut parts = Vec::from_iter(reported.extract_if(.., is_here));
            parts.retain(|part| self.is_damaged(&partition, *part));
            match self.excise_from(&partition, &parts) {
                Err(_) if self.partition(partition.number).is_none() => {}
                changed => has_changed |= changed?,
            }
        }
        if has_changed {
            unreadable.clear();
        }
        Ok(has_changed)
    }

    /// Reads a part once more: the first failure may have been a fault of the memory, or a read of a deleted index.
    fn is_damaged(&self, partition: &Partition, part: Part) -> bool {
        let is_deleted = matches!(part, Part::Index { block, .. }
            if !partition.segments.read().iter().any(|it| it.first_block == block));
        let read = || self.reader.read_unreported(&partition.keyspace, part);
        !is_deleted && read().is_err_and(|error| error.is_damage())
    }

    fn excise_from(&self, partition: &Partition, parts: &[Part]) -> Result<bool, StoreError> {
        let keyspace = &partition.keyspace;
        let (mut exists, suspects) = (false, self.traces_near(partition, parts)?);
        for part in parts {
            // This read leaves out the file of values. If it fails, the damage is in the tree itself.
            exists |= unreadable::contains(keyspace, &part.key())?;
        }
        if !exists && suspects.is_empty() {
            return Ok(false);
        }
        let (mut writer, mut batch) = (self.writer.lock(), durable_batch(&self.db));
        let mut traces = 0usize;
        for trace in suspects {
            traces += usize::from(self.shorten_head(&mut batch, partition, trace, parts)?);
        }
        if !exists && traces == 0 {
            return Ok(false);
        }
        for part in parts {
            match *part {
                Part::Chunk { .. } => batch.remove(keyspace, part.key()),
                // One zero byte is a table without rows.
                Part::Rows { .. } => {
                    batch.insert(keyspace, part.key(), writer.compressor.compress(&[0])?);
                }
                Part::Index { .. } => {}
            }
        }
        self.commit_without_index(batch, &mut writer, partition)?;
        let (dir, parts) = (keyspace.path().display(), parts.len());
        tracing::error!(%dir, parts, traces, "stored data is damaged, and has been cut out of the store");
        Ok(true)
    }

    /// The traces that may have a revision in one of `parts`.
    fn traces_near(
        &self,
        partition: &Partition,
        parts: &[Part],
    ) -> Result<BTreeSet<TraceId>, StoreError> {
        let (mut traces, mut without_rows) = (BTreeSet::new(), HashSet::new());
        for part in parts.iter().filter(|it| !matches!(it, Part::Index { .. })) {
            let block = part.block();
            match self
                .reader
                .read_once(&partition.keyspace, Part::Rows { block })
            {
                Ok(table) => {
                    traces.extend(block::rows(&table)?.iter().flat_map(|it| it.trace_id()))
                }
                Err(error) if error.is_damage() => drop(without_rows.insert(block)),
                Err(error) => return Err(error),
            }
        }
        if !without_rows.is_empty() {
            let search = || self.traces_in(&without_rows);
            traces.extend(unreadable::checked(&self.heads, search)?);
        }
        Ok(traces)
    }

    /// The traces that have a revision in one of `blocks`, according to their heads.
    fn traces_in(&self, blocks: &HashSet<u64>) -> Result<Vec<TraceId>, StoreError> {
        let mut traces = Vec::new();
        for item in self.heads.iter() {
            let (key, value) = item.into_inner()?;
            let mut locations = Head::decode(&value)?.revisions.into_iter();
            if locations.any(|location| blocks.contains(&location.block)) {
                traces.extend(TraceId::try_from(&key[..]));
            }
        }
        Ok(traces)
    }

    /// Removes a trace's revisions in `parts`, and marks it. Returns whether it had any.
    fn shorten_head(
        &self,
        batch: &mut OwnedWriteBatch,
        partition: &Partition,
        trace: TraceId,
        parts: &[Part],
    ) -> Result<bool, StoreError> {
        let Some(mut head) = self.head(trace)? else {
            return Ok(false);
        };
        let revision = head.latest().map_or(0, |latest| latest.revision);
        let is_damaged = |it: &mut Location| {
            parts.contains(&it.rows()) || it.length > 0 && parts.contains(&it.chunk())
        };
        let removed = Vec::from_iter(head.revisions.extract_if(.., is_damaged));
        let mut entries = partition.entries.write();
        for (number, location) in removed.iter().enumerate() {
            let at = entries.binary_search_by_key(&location.block, |entry| entry.block);
            let at = at.map_err(|_| StoreError::damaged("a block is missing"))?;
            let entry = &entries[at];
            let mark = Mark {
                revision,
                start_ns: entry.min_start,
                end_ns: entry.end_max(),
            };
            let keyspace = &partition.keyspace;
            partition.losses.write().mark(batch, keyspace, trace, mark);
            if number == 0 && head.revisions.is_empty() {
                let entry = entries.remove_trace(at);
                batch.insert(
                    keyspace,
                    block::key(Kind::Entry, entry.block),
                    entry.encode()?,
                );
                batch.remove(&self.heads, *trace.bytes());
            } else if number == 0 {
                batch.insert(&self.heads, *trace.bytes(), head.encode(&mut Vec::new()));
            }
        }
        Ok(!removed.is_empty())
    }

    /// Commits `batch` together with the deletion of a partition's index.
    fn commit_without_index(
        &self,
        mut batch: OwnedWriteBatch,
        writer: &mut Writer,
        partition: &Partition,
    ) -> Result<(), StoreError> {
        writer.segments.remove(&partition.number);
        for segment in std::mem::take(&mut *partition.segments.write()) {
            for section in index::Section::ALL {
                batch.remove(
                    &partition.keyspace,
                    index::key(section, segment.first_block),
                );
            }
        }
        // The new segments begin at the same blocks, and must not be taken for those whose results are cached.
        self.id.store(new_id(), Ordering::Release);
        Ok(batch.commit()?)
    }

    pub(super) fn mark_lost(&self, traces: &[Lost]) -> Result<(), StoreError> {
        let (writer, mut batch) = (self.writer.lock(), durable_batch(&self.db));
        for lost in traces {
            let partition = match self.marked(lost.trace) {
                Some(partition) => partition,
                None => self.partition_for(&writer, Some(lost.stored_at))?,
            };
            let mark = Mark {
                revision: lost.revision,
                start_ns: *lost.range_ns.start(),
                end_ns: *lost.range_ns.end(),
            };
            let mut losses = partition.losses.write();
            losses.mark(&mut batch, &partition.keyspace, lost.trace, mark);
        }
        Ok(batch.commit()?)
    }

    /// Marks traces in the latest partition.
    pub(super) fn mark_in_latest(&self, losses: &Losses) -> Result<(), StoreError> {
        let (writer, mut batch) = (self.writer.lock(), durable_batch(&self.db));
        let partition = self.partition_for(&writer, None)?;
        let mut own = partition.losses.write();
        for (trace, mark) in &losses.named {
            own.mark(&mut batch, &partition.keyspace, *trace, *mark);
        }
        if losses.unnamed_until_ns.is_some() {
            own.mark_unnamed(&mut batch, &partition.keyspace);
        }
        drop(own);
        Ok(batch.commit()?)
    }

    pub(super) fn set_unnamed(&self, has_unnamed: bool) -> Result<(), StoreError> {
        if has_unnamed {
            return self.mark_in_latest(&Losses {
                unnamed_until_ns: Some(u64::MAX),
                ..Losses::default()
            });
        }
        let (_writer, mut batch) = (self.writer.lock(), durable_batch(&self.db));
        for partition in self.all_partitions() {
            if partition.losses.write().unnamed_until_ns.take().is_some() {
                batch.remove(&partition.keyspace, [MARK]);
            }
        }
        Ok(batch.commit()?)
    }

    /// See [`TraceStore::restore`](crate::TraceStore::restore).
    pub(super) fn put_back(&self, copies: &[Vec<Fragment>]) -> Result<(), StoreError> {
        let _indexing = self.unreadable_blocks.lock();
        let mut writer = self.writer.lock();
        let mut whole = Vec::new();
        for copy in copies {
            let trace = copy.first().map(|fragment| fragment.trace_id);
            let Some((trace, partition)) = trace.and_then(|id| Some((id, self.marked(id)?))) else {
                continue;
            };
            let mut own = Vec::new();
            if let Some(head) = self.head(trace)?
                && let Some(holder) = self.partition(head.partition)
            {
                own = self.fragments(&holder, &head)?;
                self.commit_without_index(self.db.batch(), &mut writer, &holder)?;
            }
            let is_new = own.is_empty();
            whole.push((trace, partition, is_new, united(copy.clone(), own)?));
        }
        self.write_locked(&mut writer, None, |put| {
            for (trace, partition, is_new, fragments) in &whole {
                put.batch.remove(&partition.keyspace, mark_key(*trace));
                Members::new(&partition.keyspace, *trace).forget(&mut put.batch);
                put.replace(partition, fragments, *is_new)?;
            }
            Ok(())
        })?;
        for (trace, partition, ..) in whole {
            partition.losses.write().named.remove(&trace);
        }
        Ok(())
    }
}

/// The fragments of `copy`, with the spans that only `own` has, in the order of their revisions.
fn united(mut copy: Vec<Fragment>, own: Vec<Fragment>) -> Result<Vec<Fragment>, StoreError> {
    for own in own {
        let is_kept = own.decision.is_kept();
        let Some(other) = copy.iter_mut().find(|it| it.decision.is_kept() == is_kept) else {
            copy.push(own);
            continue;
        };
        other.revision = other.revision.max(own.revision);
        let known = HashSet::<_>::from_iter(other.ids.iter().map(|(key, _)| *key));
        let ids = own.ids.into_iter();
        other
            .ids
            .extend(ids.filter(|(key, _)| !known.contains(key)));
        let batch = parse(own.spans)?;
        let spans = Vec::from_iter(batch.spans().filter(|span| !known.contains(&span.key())));
        if !spans.is_empty() {
            other.spans = joined(vec![other.spans.clone(), encode(&spans)]);
        }
    }
    copy.sort_by_key(|fragment| fragment.revision);
    // A put ignores a second fragment with the same number.
    if let [first, second] = &mut copy[..] {
        second.revision = second.revision.max(first.revision.saturating_add(1));
    }
    Ok(copy)
}
