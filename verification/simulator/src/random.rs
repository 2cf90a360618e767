//! Seeded random numbers.
//!
//! The words come from ChaCha8, a published cipher, and every draw is made of them here, so that a seed
//! that found something years ago finds it still. Each part of a simulation draws from a stream of its
//! own: taking one fault out of a run leaves alone what the others draw.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{RngCore, SeedableRng};
use std::ops::RangeInclusive;

/// A stream of random numbers.
#[derive(Clone, Debug)]
pub struct Random {
    words: ChaCha8Rng,
    is_scrambled: bool,
    is_aimed: bool,
}

impl Random {
    /// Stream number `stream` of `seed`.
    pub fn new(seed: u64, stream: u64) -> Self {
        let mut words = ChaCha8Rng::seed_from_u64(seed);
        words.set_stream(stream);
        Random {
            words,
            is_scrambled: crate::is_scrambled(seed),
            is_aimed: crate::is_aimed(seed),
        }
    }

    /// Whether the stream belongs to a scrambled run.
    #[doc(hidden)]
    pub fn is_scrambled(&self) -> bool {
        self.is_scrambled
    }

    /// Whether the stream belongs to an aimed run.
    #[doc(hidden)]
    pub fn is_aimed(&self) -> bool {
        self.is_aimed
    }

    /// A number below `bound`; 0 if the bound is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        // Lemire's multiplication without its rejection: the bias is below 2^-32 for all that is drawn.
        ((u128::from(self.words.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// A number of the range.
    pub fn within(&mut self, range: RangeInclusive<u64>) -> u64 {
        let (start, end) = range.into_inner();
        start + self.below(end.saturating_sub(start).saturating_add(1))
    }

    /// True with a probability of `percent` in 100.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// A heavy-tailed number: uniform below `scale`, then doubled repeatedly, each time with probability 1/2 and at
    /// most 12 times.
    pub fn heavy_tail(&mut self, scale: u64) -> u64 {
        let doublings = u64::from(self.words.next_u64().leading_zeros()).min(12);
        self.below(scale.max(1)) << doublings
    }

    /// A random element of `all`; `None` if it is empty.
    pub fn pick<T: Copy>(&mut self, all: &[T]) -> Option<T> {
        let at = usize::try_from(self.below(all.len() as u64)).unwrap_or_default();
        all.get(at).copied()
    }

    /// Shuffles `all` in place.
    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        for last in (1..all.len()).rev() {
            let other = self.below(last as u64 + 1) as usize;
            all.swap(last, other);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_means_the_same_for_ever() {
        let mut random = Random::new(7, 1);
        let drawn: Vec<u64> = (0..5).map(|_| random.below(1000)).collect();
        assert_eq!(drawn, [992, 9, 721, 528, 58]);
    }

    #[test]
    fn streams_of_a_seed_differ() {
        let draw = |stream| Random::new(1, stream).below(u64::MAX);
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn draws_stay_within_and_reach_both_ends() {
        let mut random = Random::new(3, 0);
        let drawn: std::collections::BTreeSet<u64> =
            (0..200).map(|_| random.within(4..=6)).collect();
        assert_eq!(drawn, [4, 5, 6].into());
        assert_eq!(random.below(0), 0);
    }
}
