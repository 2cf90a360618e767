//! The reports of skipped checks, from `quorate-skip` and from its script.

use quorate_tests::programs;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use quorate_skip::{skip, skip_without_data};
use tempfile::TempDir;

/// Selects what [`skipping_test`] lacks.
const LACKS: &str = "QUORATE_TEST_LACKS";

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/skip/skip");

#[test]
#[ignore = "a process of other tests"]
fn skipping_test() {
    match std::env::var(LACKS).as_deref() {
        Ok("tool") => skip("a fault", "a tool\nis missing"),
        Ok("data") => skip_without_data("a score", "RECORDINGS"),
        _ => {}
    }
}

/// A program that skips a check, and the line that it must report.
struct Skipper {
    command: Command,
    line: String,
}

impl Skipper {
    /// [`skipping_test`] under a harness that captures its output, and the script.
    fn both(lacks: &str, arguments: &[&str], line: &str) -> [Self; 2] {
        let name = "skips::skipping_test";
        let mut test = programs::command(std::env::current_exe().unwrap());
        test.args(["--ignored", "--exact", name]);
        test.env(LACKS, lacks).env_remove("RUST_TEST_NOCAPTURE");
        let mut script = programs::command(SCRIPT);
        script.args(arguments);
        let both = [(test, format!("{line} ({name})")), (script, line.into())];
        both.map(|(mut command, line)| {
            // These skips must not appear in the list of the run that contains this test.
            command.env_remove("QUORATE_TEST_SKIPS");
            command.env_remove("QUORATE_TEST_STRICT");
            Skipper { command, line }
        })
    }

    fn without_tool() -> [Self; 2] {
        let line = "SKIPPED: a fault, as a tool is missing";
        Self::both("tool", &["a fault", "a tool\nis missing"], line)
    }

    fn without_data() -> [Self; 2] {
        let line = "SKIPPED: a score, as RECORDINGS is not set";
        Self::both("data", &["--data", "a score", "RECORDINGS"], line)
    }

    /// Runs the program, and asserts that its report is on standard error.
    fn run(&mut self) -> Output {
        let output = self.command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains(&format!("\n{}\n", self.line)), "{output:?}");
        output
    }

    /// Returns whether the program has succeeded.
    fn run_with(&mut self, list: &Path, strict: &str) -> bool {
        self.command.env("QUORATE_TEST_SKIPS", list);
        self.command.env("QUORATE_TEST_STRICT", strict);
        self.run().status.success()
    }
}

#[test]
fn a_skip_passes_and_is_visible_by_default() {
    for mut skipper in Skipper::without_tool() {
        assert!(skipper.run().status.success());
    }
}

#[test]
fn every_skip_is_appended_and_only_strict_mode_fails_it() {
    let dir = TempDir::new().unwrap();
    let list = dir.path().join("skips");
    let mut expected = String::new();
    for mut skipper in Skipper::without_tool() {
        for (strict, passes) in [("", true), ("0", true), ("1", false), ("yes", false)] {
            assert_eq!(skipper.run_with(&list, strict), passes, "{strict:?}");
            expected.extend([skipper.line.as_str(), "\n"]);
            assert_eq!(fs::read_to_string(&list).unwrap(), expected);
        }
    }
}

#[test]
fn missing_outside_data_is_listed_and_passes_in_strict_mode() {
    for mut skipper in Skipper::without_data() {
        let dir = TempDir::new().unwrap();
        let list = dir.path().join("skips");
        assert!(skipper.run_with(&list, "1"));
        assert_eq!(fs::read_to_string(&list).unwrap().trim_end(), skipper.line);
    }
}

#[test]
fn a_list_that_cannot_be_written_fails_the_check() {
    let dir = TempDir::new().unwrap();
    for mut skipper in Skipper::without_tool() {
        assert!(!skipper.run_with(&dir.path().join("absent/skips"), "0"));
    }
}
