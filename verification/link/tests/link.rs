//! The production machines follow the rules.

use quorate_link::{Bounds, Ending, LINKED};
use quorate_simulator::Plan;

#[test]
fn all_rules_are_valid() {
    for linked in LINKED {
        assert_eq!((linked.rules)().validate(), Ok(()), "{}", linked.protocol);
    }
}

#[test]
fn simulated_runs_of_every_size_follow_the_rules() {
    for linked in LINKED {
        for seed in 0..6 {
            let report = (linked.simulate)(&Plan::new(seed, 4));
            assert_eq!(report.failure, None, "{} seed {seed}", linked.protocol);
            assert_eq!(report.nodes as u64, seed + 2);
        }
    }
}

#[test]
fn a_search_completes_or_stops_when_asked() {
    let bounds = Bounds::new([2, 1, 1, 1, 5]);
    for linked in LINKED {
        let searched = (linked.search)(&bounds, &|| false);
        assert_eq!(searched.ending, Ending::Complete, "{}", linked.protocol);
        assert!(searched.states > 20 && searched.steps > 0, "{searched:?}");
        assert_eq!((linked.search)(&bounds, &|| true).ending, Ending::Stopped);
    }
}

#[test]
fn large_steps_reach_a_commit_by_a_second_leader() {
    for protocol in ["raft", "zab", "multi-paxos"] {
        let linked = LINKED
            .iter()
            .find(|one| one.protocol == protocol)
            .expect("a link");
        let mut bounds = linked.large_steps.expect("bounds");
        // A part of the search that `check` makes is enough to show this.
        (bounds.crashes, bounds.changes, bounds.timeouts) = (0, 0, 3);
        let searched = (linked.search)(&bounds, &|| false);
        assert_eq!(searched.ending, Ending::Complete, "{protocol}");
        assert!(searched.leaders > 1, "{protocol}: {searched:?}");
    }
}

#[test]
fn raft_follows_the_rules_through_changes_of_members() {
    let mut changes = 0;
    for seed in 6..18 {
        let report = (LINKED[0].simulate)(&Plan::new(seed, 20));
        assert_eq!(report.failure, None, "seed {seed}");
        let counters = report
            .coverage
            .iter()
            .filter(|(name, _)| *name == "reconfigure");
        changes += counters.map(|(_, count)| *count).sum::<u64>();
    }
    assert!(changes > 30, "{changes} configurations");
}
