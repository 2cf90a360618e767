//! Requires an owner for every thread of the libraries and servers, as `clippy.toml` does for tasks.
//!
//! Such a thread starts with `Tasks::spawn_thread`, or in a scope that joins it. Clippy cannot check this, because tests and
//! command-line tools may start threads freely.

use crate::systems::{Scope, is_test_file};
use std::fs;
use std::path::{Path, PathBuf};

const FOLDERS: [&str; 5] = [
    "crates/etcd",
    "crates/runtime",
    "crates/server",
    "crates/services",
    "crates/traces",
];

const STARTS: [&str; 2] = ["thread::spawn", "thread::Builder"];

/// The modules that may start threads themselves, grouped by the effect of a thread's panic.
const EXCEPTIONS: [&str; 15] = [
    // This is `Tasks::spawn_thread`.
    "crates/runtime/process/src/task/owner",
    // The record log reports it as a failure of the disk.
    "crates/runtime/storage/src/log",
    "crates/runtime/storage/src/end",
    // The replica stops, with the panic as its fault.
    "crates/runtime/quorate/src/replica/stored/worker",
    // The thread serves one operation, which fails.
    "crates/runtime/quorate/src/replica/stored/readers",
    "crates/runtime/storage/src/disk/freeing",
    "crates/traces/cluster/src/member",
    // The thread answers others during a repair, or calls the program's hook after a disk has failed.
    "crates/runtime/quorate/src/node/recovery/answering",
    "crates/server/src/repairing",
    "crates/runtime/quorate/src/node/failure",
    // The watchdog's channel closes, so it ends the program that it watches.
    "crates/services/coordination/src/program/watchdog",
    // The thread belongs to no node, so its panic is only printed.
    "crates/runtime/client/src/credentials",
    "crates/runtime/driver/src/stalls",
    "crates/runtime/otlp/src/exporter",
    // These threads are the members of a test's cluster.
    "crates/runtime/quorate/src/testing",
];

pub(crate) fn check(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    for file in sources {
        let name = file.strip_prefix(root).unwrap_or(file);
        complaints.extend(unowned(name, &fs::read_to_string(file).unwrap_or_default()));
    }
}

fn unowned(file: &Path, source: &str) -> Vec<String> {
    let module = file.with_extension("");
    let is_in = |paths: &[&str]| paths.iter().any(|path| module.starts_with(path));
    let mut complaints = Vec::new();
    if !is_in(&FOLDERS) || is_in(&EXCEPTIONS) || is_test_file(file) {
        return complaints;
    }
    let mut test = Scope::of_tests();
    for (number, line) in (1..).zip(source.lines()) {
        let code = line.split("//").next().unwrap_or_default().trim_end();
        if !code.is_empty() && !test.covers(code) && STARTS.iter().any(|it| code.contains(it)) {
            complaints.push(format!(
                "{}:{number}: a thread needs an owner: use `Tasks::spawn_thread`, or add an exception to {}",
                file.display(),
                file!()
            ));
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_tools_and_the_exceptions_may_start_a_thread() {
        let count = |file, source: &str| unowned(Path::new(file), source).len();
        let (library, start) = ("crates/services/a/src/lib.rs", "std::thread::spawn(a);\n");
        assert_eq!(count(library, start), 1);
        assert_eq!(count(library, "thread::Builder::new();\n"), 1);
        assert_eq!(count(library, &format!("/// {start}")), 0);
        let module = format!("#[cfg(test)]\nmod tests {{\n    {start}}}\n");
        assert_eq!(count(library, &(module + start)), 1);
        for file in [
            "crates/services/a/tests/b.rs",
            "crates/cli/src/main.rs",
            "crates/runtime/storage/src/end.rs",
        ] {
            assert_eq!(count(file, start), 0, "{file}");
        }
    }
}
