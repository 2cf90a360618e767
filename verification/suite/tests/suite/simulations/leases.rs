//! Raft's leases are simulated as production runs them, and are safe under the drift that the manual permits.

use super::SECONDS;
use quorate::{NodeId, NodeOptions, Reads, Tuning};
use quorate_simulator::{Plan, RunReport, Subject, run};
use quorate_verify_raft::simulation::{DRIFT_PERCENT, Ledger, Mutant, RaftGroup};
use std::time::Duration;

/// The runs that have leases, from seed 0.
fn with_leases() -> impl Iterator<Item = (Plan, RaftGroup)> {
    let drawn = (0..200).map(|seed| {
        let plan = Plan::new(seed, SECONDS);
        let group = RaftGroup::drawn_with_damage(&mut plan.subject_stream(), Mutant::None);
        (plan, group)
    });
    drawn.filter(|(_, group)| group.config(0).lease_ticks > 0)
}

fn reports(drift_percent: u32) -> impl Iterator<Item = RunReport> {
    let runs = with_leases().take(20);
    runs.map(move |(plan, group)| run(&plan, |_| group.drifting(drift_percent)))
}

#[test]
fn leases_are_simulated_with_the_durations_of_production() {
    let id = NodeId(1);
    let tick = NodeOptions::new("cluster", id, [(id, "127.0.0.1:1")], "data").tick;
    let mut shipped = Tuning::default().config(id, [id], Ledger::default());
    Reads::Leased.configure(tick, &mut shipped);
    let mut has_default_timeouts = false;
    for (_, group) in with_leases() {
        let config = group.config(0);
        assert_eq!(Duration::from_micros(group.tick().0), tick);
        assert_eq!(config.lease_ticks, shipped.lease_ticks);
        assert_eq!(config.promise_ticks, shipped.promise_ticks);
        assert_eq!(group.drift_percent(), Some(DRIFT_PERCENT));
        has_default_timeouts |= config.election_ticks == shipped.election_ticks
            && config.heartbeat_ticks == shipped.heartbeat_ticks;
    }
    assert!(has_default_timeouts);
}

#[test]
fn the_manual_states_the_largest_drift_that_is_safe_with_any_tick() {
    // With short ticks, the rounding of the durations adds no margin.
    let mut config = Tuning::default().config(NodeId(1), [], Ledger::default());
    Reads::Leased.configure(Duration::from_micros(1), &mut config);
    // A promise on the fastest clock must outlast two lease periods on the slowest.
    let is_safe = |percent: u32| {
        config.promise_ticks * (100 - percent) > 2 * config.lease_ticks * (100 + percent)
    };
    assert!(is_safe(DRIFT_PERCENT) && !is_safe(DRIFT_PERCENT + 1));
    let page = std::fs::read_to_string("../../docs/services/kv.md").unwrap();
    assert!(page.contains(&format!("within {DRIFT_PERCENT} % of true time")));
}

#[test]
fn lease_reads_are_safe_under_the_permitted_drift() {
    let mut reads = 0;
    for report in reports(DRIFT_PERCENT) {
        assert_eq!(report.failure, None, "seed {}", report.seed);
        let mut coverage = report.coverage.into_iter();
        let counter = coverage.find(|(name, _)| *name == "reads answered under a lease");
        reads += counter.unwrap().1;
    }
    assert!(reads > 100, "{reads} reads");
}

#[test]
fn a_promise_ends_too_early_under_a_larger_drift() {
    let failure = reports(40).find_map(|report| report.failure);
    assert_eq!(
        failure.expect("a run fails").violation.property,
        "a promise outlasts the lease that relies on it"
    );
}
