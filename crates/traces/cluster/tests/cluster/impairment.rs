//! Which nodes are left out of the ledgers.

use quorate_cluster::NodeId;
use quorate_cluster::internals::{Suspensions, ends_to_leave_out};
use std::time::{Duration, Instant};

#[test]
fn the_fewest_ends_of_broken_links_are_left_out() {
    let left_out = |links: &[(u32, u32)]| {
        let links = links.iter().map(|&(from, to)| (NodeId(from), NodeId(to)));
        let ends = ends_to_leave_out(links.collect()).into_iter();
        Vec::from_iter(ends.map(|(_, node)| node.0))
    };
    assert_eq!(left_out(&[(3, 2)]), [2]);
    assert_eq!(left_out(&[(3, 2), (2, 3)]), [3]);
    assert_eq!(left_out(&[(1, 2), (1, 3), (1, 4)]), [1]);
    assert_eq!(left_out(&[(1, 2), (3, 4)]), [4, 2]);
}

#[test]
fn a_repeated_suspension_doubles_until_the_node_restarts() {
    let (node, start) = (NodeId(2), Instant::now());
    let at = |secs| start + Duration::from_secs(secs);
    let mut suspensions = Suspensions::default();
    suspensions.note(node, 0, true, start);
    let mut length = |suspicions, is_fit, secs| {
        suspensions.note(node, suspicions, is_fit, at(secs));
        (secs..)
            .take_while(|now| suspensions.is_suspended(node, at(*now)))
            .count()
    };
    assert_eq!(length(1, true, 0), 3);
    assert_eq!(length(2, true, 1), 3);
    assert_eq!(length(3, true, 10), 6);
    assert_eq!(length(4, true, 20), 12);
    assert_eq!(length(4, false, 21), 3);
    assert_eq!(length(5, true, 30), 3);
}
