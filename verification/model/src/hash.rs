//! Hashes that are the same in every run.

use ahash::RandomState;
use std::fmt::{self, Debug, Write};
use std::hash::Hash;

/// The 64-bit hash of `value` under the checker's fixed seeds.
#[inline]
pub(crate) fn fixed_hash<T: Hash + ?Sized>(value: &T) -> u64 {
    FIXED.hash_one(value)
}

/// Any four constants will do; these are the first digits of pi, to hide nothing.
const FIXED: RandomState = RandomState::with_seeds(
    0x243f_6a88_85a3_08d3,
    0x1319_8a2e_0370_7344,
    0xa409_3822_299f_31d0,
    0x082e_fa98_ec4e_6c89,
);

/// A bijection in which every bit of the result depends on every bit of `word`: the finalizer of SplitMix64.
#[inline]
pub(crate) fn mix(word: u64) -> u64 {
    let word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ word >> 31
}

/// A hash of the debug output of `value`. The order of the members between braces does not count, because a `HashMap`
/// prints them in any order.
pub(crate) fn text_hash(value: &dyn Debug) -> u64 {
    let mut text = TextHasher::default();
    // An error comes from the value's own `Debug`, and the output so far still identifies it in part.
    let _ = write!(text, "{value:?}");
    text.inner.finish()
}

#[derive(Default)]
struct TextHasher {
    inner: Braces,
    outer: Vec<Braces>,
}

/// The text between two braces, as far as it is written.
#[derive(Default)]
struct Braces {
    /// The sum of the hashes of the complete members.
    sum: u64,
    member: u64,
    /// The number of lists and tuples that are open in the current member.
    depth: usize,
}

impl Braces {
    fn add(&mut self, word: u64) {
        self.member = (self.member.rotate_left(5) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.sum.wrapping_add(fixed_hash(&self.member))
    }
}

impl Write for TextHasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            let inner = &mut self.inner;
            match byte {
                b' ' if inner.member == 0 => {}
                b'{' => self.outer.push(std::mem::take(inner)),
                b'}' => {
                    let hash = inner.finish();
                    *inner = self.outer.pop().unwrap_or_default();
                    inner.add(hash);
                }
                b',' if inner.depth == 0 && !self.outer.is_empty() => {
                    (inner.sum, inner.member) = (inner.finish(), 0);
                }
                _ => {
                    inner.depth += usize::from(matches!(byte, b'[' | b'('));
                    inner.depth -= usize::from(matches!(byte, b']' | b')') && inner.depth > 0);
                    inner.add(byte.into());
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;

    #[test]
    fn text_hash_ignores_the_order_of_a_map_but_not_of_a_list() {
        let map =
            |shift: u8| HashMap::<_, _>::from_iter((0..50).map(|key| (key, [key ^ shift, 1])));
        assert_eq!(text_hash(&Some(map(0))), text_hash(&Some(map(0))));
        assert_ne!(text_hash(&map(0)), text_hash(&map(1)));
        let list = |values: [u8; 4]| text_hash(&HashMap::from([(0, values)]));
        assert_ne!(list([1, 2, 3, 4]), list([1, 3, 2, 4]));
        assert_ne!(text_hash(&"}{,"), text_hash(&"}{,a"));
    }
}
