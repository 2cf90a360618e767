//! The production machines follow the rules.

use quorate_check::link::FOLLOWS_RULES;
use quorate_check::{Checks, Evidence, Run, Settings, replay, set_bound};
use quorate_model::{Counterexample, Scope, Stop, Verdict};
use quorate_simulator::{Plan, RunReport};
use std::time::Duration;

const PROTOCOLS: [&str; 5] = ["raft", "zab", "multi-paxos", "paxos", "commit"];

fn checks(protocol: &str) -> Checks {
    quorate_link::add(Checks::new(protocol), Scope::Quick)
}

fn simulate(protocol: &str, plan: &Plan) -> RunReport {
    let checks = checks(protocol);
    (checks.tasks()[0].simulation().expect("a simulation").run)(plan)
}

fn search(protocol: &str, title: &str, bounds: &[(&str, u64)]) -> Checks {
    let mut search = checks(protocol).only(|task| task.part().ends_with(title));
    for (name, limit) in bounds {
        set_bound(std::slice::from_mut(&mut search), name, *limit).expect("a known bound");
    }
    search
}

fn run(search: Checks, settings: &Settings) -> Run {
    search.run(settings).expect("a result").remove(0)
}

#[test]
fn all_rules_are_valid() {
    for protocol in PROTOCOLS {
        let (_, rules, _) = checks(protocol).rule_sets().next().expect("rules");
        assert_eq!(rules().validate(), Ok(()), "{protocol}");
    }
}

#[test]
fn simulated_runs_of_every_size_follow_the_rules() {
    for protocol in PROTOCOLS {
        for seed in 0..6 {
            let report = simulate(protocol, &Plan::new(seed, 4));
            assert_eq!(report.failure, None, "{protocol} seed {seed}");
            assert_eq!(report.nodes as u64, seed + 2);
        }
    }
}

#[test]
fn a_search_passes_only_if_it_is_complete_and_takes_a_step() {
    let (mut late, patient) = (Settings::default(), Settings::default());
    late.timeout = Some(Duration::ZERO);
    for protocol in PROTOCOLS {
        let search = |steps| search(protocol, "2 nodes", &[("steps", steps)]);
        let whole = run(search(5), &patient);
        assert!(whole.passed(), "{whole:?}");
        assert!(whole.count("unique") > Some(20), "{whole:?}");
        assert_eq!(run(search(5), &late).stopped, Some(Stop::Time));
        let idle = run(search(0), &patient);
        assert_eq!(idle.findings[0].verdict, Verdict::Undecided, "{protocol}");
    }
}

#[test]
fn large_steps_reach_a_second_leader_by_events_that_can_be_replayed() {
    for protocol in &PROTOCOLS[..3] {
        // A part of the search that `check` makes is enough to show this.
        let bounds = [("crashes", 0), ("changes", 0), ("timeouts", 3)];
        let large = |bounds: &[_]| search(protocol, "large steps", bounds);
        let whole = run(large(&bounds), &Settings::default());
        assert!(whole.passed(), "{whole:?}");
        let Some(Evidence::Trace(example)) = &whole.findings[1].evidence else {
            panic!("{protocol} has no example of a second leader");
        };
        let file = Counterexample::new(&whole.part, FOLLOWS_RULES, example);
        let replayed = replay(large(&[("large-steps", 1)]), &file).unwrap();
        let text = replayed.unwrap().to_string();
        assert!(text.starts_with("passed: all "), "{text}");
    }
}

#[test]
fn raft_follows_the_rules_through_changes_of_members() {
    let mut changes = 0;
    for seed in 6..18 {
        let report = simulate("raft", &Plan::new(seed, 20));
        assert_eq!(report.failure, None, "seed {seed}");
        let counters = report
            .coverage
            .iter()
            .filter(|(name, _)| *name == "reconfigure");
        changes += counters.map(|(_, count)| *count).sum::<u64>();
    }
    assert!(changes > 30, "{changes} configurations");
}
