//! A `ReplicaScenario` finds each of these mistakes with its default settings.

use super::{Command, Job, Jobs};
use quorate::checking::{Options, ReplicaScenario, Report, check};

fn checked(genesis: Jobs, command: Command) -> Report {
    let scenario = ReplicaScenario::new("jobs", genesis).terms(1);
    let options = Options {
        threads: 1,
        ..Options::default()
    };
    check(scenario.client([command]).queries([()]), options).unwrap()
}

#[track_caller]
fn assert_violates(report: &Report, property: &str, detail: &str) {
    let violation = report.violations().next().expect("a violation");
    assert!(violation.name.contains(property), "{}", violation.name);
    let trace = violation.trace.as_ref().unwrap().to_string();
    assert!(trace.contains(detail), "{trace}");
}

#[test]
fn readable_types_pass() {
    let push = Command::Push(Job { owner: Some(1) });
    assert!(checked(Jobs::default(), push).passed());
}

#[test]
fn mistakes_in_encodings_are_found() {
    for (command, property, detail) in [
        (Command::Push(Job::default()), "every command", "`owner`"),
        (
            Command::PushOwnedBy(None),
            "snapshot",
            "skip_serializing_if",
        ),
        (Command::SetUnsaved(7), "snapshot", "unsaved: 0"),
        (
            Command::Remark,
            "snapshot",
            "a retry would get another response",
        ),
        (Command::SetCache(7), "snapshot", "the queries get"),
    ] {
        assert_violates(&checked(Jobs::default(), command), property, detail);
    }
}

#[test]
fn an_incomplete_backup_is_found() {
    let genesis = Jobs {
        has_bad_backups: true,
        ..Jobs::default()
    };
    let report = checked(genesis, Command::PushOwnedBy(Some(1)));
    assert_violates(&report, "backup", "the backup [Clear] turns");
}
