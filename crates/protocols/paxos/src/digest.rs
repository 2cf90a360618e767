//! The digest: a hash of a node's state, which the log stores as an [`Outline`].
//!
//! Each key and its value are hashed to a pseudo-random bit vector, and the digest is the XOR of these vectors. A step
//! can therefore update the digest in constant time. A repair compares the stored digest with the digest of the intact
//! records, to find out which keys the damaged records held.
//!
//! Digests are stored on disk, so the hash function must never change. Changing the `Hash` implementation of a key type
//! also makes the stored digests useless for a repair.

use crate::{Ballot, Durable, Instance};
use quorate_machine::{Outline, Value};
use std::hash::{Hash, Hasher};

/// A vector of 192 bits. Adding two vectors means XORing them, as in linear algebra over GF(2).
pub(crate) type Vector = [u64; 3];

/// The maximum number of linearly independent vectors that [`is_sum_of_some`] considers. This limit keeps the probability
/// of an accidental match at about 2^-48: the subsets of 144 vectors give 2^144 XOR results, out of 2^192 possible
/// vectors.
pub(crate) const CANDIDATES_MAX: usize = 144;

/// A hash of a node's durable state ([`Durable`]), which a repair uses to detect lost records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    /// A hash of the node's values: the XOR of one pseudo-random vector per key that has an accepted or decided value.
    /// After a release, the XOR also includes a vector for the lowest key that is kept.
    pub(crate) values: Vector,
    /// A hash of the node's ballots. Each undecided key is hashed with its promised and accepted ballots, and the
    /// results are XORed.
    pub(crate) ballots: u64,
}

/// Leaves the digest out of the hash of a `Paxos`. The digest is derived from the node's state, which is already hashed.
impl Hash for Digest {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Digest {
    pub(crate) fn of<K: Value + Ord, V: Value>(state: &Durable<K, V>) -> Self {
        let mut digest = Digest::default();
        digest.toggle_released(state.released.as_ref());
        for (key, instance) in &state.instances {
            digest.toggle(key, instance);
        }
        digest
    }

    /// XORs `instance` into the digest. A second call with the same arguments removes it again.
    pub(crate) fn toggle<K: Value, V: Value>(&mut self, key: &K, instance: &Instance<V>) {
        if let Some(value) = value_hash(key, instance) {
            add(&mut self.values, vector(value));
        }
        self.ballots ^= ballots_hash(key, instance);
    }

    /// XORs `below`, the lowest key that is not released, into the digest. A second call removes it again.
    pub(crate) fn toggle_released<K: Value>(&mut self, below: Option<&K>) {
        if let Some(below) = below {
            add(&mut self.values, vector(hash(&(0_u8, below))));
        }
    }

    /// Converts the digest to an `Outline`, the five 64-bit words that the log stores. The fifth word is zero here. It is
    /// reserved for the crate `quorate-views`, which adds membership changes to Paxos.
    pub(crate) fn to_outline(self) -> Outline {
        let [first, second, third] = self.values;
        [first, second, third, self.ballots, 0]
    }

    pub(crate) fn from_outline([first, second, third, ballots, _]: Outline) -> Self {
        let values = [first, second, third];
        Digest { values, ballots }
    }
}

/// Hashes a key and its accepted or decided value, or returns `None` if it has no value. The hash does not change when
/// an accepted value becomes decided.
pub(crate) fn value_hash<K: Value, V: Value>(key: &K, instance: &Instance<V>) -> Option<u64> {
    let value = match instance {
        Instance::Decided(value) => value,
        Instance::Open(acceptor) => &acceptor.accepted.as_ref()?.value,
    };
    Some(hash(&(1_u8, key, value)))
}

/// Hashes a key with its promised and accepted ballots. Returns zero if the key is decided or has no promised ballot.
pub(crate) fn ballots_hash<K: Value, V>(key: &K, instance: &Instance<V>) -> u64 {
    match instance.acceptor() {
        Some(acceptor) if acceptor.promised > Ballot::NONE => {
            let accepted = acceptor.accepted.as_ref();
            let accepted = accepted.map_or(Ballot::NONE, |proposal| proposal.ballot);
            hash(&(key, acceptor.promised, accepted))
        }
        _ => 0,
    }
}

pub(crate) fn vector(hash: u64) -> Vector {
    [1, 2, 3].map(|word| mix(hash.wrapping_add(GOLDEN_RATIO.wrapping_mul(word))))
}

pub(crate) fn add(sum: &mut Vector, other: Vector) {
    sum.iter_mut().zip(other).for_each(|(a, b)| *a ^= b);
}

/// Returns whether `target` is the XOR of a subset of `candidates`, using Gaussian elimination. Only the first
/// [`CANDIDATES_MAX`] linearly independent candidates are used, because more would make a match by chance too likely.
pub(crate) fn is_sum_of_some(target: Vector, candidates: impl Iterator<Item = Vector>) -> bool {
    let reduce = |basis: &[Vector], mut rest: Vector| {
        for base in basis {
            let mut sum = rest;
            add(&mut sum, *base);
            // One step of Gaussian elimination: XOR `base` into `rest` only if `rest` has the highest set bit of `base`.
            // `min` makes this choice, because `sum` is smaller than `rest` exactly when the XOR has cleared that bit.
            rest = rest.min(sum);
        }
        rest
    };
    let mut basis = Vec::new();
    for candidate in candidates {
        let rest = reduce(&basis, candidate);
        if rest != Vector::default() {
            basis.push(rest);
        }
        if basis.len() == CANDIDATES_MAX {
            break;
        }
    }
    reduce(&basis, target) == Vector::default()
}

const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

/// Scrambles the bits of a word, using the output function of the SplitMix64 generator.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = FixedHasher(0);
    value.hash(&mut hasher);
    hasher.finish()
}

/// A hasher whose output is the same in every release. The standard library's hasher may change between Rust versions.
struct FixedHasher(u64);

impl Hasher for FixedHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        let length = rest.len() as u64;
        let last = rest
            .iter()
            .fold(length, |last, byte| last << 8 | u64::from(*byte));
        self.write_u64(last);
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = mix(self.0.wrapping_add(GOLDEN_RATIO) ^ word);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
