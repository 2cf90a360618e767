//! `cargo xtask tidy`: checks the rules of the workspace that the compiler cannot check.

use crate::{children, crate_lists, layers, mutants, systems, test_rules, threads};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The page that lists faults and the tests that inject them.
const FAULTS: &str = "tests/faults.md";

/// The maximum length of a source file. A longer file should be split.
const LINES_MAX: usize = 800;

/// The one generated file, which cannot be split. `tests/generated` compares it with the generator's output.
const GENERATED: &str = "crates/runtime/transport/src/proto.rs";

/// Files that every protocol has; `{}` stands for its name, and `*` for any folder.
const PROTOCOL_FILES: [&str; 4] = [
    "crates/*/{}/src/lib.rs",
    "crates/*/{}/src/invariants.rs",
    "specs/{}/README.md",
    "verification/protocols/{}/src/lib.rs",
];

/// The allowed dependencies of a protocol, apart from other protocols. None has a clock, I/O or randomness. `rpds`
/// provides persistent maps; the last four are for encoding.
const PURE: [&str; 7] = [
    "quorate-machine",
    "serde",
    "rpds",
    "quorate-wire",
    "bytes",
    "prost",
    "serde_json",
];

/// The parts of the standard library through which a protocol would reach a clock, I/O, threads or a random order.
const IMPURE: [&str; 10] = [
    "Instant",
    "SystemTime",
    "HashMap",
    "HashSet",
    "std::env",
    "std::fs",
    "std::io",
    "std::net",
    "std::process",
    "std::thread",
];

/// Prints every violation, and fails if there is one.
pub(crate) fn run(root: &Path) -> ExitCode {
    let mut complaints = Vec::new();
    protocol_files(root, &mut complaints);
    purity(root, &mut complaints);
    let manifest = fs::read_to_string(root.join("Cargo.toml")).unwrap_or_default();
    profiles(&manifest, &mut complaints);
    crate_lists::check(root, &mut complaints);
    mutants::apply_to(root, &mut complaints);
    let sources = sources(root);
    named_tests(root, &sources, &mut complaints);
    assertions(root, &sources, &mut complaints);
    skipped_tests(root, &sources, &mut complaints);
    layers::check(root, &sources, &mut complaints);
    systems::check(root, &sources, &mut complaints);
    test_rules::check(root, &sources, &mut complaints);
    threads::check(root, &sources, &mut complaints);
    for file in sources {
        readable(root, &file, &mut complaints);
        pure_source(root, &file, &mut complaints);
    }
    for complaint in &complaints {
        println!("{complaint}");
    }
    if complaints.is_empty() {
        println!("tidy");
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Every protocol with a specification has all [`PROTOCOL_FILES`]. Specifications that test an engine, such as
/// `specs/fair`, are exempt.
fn protocol_files(root: &Path, complaints: &mut Vec<String>) {
    for spec in children(&root.join("specs"))
        .into_iter()
        .filter(|path| path.is_dir())
    {
        let Some(protocol) = spec.file_name().and_then(|name| name.to_str()) else {
            continue;
        };
        if root.join("verification").join(protocol).exists() {
            continue;
        }
        let missing = PROTOCOL_FILES.map(|file| file.replace("{}", protocol));
        let missing = missing.iter().filter(|file| !exists(root, file));
        complaints.extend(
            missing.map(|file| format!("{file}: missing, as {protocol} has a specification")),
        );
    }
}

/// Whether there is such a file, in whichever folder a `*` stands for.
fn exists(root: &Path, pattern: &str) -> bool {
    match pattern.split_once("*/") {
        None => root.join(pattern).exists(),
        Some((above, rest)) => {
            let mut folders = children(&root.join(above)).into_iter();
            folders.any(|folder| folder.join(rest).exists())
        }
    }
}

/// A protocol depends on no package that has a clock or a network.
fn purity(root: &Path, complaints: &mut Vec<String>) {
    let protocols = children(&root.join("crates/protocols"));
    let name = |protocol: &PathBuf| Some(format!("quorate-{}", protocol.file_name()?.to_str()?));
    let pure: Vec<String> = protocols.iter().filter_map(name).collect();
    for protocol in protocols.iter().chain([&root.join("crates/machine")]) {
        let manifest = protocol.join("Cargo.toml");
        let text = fs::read_to_string(&manifest).unwrap_or_default();
        let dependencies = text
            .lines()
            .skip_while(|line| *line != "[dependencies]")
            .skip(1)
            .take_while(|line| !line.starts_with('['));
        for line in dependencies.filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            let named = line.split(['.', ' ']).next().unwrap_or_default();
            if !PURE.contains(&named) && !pure.iter().any(|pure| pure == named) {
                complaints.push(format!(
                    "{}: {line}: a protocol depends on the machine and on other protocols only",
                    manifest.display()
                ));
            }
        }
    }
}

/// The code of a protocol names nothing of [`IMPURE`].
fn pure_source(root: &Path, file: &Path, complaints: &mut Vec<String>) {
    let name = file.strip_prefix(root).unwrap_or(file);
    let is_protocol = name.starts_with("crates/protocols") || name.starts_with("crates/machine");
    if !is_protocol || !name.iter().any(|part| part == "src") {
        return;
    }
    let text = fs::read_to_string(file).unwrap_or_default();
    for (number, line) in (1..).zip(text.lines()) {
        let code = line.split("//").next().unwrap_or_default();
        if let Some(word) = IMPURE.iter().find(|word| code.contains(**word)) {
            let name = name.display();
            complaints.push(format!(
                "{name}:{number}: a protocol is deterministic and may not use {word}"
            ));
        }
    }
}

/// Reports each package that would inherit a low level of optimisation from `release` in `production` without saying so.
fn profiles(manifest: &str, complaints: &mut Vec<String>) {
    let section = |name: &'static str| {
        let lines = manifest.lines().skip_while(move |line| *line != name);
        let lines = lines.skip(1).take_while(|line| !line.starts_with('['));
        let levels = lines.filter(|line| line.contains("opt-level") && !line.starts_with('#'));
        levels.map(|line| (line.split(['.', ' ']).next().unwrap_or_default(), line))
    };
    for (package, line) in section("[profile.release.package]") {
        let is_listed = section("[profile.production.package]").any(|(other, _)| other == package);
        if !line.ends_with(['2', '3']) && !is_listed {
            complaints.push(format!(
                "Cargo.toml: [profile.production.package] must set the level of {package}: 3 unless its code is cold"
            ));
        }
    }
}

/// No debug assertion is in a package whose tests are built without them.
fn assertions(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    let manifest = |folder: &Path| fs::read_to_string(folder.join("Cargo.toml")).ok();
    let workspace = manifest(root).unwrap_or_default();
    let without: Vec<&str> = workspace
        .lines()
        .filter_map(|line| line.strip_suffix(".debug-assertions = false"))
        .collect();
    for file in sources {
        let text = fs::read_to_string(file).unwrap_or_default();
        let uses = ["debug_assert!", "debug_assert_", "debug_assertions"];
        if !uses.iter().any(|word| text.contains(word)) {
            continue;
        }
        let own = file.ancestors().find_map(manifest).unwrap_or_default();
        let name = own.lines().find_map(|line| line.strip_prefix("name = "));
        let name = name.unwrap_or_default().trim_matches('"');
        if without.contains(&name) {
            complaints.push(format!(
                "{}: its debug assertions never run: remove `{name}.debug-assertions = false` from Cargo.toml",
                file.display()
            ));
        }
    }
}

/// No test is in a library or program that is not built for such tests. (An empty test program takes seconds to build.)
fn skipped_tests(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    for file in sources {
        let Some(src) = file.ancestors().find(|folder| folder.ends_with("src")) else {
            continue;
        };
        let read = |path: &str| fs::read_to_string(src.with_file_name(path)).ok();
        let path = Path::new("src").join(file.strip_prefix(src).unwrap_or(file));
        let manifest = read("Cargo.toml").unwrap_or_default();
        let settings = target_settings(&manifest, &path, &read);
        // A macro's source mentions the attributes that it generates.
        if settings.contains(&"proc-macro = true") {
            continue;
        }
        let text = fs::read_to_string(file).unwrap_or_default();
        for (setting, has_tests) in [
            ("test = false", has_test(&text)),
            ("doctest = false", has_doctest(&text)),
        ] {
            if has_tests && settings.contains(&setting) {
                let name = file.strip_prefix(root).unwrap_or(file).display();
                complaints.push(format!(
                    "{name}: its tests never run: move them to `tests`, or remove `{setting}` from its package's Cargo.toml"
                ));
            }
        }
    }
}

/// The lines of `manifest` that configure the target to which `file` belongs. `read` returns a file of the package.
fn target_settings<'a>(
    manifest: &'a str,
    file: &Path,
    read: &dyn Fn(&str) -> Option<String>,
) -> Vec<&'a str> {
    let tables = manifest
        .split("\n[")
        .map(|table| Vec::from_iter(table.lines()));
    let mut library = Vec::new();
    for table in tables {
        if table.first() == Some(&"lib]") {
            library = table;
        } else if table.first() == Some(&"[bin]]") {
            let path = table.iter().find_map(|line| line.strip_prefix("path = "));
            let main = path.map_or("src/main.rs", |path| path.trim_matches('"'));
            let source = read(main).unwrap_or_default();
            let mut modules = source
                .lines()
                .filter_map(|line| line.strip_suffix(';')?.rsplit_once("mod "));
            let folder = Path::new(main).parent().unwrap_or(Path::new(""));
            let is_in = |(_, module): (&str, &str)| {
                file.with_extension("").starts_with(folder.join(module))
            };
            if file == Path::new(main) || modules.any(is_in) {
                return table;
            }
        }
    }
    library
}

/// Whether a source file has `#[test]`, or an attribute that expands to it.
fn has_test(source: &str) -> bool {
    let attributes = source
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix("#["));
    attributes
        .filter_map(|attribute| attribute.split(['(', ']']).next()?.rsplit("::").next())
        .any(|name| ["test", "simulated"].contains(&name))
}

/// Whether a source file's documentation has a block of Rust code.
fn has_doctest(source: &str) -> bool {
    let lines = source.lines().map(str::trim_start);
    let documentation =
        lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = documentation.filter_map(|line| line.trim().strip_prefix("```"));
    let rust = ["", "rust", "no_run", "should_panic", "compile_fail"];
    let mut languages = fences
        .step_by(2)
        .filter_map(|fence| fence.split(',').next());
    languages.any(|language| rust.contains(&language)) || source.contains("doc = include_str!")
}

/// Every test that the page of faults names exists.
fn named_tests(root: &Path, sources: &[PathBuf], complaints: &mut Vec<String>) {
    let page = fs::read_to_string(root.join(FAULTS)).unwrap_or_default();
    let named = page.split('`').skip(1).step_by(2);
    let read = |file: &PathBuf| fs::read_to_string(file).unwrap_or_default();
    let code: String = sources.iter().map(read).collect();
    for name in named.filter(|name| name.contains('_') && !name.contains(' ')) {
        if !code.contains(&format!("fn {name}(")) {
            complaints.push(format!("{FAULTS}: there is no test {name}"));
        }
    }
}

fn readable(root: &Path, file: &Path, complaints: &mut Vec<String>) {
    let name = file.strip_prefix(root).unwrap_or(file).display();
    let Ok(text) = fs::read_to_string(file) else {
        return complaints.push(format!("{name}: not UTF-8"));
    };
    let lines = text.lines().count();
    if lines > LINES_MAX && !file.ends_with(GENERATED) {
        complaints.push(format!("{name}: {lines} lines, {LINES_MAX} at most"));
    }
    if !text.starts_with("//!") && !text.starts_with("#!") {
        complaints.push(format!("{name}: does not begin by saying what it is for"));
    }
    for (number, line) in text.lines().enumerate() {
        let unfinished = ["TO", "DO"].concat();
        if line.contains(&unfinished) || line.contains(&["FIX", "ME"].concat()) {
            complaints.push(format!(
                "{name}:{}: unfinished: {}",
                number + 1,
                line.trim()
            ));
        }
    }
}

/// The Rust files of the workspace.
fn sources(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = ["crates", "verification", "tests", "xtask"]
        .map(|folder| root.join(folder))
        .into();
    while let Some(folder) = folders.pop() {
        for path in children(&folder) {
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{has_doctest, has_test, profiles, target_settings};
    use std::path::Path;

    #[test]
    fn every_kind_of_test_attribute_is_found() {
        for name in [
            "test",
            "tokio::test",
            "tokio::test(start_paused = true)",
            "simulated",
            "quorate_test_macros::simulated(flavor = \"current_thread\")",
        ] {
            assert!(has_test(&format!("    #[{name}]\n")), "{name}");
        }
        assert!(!has_test("#[cfg(test)]\n/// #[test]\n"));
    }

    #[test]
    fn a_program_and_its_modules_have_the_settings_of_the_program() {
        let manifest =
            "[package]\n\n[lib]\ndoctest = false\n\n[[bin]]\nname = \"a\"\ntest = false\n";
        let read = |path: &str| (path == "src/main.rs").then(|| "mod flags;\n".to_owned());
        let is_untested =
            |file| target_settings(manifest, Path::new(file), &read).contains(&"test = false");
        for file in ["src/main.rs", "src/flags.rs", "src/flags/file.rs"] {
            assert!(is_untested(file), "{file}");
        }
        assert!(!is_untested("src/lib.rs") && !is_untested("src/disk.rs"));
    }

    #[test]
    fn a_low_release_level_needs_a_production_level() {
        let manifest = "[profile.release.package]\nhot.opt-level = 2\ncold.opt-level = 0\nforgotten.opt-level = 0\n\
            [profile.production.package]\ncold.opt-level = 1\n";
        let mut complaints = Vec::new();
        profiles(manifest, &mut complaints);
        assert_eq!(complaints.len(), 1, "{complaints:?}");
        assert!(complaints[0].contains("forgotten"));
    }

    #[test]
    fn only_blocks_of_rust_are_doctests() {
        let block = |language: &str| format!("    /// ```{language}\n    /// a\n    /// ```\n");
        assert!(has_doctest(&block("")));
        assert!(has_doctest(&(block("text") + &block("rust,no_run"))));
        assert!(!has_doctest(&(block("text") + &block("toml"))));
    }
}
