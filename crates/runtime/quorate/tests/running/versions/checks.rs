//! Each mistake in version 2 fails one of the checks of the manual.

use super::faulty::{self, CALLED, Faulty};
use super::new::{Command, Queue};
use super::on_disk::Contents;
use super::{OnDisk, Release, old, urgent};
use quorate::checking::{Options, ReplicaScenario, Report, check};
use quorate::stored::{CheckStoreError, check_store};

fn push(job: &str) -> Command {
    Faulty::push(job.to_owned())
}

/// A queue that has the job `first`, which must not be lost.
fn scenario(first: &'static str, command: Command) -> ReplicaScenario<Faulty> {
    let (jobs, pushed) = (vec![first.to_owned()], None);
    ReplicaScenario::new("version 2", Faulty(Queue { jobs, pushed }))
        .terms(1)
        .client([command])
        .queries([()])
        .always("no job is lost", move |queue| queue.has(first))
}

fn beside_old(first: &'static str, command: Command) -> ReplicaScenario<Faulty> {
    let jobs = vec![first.to_owned()];
    scenario(first, command).upgrading_from(old::Queue { jobs })
}

fn checked(scenario: ReplicaScenario<Faulty>) -> Report {
    let options = Options {
        threads: 1,
        ..Options::default()
    };
    check(scenario, options).unwrap()
}

#[track_caller]
fn assert_violates(scenario: ReplicaScenario<Faulty>, property: &str, detail: &str) {
    let report = checked(scenario);
    let violation = report.violations().next().expect("a violation");
    assert!(violation.name.contains(property), "{}", violation.name);
    let trace = violation.trace.as_ref().unwrap().to_string();
    assert!(trace.contains(detail), "{trace}");
}

fn checked_store(jobs: [&str; 3]) -> Result<(), CheckStoreError> {
    let commands = jobs.map(push).into_iter().chain([urgent()]);
    let contents = |reader: &Contents| Ok(reader.queue::<Faulty>());
    check_store(OnDisk::<Faulty>::open, commands, contents)
}

#[test]
fn scenario_finds_a_migration_or_a_new_rule_that_loses_jobs() {
    for mistake in [faulty::MIGRATE_LOSES, faulty::RULE_LOSES] {
        let applied = "applies the change to version 2";
        assert_violates(scenario(mistake, push("mail")), "no job is lost", applied);
    }
}

#[test]
fn scenario_finds_a_migration_that_panics_or_changes_a_migrated_state() {
    assert!(!checked(scenario("report", push(faulty::PANICS))).passed());
    let again = scenario(faulty::MIGRATES_AGAIN, push("mail"));
    assert_violates(
        again,
        "leaves a migrated state unchanged",
        "version 2 again",
    );
}

#[test]
fn scenario_finds_a_new_rule_that_does_not_wait_for_the_migration() {
    let duplicate = beside_old(faulty::EARLY_RULE, push(faulty::EARLY_RULE));
    assert_violates(duplicate, "agree until", "answers 2 instead of 1");
}

#[test]
fn scenario_finds_a_new_field_that_is_not_declared() {
    let (job, urgent) = (faulty::UNDECLARED.to_owned(), true);
    let undeclared = beside_old("report", Command::Push { job, urgent });
    assert_violates(
        undeclared,
        "agree until",
        "`required_version` must declare it",
    );
}

#[test]
fn scenario_finds_a_new_command_in_a_backup_of_the_old_version() {
    let early = scenario(faulty::LATER_BACKUP, push("mail"));
    assert_violates(early, "of a backup", "which requires a later one");
}

#[test]
fn scenario_changes_the_version_before_and_after_a_command() {
    let scenario = scenario("report", push("mail"))
        .sometimes("the change is first", |it| {
            (it.0.jobs.len(), it.0.pushed) == (1, Some(1))
        })
        .sometimes("the command is first", |it| {
            (it.0.jobs.len(), it.0.pushed) == (2, None)
        });
    assert!(checked(scenario).passed());
}

#[test]
fn check_store_finds_a_migration_that_fails_or_is_refused() {
    for (mistake, expected) in [
        (faulty::STORE_FAILS, "version 2: no such column"),
        (
            faulty::STORE_REFUSES,
            "version 2: the migration was refused",
        ),
    ] {
        let last = checked_store(["a", "b", mistake]).unwrap_err();
        assert!(last.problem.contains(expected), "{last}");
        // Only a migration before the repair meets the mistake.
        let early = checked_store(["a", mistake, faulty::REPAIR]).unwrap_err();
        assert!(early.step.starts_with("migrating after"), "{early}");
    }
}

#[test]
fn check_store_finds_a_trial_that_is_not_undone_after_a_panic() {
    let error = checked_store(["a", "b", faulty::UNDO_SKIPS_PANICS]).unwrap_err();
    assert!(error.problem.contains("a panic in the trial"), "{error}");
}

#[test]
fn check_store_reports_a_migration_that_panics() {
    let error = checked_store(["a", "b", faulty::PANICS]).unwrap_err();
    assert!(error.problem.contains("a job has no owner"), "{error}");
}

/// The names of the methods of the trait `name` in `source`.
fn methods<'a>(source: &'a str, name: &str) -> Vec<&'a str> {
    let header = format!("pub trait {name}:");
    let lines = source.lines().skip_while(|line| !line.starts_with(&header));
    let lines = lines.take_while(|line| *line != "}");
    Vec::from_iter(lines.filter_map(|line| line.strip_prefix("    fn ")?.split(['(', '<']).next()))
}

#[test]
fn correct_version_passes_and_the_checks_call_every_method_of_its_trait() {
    // The old program cannot decode this command, so the scenario must hold it back until the change.
    assert!(checked(beside_old("report", urgent())).passed());
    let of_scenario = CALLED.lock().clone();
    checked_store(["a", "b", "c"]).unwrap();
    let of_store = CALLED.lock().clone();

    let state_machine = include_str!("../../../../../protocols/replicated/src/session.rs");
    let store = include_str!("../../../src/replica/stored/store.rs");
    for (name, source, called) in [
        ("StateMachine", state_machine, of_scenario),
        ("Store", store, of_store),
    ] {
        let methods = methods(source, name);
        assert!(methods.contains(&"apply"), "{name}: {methods:?}");
        for method in methods {
            assert!(
                called.iter().any(|it| *it == (name, method)),
                "a check must call `{name}::{method}`, and the queue of this test must note the call"
            );
        }
    }
}
