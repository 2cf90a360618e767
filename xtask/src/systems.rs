//! Keeps the code for a single operating system or processor in the crates of [`HOMES`].
//!
//! Other crates may distinguish Unix from Windows. Their tests, benchmarks and examples may also read `/proc`, and make Linux
//! calls after a condition. This check reads only the text; `.ci/targets` compiles for the other systems.

use std::fs;
use std::path::{Path, PathBuf};

const HOMES: [&str; 2] = ["crates/runtime/process", "crates/tools/lockstep"];

/// Conditions on the system, and Linux's virtual files.
const SPECIFIC: [&str; 10] = [
    "target_os",
    "target_arch",
    "target_env",
    "target_vendor",
    "\"/proc\"",
    "\"/proc/",
    "\"proc/",
    "\"/sys\"",
    "\"/sys/",
    "\"sys/",
];

/// Parts of the names of items that macOS lacks, in the standard library, rustix and socket2.
const LINUX_CALLS: &str = include_str!("systems/linux-calls.txt");

pub(crate) fn check(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    for file in sources {
        let name = file.strip_prefix(root).unwrap_or(file);
        complaints.extend(misplaced(
            name,
            &fs::read_to_string(file).unwrap_or_default(),
        ));
    }
}

fn misplaced(file: &Path, source: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    if HOMES.iter().any(|home| file.starts_with(home)) || file == Path::new(file!()) {
        return complaints;
    }
    let (is_test_file, mut test) = (is_test_file(file), Scope::of_tests());
    let mut linux = Scope::new(&[
        "cfg(target_os = \"linux\"",
        "cfg(all(target_os = \"linux\"",
        "cfg(all(test, target_os = \"linux\"",
    ]);
    for (number, line) in (1..).zip(source.lines()) {
        let code = line.split(" //").next().unwrap_or_default().trim_end();
        if code.is_empty() || code.starts_with("//") {
            continue;
        }
        let (is_test, is_linux) = (test.covers(code) || is_test_file, linux.covers(code));
        let specific = SPECIFIC.into_iter().filter(|_| !is_test);
        let calls = LINUX_CALLS
            .split_whitespace()
            .filter(|_| !(is_test && is_linux));
        if let Some(word) = specific.chain(calls).find(|word| code.contains(word)) {
            let remedy = match is_test {
                true => "needs #[cfg(target_os = \"linux\")]",
                false => "is specific to one system, and belongs in quorate-process",
            };
            let (file, word) = (file.display(), word.trim_matches('"'));
            complaints.push(format!("{file}:{number}: `{word}` {remedy}"));
        }
    }
    complaints
}

/// Whether `file` belongs to a test, a benchmark or an example.
pub(crate) fn is_test_file(file: &Path) -> bool {
    file.with_extension("").iter().any(|part| {
        ["tests", "benches", "examples"]
            .iter()
            .any(|name| part == *name)
    })
}

/// Finds the lines to which one of some attributes applies, by the indentation that rustfmt gives them.
pub(crate) struct Scope {
    /// The beginnings of the attributes.
    attributes: &'static [&'static str],
    is_whole_file: bool,
    /// The indentation of the item that has such an attribute and has not ended yet.
    open: Option<usize>,
}

impl Scope {
    pub(crate) fn of_tests() -> Self {
        Scope::new(&["cfg(test)", "cfg(all(test,"])
    }

    fn new(attributes: &'static [&'static str]) -> Self {
        Scope {
            attributes,
            is_whole_file: false,
            open: None,
        }
    }

    /// Must be called for each line of code, in order.
    pub(crate) fn covers(&mut self, line: &str) -> bool {
        let code = line.trim_start();
        let indentation = line.len() - code.len();
        let follows = |opening| {
            let rest = code.strip_prefix(opening).unwrap_or_default();
            self.attributes.iter().any(|start| rest.starts_with(start))
        };
        self.is_whole_file |= follows("#![");
        self.open = self.open.or(follows("#[").then_some(indentation));
        let is_covered = self.is_whole_file || self.open.is_some();
        if self.open == Some(indentation) && code.ends_with(['}', ';', ',']) {
            self.open = None;
        }
        is_covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBRARY: &str = "crates/a/src/lib.rs";
    const TEST: &str = "crates/a/tests/b.rs";
    const READ: &str = "read(\"/proc/self/stat\");\n";
    const CALL: &str = "rustix::fs::syncfs(file);\n";
    const LINUX: &str = "#[cfg(target_os = \"linux\")]\n";

    fn count(file: &str, parts: &[&str]) -> usize {
        misplaced(Path::new(file), &parts.concat()).len()
    }

    #[test]
    fn code_for_one_system_is_allowed_only_in_its_home() {
        assert_eq!(count(LIBRARY, &[READ, LINUX, CALL]), 3);
        assert_eq!(
            count("crates/runtime/process/src/a.rs", &[READ, LINUX, CALL]),
            0
        );
    }

    #[test]
    fn comments_and_portable_code_are_allowed() {
        let parts = [
            "//! ",
            READ,
            "a(); // ",
            CALL,
            "#[cfg(unix)]\nget(\"/processes\");",
        ];
        assert_eq!(count(LIBRARY, &parts), 0);
    }

    #[test]
    fn a_test_may_read_proc_but_needs_a_condition_for_a_call() {
        assert_eq!(count(TEST, &[READ, LINUX, CALL]), 0);
        assert_eq!(count(TEST, &[LINUX, CALL, CALL]), 1);
        assert_eq!(count(TEST, &[&LINUX.replace('#', "#!"), CALL, CALL]), 0);
    }

    #[test]
    fn the_exception_for_tests_ends_with_their_item() {
        let module = format!("#[cfg(test)]\nmod tests {{\n    {READ}\n    {READ}}}\n");
        assert_eq!(count(LIBRARY, &[&module]), 0);
        assert_eq!(count(LIBRARY, &[&module, READ]), 1);
        assert_eq!(count(LIBRARY, &["#[cfg(test)]\nmod tests;\n", READ]), 1);
    }
}
