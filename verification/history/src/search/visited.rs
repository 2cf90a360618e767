//! The configurations that the search has visited.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Returns 128 pseudo-random bits for `index`. A configuration's hash is the XOR of those of its parts (Zobrist), so
/// the chance of any collision among a billion configurations is below 10⁻²⁰.
pub(super) fn fingerprint(index: usize) -> u128 {
    let mix = |seed: u64| {
        // SplitMix64.
        let z = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u128::from(z ^ (z >> 31))
    };
    mix(2 * index as u64 + 1) << 64 | mix(2 * index as u64 + 2)
}

/// Uses the bits of a fingerprint as they are.
#[derive(Default)]
struct Prehashed(u64);

impl Hasher for Prehashed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes
            .iter()
            .fold(self.0, |hash, &byte| hash.rotate_left(8) ^ u64::from(byte));
    }

    fn write_u128(&mut self, fingerprint: u128) {
        self.0 = fingerprint as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

const END: usize = usize::MAX;

/// For each hash, a linked list of the sets of optional nodes with which it was visited.
#[derive(Default)]
pub(super) struct Visited {
    heads: HashMap<u128, usize, BuildHasherDefault<Prehashed>>,
    next: Vec<usize>,
    sets: Vec<u64>,
}

impl Visited {
    /// Records a configuration, unless `hash` was visited with a subset of `optional`. Returns whether it was recorded.
    pub(super) fn insert(&mut self, hash: u128, optional: &[u64], work: &mut usize) -> bool {
        let head = self.heads.entry(hash).or_insert(END);
        let mut at = *head;
        while at != END {
            *work += 1;
            let known = &self.sets[at * optional.len()..][..optional.len()];
            if known
                .iter()
                .zip(optional)
                .all(|(known, new)| known & !new == 0)
            {
                return false;
            }
            at = self.next[at];
        }
        self.next.push(*head);
        *head = self.next.len() - 1;
        self.sets.extend(optional);
        true
    }

    /// Includes the old table, which exists beside the new one while the table grows.
    pub(super) fn size_bytes(&self) -> usize {
        let table = self.heads.capacity() * size_of::<(u128, usize)>();
        2 * table + 8 * (self.next.capacity() + self.sets.capacity())
    }
}
