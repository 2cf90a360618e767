//! Damages a file of a node, without knowledge of its format.
//!
//! Most damage hits bytes that were written recently, because recovery must distinguish those from a torn write.

use crate::plan::magnitude;
use crate::world::{Node, World};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const SECTOR_BYTES: usize = 512;

/// The contents of files at one moment.
#[derive(Default)]
pub(super) struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Files {
    /// Reads the data directories of all nodes.
    pub(super) fn read(world: &World) -> Files {
        let mut files = Files::default();
        for node in world.nodes() {
            files.add(&world.data(node));
        }
        files
    }

    /// A running node may delete a file at any time, so errors are ignored.
    fn add(&mut self, directory: &Path) {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                self.add(&path);
            } else if let Ok(bytes) = fs::read(&path) {
                self.0.insert(path, bytes);
            }
        }
    }

    /// Flips a bit or zeroes a sector, and describes that. Bytes are recent if they differ from `self`.
    pub(super) fn damage(&self, world: &World, node: Node, rng: &mut Rng) -> Option<String> {
        let mut now = Files::default();
        now.add(&world.data(node));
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
        let bytes = &now.0[path];
        let (verb, offset, replacement) = if rng.u32(0..4) > 0 {
            (
                "a bit flips",
                offset,
                vec![bytes[offset] ^ (1 << rng.u8(0..8))],
            )
        } else {
            let start = offset - offset % SECTOR_BYTES;
            let length = SECTOR_BYTES.min(bytes.len() - start);
            ("a sector is zeroed", start, vec![0; length])
        };
        let file = File::options().write(true).open(path).ok()?;
        world.mark_damaged(node);
        let result = file.write_all_at(&replacement, offset as u64);
        result.expect("the test's host has no faults");
        let name = path.strip_prefix(world.directory()).unwrap_or(path);
        let length = bytes.len();
        Some(format!(
            "{}: {verb} at byte {offset} of {length}",
            name.display()
        ))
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
    let mut files = Files::default();
    files.add(&world.data(node));
    let written = files.changes_since(&Files::default());
    let mut places = Vec::new();
    for number in (0..3).filter(|_| !written.is_empty()) {
        let (path, range) = match number {
            0 => written[rng.usize(0..written.len())].clone(),
            _ => choose_by_length(&written, rng),
        };
        let offset = rng.usize(range);
        // The node may have deleted the file meanwhile.
        if let Ok(file) = File::options().write(true).open(path) {
            world.mark_damaged(node);
            let byte = files.0[path][offset] ^ (1 << rng.u8(0..8));
            let result = file.write_all_at(&[byte], offset as u64);
            result.expect("the test's host has no faults");
            let name = path.strip_prefix(world.directory()).unwrap_or(path);
            places.push(format!("{} at byte {offset}", name.display()));
        }
    }
    format!("bits flip in {places:?}")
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
