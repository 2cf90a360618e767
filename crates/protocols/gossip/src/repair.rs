//! Recovery of a replica whose log has gaps, from logs that may have gaps too.
//!
//! Each intact record states facts that stay true: a version exists, or a version was replaced. The repair collects the
//! facts of all logs. A dot is *known* if its version was found or is known to be replaced, and the new vector ends before
//! each actor's first unknown dot, so it never claims a write that the replica lacks. Versions beyond that hole are written
//! again under new dots, with their old timestamps. The replica continues as a new actor, because tokens may have dots
//! that only the lost records had.
//!
//! Such a *copy* does not name its original, so it would survive a delete on an absent member. While a member is absent, the
//! repair therefore needs an intact peer that has every write which the damaged log mentions. It then copies nothing.
//!
//! A lost merge can hide whether a delete had seen an older version. The repair assumes that it had, unless a record shows
//! the two as siblings. The result is the same as if the older version had arrived in time.
//!
//! # Limits
//!
//! - A write without an intact copy is lost, and a token that covers it is never satisfied. If the write had replaced a
//!   value, the key has either that value or none.
//! - If a lost record hides whether a put replaced the version of another actor, both stay as siblings.
//! - Records from before a compaction can look like the beginning of a log. If that whole compaction is lost, a delete in them
//!   that has reached no other member can miss the value which it had removed.
//! - If a write is lost on all members, two of them that are repaired at the same time both copy the later ones. Until the
//!   copies meet, a write replaces only one of them.

use crate::dots::Dots;
use crate::{Actor, Config, Delta, Dot, Item, Record, Snapshot, Store, Token, Version, compact};
use bytes::Bytes;
use quorate_clocks::HybridTime;
use quorate_machine::{NodeId, Piece, Remains, Repair};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

/// See [`Machine::repair`](quorate_machine::Machine::repair).
pub(crate) fn records(
    config: &Config,
    own: Remains<'_, Record>,
    peers: Vec<Remains<'_, Record>>,
) -> Repair<Record> {
    let store = match own.has_gaps {
        false => replayed(own),
        true => {
            let have_all_answered = peers.iter().all(|peer| peer.has_answered);
            let (mut facts, mut is_covered) = (Facts::default(), false);
            let mentioned = facts.read_damaged(own);
            for peer in peers.into_iter().filter(|peer| peer.has_answered) {
                if !peer.has_gaps {
                    let store = replayed(peer);
                    is_covered |= store.data().token().covers(&mentioned);
                    facts.add_state(&store);
                } else if have_all_answered {
                    facts.read_damaged(peer);
                }
            }
            if !have_all_answered && !is_covered {
                return Repair::NeedsAll;
            }
            facts.into_store(config)
        }
    };
    let mut records = Vec::new();
    while let Some(next) = compact::next_records(&store, config.part_bytes, records.last()).pop() {
        records.push(next);
    }
    Repair::Complete(records)
}

fn replayed(log: Remains<'_, Record>) -> Store {
    let mut store = Store::default();
    log.intact_prefix().for_each(|record| store.apply(&record));
    store
}

/// The union of what the logs state.
#[derive(Default)]
struct Facts {
    /// The versions that are not known to be replaced. The vector covers every dot that any log mentions.
    data: Snapshot,
    known: Dots,
    /// For each key in a damaged log: the versions in this vector are replaced, except for the listed ones.
    replaced: BTreeMap<Bytes, (Token, Vec<Dot>)>,
    /// The writes of which a record shows exactly what they replaced.
    settled: Dots,
    /// The pairs of versions that a record shows to be concurrent.
    siblings: BTreeSet<(Dot, Dot)>,
    /// Whether a version may have been replaced by a write that no intact record mentions.
    has_unknown_writes: bool,
    clock: HybridTime,
}

/// The position in a damaged log.
#[derive(Default)]
struct Reader {
    /// The replica's vector.
    vector: Token,
    /// Whether `vector` is only a lower bound, because lost merges may have raised it.
    is_inexact: bool,
    /// The staged versions since the last gap.
    staged: BTreeMap<NodeId, BTreeMap<Dot, Item>>,
    /// The senders of which no staged version is lost. A log may begin in the middle of a transfer.
    fully_staged: BTreeSet<NodeId>,
    /// Whether a record of a compaction was read.
    is_compacted: bool,
    /// The writes before any gap or compaction. Their vectors are exact only if no compaction follows, because the records
    /// before a compaction may be the rest of a longer log.
    first_writes: Vec<Dot>,
}

impl Facts {
    fn add_state(&mut self, store: &Store) {
        let (data, nothing) = (store.data(), Token::default());
        let is_live = |dot| data.keys.contains_key(&dot);
        for (key, entry) in data.entries() {
            entry
                .versions()
                .iter()
                .for_each(|version| self.add_version(key, version));
        }
        self.add_range(&nothing, &data.vector, (None, None), true, is_live);
        self.data.vector.merge(&data.vector);
        self.data.purged.merge(&data.purged);
        self.clock = self.clock.max(store.clock);
    }

    /// Returns the writes that the log mentions.
    fn read_damaged(&mut self, remains: Remains<'_, Record>) -> Token {
        let mut log = Reader::default();
        let mut pieces = remains.pieces.peekable();
        // Any other first record is a header, or a leftover from before a compaction.
        log.is_inexact = match pieces.peek() {
            Some(Piece::Record(Record::Actor(_) | Record::Stage { .. })) => false,
            Some(Piece::Record(Record::Merge { delta, .. })) => !delta.is_whole(),
            _ => true,
        };
        for piece in pieces {
            match piece {
                Piece::Record(record) => self.add_record(&mut log, record),
                Piece::Outline(_) => {}
                _ => {
                    log.staged.clear();
                    log.fully_staged.clear();
                    log.is_inexact = true;
                }
            }
        }
        if !log.is_compacted {
            for dot in log.first_writes {
                self.settled.insert(dot, dot.count);
            }
        }
        self.data.vector.merge(&log.vector);
        log.vector
    }

    fn add_record(&mut self, log: &mut Reader, record: Record) {
        log.is_compacted |= matches!(record, Record::Header { .. } | Record::Versions { .. });
        match record {
            Record::Actor(_) | Record::Replicated(_) => {}
            Record::Write {
                key,
                version,
                siblings,
            } => {
                log.vector.insert(version.dot);
                match (log.is_inexact, log.is_compacted) {
                    (true, _) => {}
                    (false, true) => self.settled.insert(version.dot, version.dot.count),
                    (false, false) => log.first_writes.push(version.dot),
                }
                self.add_item(&Item::new(key, version, siblings), &log.vector);
            }
            Record::Stage { from, items } => {
                let items = items.into_iter().map(|item| (item.version.dot, item));
                log.staged.entry(from).or_default().extend(items);
            }
            Record::Discard { from } => {
                log.staged.remove(&from);
                log.fully_staged.insert(from);
            }
            Record::Merge {
                delta,
                staged,
                items,
            } => {
                let is_complete = staged.is_none_or(|from| !log.fully_staged.insert(from));
                let earlier = staged.and_then(|from| log.staged.remove(&from));
                log.vector.merge(&delta.vector);
                self.add_delta(&delta, earlier.unwrap_or_default(), items, is_complete);
            }
            // The tombstones stay until the next purge, because they may hide versions that they replaced after a lost merge.
            Record::Purge(dots) => {
                for dot in dots {
                    log.vector.insert(dot);
                    self.data.purged.insert(dot);
                }
            }
            Record::Header {
                vector,
                purged,
                clock,
                ..
            } => {
                log.is_inexact = false;
                log.vector.merge(&vector);
                self.data.purged.merge(&purged);
                self.clock = self.clock.max(clock);
            }
            Record::Versions {
                after,
                items,
                is_last,
            } => {
                let dots = Vec::from_iter(items.iter().map(|item| item.version.dot));
                dots.iter()
                    .chain(&after)
                    .for_each(|dot| log.vector.insert(*dot));
                items
                    .iter()
                    .for_each(|item| self.add_item(item, &log.vector));
                self.has_unknown_writes |= log.is_inexact;
                let end = dots.last().copied().filter(|_| !is_last);
                let is_live = |dot| dots.binary_search(&dot).is_ok();
                self.add_range(
                    &Token::default(),
                    &log.vector,
                    (after, end),
                    !log.is_inexact,
                    is_live,
                );
            }
        }
    }

    /// Adds a delta from its `staged` parts, of which some may be lost, and its `last` part.
    fn add_delta(
        &mut self,
        delta: &Delta,
        mut staged: BTreeMap<Dot, Item>,
        last: Vec<Item>,
        is_complete: bool,
    ) {
        let first = last.first().map(|item| item.version.dot);
        staged.extend(last.into_iter().map(|item| (item.version.dot, item)));
        staged
            .values()
            .for_each(|item| self.add_item(item, &delta.vector));
        // A purged tombstone does not become known, unless the delta also shows which versions it replaced.
        let mut base = delta.base.clone();
        if !(is_complete && delta.is_whole()) {
            base.merge(&delta.purged);
        }
        if is_complete || first.is_some() {
            let after = first.filter(|_| !is_complete);
            self.add_range(&base, &delta.vector, (after, None), true, |dot| {
                staged.contains_key(&dot)
            });
        }
        self.data.purged.merge(&delta.purged);
    }

    /// Adds a version whose source had no other versions of the key in `vector` than its siblings.
    fn add_item(&mut self, item: &Item, vector: &Token) {
        let listed = || item.siblings.iter().copied().chain([item.version.dot]);
        let (seen, kept) = self.replaced.entry(item.key.clone()).or_default();
        kept.retain(|dot| !vector.contains(*dot) || listed().any(|other| other == *dot));
        kept.extend(listed().filter(|dot| !seen.contains(*dot) && vector.contains(*dot)));
        seen.merge(vector);
        self.data
            .remove_of_key(&item.key, |dot| seen.contains(dot) && !kept.contains(&dot));
        self.add_version(&item.key, &item.version);
        let pairs = item.siblings.iter().map(|dot| (item.version.dot, *dot));
        self.siblings.extend(pairs);
    }

    fn add_version(&mut self, key: &Bytes, version: &Version) {
        let dot = version.dot;
        let replaced = self.replaced.get(key);
        let is_replaced =
            replaced.is_some_and(|(seen, kept)| seen.contains(dot) && !kept.contains(&dot));
        if !self.known.contains(dot) && !is_replaced {
            self.data.insert(key, version);
        }
        self.known.insert(dot, dot.count);
        self.clock = self.clock.max(version.time);
    }

    /// Notes that the dots in `vector` but not in `base` are replaced unless `is_live`. In the order of dots, this
    /// concerns only those after `after` and up to `end`.
    fn add_range(
        &mut self,
        base: &Token,
        vector: &Token,
        (after, end): (Option<Dot>, Option<Dot>),
        is_exact: bool,
        is_live: impl Fn(Dot) -> bool,
    ) {
        for last in vector.dots() {
            let covered = Dot {
                count: base.count(last.process),
                ..last
            };
            let before = after.map_or(covered, |after| after.max(covered));
            let last = end.map_or(last, |end| end.min(last));
            if before < last {
                let first = Dot {
                    count: before.count + 1,
                    ..before
                };
                self.data
                    .remove_of_range((Included(first), Included(last)), |dot| !is_live(dot));
                self.known.insert(first, last.count);
                if is_exact {
                    self.settled.insert(first, last.count);
                }
            }
        }
    }

    /// Returns the values that a later delete may have removed, although no record says so. Either the delete is unsettled, or
    /// the value is not `claimed`, and the delete may have seen a copy of it.
    fn presumably_deleted(&self, claimed: &Token) -> BTreeSet<Dot> {
        let mut deleted = BTreeSet::new();
        for (_, entry) in self.data.entries() {
            let versions = || entry.versions().iter();
            for delete in versions().filter(|one| one.content.is_tombstone()) {
                let is_deleted = |value: &&Version| {
                    let is_concurrent = self.siblings.contains(&(delete.dot, value.dot))
                        || self.settled.contains(delete.dot) && claimed.contains(value.dot);
                    !is_concurrent && !value.content.is_tombstone() && value.time <= delete.time
                };
                deleted.extend(versions().filter(is_deleted).map(|value| value.dot));
            }
        }
        deleted
    }

    fn into_store(self, config: &Config) -> Store {
        let vector = self.known.vector();
        let deleted = self.presumably_deleted(&vector);
        let mut data = self.data;
        let mentioned = std::mem::replace(&mut data.vector, vector);
        let actor = Actor::new(config.id, config.disk_id.wrapping_add(1)).first_unused(&mentioned);
        let mut next = Dot {
            process: actor,
            count: 1,
        };
        data.purged = data.purged.intersection(&data.vector);
        for dot in &deleted {
            data.remove(*dot);
        }
        let unclaimed = data
            .keys
            .iter()
            .filter(|(dot, _)| !data.vector.contains(**dot));
        let unclaimed = Vec::from_iter(unclaimed.map(|(dot, key)| (*dot, key.clone())));
        if data.vector != mentioned || self.has_unknown_writes || !deleted.is_empty() {
            // A lost write may have replaced a version that peers still have. This dot acts as a purged tombstone,
            // so that they receive the whole state, and remove that version too.
            data.vector.insert(next);
            data.purged.insert(next);
            next.count += 1;
        }
        for (dot, key) in unclaimed {
            let entry = data.get(&key);
            data.remove(dot);
            let Some(version) = entry.version(dot) else {
                continue;
            };
            // Another member may have written the version again already.
            let is_copy = |other: &Version| {
                other.dot != dot && (other.time, &other.content) == (version.time, &version.content)
            };
            if !entry.versions().iter().any(is_copy) {
                data.insert(
                    &key,
                    &Version {
                        dot: next,
                        ..version.clone()
                    },
                );
                data.vector.insert(next);
                next.count += 1;
            }
        }
        Store {
            actor: Some(actor),
            data,
            clock: self.clock,
            ..Store::default()
        }
    }
}
