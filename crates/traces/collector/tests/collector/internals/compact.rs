//! When spans are moved to the end of the log.

use quorate_collector::internals::count_to_move;

#[test]
fn spans_are_moved_only_if_that_releases_much_more() {
    let count = |places: &[(u64, u64)], end: u64| {
        let places: Vec<_> = places.iter().map(|(at, n)| (at << 20, n << 20)).collect();
        count_to_move(&places, end << 20)
    };
    assert_eq!(count(&[], 100), 0);
    assert_eq!(count(&[(0, 1)], 10), 0, "a short log");
    assert_eq!(count(&[(0, 5), (5, 5), (10, 5)], 15), 0, "all is needed");
    assert_eq!(count(&[(0, 1), (1, 1), (98, 1), (99, 1)], 100), 2);
    assert_eq!(count(&[(0, 10), (500, 10)], 1000), 1, "a round is limited");
}
