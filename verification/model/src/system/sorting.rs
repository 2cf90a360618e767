//! Sorts that generate little code. Each call of a standard sort compiles several kilobytes again.

use std::cmp::Ordering;

/// Sorts the few messages or events of one state stably, by insertion, as the standard library does for up to 20 elements.
pub(crate) fn sort_few<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    for next in 1..items.len() {
        let (own, mut at) = (key(&items[next]), next);
        while at > 0 && key(&items[at - 1]) > own {
            items.swap(at - 1, at);
            at -= 1;
        }
    }
}

/// Sorts any number of items stably, outside the inner loops of a search. All callers share one instance of the standard sort.
pub(crate) fn sort_cold<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    for (one, other) in swaps(items.len(), &|a, b| compare(&items[a], &items[b])) {
        items.swap(one, other);
    }
}

/// The swaps that sort a list, given a comparison of its positions.
fn swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources = Vec::from_iter(0..len);
    sources.sort_by(|one, other| compare(*one, *other));
    let mut swaps = Vec::new();
    // Follow each cycle of the permutation once. A finished position becomes its own source.
    for start in 0..len {
        let mut at = start;
        while sources[at] != start {
            swaps.push((at, sources[at]));
            at = std::mem::replace(&mut sources[at], at);
        }
        sources[at] = at;
    }
    swaps
}

#[cfg(test)]
mod tests {
    use super::{sort_cold, sort_few};

    #[test]
    fn every_short_list_is_sorted_stably() {
        for code in 0..3_u32.pow(5) {
            let mut items = [0, 1, 2, 3, 4].map(|at| (code / 3_u32.pow(at) % 3, at));
            let mut expected = items;
            expected.sort_unstable();
            let mut copy = items;
            sort_cold(&mut copy, |one, other| one.0.cmp(&other.0));
            assert_eq!(copy, expected);
            sort_few(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
