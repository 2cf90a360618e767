//! The tree against a plain list, and the work of its searches.

use super::*;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

/// All keys of up to three bytes from a small alphabet, in which bounds and prefixes often coincide.
fn keys() -> Vec<Bytes> {
    let mut keys = vec![Vec::new()];
    for shorter in 0..13 {
        keys.extend([0, b'a', 255].map(|byte| [&keys[shorter][..], &[byte]].concat()));
    }
    keys.into_iter().map(Bytes::from).collect()
}

/// Checks the balance and the summaries of all nodes.
fn check_invariants(tree: &IntervalTree<u8>) {
    let Some(node) = &tree.0 else { return };
    node.children.iter().for_each(check_invariants);
    let [left, right] = node.children.each_ref().map(IntervalTree::height);
    assert!(left.abs_diff(right) <= 1 && node.height == 1 + left.max(right));
    let ends = tree.pairs().into_iter().map(|(interval, _)| &interval.end);
    assert_eq!(ends.max(), Some(&node.end_max));
}

#[test]
fn searches_agree_with_a_list_on_random_intervals() {
    let keys = keys();
    for seed in 0..20 {
        let mut rng = Rng::with_seed(seed);
        let key = |rng: &mut Rng| keys[rng.usize(..keys.len())].clone();
        let (mut tree, mut list) = (IntervalTree::default(), BTreeSet::new());
        for step in 0..300 {
            let drawn = (key(&mut rng), (rng.u8(..8) > 0).then(|| key(&mut rng)));
            let drawn = (drawn, rng.u8(..3));
            let known = rng.choice(&list).cloned().filter(|_| rng.u8(..4) > 0);
            // The tree first grows and then shrinks.
            if rng.usize(..300) > step {
                let ((start, end), id) = known.filter(|_| step % 9 == 0).unwrap_or(drawn);
                tree.insert(Interval::new(start.clone(), end.clone()), id);
                list.insert(((start, end), id));
            } else {
                let pair = known.unwrap_or(drawn);
                list.remove(&pair);
                let ((start, end), id) = pair;
                tree.remove(&Interval::new(start, end), id);
            }
            check_invariants(&tree);
            assert_eq!(tree.pairs().len(), list.len(), "seed {seed}");

            let key = key(&mut rng);
            let expected = list.iter().filter(|((start, end), _)| {
                *start <= key && end.as_ref().is_none_or(|end| key < *end)
            });
            let mut expected = Vec::from_iter(expected.map(|(_, id)| *id));
            let mut found = Vec::from_iter(tree.containing(&key));
            expected.sort();
            found.sort();
            assert_eq!(found, expected, "seed {seed}, {key:?}");
        }
    }
}

#[test]
fn a_search_skips_the_intervals_without_its_key() {
    type Shape = fn(u32) -> (String, Option<String>);
    let shapes: [Shape; 5] = [
        |n| (format!("m/{n:04}"), Some(format!("m/{n:04}\0"))),
        |n| (format!("m/{n:04}/"), Some(format!("m/{n:04}0"))),
        |n| (format!("x/{n:04}"), None),
        |n| (String::new(), Some(format!("b/{n:04}"))),
        |_| ("l".into(), Some("m".into())),
    ];
    for (number, shape) in shapes.into_iter().enumerate() {
        let mut tree = IntervalTree::default();
        for id in 0..2000 {
            let (start, end) = shape(id);
            tree.insert(Interval::new(start.into(), end.map(Bytes::from)), id);
        }
        tree.insert(Interval::new("c".into(), Some("w".into())), 2000);
        for key in [&b"k"[..], b"m/1000x", b"n"] {
            assert!(tree.containing(key).eq([2000]));
            let visited = tree.search(key).count();
            assert!(visited <= 30, "shape {number}: {visited} nodes");
        }
    }
}

#[test]
fn an_interval_overlaps_a_prefix_if_one_of_its_keys_has_it() {
    let keys = keys();
    for start in &keys[..13] {
        for end in keys[..13].iter().cloned().map(Some).chain([None]) {
            let interval = Interval::new(start.clone(), end);
            for prefix in &keys {
                let has_it = |key: &Bytes| key.starts_with(prefix) && interval.contains(key);
                let overlaps = interval.overlaps_prefix(prefix);
                assert_eq!(overlaps, keys.iter().any(has_it), "{interval:?} {prefix:?}");
            }
        }
    }
}

#[test]
fn equality_hashes_and_searches_ignore_the_order_of_insertion() {
    let tree = |ids: [u8; 2]| {
        let mut tree = IntervalTree::default();
        for id in ids {
            tree.insert(Interval::new(Bytes::new(), None), id);
        }
        tree
    };
    let hasher = RandomState::new();
    assert_eq!(tree([1, 2]), tree([2, 1]));
    assert_eq!(hasher.hash_one(tree([1, 2])), hasher.hash_one(tree([2, 1])));
    assert_ne!(tree([1, 2]), tree([1, 3]));
    for ids in [[1, 2], [2, 1]] {
        assert_eq!(Vec::from_iter(tree(ids).containing(b"k")), [1, 2]);
    }
}
