//! The successors that were generated, but not yet compared with the visited states.

use super::directory::Directory;
use super::queue::{ActionIndex, Check, PathWriter, Paths, Queue, check_of};
use super::space::Successor;
use super::visited::Visited;
use super::{Error, FREE_BITS, in_parallel};
use std::sync::{Mutex, PoisonError};

/// Fingerprints are divided by this many of their highest bits, so that threads can sort and look up the parts.
const BUCKET_BITS: u32 = 6;

/// The number of successors beyond which a batch takes all its room at once.
const SMALL: usize = 1 << 16;

/// The memory of one successor.
pub(super) const SUCCESSOR_BYTES: usize = size_of::<u128>() + size_of::<Step>();

pub(super) struct Batch {
    /// Fingerprints, each with the index of its step in the free bits. So the earliest of equal ones is sorted first.
    buckets: Vec<Vec<u128>>,
    steps: Vec<Step>,
    /// The chunks of the queue that were expanded.
    parents: Vec<u8>,
    parent_count: u32,
    /// The number of successors for which a large batch reserves room; 0 once it has done so.
    capacity: usize,
}

struct Step {
    /// The position of the state in `parents`.
    parent: u32,
    action: ActionIndex,
    check: Check,
}

impl Batch {
    /// A batch that will be flushed at about `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        Batch {
            buckets: vec![Vec::new(); 1 << BUCKET_BITS],
            steps: Vec::new(),
            parents: Vec::new(),
            parent_count: 0,
            capacity: bytes / SUCCESSOR_BYTES / 8 * 9,
        }
    }

    /// Growing in steps would copy the lists, and the allocator may keep the old copies. The system provides reserved
    /// memory only when it is used. If it refuses, the lists grow in steps after all.
    fn reserve(&mut self) {
        let more = std::mem::take(&mut self.capacity).saturating_sub(self.steps.len());
        let _ = self.steps.try_reserve_exact(more);
        for bucket in &mut self.buckets {
            let _ = bucket.try_reserve_exact(more >> BUCKET_BITS);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.steps.len() * SUCCESSOR_BYTES + self.parents.len()
    }

    /// Adds the successors of a chunk that has `states` states.
    pub(super) fn add(&mut self, chunk: &[u8], states: u32, successors: &[Successor]) {
        if successors.is_empty() {
            return;
        }
        if self.capacity > 0 && self.steps.len() >= SMALL {
            self.reserve();
        }
        for successor in successors {
            let bucket = (successor.fingerprint >> (u128::BITS - BUCKET_BITS)) as usize;
            self.buckets[bucket].push(successor.fingerprint | self.steps.len() as u128);
            self.steps.push(Step {
                parent: self.parent_count + successor.parent,
                action: successor.action,
                check: check_of(successor.fingerprint),
            });
        }
        self.parents.extend_from_slice(chunk);
        self.parent_count += states;
    }

    /// Empties the batch. Adds its new states to `visited` and `queue`, and returns their number.
    pub(super) fn flush(
        &mut self,
        directory: &mut Directory,
        visited: &mut Visited,
        queue: &mut Queue,
        threads: usize,
    ) -> Result<usize, Error> {
        self.keep_new(directory, visited, threads)?;
        let count = self.buckets.iter().map(Vec::len).sum();
        if count > 0 {
            let mut is_new = vec![0_u64; self.steps.len().div_ceil(64)];
            let fingerprints = self.buckets.iter().flatten().map(|key| {
                let step = (key & FREE_BITS) as usize;
                is_new[step / 64] |= 1 << (step % 64);
                key & !FREE_BITS
            });
            visited.add(directory, fingerprints)?;
            self.enqueue(&is_new, PathWriter::new(directory)?, queue)?;
        }
        self.buckets.iter_mut().for_each(Vec::clear);
        self.steps.clear();
        self.parents.clear();
        self.parent_count = 0;
        Ok(count)
    }

    /// Sorts the buckets, and keeps the first occurrence of each state that is not visited.
    fn keep_new(
        &mut self,
        directory: &Directory,
        visited: &Visited,
        threads: usize,
    ) -> Result<(), Error> {
        let buckets = Mutex::new(self.buckets.iter_mut());
        let next = || {
            buckets
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .next()
        };
        let results = in_parallel(&mut vec![(); threads], |()| {
            while let Some(keys) = next() {
                keys.sort_unstable();
                keys.dedup_by_key(|key| *key & !FREE_BITS);
                visited.remove_from(directory, keys)?;
            }
            Ok(())
        });
        results.into_iter().collect()
    }

    /// Writes the paths of the steps whose bits are set, in the order in which they were generated.
    fn enqueue(
        &self,
        is_new: &[u64],
        mut writer: PathWriter,
        queue: &mut Queue,
    ) -> Result<(), Error> {
        let (mut parents, mut read) = (Paths::new(&self.parents), 0);
        let steps = self.steps.iter().enumerate();
        for (_, step) in steps.filter(|(at, _)| is_new[at / 64] >> (at % 64) & 1 == 1) {
            while read <= step.parent {
                parents.advance();
                read += 1;
            }
            parents.path.push(step.action);
            writer.push(&parents.path, step.check)?;
            parents.path.pop();
        }
        writer.finish(queue)
    }
}
