//! How long entries wait for a shared sync.

use quorate_cluster::NodeId;
use quorate_cluster::internals::{Commits, LARGE_BYTES, REVISIONS_DELAY, SPANS_DELAY};
use quorate_ledger::{Kind, Ledger, LedgerId, Slots, View};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Node 1 of a ring of nodes with two copies.
fn in_ring(nodes: u32) -> (Commits, watch::Receiver<Option<Instant>>) {
    let mut view = View::default();
    for owner in 1..=nodes {
        let holders = [owner, owner % nodes + 1].map(NodeId);
        let ledger = Ledger::new(NodeId(owner), holders, Slots::ALL);
        view.ledgers.insert(LedgerId(owner.into()), ledger);
    }
    let (mut commits, deadlines) = Commits::new(NodeId(1));
    commits.observe(&view);
    (commits, deadlines)
}

#[test]
fn entries_wait_until_each_ledger_of_the_node_can_have_one() {
    let ((mut commits, deadline), now) = (in_ring(5), Instant::now());
    for _ in 0..2 {
        assert!(commits.delay(Kind::Sealed, 100, now));
        assert_eq!(*deadline.borrow(), Some(now + REVISIONS_DELAY));
        assert!(commits.delay(Kind::Spans, 100, now));
        assert!(commits.delay(Kind::Sealed, 100, now));
        assert_eq!(*deadline.borrow(), Some(now + SPANS_DELAY));
        assert!(!commits.delay(Kind::Spans, 100, now));
        commits.clear();
        assert_eq!(*deadline.borrow(), None);
    }
}

#[test]
fn a_large_entry_waits_longer_only_after_a_request_with_several_parts() {
    let ((mut commits, deadline), mut now) = (in_ring(3), Instant::now());
    let mut request = |parts: usize| {
        now += Duration::from_millis(50);
        assert!(commits.delay(Kind::Spans, LARGE_BYTES, now));
        let wait = deadline.borrow().unwrap() - now;
        for _ in 1..parts {
            commits.delay(Kind::Spans, LARGE_BYTES, now + Duration::from_millis(4));
        }
        commits.clear();
        wait.as_millis()
    };
    let waits = [1, 1, 2, 2, 2, 1, 1].map(&mut request);
    assert_eq!(waits, [2, 2, 2, 10, 10, 10, 2]);
}

#[test]
fn spans_do_not_wait_on_a_node_with_one_ledger() {
    assert!(!in_ring(1).0.delay(Kind::Spans, 100, Instant::now()));
}
