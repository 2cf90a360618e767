//! The encoding of a store's notes. All numbers have eight bytes, in little-endian order.
//!
//! | key | value |
//! |---|---|
//! | 0 | the format (1), the cluster's id, the group, its [origin](super::origin), the applied index |
//! | a session's id | the index of its last command, and the response |
//! | 2<sup>62</sup> | 0, and the index and the CRC-32 of a recent command: the [witness](super::ahead) |
//! | 2<sup>62</sup> + 1 | 0, and the indices of the [rejected](super::rejection) commands |
//! | 2<sup>62</sup> + 2 | the store's [version](super::versions) in two bytes, unless it is the first |
//!
//! The notes name the cluster and the group, because a store's index means nothing in another log: the first commands would be
//! skipped. Likewise the group's protocol is recorded as, for example, `raft-stored`, so that neither a peer nor another program
//! takes a marker for a state.

use super::ahead::Witness;
use super::store::transact;
use super::{NoteChange, Store, StoreError};
use crate::replica::SessionId;
use crate::{Bytes, GroupId, Index};
use quorate_replicated::versions::FIRST;
use quorate_stored::{Answer, Notes, Update};
use std::fmt;

const HEADER_KEY: u64 = 0;
const WITNESS_KEY: u64 = 1 << 62;
const REJECTED_KEY: u64 = WITNESS_KEY + 1;
const VERSION_KEY: u64 = WITNESS_KEY + 2;
const FORMAT: u64 = 1;

/// The log whose indices a store's notes refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    /// `None` while the cluster is not founded.
    pub(super) cluster: Option<u64>,
    pub(super) group: GroupId,
    /// Identifies the backup that the group has begun with; 0 without one.
    pub(super) origin: u64,
}

impl Owner {
    /// Whether notes of this owner are valid for the log of `other`.
    pub(super) fn fits(self, other: Owner) -> bool {
        self.group == other.group && self.cluster.is_none_or(|id| Some(id) == other.cluster)
    }

    /// The origin of a group that begins with this owner's store at index `applied`.
    pub(super) fn as_origin(self, applied: Index) -> u64 {
        let numbers = [self.cluster.unwrap_or(0), self.group.0, applied.0];
        1 << 32 | u64::from(crc32fast::hash(&numbers.map(u64::to_le_bytes).concat()))
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cluster {
            Some(id) => write!(f, "group {} of cluster {id:016x}", self.group.0),
            None => write!(
                f,
                "group {} of a cluster that this node has not met yet",
                self.group.0
            ),
        }
    }
}

/// The contents of a store's notes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Recorded {
    pub(super) owner: Owner,
    pub(super) notes: Notes<Bytes>,
    pub(super) witness: Option<Witness>,
    pub(super) rejected: Vec<Index>,
    pub(super) version: u16,
}

/// The notes of `store`; `None` if it has none.
pub(super) fn read(store: &mut impl Store) -> Result<Option<Recorded>, StoreError> {
    decode(store.notes()?)
}

fn numbers(value: &[u8]) -> Option<Vec<u64>> {
    let (words, rest) = value.as_chunks();
    let numbers = words.iter().copied().map(u64::from_le_bytes);
    rest.is_empty().then(|| numbers.collect())
}

fn note(key: u64, numbers: impl IntoIterator<Item = u64>) -> NoteChange {
    let bytes = numbers.into_iter().flat_map(u64::to_le_bytes);
    (key, Some(bytes.collect()))
}

fn decode(stored: Vec<(u64, Vec<u8>)>) -> Result<Option<Recorded>, StoreError> {
    let damaged = |key| format!("the store's note {key} is damaged, or of a later release");
    if stored.is_empty() {
        return Ok(None);
    }
    let (mut header, mut answers, mut witness, mut rejected) = (None, Vec::new(), None, Vec::new());
    let mut version = FIRST;
    for (key, value) in stored {
        if key == VERSION_KEY {
            version = u16::from_le_bytes(value.try_into().map_err(|_| damaged(key))?);
            continue;
        }
        if ![HEADER_KEY, WITNESS_KEY, REJECTED_KEY].contains(&key) {
            let index = value.first_chunk().ok_or_else(|| damaged(key))?;
            let index = Index(u64::from_le_bytes(*index));
            let response = Bytes::from(value).slice(8..);
            answers.push(Answer::new(SessionId(key), index, response));
            continue;
        }
        match (key, numbers(&value).as_deref()) {
            (HEADER_KEY, Some(&[FORMAT, cluster, group, origin, applied])) => {
                let owner = Owner {
                    cluster: (cluster != 0).then_some(cluster),
                    group: GroupId(group),
                    origin,
                };
                header = Some((owner, Index(applied)));
            }
            (WITNESS_KEY, Some(&[0, index, crc32])) => {
                let (index, crc32) = (Index(index), crc32 as u32);
                witness = Some(Witness { index, crc32 });
            }
            (REJECTED_KEY, Some([0, indices @ ..])) => {
                rejected = indices.iter().copied().map(Index).collect();
            }
            _ => return Err(damaged(key).into()),
        }
    }
    let (owner, applied) = header.ok_or_else(|| damaged(HEADER_KEY))?;
    Ok(Some(Recorded {
        owner,
        notes: Notes::new(applied, answers),
        witness,
        rejected,
        version,
    }))
}

pub(super) fn witness(Witness { index, crc32 }: Witness) -> NoteChange {
    note(WITNESS_KEY, [0, index.0, crc32.into()])
}

pub(super) fn rejected(indices: &[Index]) -> NoteChange {
    let indices = indices.iter().map(|index| index.0);
    note(REJECTED_KEY, [0].into_iter().chain(indices))
}

pub(super) fn version(version: u16) -> NoteChange {
    (VERSION_KEY, Some(version.to_le_bytes().to_vec()))
}

fn header(owner: Owner, applied: Index) -> NoteChange {
    let numbers = [
        FORMAT,
        owner.cluster.unwrap_or(0),
        owner.group.0,
        owner.origin,
        applied.0,
    ];
    (HEADER_KEY, Some(numbers.map(u64::to_le_bytes).concat()))
}

/// The changes that store `update`.
pub(super) fn changes(owner: Owner, update: &Update<Bytes>) -> Vec<NoteChange> {
    replace_answers(owner, update.applied, &update.expired, &update.answers)
}

/// The changes that advance a store to `applied`, and delete the answers of the sessions `deleted` before they add `answers`.
pub(super) fn replace_answers(
    owner: Owner,
    applied: Index,
    deleted: &[SessionId],
    answers: &[Answer<Bytes>],
) -> Vec<NoteChange> {
    let mut changes = vec![header(owner, applied)];
    changes.extend(deleted.iter().map(|session| (session.0, None)));
    changes.extend(answers.iter().map(|answer| {
        let value = [&answer.index.0.to_le_bytes()[..], &answer.response].concat();
        (answer.session.0, Some(value))
    }));
    changes
}

/// Durably replaces the notes of `store` by those of `owner` before its first command, and returns them. A backup keeps its
/// version, so that it is not migrated twice.
pub(super) fn begin(store: &mut impl Store, owner: Owner) -> Result<Recorded, StoreError> {
    let keys = store.notes()?.into_iter().map(|(key, _)| key);
    let deleted = keys
        .filter(|key| *key != VERSION_KEY)
        .map(|key| (key, None));
    let changes: Vec<_> = deleted.chain([header(owner, Index(0))]).collect();
    transact(store, |_| Ok((changes.clone(), ())))?;
    store.sync()?;
    Ok(read(store)?.ok_or("it has not kept the notes of its batch")?)
}

/// Durably assigns the notes of `store` to the group `to`, if they belong to `from`. The log of `to` must be a copy of that
/// of `from`.
pub fn renumber_notes(
    store: &mut impl Store,
    from: GroupId,
    to: GroupId,
) -> Result<(), StoreError> {
    if let Some(Recorded { owner, notes, .. }) = read(store)?.filter(|it| it.owner.group == from) {
        let change = header(Owner { group: to, ..owner }, notes.applied());
        transact(store, |_| Ok((vec![change.clone()], ())))?;
    }
    store.sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_stored::Limits;

    fn stored(changes: Vec<NoteChange>) -> Vec<(u64, Vec<u8>)> {
        let kept = changes.into_iter();
        kept.filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }

    #[test]
    fn notes_are_read_as_they_were_written_and_damage_is_an_error() {
        let owner = Owner {
            cluster: Some(9),
            group: GroupId(3),
            origin: 4,
        };
        let mut notes = Notes::new(Index(0), []);
        let answer = Answer::new(SessionId(2), Index(5), Bytes::from("yes"));
        let update = notes.update(&Limits::default(), Index(6), vec![answer]);
        let (index, crc32) = (Index(5), 77);
        let mut written = stored(changes(owner, &update));
        written.extend(stored(vec![
            witness(Witness { index, crc32 }),
            rejected(&[index]),
            version(2),
        ]));
        notes.commit(update);
        let recorded = Recorded {
            owner,
            notes,
            witness: Some(Witness { index, crc32 }),
            rejected: vec![index],
            version: 2,
        };
        assert_eq!(decode(written.clone()).unwrap(), Some(recorded));
        assert_eq!(decode(Vec::new()).unwrap(), None);

        assert!(decode(written[1..].to_vec()).is_err(), "no header");
        for (note, length) in [(0, 39), (0, 41), (1, 7), (2, 16), (3, 9), (4, 8)] {
            let mut damaged = written.clone();
            damaged[note].1.resize(length, 0);
            assert!(decode(damaged).is_err(), "note {note} of {length} bytes");
        }
        let mut later = written;
        later[0].1[0] = 2;
        assert!(decode(later).is_err());
    }

    #[test]
    fn random_notes_cause_no_panic() {
        use rand::{Rng, SeedableRng, rngs::StdRng};
        let (mut rng, mut decoded) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..10_000 {
            let note = |_| {
                let words = (0..rng.random_range(4..6)).map(|_| rng.random_range(0..3u64));
                let mut value: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
                value.truncate(rng.random_range(0..80));
                (rng.random_range(0..4), value)
            };
            decoded += u32::from(decode((0..3).map(note).collect()).is_ok());
        }
        assert!((1..10_000).contains(&decoded), "{decoded}");
    }
}
