//! Reports the checks that a test leaves out, or replaces with milder ones, because the machine lacks a tool, a privilege
//! or data. The script `tests/skip/skip` does the same for checks in other languages.
//!
//! Each report is one line on standard error: `SKIPPED: <what>, as <why> (<test name>)`.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_TEST_SKIPS` | The line is also appended to this file. Use an absolute path, because each package's tests run in its own directory. |
//! | `QUORATE_TEST_STRICT` | Unless it is empty or `0`, [`skip`] fails the test. |

use std::env;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::process::Command;
use std::sync::Once;
use std::thread;

const LIST: &str = "QUORATE_TEST_SKIPS";
const STRICT: &str = "QUORATE_TEST_STRICT";

/// Reports that `what` is not checked. If the test does something milder in its place, `what` must say so, as in
/// "partitions (members are paused instead)".
///
/// # Panics
///
/// In strict mode, and if the list of skipped checks cannot be written.
#[track_caller]
pub fn skip(what: &str, why: impl Display) {
    report(what, &why);
    refuse_if_strict(what, &why);
}

/// Reports that `what` is not checked because `variable`, which names data from outside the repository, is not set.
/// Strict mode allows this, because a clone does not have the data.
///
/// # Panics
///
/// If the list of skipped checks cannot be written.
pub fn skip_without_data(what: &str, variable: &str) {
    report(what, &format_args!("{variable} is not set"));
}

/// Reports that the calling test cannot have the simulation, and is left out or `runs_in_real_time`. Hundreds of tests have
/// the same reason, so a program prints one notice for all. The list of skipped checks names each.
///
/// # Panics
///
/// Like [`skip`].
#[track_caller]
pub fn skip_simulation(why: &str, runs_in_real_time: bool) {
    static NOTICE: Once = Once::new();
    NOTICE.call_once(|| {
        let what = "this program's simulated tests, except those that can run in real time";
        print(&format!(
            "SKIPPED: {what}, as {why} Skipped tests are listed as ok.\n"
        ));
    });
    let what = match runs_in_real_time {
        true => "virtual time (the test runs in real time)",
        false => "a simulated test",
    };
    append(&line(what, &"the simulation cannot start"));
    refuse_if_strict(what, &why);
}

/// Returns whether `program --version` works. If not, reports with [`skip`] that `what` is not checked.
#[track_caller]
pub fn has_program(program: &str, what: &str) -> bool {
    let output = Command::new(program).arg("--version").output();
    let works = output.is_ok_and(|output| output.status.success());
    if !works {
        skip(what, format_args!("{program} is not installed"));
    }
    works
}

/// Returns whether the system has the file `path`, such as one of Linux's own. If not, reports with [`skip`] that `what` is
/// not checked.
#[track_caller]
pub fn has_file(path: &str, what: &str) -> bool {
    let exists = File::open(path).is_ok();
    if !exists {
        skip(what, format_args!("this system lacks {path}"));
    }
    exists
}

#[track_caller]
fn refuse_if_strict(what: &str, why: &dyn Display) {
    let is_strict = env::var_os(STRICT).is_some_and(|value| !value.is_empty() && value != "0");
    assert!(!is_strict, "{STRICT} forbids skipping {what}: {why}");
}

fn report(what: &str, why: &dyn Display) {
    let line = line(what, why);
    print(&line);
    append(&line);
}

fn line(what: &str, why: &dyn Display) -> String {
    let thread = thread::current();
    let test = thread.name().unwrap_or("unnamed thread");
    // The reason may be a program's error output, which can have several lines.
    let text = format!("SKIPPED: {what}, as {why} ({test})");
    Vec::from_iter(text.split_whitespace()).join(" ") + "\n"
}

fn print(line: &str) {
    // The test harness discards what `eprintln!` prints in a test that passes, and may have begun a line of its own.
    // A single write keeps the reports of concurrent tests apart.
    let _ = io::stderr().write_all(format!("\n{line}").as_bytes());
}

fn append(line: &str) {
    if let Some(path) = env::var_os(LIST).filter(|path| !path.is_empty()) {
        let list = File::options().create(true).append(true).open(&path);
        if let Err(error) = list.and_then(|mut list| list.write_all(line.as_bytes())) {
            panic!("cannot append to {} ({LIST}): {error}", path.display());
        }
    }
}
