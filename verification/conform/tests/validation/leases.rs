//! The simulation `raft-leases` has the durations of production, and the manual states the drift that they permit.

use quorate::replica::Reads;
use quorate::{NodeId, NodeOptions, Tuning};
use quorate_verify_raft::simulation::Ledger;
use quorate_verify_raft::simulation::leases::{DRIFT_PERCENT, LEASE_TICKS, PROMISE_TICKS};
use std::time::Duration;

/// The lease period and the duration of a promise in production, in ticks of this length.
fn shipped_ticks(tick: Duration) -> (u32, u32) {
    let mut config = Tuning::default().config(NodeId(1), [], Ledger::default());
    Reads::Leased.configure(tick, &mut config);
    (config.lease_ticks, config.promise_ticks)
}

#[test]
fn leases_are_simulated_with_the_durations_of_production() {
    let id = NodeId(1);
    let tick = NodeOptions::new("cluster", id, [(id, "127.0.0.1:1")], "data").tick;
    assert_eq!(tick, Duration::from_millis(10));
    assert_eq!(shipped_ticks(tick), (LEASE_TICKS, PROMISE_TICKS));
}

#[test]
fn the_manual_states_the_largest_drift_that_is_safe_with_any_tick() {
    // With short ticks, the rounding of the durations adds no margin.
    let (lease, promise) = shipped_ticks(Duration::from_micros(1));
    // A promise on the fastest clock must outlast two lease periods on the slowest.
    let is_safe = |percent: u32| promise * (100 - percent) > 2 * lease * (100 + percent);
    assert!(is_safe(DRIFT_PERCENT) && !is_safe(DRIFT_PERCENT + 1));
    let page = std::fs::read_to_string("../../docs/services/kv.md").unwrap();
    assert!(page.contains(&format!("within {DRIFT_PERCENT} % of true time")));
}
