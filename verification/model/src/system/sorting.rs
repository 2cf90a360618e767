//! A sort for the few messages or events of one state.

/// Sorts stably, by insertion. The standard library does the same for up to 20 elements, but its code for longer slices would
/// be compiled again for each machine.
pub(crate) fn sort_few<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    for next in 1..items.len() {
        let (own, mut at) = (key(&items[next]), next);
        while at > 0 && key(&items[at - 1]) > own {
            items.swap(at - 1, at);
            at -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::sort_few;

    #[test]
    fn every_short_list_is_sorted_stably() {
        for code in 0..3_u32.pow(5) {
            let mut items = [0, 1, 2, 3, 4].map(|at| (code / 3_u32.pow(at) % 3, at));
            let mut expected = items;
            expected.sort_unstable();
            sort_few(&mut items, |(key, _)| *key);
            assert_eq!(items, expected);
        }
    }
}
