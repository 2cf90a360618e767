//! Damages a file of a node, without knowledge of its format.
//!
//! Most damage hits bytes that were written recently, because recovery must distinguish those from a torn write.

use super::Kind;
use super::last_writes::{recorded_bytes, unrecorded_log};
use crate::deployment::Hit;
use crate::plan::magnitude;
use crate::world::{Node, World};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SECTOR_BYTES: usize = 512;

const PAGE_BYTES: usize = 4096;

/// The form of the damage to one place of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    Flip,
    Zeros,
    Unreadable,
    LostWrite,
    Misdirected,
}

impl Harm {
    pub(super) fn draw(kind: Kind, rng: &mut Rng) -> Harm {
        match (kind, rng.u32(0..3)) {
            (Kind::BadSector, _) | (Kind::StoreDamage, 1) => Harm::Unreadable,
            (Kind::LostWrite, _) => Harm::LostWrite,
            (Kind::MisdirectedWrite, _) => Harm::Misdirected,
            (_, 0) => Harm::Zeros,
            _ => Harm::Flip,
        }
    }

    pub(super) fn describe(self) -> &'static str {
        match self {
            Harm::Flip => "a bit flips",
            Harm::Zeros => "a sector is zeroed",
            Harm::Unreadable => "a sector becomes unreadable",
            Harm::LostWrite => "the write of a page is lost",
            Harm::Misdirected => "a sector is overwritten with another one",
        }
    }

    /// The bytes that are hit by damage at `offset` of a file with this length.
    pub(super) fn range(self, offset: usize, length: usize) -> Range<usize> {
        let unit = match self {
            Harm::Flip => 1,
            Harm::LostWrite => PAGE_BYTES,
            _ => SECTOR_BYTES,
        };
        let start = offset - offset % unit;
        start..length.min(start + unit)
    }
}

/// Damage to one place of a node's file.
pub(super) struct Damage<'a> {
    pub(super) harm: Harm,
    pub(super) path: &'a Path,
    /// The present contents of the file.
    pub(super) bytes: &'a [u8],
    pub(super) offset: usize,
    /// See [`Hit::groups`].
    pub(super) groups: Option<BTreeSet<u64>>,
}

impl Damage<'_> {
    /// Changes the file, notifies the deployment, and describes the damage. Returns `None` if the node has deleted the file.
    pub(super) fn inflict(self, world: &World, node: Node, rng: &mut Rng) -> Option<String> {
        let Damage {
            harm,
            path,
            bytes,
            offset,
            groups,
        } = self;
        let (host, length) = (world.host(node), bytes.len());
        let range = harm.range(offset, length);
        let mut replacement = vec![0; range.len()];
        let mut text = format!("{} at byte {} of {length}", harm.describe(), range.start);
        if harm == Harm::Flip {
            replacement[0] = bytes[offset] ^ (1 << rng.u8(0..8));
        } else if harm == Harm::Misdirected {
            let sectors = (0..length / SECTOR_BYTES).map(|it| it * SECTOR_BYTES);
            match rng.choice(sectors).filter(|source| *source != range.start) {
                Some(source) => {
                    replacement.copy_from_slice(&bytes[source..][..range.len()]);
                    text += &format!(", that of byte {source}");
                }
                // The sector belongs to another file.
                None => rng.fill(&mut replacement),
            }
        }
        let entry = path.strip_prefix(world.data(node)).ok()?.to_owned();
        let text = format!("{}/data/{}: {text}", world.name(node), entry.display());
        world.deployment().admit(node, &Hit { entry, groups });
        let is_done = match harm {
            Harm::Unreadable => host.make_unreadable(path, offset as u64),
            _ => host.corrupt(path, range.start as u64, &replacement),
        };
        is_done.then_some(text)
    }
}

/// All files below a directory, by name. `reserve` is left out, because it is large and has no data.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.retain(|path| !path.ends_with("reserve"));
    paths.sort();
    let expand = |path: PathBuf| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    };
    paths.into_iter().flat_map(expand).collect()
}

/// The contents of files at one moment.
#[derive(Default)]
pub(super) struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    /// Reads the data directories of all nodes.
    pub(super) fn read(world: &World) -> Files {
        Files::of(
            world
                .nodes()
                .into_iter()
                .flat_map(|node| files_below(&world.data(node))),
        )
    }

    /// A running node may delete a file at any time, so errors are ignored.
    fn of(paths: impl IntoIterator<Item = PathBuf>) -> Files {
        let read = |path| Some((fs::read(&path).ok()?, path));
        Files(
            paths
                .into_iter()
                .filter_map(read)
                .map(|(bytes, path)| (path, bytes))
                .collect(),
        )
    }

    /// Damages one of the node's files in `paths`, and describes that. Bytes are recent if they differ from `self`.
    pub(super) fn damage(
        &self,
        world: &World,
        node: Node,
        paths: Vec<PathBuf>,
        harm: Harm,
        rng: &mut Rng,
    ) -> Option<String> {
        let now = Files::of(paths);
        let written = now.changes_since(&Files::default());
        let recent = now.changes_since(self);
        let (path, offset) = if !recent.is_empty() && rng.u32(0..4) > 0 {
            let (path, range) = choose_by_length(&recent, rng);
            let reach = if rng.bool() { SECTOR_BYTES } else { usize::MAX };
            let distance = magnitude(rng, 1..=range.len().min(reach) as u64);
            (path, range.end - distance as usize)
        } else {
            let (path, range) = rng.choice(&written)?;
            (*path, rng.usize(range.clone()))
        };
        now.inflict(world, node, (path, offset), harm, rng)
    }

    fn inflict(
        &self,
        world: &World,
        node: Node,
        (path, mut offset): (&Path, usize),
        mut harm: Harm,
        rng: &mut Rng,
    ) -> Option<String> {
        let (bytes, groups) = (&self.0[path], Some(BTreeSet::new()));
        if harm != Harm::Unreadable {
            let rest = &bytes[harm.range(offset, bytes.len()).end..];
            if unrecorded_log(path).is_some_and(|log| !log.is_settled(rest)) {
                harm = Harm::Flip;
            }
            if let Some(end) = recorded_bytes(path, written(bytes)).filter(|end| offset >= *end) {
                offset = rng.choice(0..end)?;
            }
        }
        world.mark_damaged(node);
        Damage {
            harm,
            path,
            bytes,
            offset,
            groups,
        }
        .inflict(world, node, rng)
    }

    /// The files that differ from `earlier`, each with the range from its first to its last changed byte.
    fn changes_since(&self, earlier: &Files) -> Vec<(&Path, Range<usize>)> {
        let changes = self.0.iter().filter_map(|(path, bytes)| {
            let before = earlier.0.get(path).map_or(&[][..], Vec::as_slice);
            Some((path.as_path(), changed_range(before, bytes)?))
        });
        changes.collect()
    }
}

/// Flips two bits among all bytes that the node has written, and one in any of its files, and describes that.
pub(super) fn rot(world: &World, node: Node, rng: &mut Rng) -> String {
    let files = Files::of(files_below(&world.data(node)));
    let written = files.changes_since(&Files::default());
    let mut places = Vec::new();
    for number in (0..3).filter(|_| !written.is_empty()) {
        let (path, range) = match number {
            0 => written[rng.usize(0..written.len())].clone(),
            _ => choose_by_length(&written, rng),
        };
        let offset = rng.usize(range);
        places.extend(files.inflict(world, node, (path, offset), Harm::Flip, rng));
    }
    places.join("; ")
}

fn choose_by_length<'a>(
    changes: &[(&'a Path, Range<usize>)],
    rng: &mut Rng,
) -> (&'a Path, Range<usize>) {
    let mut position = rng.usize(0..changes.iter().map(|(_, range)| range.len()).sum());
    for (path, range) in changes {
        match position.checked_sub(range.len()) {
            Some(rest) => position = rest,
            None => return (path, range.clone()),
        }
    }
    unreachable!("the position is below the sum of the lengths")
}

/// The contents of a file without the space that is allocated ahead.
pub(super) fn written(bytes: &[u8]) -> &[u8] {
    &bytes[..changed_range(&[], bytes).map_or(0, |range| range.end)]
}

/// The range from the first to the last byte that differs. New zeros do not count, because files are allocated ahead.
fn changed_range(before: &[u8], after: &[u8]) -> Option<Range<usize>> {
    const BLOCK_BYTES: usize = 4096;
    let differs = |offset: &usize| after[*offset] != before.get(*offset).copied().unwrap_or(0);
    // Comparing whole blocks first is much faster without optimisation.
    let blocks = (0..after.len()).step_by(BLOCK_BYTES);
    let blocks = blocks.map(|start| start..after.len().min(start + BLOCK_BYTES));
    let blocks = blocks.filter(|block| match before.get(block.clone()) {
        Some(old) => *old != after[block.clone()],
        None => {
            block.start < before.len() || after[block.clone()] != [0; BLOCK_BYTES][..block.len()]
        }
    });
    let first = blocks.clone().flatten().find(differs)?;
    let last = blocks.flatten().rfind(differs)?;
    Some(first..last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_range_covers_appended_and_overwritten_bytes() {
        assert_eq!(changed_range(b"abc", b"abcde"), Some(3..5));
        assert_eq!(changed_range(b"abcde", b"aXcXe"), Some(1..4));
        assert_eq!(changed_range(b"abc", b"abc"), None);
    }

    #[test]
    fn changed_range_ignores_space_that_is_allocated_ahead() {
        let mut file = vec![0; 20_000];
        assert_eq!(changed_range(&[], &file), None);
        file[5000..9000].fill(1);
        assert_eq!(changed_range(&[], &file), Some(5000..9000));
    }
}
