//! Builds a new tree from everything that is intact in the files of a damaged one.
//!
//! Only the summaries and the chunks of spans are needed, and each of them has a checksum. All other data is derived from them.
//!
//! 1. The file `rebuild` asks for a rebuild, and stays until that is complete.
//! 2. The files of the tree move to the folder `damaged`.
//! 3. The partitions are copied, oldest first. Each is deleted once its copy is durable, so the disk needs room for only one.
//! 4. The folder is renamed to `rebuilt`, which records the completion, and is deleted under that name only.
//!
//! So a folder `damaged` always means that a rebuild must continue, even if an operator has deleted the request.
//! A put ignores revisions that are there already, so a rebuild that was interrupted continues with the first partition that is left.
//!
//! If the new tree is damaged before it is complete, `damaged` is renamed to `damaged-earlier`, and waits until that tree is rebuilt.
//!
//! This module reads the damaged files without fjall.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_process::disk::{create_private_dir, remove, replace, sync_dir};
use quorate_storage::lsm::formats::{self, Item};
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Span, encode};
use zstd::bulk::Decompressor;

use super::block::{self, Kind};
use super::damage::{self, Losses};
use super::partition::{BEGUN, LOWEST, Partition};
use super::reader::{Part, decompress};
use super::row::Row;
use super::{Tree, journals, mark, unreadable};
use crate::plain::parse;
use crate::{Fragment, Known, StoreError, TraceStore};

pub(super) const REQUEST: &str = "rebuild";
const ASIDE: &str = "damaged";
/// The name of [`ASIDE`] while the tree that replaces it is rebuilt in turn.
const EARLIER: &str = "damaged-earlier";
/// Exists in [`ASIDE`] once all files of the damaged tree are there.
const MOVED: &str = "moved";
/// The name of [`ASIDE`] once everything in it is copied.
const COMPLETE: &str = "rebuilt";

/// The bytes of spans in one put.
const PUT_BYTES: usize = 8 << 20;

/// Whether a rebuild is requested, or was interrupted.
pub(super) fn is_due(dir: &Path) -> io::Result<bool> {
    let exists = |name| dir.join(name).try_exists();
    Ok(exists(REQUEST)? || exists(ASIDE)? || exists(EARLIER)?)
}

pub(super) fn request(dir: &Path) -> io::Result<()> {
    replace(&dir.join(REQUEST), b"")
}

/// Deletes the files that a complete rebuild has left behind.
pub(super) fn clean_up(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir.join(COMPLETE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

pub(super) fn rebuild(dir: &Path) -> Result<Tree, StoreError> {
    let [aside, earlier] = [ASIDE, EARLIER].map(|name| dir.join(name));
    if !earlier.try_exists()? {
        match rebuild_once(dir) {
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "the new store is damaged too, and is rebuilt first");
                quorate_process::disk::rename(&aside, &earlier)?;
            }
            rebuilt => return rebuilt,
        }
    }
    drop(rebuild_once(dir)?);
    quorate_process::disk::rename(&earlier, &aside)?;
    rebuild_once(dir)
}

fn rebuild_once(dir: &Path) -> Result<Tree, StoreError> {
    let aside = dir.join(ASIDE);
    set_aside(dir, &aside)?;
    tracing::warn!(dir = %dir.display(), "rebuilding the damaged store from its intact data");
    let salvage = Salvage::read(&aside)?;
    let tree = Tree::open(dir)?;
    // The mark goes into each partition, so that it outlasts an interruption.
    let mut has_unnamed = salvage.has_unnamed;
    for old in &salvage.partitions {
        tree.begin_copy_of(old, salvage.position)?;
        let mut losses = tree.copy_partition(old)?;
        has_unnamed |= losses.unnamed_until_ns.is_some();
        losses.unnamed_until_ns = has_unnamed.then_some(u64::MAX);
        tree.mark_in_latest(&losses)?;
        // With the rename, a partition is either whole or gone.
        let copied = aside.join("copied");
        let _ = fs::remove_dir_all(&copied);
        quorate_process::disk::rename(&old.dir, &copied)?;
        sync_dir(&aside.join(journals::KEYSPACES))?;
        fs::remove_dir_all(copied)?;
    }
    if salvage.partitions.is_empty() && tree.figures().traces == 0 {
        tree.set_unnamed(true)?;
    }
    match remove(&dir.join(REQUEST)) {
        // An operator has deleted the request in the meantime.
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    quorate_process::disk::rename(&aside, &dir.join(COMPLETE))?;
    clean_up(dir)?;
    let (traces, damage) = (tree.figures().traces, tree.read_damage());
    let lost = match (damage.traces.len(), damage.has_unnamed) {
        (0, false) => "none was lost".to_owned(),
        (0, true) => "an unknown number may be lost".to_owned(),
        (named, false) => format!("{named} have lost spans"),
        (named, true) => format!("at least {named} have lost spans"),
    };
    tracing::warn!("the store is rebuilt with {traces} traces; {lost}");
    Ok(tree)
}

fn set_aside(dir: &Path, aside: &Path) -> Result<(), StoreError> {
    let mut options = File::options();
    let lock = options.create(true).append(true).open(dir.join("lock"))?;
    if lock.try_lock().is_err() {
        let dir = dir.to_owned();
        return Err(StoreError::InUse { dir });
    }
    let moved = move_files(dir, aside);
    // Closing the file would not release the lock while a child process that is starting has the descriptor.
    lock.unlock()?;
    Ok(moved?)
}

fn move_files(dir: &Path, aside: &Path) -> io::Result<()> {
    clean_up(dir)?;
    if aside.join(MOVED).try_exists()? {
        return Ok(());
    }
    create_private_dir(aside)?;
    let mut paths = Vec::from_iter(formats::journals(dir)?.into_iter().map(|(_, path)| path));
    paths.extend([journals::KEYSPACES, journals::CREATED, mark::FILE].map(|name| dir.join(name)));
    let (mut moves, mut has_new_tree) = (Vec::new(), false);
    for from in paths {
        if from.try_exists()? {
            let to = aside.join(from.file_name().unwrap_or_default());
            has_new_tree |= to.try_exists()?;
            moves.push((from, to));
        }
    }
    // A name in both places shows that the move was complete, and that its record was deleted: by an operator, or by release
    // 0.5 while it deleted the folder.
    if !has_new_tree {
        for (from, to) in moves {
            fs::rename(from, to)?;
        }
    }
    sync_dir(aside)?;
    sync_dir(dir)?;
    replace(&aside.join(MOVED), b"")
}

/// The intact values of a damaged tree.
struct Salvage {
    /// Oldest first.
    partitions: Vec<OldPartition>,
    /// Whether something is lost that may have been a whole block.
    has_unnamed: bool,
    /// A position after all blocks. Callers remember positions, so the new store begins there.
    position: u64,
}

struct OldPartition {
    dir: PathBuf,
    begun: SystemTime,
    /// The latest write of each key that is needed.
    values: BTreeMap<Vec<u8>, Write>,
}

struct Write {
    sequence: u64,
    file: Arc<Path>,
    value: Option<Range<usize>>,
}

impl Salvage {
    fn read(aside: &Path) -> Result<Salvage, StoreError> {
        let (mut partitions, mut has_unnamed) = (BTreeMap::new(), false);
        for dir in formats::entries(&aside.join(journals::KEYSPACES))? {
            let id = dir.file_name().and_then(|name| name.to_str()?.parse().ok());
            // Only partitions have files of values.
            let Some(id) = id.filter(|_: &u64| dir.join("blobs").exists()) else {
                continue;
            };
            let (blobs, tables) = (dir.join("blobs"), dir.join("tables"));
            let mut old = OldPartition {
                dir,
                begun: SystemTime::now(),
                values: BTreeMap::new(),
            };
            for file in formats::entries(&blobs)?.into_iter().map(Arc::from) {
                let items = formats::blobs(&unreadable::salvage(aside, &file, |it| fs::read(it))?);
                items.into_iter().for_each(|item| old.add(&file, item));
            }
            for file in formats::entries(&tables)?.into_iter().map(Arc::from) {
                let (items, is_whole) =
                    formats::table(&unreadable::salvage(aside, &file, |it| fs::read(it))?);
                items.into_iter().for_each(|item| old.add(&file, item));
                has_unnamed |= !is_whole;
            }
            partitions.insert(id, old);
        }
        for (_, file) in formats::journals(aside)? {
            let bytes = unreadable::salvage(aside, &file, formats::read_journal)?;
            let file = Arc::from(file);
            has_unnamed |= formats::each_batch(&bytes, &mut |items, _| {
                for item in items {
                    if let Some(old) = partitions.get_mut(&item.keyspace) {
                        old.add(&file, item);
                    }
                }
            });
        }
        let mut partitions = Vec::from_iter(partitions.into_values());
        for old in &mut partitions {
            let seconds = old.value(&BEGUN)?.and_then(|it| it.first_chunk().copied());
            if let Some(seconds) = seconds.map(u64::from_be_bytes) {
                old.begun = UNIX_EPOCH + Duration::from_secs(seconds);
            }
        }
        partitions.sort_by_key(|old| old.begun);
        let blocks = partitions.iter().flat_map(OldPartition::blocks);
        let last = blocks.max().unwrap_or(0);
        let marked = mark::read(aside)?.map_or(0, |mark| mark.block);
        Ok(Salvage {
            partitions,
            has_unnamed: has_unnamed || marked > last,
            position: last.max(marked).saturating_add(1),
        })
    }
}

impl OldPartition {
    fn add(&mut self, file: &Arc<Path>, item: Item) {
        let is_needed = matches!(item.key[..], [b'c' | b's' | b'i' | damage::MARK, ..])
            || item.key == BEGUN
            || item.key == LOWEST;
        let is_later = |known: &Write| known.sequence < item.sequence;
        if is_needed && self.values.get(&item.key).is_none_or(is_later) {
            let write = Write {
                sequence: item.sequence,
                file: Arc::clone(file),
                value: item.value,
            };
            self.values.insert(item.key, write);
        }
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let Some(Write {
            file,
            value: Some(range),
            ..
        }) = self.values.get(key)
        else {
            return Ok(None);
        };
        let mut bytes = vec![0; range.len()];
        let read = File::open(file).and_then(|it| it.read_exact_at(&mut bytes, range.start as u64));
        // The value was intact a moment ago. If its sector has gone bad since, the next attempt skips it.
        read.map_err(|error| unreadable::with_path(&error, file))?;
        Ok(Some(bytes))
    }

    fn keys(&self, prefix: Vec<u8>) -> impl Iterator<Item = &Vec<u8>> {
        let keys = self.values.range(prefix.clone()..).map(|(key, _)| key);
        keys.take_while(move |key| key.starts_with(&prefix))
    }

    /// The blocks of which anything is left.
    fn blocks(&self) -> BTreeSet<u64> {
        let keys = [Kind::Chunk, Kind::Rows, Kind::Entry].map(|kind| self.keys(vec![kind as u8]));
        let numbers = keys.into_iter().flatten();
        let numbers = numbers.filter_map(|key| key[1..].first_chunk());
        numbers.map(|bytes| u64::from_be_bytes(*bytes)).collect()
    }

    /// A part of a block, decompressed.
    fn part(&self, key: &[u8], zstd: &mut Decompressor<'static>) -> io::Result<Option<Vec<u8>>> {
        let value = self.value(key)?;
        Ok(value.and_then(|value| decompress(&value, zstd).ok()))
    }
}

impl Tree {
    /// Makes the latest partition one that was begun at the same time as `old`.
    fn begin_copy_of(&self, old: &OldPartition, position: u64) -> Result<(), StoreError> {
        let mut writer = self.writer.lock();
        writer.next_block = writer.next_block.max(position);
        self.position.store(writer.next_block, Ordering::Release);
        let last = self.partition_for(&writer, None)?;
        let is_only_one = self.partitions.read().len() == 1;
        // The first partition of a new tree was begun now.
        let is_unused = is_only_one && last.is_empty() && last.losses.read().is_empty();
        if last.begun == old.begun && !is_unused {
            return Ok(());
        }
        let is_lowest = is_unused && old.value(&LOWEST)?.is_some();
        let next = last.create_next(&self.db, old.begun, writer.next_block, is_lowest)?;
        let number = next.number;
        self.partitions.write().insert(number, Arc::new(next));
        if is_unused {
            self.partitions.write().remove(&last.number);
            self.oldest.store(number, Ordering::Release);
            return Partition::remove(last, &self.db);
        }
        last.flush()
    }

    /// Puts the intact revisions of `old`, and returns what is missing.
    fn copy_partition(&self, old: &OldPartition) -> Result<Losses, StoreError> {
        let (mut losses, mut zstd) = (Losses::default(), Decompressor::new()?);
        for key in old.keys(vec![damage::MARK]) {
            if let Some(value) = old.value(key)? {
                losses.add_stored(key, &value);
            }
        }
        // The traces that may lack a revision, each with the number of spans that it should have.
        let mut doubtful = BTreeMap::new();
        let mut pending = Pending::default();
        for block in old.blocks() {
            let Some(table) = old.part(&Part::Rows { block }.key(), &mut zstd)? else {
                losses.unnamed_until_ns = Some(u64::MAX);
                continue;
            };
            let mut chunks = Vec::new();
            for key in old.keys(block::key(Kind::Chunk, block).to_vec()) {
                chunks.extend(
                    old.part(key, &mut zstd)?
                        .and_then(|it| parse(it.into()).ok()),
                );
            }
            let mut spans = HashMap::<TraceId, Vec<Span<'_>>>::new();
            for chunk in &chunks {
                for (trace, span) in Batch::trace_ids(chunk).zip(chunk.spans()) {
                    spans.entry(trace).or_default().push(span);
                }
            }
            for row in block::rows(&table)? {
                let summary = row.summary()?;
                let own = spans.get(&summary.trace_id).map(Vec::as_slice);
                let is_readable = own.is_some() || !row.kept;
                if !is_readable || row.revision > 1 {
                    let mark = damage::Mark {
                        revision: row.revision,
                        start_ns: summary.start_ns,
                        end_ns: summary.start_ns.saturating_add(summary.duration_ns),
                    };
                    doubtful.insert(summary.trace_id, (mark, summary.completeness.spans));
                }
                if is_readable {
                    pending.add(self, &row, own.unwrap_or_default())?;
                }
            }
        }
        pending.put(self)?;
        for (trace, (mark, spans)) in doubtful {
            let base = self.base(trace)?;
            if base.is_none_or(|it| it.revision < mark.revision || it.ids.len() < spans as usize) {
                losses.named.insert(trace, mark);
            }
        }
        Ok(losses)
    }
}

/// The fragments of the next put.
#[derive(Default)]
struct Pending {
    fragments: Vec<Fragment>,
    traces: HashSet<TraceId>,
    bytes: usize,
}

impl Pending {
    /// Adds a revision, without the spans that the store has: a revision may have been written together with earlier ones.
    fn add(&mut self, tree: &Tree, row: &Row<'_>, spans: &[Span<'_>]) -> Result<(), StoreError> {
        let summary = row.summary()?;
        let trace_id = summary.trace_id;
        if self.bytes >= PUT_BYTES || self.traces.contains(&trace_id) {
            self.put(tree)?;
        }
        let mut spans = if row.kept { spans.to_vec() } else { Vec::new() };
        let ids = spans.iter().map(|span| (span.key(), span.parent));
        let mut ids = Vec::from_iter(ids.chain(row.dropped_ids()));
        let stored: HashSet<_> = match tree.known(trace_id, &ids)? {
            None => HashSet::new(),
            Some(Known::Whole(base)) => base.ids.into_iter().map(|(key, _)| key).collect(),
            Some(Known::Large(outline)) => outline.stored.into_iter().collect(),
        };
        ids.retain(|(key, _)| !stored.contains(key));
        spans.retain(|span| !stored.contains(&span.key()));
        let fragment = Fragment {
            trace_id,
            revision: row.revision,
            completeness: summary.completeness.clone(),
            decision: summary.decision.clone(),
            summary,
            ids,
            spans: encode(&spans),
        };
        // A dropped trace has no spans, but its fragment takes memory too.
        self.bytes += fragment.spans.len() + size_of::<Fragment>();
        self.traces.insert(trace_id);
        self.fragments.push(fragment);
        Ok(())
    }

    fn put(&mut self, tree: &Tree) -> Result<(), StoreError> {
        tree.put(&std::mem::take(self).fragments)
    }
}
