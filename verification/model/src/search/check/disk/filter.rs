//! A Bloom filter of the visited states, which spares most new states a lookup on disk.
//!
//! All bits of a fingerprint are in one word, and words are in the order of the fingerprints. So a sorted batch passes
//! through the filter's memory from one end to the other.

use super::Fingerprint;

/// With this many states in a word, one new state in about 200 is taken for a visited one.
const STATES_PER_WORD: u64 = 4;
/// A filter is built from all visited states, so it grows seldom and by much.
const GROWTH: u64 = 8;

pub(super) struct Filter {
    words: Vec<u64>,
    words_max: u64,
}

impl Filter {
    /// An empty filter with room for several times `states`, as far as `bytes_max` allows.
    pub(super) fn new(states: u64, bytes_max: u64) -> Self {
        let words_max = (bytes_max / 8).max(1);
        let words = (states * GROWTH / STATES_PER_WORD).clamp(1, words_max);
        Filter {
            words: vec![0; words as usize],
            words_max,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.words.len() as u64 * 8
    }

    /// Whether a larger filter is both needed for `states` and allowed.
    pub(super) fn should_grow(&self, states: u64) -> bool {
        let words = self.words.len() as u64;
        words < self.words_max && states > words * STATES_PER_WORD
    }

    #[inline]
    pub(super) fn insert(&mut self, fingerprint: Fingerprint) {
        let (word, bits) = self.position(fingerprint);
        self.words[word] |= bits;
    }

    #[inline]
    pub(super) fn may_contain(&self, fingerprint: Fingerprint) -> bool {
        let (word, bits) = self.position(fingerprint);
        self.words[word] & bits == bits
    }

    #[inline]
    fn position(&self, fingerprint: Fingerprint) -> (usize, u64) {
        let word = ((fingerprint >> 64) * self.words.len() as u128) >> 64;
        let low = (fingerprint >> 32) as u32;
        let bit = |shift: u32| 1_u64 << (low >> shift & 63);
        (word as usize, bit(0) | bit(6) | bit(12) | bit(18) | bit(24))
    }
}
