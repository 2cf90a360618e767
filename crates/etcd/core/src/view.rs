//! Reads of the table: keys at any position, the history, leases and members.

use crate::layout::{self, Position, Version};
use crate::log::{Accounts, Lease, Refusal, Summary};
use crate::pb::{AlarmMember, KeyValue, Member};
use crate::{Error, KeyRange, Result, Revision, Table, Visitor};
use bytes::{Buf, Bytes};
use prost::Message;
use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;

/// The most history that a scan in the past reads to find the keys that were deleted since.
const RECENT: Slice = Slice {
    changes_max: 128,
    bytes_max: 256 << 10,
};

type Deleted = Peekable<btree_map::IntoIter<Bytes, Version>>;

/// The state after some command.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub(crate) table: &'a dyn Table,
    pub summary: Summary,
}

/// The limits of one read of the history. It ends with the revision that reaches one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Slice {
    pub changes_max: u32,
    pub bytes_max: u32,
}

/// A put or a deletion in the history.
#[derive(Clone, Debug)]
pub struct Change {
    pub(crate) position: Position,
    pub(crate) kv: KeyValue,
}

impl Change {
    pub fn is_deletion(&self) -> bool {
        self.kv.version == 0
    }
}

impl<'a> View<'a> {
    pub fn open(table: &'a dyn Table) -> Result<Self> {
        let empty = Summary {
            format: layout::FORMAT,
            revision: 1,
            compacted: -1,
            ..Summary::default()
        };
        let stored = table.get(layout::SUMMARY)?;
        let summary = stored.map_or(Ok(empty), Summary::decode)?;
        match summary.format {
            layout::FORMAT | layout::FORMAT_WITH_ACCOUNTS => Ok(View { table, summary }),
            other => Err(Error::Format(other)),
        }
    }

    /// Like [`View::open`], for a caller that has kept the table's summary.
    pub fn with_summary(table: &'a dyn Table, summary: Summary) -> Self {
        View { table, summary }
    }

    /// Checks that a new read at `revision` is allowed.
    pub(crate) fn check_revision(&self, revision: Revision) -> Result<()> {
        if revision > self.summary.revision {
            return Err(Refusal::FutureRevision.into());
        }
        if revision < self.summary.compacted {
            return Err(Refusal::Compacted.into());
        }
        Ok(())
    }

    /// The position after all changes.
    pub(crate) fn now(&self) -> Position {
        Position::after(self.summary.revision)
    }

    /// The last change of `key`, which may be a deletion.
    pub(crate) fn latest(&self, key: &[u8]) -> Result<Option<Version>> {
        self.version(&layout::latest(key))
    }

    /// The version that `change` has replaced, unless that was swept.
    pub(crate) fn replaced(&self, change: &Change) -> Result<Option<Version>> {
        self.version(&layout::replaced(&change.kv.key, change.position))
    }

    /// The `prev_kv` of an event: the key at the revision before, unless the change has created the key.
    pub(crate) fn previous(&self, change: &Change) -> Result<Option<KeyValue>> {
        let is_creation = change.kv.version == 1;
        let Some(replaced) = self.replaced(change)?.filter(|_| !is_creation) else {
            return Ok(None);
        };
        let before = Position::after(change.position.revision - 1);
        let version = self.rewind(&change.kv.key, replaced, before)?;
        version.map(|version| self.load(version)).transpose()
    }

    fn version(&self, table_key: &[u8]) -> Result<Option<Version>> {
        let stored = self.table.get(table_key)?;
        stored.map(|bytes| Version::decode(&bytes)).transpose()
    }

    /// Visits the keys of `range` that existed just before `position`, until `visit` returns false.
    pub(crate) fn each(
        &self,
        range: &KeyRange,
        position: Position,
        mut visit: impl FnMut(&[u8], Version) -> Result<bool>,
    ) -> Result<()> {
        self.each_latest(range, position, |key, latest| {
            let version = self.rewind(key, latest, position)?;
            version.map_or(Ok(true), |version| visit(key, version))
        })
    }

    /// Like [`View::each`], but passes each key's latest version, and may include keys that did not exist at `position`.
    pub(crate) fn each_latest(
        &self,
        range: &KeyRange,
        position: Position,
        mut visit: impl FnMut(&[u8], Version) -> Result<bool>,
    ) -> Result<()> {
        if position < Position::after(self.summary.swept) {
            return Err(Refusal::Compacted.into());
        }
        let (first, end) = match range {
            _ if range.is_empty() => return Ok(()),
            KeyRange::One(key) => {
                let latest = self.latest(key)?;
                return latest.map_or(Ok(()), |latest| visit(key, latest).map(drop));
            }
            KeyRange::From(first) => (first, layout::end_of(&[layout::LATEST])),
            KeyRange::Between(first, end) => (first, layout::latest(end)),
        };
        let first = layout::latest(first);
        let Some(mut deleted) = self.deleted_since(range, position)? else {
            let visit: Visitor<'_> = &mut |key, latest| visit(&key[1..], Version::decode(latest)?);
            return self.table.scan(&first, &end, visit);
        };
        // Visits the deleted keys before a present one, and then that one.
        let mut visit_through = |present: Option<(&[u8], Version)>| {
            while let Some((key, latest)) =
                deleted.next_if(|it| present.is_none_or(|p| it.0 <= p.0))
            {
                if present.is_none_or(|it| key != it.0) && !visit(&key, latest)? {
                    return Ok(false);
                }
            }
            present.map_or(Ok(true), |(key, latest)| visit(key, latest))
        };
        let mut continues = true;
        self.table.scan_present(&first, &end, &mut |key, latest| {
            continues = visit_through(Some((&key[1..], Version::decode(latest)?)))?;
            Ok(continues)
        })?;
        match continues {
            true => visit_through(None).map(drop),
            false => Ok(()),
        }
    }

    /// The keys of `range` that were deleted from `position` on, in order and with their latest versions. A scan that adds them
    /// may skip all other deleted keys. Returns `None` if that much history is too long to read.
    fn deleted_since(&self, range: &KeyRange, position: Position) -> Result<Option<Deleted>> {
        let (mut deleted, mut changes, mut bytes) = (BTreeMap::new(), 0, 0);
        let mut is_short = self.summary.revision - position.revision < RECENT.changes_max.into();
        if is_short && position < self.now() {
            let [first, end] = [position, self.now()].map(layout::change);
            self.table.scan(&first, &end, &mut |_, kv| {
                (changes, bytes) = (changes + 1, bytes + kv.len());
                is_short = changes <= RECENT.changes_max && bytes <= RECENT.bytes_max as usize;
                if is_short
                    && let KeyValue {
                        key, version: 0, ..
                    } = KeyValue::decode(kv)?
                    && range.contains(&key)
                    && let Some(latest) = self.latest(&key)?
                {
                    deleted.insert(key, latest);
                }
                Ok(is_short)
            })?;
        }
        Ok(is_short.then(|| deleted.into_iter().peekable()))
    }

    /// A revision from `first` on, before which no key of `range` has changed. This reads no values, and gives up after
    /// `keys_max` keys.
    pub(crate) fn quiet_until(
        &self,
        range: &KeyRange,
        first: Revision,
        keys_max: u32,
    ) -> Result<Revision> {
        let (start, end) = match range {
            KeyRange::One(key) => (key, layout::latest(&[&key[..], &[0]].concat())),
            KeyRange::From(start) => (start, layout::end_of(&[layout::LATEST])),
            KeyRange::Between(start, end) => (start, layout::latest(end)),
        };
        let (since, mut until, mut keys) = (Position::after(first - 1), self.now(), 0);
        (self.table).scan(&layout::latest(start), &end, &mut |key, latest| {
            keys += 1;
            let latest = Version::decode(latest)?.position;
            if keys > keys_max {
                until = since;
            } else if latest >= since {
                until = until.min(self.first_change(&key[1..], since, latest)?);
            }
            Ok(until.revision > first)
        })?;
        Ok(until.revision.max(first))
    }

    /// The first change of `key` from `since` on. `latest` is its last one.
    fn first_change(&self, key: &[u8], since: Position, latest: Position) -> Result<Position> {
        let (mut first, start) = (latest, layout::replaced(key, since));
        let end = layout::replaced(key, Position::after(latest.revision));
        self.table.scan(&start, &end, &mut |row, replaced| {
            // The change that has created the key has no such row, but the next one names it.
            let replaced = Version::decode(replaced)?.position;
            first = match replaced >= since {
                true => replaced,
                false => Position::decode(&row[start.len() - 12..])?,
            };
            Ok(false)
        })?;
        Ok(first)
    }

    /// Whether `key` existed just before `position`. This reads the history only if it was deleted or created since.
    pub(crate) fn existed(&self, key: &[u8], latest: Version, position: Position) -> Result<bool> {
        let has_lasted = latest.is_live() && latest.created < position.revision;
        Ok(has_lasted || self.rewind(key, latest, position)?.is_some())
    }

    /// The version of `key` just before `position`, which is the one that the next change has replaced.
    pub(crate) fn rewind(
        &self,
        key: &[u8],
        latest: Version,
        position: Position,
    ) -> Result<Option<Version>> {
        let mut version = latest;
        if latest.position >= position {
            let first = layout::replaced(key, position);
            let end = layout::replaced(key, Position::after(latest.position.revision));
            self.table.scan(&first, &end, &mut |_, replaced| {
                version = Version::decode(replaced)?;
                Ok(false)
            })?;
        }
        Ok((version.position < position && version.is_live()).then_some(version))
    }

    /// The key and the value of `version`.
    pub(crate) fn load(&self, version: Version) -> Result<KeyValue> {
        let change = self.table.get(&layout::change(version.position))?;
        let change = change.ok_or(Error::Damaged("a value is missing"))?;
        Ok(KeyValue::decode(change)?)
    }

    /// The first slice of the changes in the revisions `first..=last`, and the last revision that it covers.
    pub(crate) fn changes(
        &self,
        first: Revision,
        last: Revision,
        slice: Slice,
    ) -> Result<(Vec<Change>, Revision)> {
        let (mut changes, mut bytes, mut covered) = (Vec::<Change>::new(), 0, last);
        if first > last {
            return Ok((changes, covered));
        }
        let [first, end] = [first - 1, last].map(|it| layout::change(Position::after(it)));
        self.table.scan(&first, &end, &mut |position, kv| {
            let position = Position::decode(&position[1..])?;
            let is_full =
                changes.len() >= slice.changes_max as usize || bytes >= slice.bytes_max as usize;
            let is_next_revision = |last: &Change| last.position.revision < position.revision;
            if is_full && changes.last().is_some_and(is_next_revision) {
                covered = position.revision - 1;
                return Ok(false);
            }
            bytes += kv.len();
            let kv = KeyValue::decode(Bytes::copy_from_slice(kv))?;
            changes.push(Change { position, kv });
            Ok(true)
        })?;
        Ok((changes, covered))
    }

    /// Visits the entries whose keys begin with `prefix`. `visit` gets the rest of each key.
    pub(crate) fn scan_prefix(&self, prefix: &[u8], visit: Visitor<'_>) -> Result<()> {
        (self.table).scan(prefix, &layout::end_of(prefix), &mut |key, value| {
            visit(&key[prefix.len()..], value)
        })
    }

    fn collect<T>(
        &self,
        prefix: &[u8],
        parse: impl Fn(&[u8], &[u8]) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut all = Vec::new();
        self.scan_prefix(prefix, &mut |key, value| {
            all.push(parse(key, value)?);
            Ok(true)
        })?;
        Ok(all)
    }

    pub fn lease(&self, id: i64) -> Result<Option<Lease>> {
        let stored = self.table.get(&layout::lease(id))?;
        Ok(stored.map(Lease::decode).transpose()?)
    }

    pub fn leases(&self) -> Result<Vec<(i64, Lease)>> {
        self.collect(&[layout::LEASE], |mut id, lease| {
            let id = (id.try_get_i64()).map_err(|_| Error::Damaged("a lease has no id"))?;
            Ok((id, Lease::decode(lease)?))
        })
    }

    /// The keys that are attached to a lease, in order.
    pub fn keys_of(&self, lease: i64) -> Result<Vec<Bytes>> {
        let (prefix, mut keys) = (layout::attached(lease, &[]), Vec::new());
        (self.table).scan_present(&prefix, &layout::end_of(&prefix), &mut |key, _| {
            keys.push(Bytes::copy_from_slice(&key[prefix.len()..]));
            Ok(true)
        })?;
        Ok(keys)
    }

    /// The first key from `first` on that is attached to a lease.
    pub(crate) fn next_key_of(&self, lease: i64, first: &[u8]) -> Result<Option<Bytes>> {
        let (prefix, mut next) = (layout::attached(lease, &[]), None);
        let (first, end) = (layout::attached(lease, first), layout::end_of(&prefix));
        self.table.scan_present(&first, &end, &mut |key, _| {
            next = Some(Bytes::copy_from_slice(&key[prefix.len()..]));
            Ok(false)
        })?;
        Ok(next)
    }

    pub fn accounts(&self) -> Result<Accounts> {
        let stored = self.table.get(layout::ACCOUNTS)?;
        Ok(stored.map_or(Ok(Accounts::default()), Accounts::decode)?)
    }

    /// The alarms that operators have raised.
    pub fn alarms(&self) -> Result<Vec<AlarmMember>> {
        self.collect(&[layout::ALARM], |_, alarm| Ok(AlarmMember::decode(alarm)?))
    }

    /// Passes all entries of the table to `digest`. Equal commands lead to equal bytes.
    pub fn digest(&self, digest: &mut dyn FnMut(&[u8])) -> Result<()> {
        // A table has no summary before its first batch.
        digest(&self.summary.encode_to_vec());
        self.table.scan(b"a", b"{", &mut |key, value| {
            for part in [key, value].into_iter().filter(|_| key != layout::SUMMARY) {
                digest(&(part.len() as u32).to_be_bytes());
                digest(part);
            }
            Ok(true)
        })
    }

    /// The published members. The consensus protocol decides which of them take part.
    pub fn members(&self) -> Result<Vec<Member>> {
        self.collect(&[layout::MEMBER], |_, member| Ok(Member::decode(member)?))
    }
}
