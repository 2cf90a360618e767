//! The rules of `cargo xtask tidy` for tests: some level of CI runs every ignored test, a package has one program of
//! integration tests, and tests do not depend on the user's privileges and settings.

use crate::children;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The scripts that select ignored tests by name.
const LEVELS: [&str; 3] = [".ci/run", ".ci/release", ".ci/deep"];

/// If the reason of an ignored test contains this, it is no test: another test starts it as a child process.
const CHILD_PROCESS: &str = "process of";

/// The starter crate, whose tests are separate files so that a newcomer can find them.
const STARTER: [&str; 2] = ["crates/checker/template", "crates/checker/tests/template"];

/// The tests that start servers and clients, which read their settings from the environment.
const PROCESS_TESTS: [&str; 2] = ["tests/tests", "crates/etcd/server/tests"];

/// Adds a complaint for each violation.
pub(crate) fn check(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
    let scripts = LEVELS.map(|level| read(&root.join(level))).join("\n");
    let mut tests = Vec::new();
    for file in sources {
        let name = file.strip_prefix(root).unwrap_or(file);
        let source = read(file);
        tests.extend(ignored_tests(name, &source));
        independence(name, &source, complaints);
    }
    compare(&tests, &filters(&scripts), complaints);
    one_test_program(root, sources, complaints);
}

/// Finds two mistakes that `.ci/run` cannot notice, because it has all privileges and none of a user's settings.
fn independence(file: &Path, source: &str, complaints: &mut Vec<String>) {
    let mut complain = |text: &str| complaints.push(format!("{}: {text}", file.display()));
    if PROCESS_TESTS.iter().any(|tests| file.starts_with(tests)) && source.contains("Command::new(")
    {
        complain(
            "use `programs::command`, so that the program does not inherit the user's settings",
        );
    }
    let is_call = |line: &str| {
        let starts = [
            "simulate(",
            "quorate_lockstep::simulate(",
            "quorate::testing::simulate(",
        ];
        starts
            .iter()
            .any(|start| line.trim_start().starts_with(start))
    };
    // The checker has a function with the same name. A call in a helper, or after an empty line, is not found.
    let is_checker = file.starts_with("verification") || file.starts_with("crates/checker");
    for test in source
        .split("\n\n")
        .filter(|it| it.lines().any(|line| line.trim() == "#[test]"))
    {
        let is_marked = test.contains("uses_simulation") || test.contains(CHILD_PROCESS);
        if !is_checker && !is_marked && test.lines().any(is_call) {
            complain(
                "a test that calls `simulate` needs `#[uses_simulation]`, or it fails in a container",
            );
        }
    }
}

/// An ignored test.
#[derive(Debug)]
struct Ignored {
    file: PathBuf,
    /// The name that the test harness matches filters against, without modules that are declared inside the file.
    name: String,
}

fn ignored_tests(file: &Path, source: &str) -> Vec<Ignored> {
    let mut tests = Vec::new();
    let mut is_ignored = false;
    for line in source.lines().map(str::trim_start) {
        let is_conditional = line.starts_with("#[cfg_attr(") && line.contains("ignore");
        if line.starts_with("#[ignore") || is_conditional {
            is_ignored = !line.contains(CHILD_PROCESS);
        } else if is_ignored && let Some(name) = declared_name(line) {
            is_ignored = false;
            let mut parts = modules(file);
            parts.push(name);
            let (file, name) = (file.to_owned(), parts.join("::"));
            tests.push(Ignored { file, name });
        }
    }
    tests
}

/// The name of the function that a line declares. A line with only a name is the argument of a macro, which declares a module
/// of tests with that name.
fn declared_name(line: &str) -> Option<&str> {
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    match line.split_once("fn ") {
        _ if line.is_empty() || line.starts_with("//") => None,
        Some((_, function)) => function.split('(').next(),
        None => line.chars().all(is_name).then_some(line),
    }
}

/// The path of a file's module in its crate.
fn modules(file: &Path) -> Vec<&str> {
    let path = file.to_str().unwrap_or_default().trim_end_matches(".rs");
    let parts = Vec::from_iter(path.split('/'));
    let folders = &parts[..parts.len() - 1];
    let first = match folders.iter().rposition(|folder| *folder == "src") {
        Some(src) => src + 1,
        // The folder or file below `tests` is the test program.
        None => folders
            .iter()
            .rposition(|folder| *folder == "tests")
            .map_or(parts.len(), |tests| tests + 2),
    };
    let modules = parts.into_iter().skip(first);
    modules
        .filter(|part| !["main", "lib", "mod"].contains(part))
        .collect()
}

/// The names that follow `--ignored` in the commands of a script.
fn filters(script: &str) -> BTreeSet<String> {
    let script = script.replace("\\\n", " ");
    let commands = script
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let arguments = commands.filter_map(|command| Some(command.split_once(" --ignored ")?.1));
    let words = arguments.flat_map(|arguments| {
        let is_argument = |word: &&str| !word.starts_with(['&', '|', ';', '#', '>']);
        arguments.split_whitespace().take_while(is_argument)
    });
    // These options narrow the selection. They count as names, so that they are reported.
    words
        .filter(|word| !word.starts_with('-') || ["--skip", "--exact"].contains(word))
        .map(str::to_owned)
        .collect()
}

fn compare(tests: &[Ignored], filters: &BTreeSet<String>, complaints: &mut Vec<String>) {
    let levels = LEVELS.join(", ");
    for Ignored { file, name } in tests {
        if !filters.iter().any(|filter| name.contains(filter)) {
            let file = file.display();
            complaints.push(format!(
                "{file}: nothing runs the ignored test {name}: name it after `--ignored` in one of {levels}"
            ));
        }
    }
    // The test harness passes if a filter matches nothing.
    for filter in filters {
        if !tests.iter().any(|test| test.name.contains(filter)) {
            complaints.push(format!("{levels}: `--ignored {filter}` selects no test"));
        }
    }
}

/// Each test program compiles the generic code that it uses again, and Cargo runs the programs one after another.
fn one_test_program(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    let package = |file: &PathBuf| {
        let mut folders = file.ancestors();
        folders
            .find(|folder| folder.join("Cargo.toml").exists())
            .map(Path::to_owned)
    };
    for package in BTreeSet::from_iter(sources.iter().filter_map(package)) {
        let is_program = |path: &&PathBuf| {
            path.extension().is_some_and(|extension| extension == "rs")
                || path.join("main.rs").exists()
        };
        let programs = children(&package.join("tests"))
            .iter()
            .filter(is_program)
            .count();
        let name = package.strip_prefix(root).unwrap_or(&package);
        if programs > 1 && !STARTER.iter().any(|starter| name == Path::new(starter)) {
            complaints.push(format!(
                "{}/tests: {programs} test programs: make them modules of one",
                name.display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{compare, filters, ignored_tests, independence};
    use std::path::Path;

    fn complaints(file: &str, attribute: &str, script: &str) -> Vec<String> {
        let source =
            format!("#[test]\nfn quick() {{}}\n#[test]\n{attribute}\nasync fn slow() {{}}\n");
        let mut complaints = Vec::new();
        let tests = ignored_tests(Path::new(file), &source);
        compare(&tests, &filters(script), &mut complaints);
        complaints
    }

    #[test]
    fn an_ignored_test_that_no_level_selects_is_reported() {
        for attribute in [
            "#[ignore]",
            "#[ignore = \"slow\"]",
            "#[cfg_attr(unix, ignore)]",
        ] {
            let found = complaints(
                "a/tests/all/disk.rs",
                attribute,
                "# tests -- --ignored disk::\n",
            );
            assert_eq!(found.len(), 1, "{attribute}: {found:?}");
            assert!(found[0].contains("nothing runs the ignored test disk::slow"));
        }
    }

    #[test]
    fn filters_match_the_module_path_within_the_test_program() {
        let script = "tests -- --ignored --nocapture \\\n  disk::full::slow && echo done\n";
        for file in ["tests/tests/all/disk/full.rs", "a/src/disk/full/mod.rs"] {
            assert_eq!(complaints(file, "#[ignore]", script), [""; 0]);
        }
        // Here `disk` is the name of the program, which the harness does not match.
        let found = complaints("a/tests/disk/full.rs", "#[ignore]", script);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[1].contains("`--ignored disk::full::slow` selects no test"));
    }

    #[test]
    fn options_that_narrow_the_selection_are_reported() {
        for script in [
            "tests -- --ignored --skip slow",
            "tests -- --ignored --exact slo",
        ] {
            assert_eq!(complaints("a/tests/all.rs", "#[ignore]", script).len(), 1);
        }
    }

    #[test]
    fn a_module_of_ignored_tests_from_a_macro_has_its_own_name() {
        let source = "suite!(\n    #[ignore]\n    matrix\n);\nfn helper() {}\n";
        let tests = ignored_tests(Path::new("a/tests/all/disk.rs"), source);
        assert_eq!(
            Vec::from_iter(tests.iter().map(|it| &it.name)),
            ["disk::matrix"]
        );
    }

    #[test]
    fn tests_that_depend_on_privileges_or_settings_are_reported() {
        let simulated = "#[test]\nfn power() {\n    simulate(3, || {});\n}\n";
        for (file, source, count) in [
            ("a/tests/all.rs", simulated, 1),
            (
                "a/tests/all.rs",
                &format!("#[uses_simulation]\n{simulated}"),
                0,
            ),
            ("tests/tests/processes/a.rs", "Command::new(quorate())", 1),
            (
                "tests/tests/processes/a.rs",
                "programs::command(quorate())",
                0,
            ),
        ] {
            let mut complaints = Vec::new();
            independence(Path::new(file), source, &mut complaints);
            assert_eq!(complaints.len(), count, "{source}: {complaints:?}");
        }
    }

    #[test]
    fn child_processes_need_no_level() {
        let attribute = "#[ignore = \"a process of other tests\"]";
        assert_eq!(complaints("a/tests/all.rs", attribute, ""), [""; 0]);
    }
}
