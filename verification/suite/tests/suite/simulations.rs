//! The simulator finds what it must find, finds nothing where nothing is, and a seed means one run.

mod kinds;
mod leases;
mod outages;

use quorate_simulator::{Keep, Plan, Simulated, aimed_seed, minimise};
use quorate_suite::PROTOCOLS;

const SECONDS: u64 = 10;

type Coverage = std::collections::BTreeMap<&'static str, u64>;

fn simulations() -> impl Iterator<Item = &'static Simulated> {
    PROTOCOLS.iter().flat_map(|protocol| protocol.simulations)
}

fn protocol(name: &str) -> &'static Simulated {
    simulations()
        .find(|p| p.name == name)
        .expect("it is registered")
}

fn logged(name: &str, seed: u64) -> (Vec<String>, Option<u64>) {
    let keep = Keep::All;
    let report = (protocol(name).run)(&Plan {
        keep,
        ..Plan::new(seed, SECONDS)
    });
    (report.log, report.digest)
}

#[test]
fn the_same_seed_is_the_same_run_and_another_is_another() {
    for name in ["raft", "assembly"] {
        let (log, digest) = logged(name, 3);
        assert!(log.len() > 100 && digest.is_some());
        assert_eq!(logged(name, 3), (log, digest));
        assert_ne!(logged(name, 4).1, digest);
    }
}

#[test]
fn a_log_changes_nothing() {
    let quiet = (protocol("raft").run)(&Plan::new(5, SECONDS));
    let keep = Keep::Last(10);
    let told = (protocol("raft").run)(&Plan {
        keep,
        ..Plan::new(5, SECONDS)
    });
    assert_eq!(told.log.len(), 10);
    assert_eq!((quiet.steps, &quiet.counts), (told.steps, &told.counts));
}

#[test]
fn protocols_hold_under_faults() {
    each_protocol(|protocol| {
        runs_until(protocol, 40, |_| true);
    });
}

#[test]
#[ignore = "rare states take a hundred runs; CI runs it"]
fn simulations_reach_everything_that_they_count() {
    each_protocol(|protocol| {
        // SWIM has no clients: its timers drive it.
        let is_exempt = |counter: &str| (protocol.name, counter) == ("swim", "requests");
        let is_reached = |coverage: &Coverage| {
            let mut counters = coverage.iter();
            counters.all(|(counter, count)| *count > 0 || is_exempt(counter))
        };
        let coverage = runs_until(protocol, 100, is_reached);
        assert!(is_reached(&coverage), "{}: {coverage:?}", protocol.name);
    });
}

/// A member of ZAB is offered the marker of a leader that then stays down, and the next leader has only an earlier one.
#[test]
fn a_stored_member_forgets_the_offer_of_a_former_leader() {
    let report = (protocol("stored").run)(&Plan::new(aimed_seed(24), 20));
    assert_eq!(report.failure, None);
}

fn each_protocol(test: fn(&Simulated)) {
    std::thread::scope(|threads| {
        for protocol in simulations().filter(|p| !p.is_mutant) {
            threads.spawn(move || test(protocol));
        }
    });
}

/// Runs that must all hold, until they have had more than `faults_min` faults and their coverage is `enough`.
fn runs_until(
    protocol: &Simulated,
    faults_min: u64,
    enough: impl Fn(&Coverage) -> bool,
) -> Coverage {
    let mut faults = 0;
    let mut coverage = Coverage::new();
    for seed in 0..200 {
        let report = (protocol.run)(&Plan::new(seed, SECONDS));
        assert_eq!(report.failure, None, "{} seed {seed}", protocol.name);
        faults += report.counts.total_faults();
        for (name, count) in report.coverage {
            *coverage.entry(name).or_insert(0) += count;
        }
        if faults > faults_min && enough(&coverage) {
            break;
        }
    }
    assert!(faults > faults_min, "{}: {faults} faults", protocol.name);
    coverage
}

fn found(name: &str, seeds: u64) -> (u64, String) {
    let runs = (0..seeds).map(|seed| (protocol(name).run)(&Plan::new(seed, SECONDS)));
    let mut failures = runs.filter_map(|run| Some((run.seed, run.failure?)));
    let (seed, failure) = failures.next().expect("the mutant is found");
    (seed, failure.violation.property)
}

#[test]
fn every_mutant_is_found_within_a_few_seeds() {
    for mutant in simulations().filter(|p| p.is_mutant) {
        found(mutant.name, 20);
    }
}

#[test]
fn a_failure_is_made_small_and_its_plan_shows_it_again() {
    let (seed, property) = found("raft-amnesia", 20);
    let plan = Plan::new(seed, SECONDS);
    let whole = (protocol("raft-amnesia").run)(&plan);
    let small = minimise(&protocol("raft-amnesia").run, &plan, 300, 20).unwrap();
    let left = small.report.faults.len();
    assert!((1..whole.faults.len()).contains(&left), "{left} faults");
    assert!(small.report.log.len() <= 20 && !small.report.log.is_empty());
    let again = (protocol("raft-amnesia").run)(&small.plan);
    assert_eq!(again, small.report);
    assert_eq!(again.failure.unwrap().violation.property, property);
}

#[test]
fn what_does_not_fail_cannot_be_made_small() {
    assert!(minimise(&protocol("assembly").run, &Plan::new(0, SECONDS), 10, 10).is_none());
}
