//! The program of an earlier release, for the tests of rolling upgrades.
//!
//! `tests/released/build` builds it from its commit, and prints the path to put into `QUORATE_RELEASED`.

use crate::binary;
use crate::programs;
use std::path::Path;
use std::{env, fs};

/// A command that runs the released program in place of its first argument.
///
/// # Panics
///
/// If `QUORATE_RELEASED` is not set.
pub fn instead() -> [&'static str; 4] {
    // The programs of a test do not inherit Quorate's variables, so the path is an argument.
    ["sh", "-c", r#"shift; exec "$0" "$@""#, path().leak()]
}

/// The version that the released program prints, such as `0.9.0`.
///
/// # Panics
///
/// If `QUORATE_RELEASED` is not set, or names a program of the current version.
pub fn version() -> String {
    let released = version_of(Path::new(&path()));
    let current = version_of(binary::quorate());
    assert_ne!(released, current, "QUORATE_RELEASED is no earlier release");
    released
}

/// Whether a process runs the released program.
///
/// # Panics
///
/// If `/proc` has no such process.
pub fn is_run_by(pid: u32) -> bool {
    let running = fs::read_link(format!("/proc/{pid}/exe")).expect("the process runs");
    running == fs::canonicalize(path()).expect("the released program exists")
}

fn path() -> String {
    env::var("QUORATE_RELEASED").expect("QUORATE_RELEASED names the program of an earlier release")
}

fn version_of(program: &Path) -> String {
    let output = programs::command(program).arg("--version").output();
    let output = output.unwrap_or_else(|error| panic!("{}: {error}", program.display()));
    let printed = String::from_utf8_lossy(&output.stdout);
    let version = printed.split_whitespace().nth(1);
    version.expect("--version prints a version").to_owned()
}
