//! `cargo xtask mutants`: applies each mutant to a copy of the tree, and checks that the named property or test fails.
//!
//! A mutant is a file `verification/protocols/<protocol>/mutants/<name>.patch`. Its header has a title, a description
//! and the fields that say what must detect it. `CONTRIBUTING.md` describes every field.
//!
//! ```text
//! Half of an even group elects a leader
//!
//! Two halves do not intersect.
//!
//! topic: Elections
//! violates: election safety: two leaders in one term
//! step-property
//! configuration: two nodes
//! steps: 4
//! quick
//!
//! --- a/crates/protocols/raft/src/…
//! ```

use crate::mirror;
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Instant, SystemTime};

/// The directories that contain protocols or tests. Each of these may have a directory `mutants`.
const FOLDERS: [&str; 3] = ["verification/protocols", "crates/protocols", "tests"];

/// The mutants that only the loom tests detect.
const CONCURRENT: &str = "verification/concurrency/mutants";

/// The prefixes of the header lines that have a value.
const FIELDS: [&str; 7] = [
    "topic:",
    "violates:",
    "unreached:",
    "test:",
    "loom:",
    "configuration:",
    "steps:",
];

/// The header lines that are flags.
const FLAGS: [&str; 3] = ["quick", "step-property", "link"];

/// A known bug that a patch inserts.
pub(crate) struct Mutant {
    pub(crate) protocol: String,
    /// The patch's file name without its extension.
    name: String,
    pub(crate) title: String,
    /// The header's free text, as one line.
    pub(crate) description: String,
    /// The heading under which the manual lists the mutant.
    pub(crate) topic: Option<String>,
    pub(crate) finding: Finding,
    pub(crate) configuration: String,
    is_quick: bool,
    /// Whether the violated property is about a step and not about a state.
    pub(crate) is_step_property: bool,
    /// Whether the link to the proved rules detects the mutant without any other check.
    pub(crate) breaks_link: bool,
    pub(crate) patch: PathBuf,
}

/// The failure by which a mutant must be detected.
pub(crate) enum Finding {
    Violates { reason: String, steps: usize },
    Unreached(String),
    Fails(Test),
}

/// A test that must fail.
pub(crate) struct Test {
    package: String,
    /// `lib`, or a file in the package's `tests`.
    target: String,
    pub(crate) name: String,
    /// Whether the test is built with `--cfg loom`.
    pub(crate) is_loom: bool,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Finding::Violates { reason, .. } => f.write_str(reason),
            Finding::Unreached(name) => write!(f, "not reached: {name}"),
            Finding::Fails(test) => f.write_str(&test.name),
        }
    }
}

/// The mutants to try, and the output format.
#[derive(Default)]
pub(crate) struct Selection {
    protocol: Option<String>,
    only: Option<String>,
    quick: bool,
    /// Whether to try only one mutant of each protocol.
    sample: bool,
    /// Whether the actor model must find each mutant too.
    actors: bool,
    /// Whether to look only with the proved rules.
    link: bool,
    tsv: bool,
}

impl Selection {
    /// Parses the arguments of the task; `None` if they are invalid.
    pub(crate) fn parse(arguments: &[String]) -> Option<Selection> {
        let mut selection = Selection::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match argument.as_str() {
                "--quick" => selection.quick = true,
                "--sample" => selection.sample = true,
                "--actors" => selection.actors = true,
                "--link" => selection.link = true,
                "--tsv" => selection.tsv = true,
                "--only" => selection.only = Some(arguments.next()?.clone()),
                flag if flag.starts_with('-') => return None,
                protocol if selection.protocol.is_none() => {
                    selection.protocol = Some(protocol.to_owned());
                }
                _ => return None,
            }
        }
        let has_conflict = selection.link && (selection.actors || selection.tsv);
        (!has_conflict).then_some(selection)
    }

    fn has(&self, mutant: &Mutant) -> bool {
        self.protocol
            .as_ref()
            .is_none_or(|protocol| *protocol == mutant.protocol)
            && self
                .only
                .as_ref()
                .is_none_or(|only| mutant.name.contains(only.as_str()))
            && (mutant.is_quick || !self.quick)
    }
}

/// All mutants, and an error message for each patch whose header is invalid.
pub(crate) fn all(root: &Path) -> (Vec<Mutant>, Vec<String>) {
    let (mut mutants, mut complaints) = (Vec::new(), Vec::new());
    let protocols = FOLDERS
        .iter()
        .flat_map(|folder| crate::children(&root.join(folder)));
    let mut folders: Vec<PathBuf> = protocols.map(|protocol| protocol.join("mutants")).collect();
    folders.push(root.join(CONCURRENT));
    for folder in folders {
        for file in crate::children(&folder) {
            if file
                .extension()
                .is_none_or(|extension| extension != "patch")
            {
                continue;
            }
            match read(&file) {
                Ok(mutant) => mutants.push(mutant),
                Err(complaint) => complaints.push(format!("{}: {complaint}", file.display())),
            }
        }
    }
    (mutants, complaints)
}

fn read(file: &Path) -> Result<Mutant, String> {
    let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
    parse(file, &text)
}

/// Parses the header of the patch `text`, which is the contents of `file`.
pub(crate) fn parse(file: &Path, text: &str) -> Result<Mutant, String> {
    let name_of = |path: Option<&Path>| {
        let name = path
            .and_then(Path::file_stem)
            .and_then(|name| name.to_str());
        name.map(str::to_owned).ok_or("the file has no name")
    };
    let folder = file.parent();
    let is_concurrent = folder.is_some_and(|folder| folder.ends_with(CONCURRENT));
    let (head, _) = text.split_once("\n--- ").ok_or("the patch is empty")?;
    let field = |key: &str| {
        let values = head.lines().filter_map(|line| line.strip_prefix(key));
        values.map(|value| value.trim().to_owned()).next()
    };
    let finding = match (field("violates:"), field("unreached:"), test(&field)?) {
        (Some(reason), None, None) => {
            let steps = field("steps:").and_then(|steps| steps.parse().ok());
            let steps = steps.ok_or("`steps:` is missing")?;
            Finding::Violates { reason, steps }
        }
        (None, Some(name), None) => Finding::Unreached(name),
        (None, None, Some(test)) => Finding::Fails(test),
        _ => {
            let fields = "`violates:`, `unreached:`, `test:`, `loom:`";
            return Err(format!("one of {fields} is required"));
        }
    };
    let configuration = match &finding {
        Finding::Fails(test) => test.target.clone(),
        _ => field("configuration:").ok_or("`configuration:` is missing")?,
    };
    Ok(Mutant {
        protocol: match is_concurrent {
            true => "concurrency".to_owned(),
            false => name_of(folder.and_then(Path::parent))?,
        },
        name: name_of(Some(file))?,
        title: head.lines().next().unwrap_or_default().to_owned(),
        description: description(head),
        topic: field("topic:"),
        finding,
        configuration,
        is_quick: head.lines().any(|line| line == "quick"),
        is_step_property: head.lines().any(|line| line == "step-property"),
        breaks_link: head.lines().any(|line| line == "link"),
        patch: file.to_owned(),
    })
}

/// The lines of a header that are neither its title nor fields or flags.
fn description(head: &str) -> String {
    let is_field = |line: &str| FIELDS.iter().any(|field| line.starts_with(field));
    let lines = head.lines().skip(1);
    let text = lines.filter(|line| !line.is_empty() && !FLAGS.contains(line) && !is_field(line));
    text.collect::<Vec<_>>().join(" ")
}

/// The test that must fail, if one is named.
fn test(field: &impl Fn(&str) -> Option<String>) -> Result<Option<Test>, String> {
    let (named, is_loom) = match (field("test:"), field("loom:")) {
        (Some(named), None) => (named, false),
        (None, Some(named)) => (format!("quorate-concurrency concurrency {named}"), true),
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err("`test:` and `loom:` exclude each other".to_owned()),
    };
    let words: Vec<&str> = named.split_whitespace().collect();
    let [package, target, name] = words[..] else {
        return Err("`test:` names a package, a target and a test, `loom:` only a test".into());
    };
    Ok(Some(Test {
        package: package.to_owned(),
        target: target.to_owned(),
        name: name.to_owned(),
        is_loom,
    }))
}

/// Reports the mutants whose patches no longer apply.
pub(crate) fn apply_to(root: &Path, complaints: &mut Vec<String>) {
    let (mutants, wrong) = all(root);
    complaints.extend(wrong);
    // Every modelled protocol needs a mutant in the selection of `--quick`.
    let protocols: BTreeSet<&str> = mutants
        .iter()
        .filter(|mutant| mutant.is_modelled())
        .map(|mutant| mutant.protocol.as_str())
        .collect();
    for protocol in protocols {
        let mut own = mutants.iter().filter(|one| one.protocol == protocol);
        if !own.any(|mutant| mutant.is_quick) {
            complaints.push(format!("{protocol}: none of its mutants is quick"));
        }
    }
    for mutant in mutants {
        if let Err(why) = git_apply(root, &mutant.patch, &["--check"]) {
            complaints.push(format!("{}: {why}", mutant.patch.display()));
        }
    }
}

/// Tries the selected mutants and prints the results. Returns whether each was detected as its header states.
pub(crate) fn run(root: &Path, selection: &Selection) -> Result<bool, String> {
    let (mutants, complaints) = all(root);
    if let Some(complaint) = complaints.first() {
        return Err(complaint.clone());
    }
    let mut mutants: Vec<Mutant> = mutants
        .into_iter()
        .filter(|one| selection.has(one))
        .collect();
    if selection.sample {
        mutants.retain(|mutant| mutant.is_quick);
        mutants.dedup_by(|later, first| later.protocol == first.protocol);
    }
    if mutants.is_empty() {
        return Err("no mutant has this name".to_owned());
    }
    let scratch = Scratch::new(root, selection.actors)?;
    if selection.link {
        return crate::link_mutants::run(&scratch, mutants);
    }
    if !selection.tsv {
        println!("| bug | found by | configuration | steps | seconds |");
        println!("|---|---|---|---|---|");
    }
    // The mutants of a sample are in different protocols, so one build can contain them all.
    let together = if selection.sample { mutants.len() } else { 1 };
    let mut failed = 0;
    for mutants in mutants.chunks(together) {
        let begun = Instant::now();
        let outcomes = scratch.try_together(mutants)?;
        for (mutant, outcome) in mutants.iter().zip(&outcomes) {
            failed += usize::from(outcome.is_err());
            if selection.tsv {
                println!("{}", mutant.line(outcome));
            } else {
                println!("{} {} |", mutant.row(outcome), begun.elapsed().as_secs());
            }
        }
    }
    if !selection.tsv {
        let found = mutants.len() - failed;
        println!("\n{found} of {} found as expected", mutants.len());
    }
    Ok(failed == 0)
}

impl Mutant {
    /// Whether the model checker must detect the mutant, rather than a test.
    fn is_modelled(&self) -> bool {
        !matches!(self.finding, Finding::Fails(_))
    }

    /// Formats the result as the first cells of a Markdown table row.
    fn row(&self, outcome: &Result<String, String>) -> String {
        let Mutant {
            title,
            finding,
            configuration,
            ..
        } = self;
        match outcome {
            Ok(steps) => format!("| {title} | {finding} | {configuration} | {steps} |"),
            Err(why) => format!(
                "| {title} | **NOT AS EXPECTED** ({}/{}, expected: {finding}): {why} | {configuration} | |",
                self.protocol, self.name
            ),
        }
    }

    /// Formats the result as tab-separated fields: whether the mutant was detected, its title, the expected finding, the
    /// configuration, the number of steps, and the reason for a miss.
    fn line(&self, outcome: &Result<String, String>) -> String {
        let (verdict, steps, why) = match outcome {
            Ok(steps) => ("found", steps.as_str(), ""),
            Err(why) => ("missed", "", why.as_str()),
        };
        let finding = self.finding.to_string();
        let fields = [
            verdict,
            &self.title,
            &finding,
            &self.configuration,
            steps,
            why,
        ];
        fields
            .map(|field| field.replace(['\t', '\n'], " "))
            .join("\t")
    }
}

/// A copy of the source tree, with its target directory.
pub(crate) struct Scratch {
    pub(crate) tree: PathBuf,
    /// Separate from the workspace's, because Cargo gives a package the same file names in both trees.
    pub(crate) build: PathBuf,
    /// Whether the actor model must find each mutant too.
    actors: bool,
    _lock: fs::File,
}

impl Scratch {
    fn new(root: &Path, actors: bool) -> Result<Scratch, String> {
        let target = root.join("target");
        let scratch = Scratch {
            tree: target.join("mutants/tree"),
            build: target.join("mutants"),
            actors,
            _lock: mirror::lock(&target.join("mutants"))?,
        };
        mirror::update(root, &scratch.tree, |_, content| Ok(content))?;
        Ok(scratch)
    }

    /// Applies the patches, searches for each mutant, and reverts the patches. For each mutant that was detected as
    /// expected, returns the length of its counterexample.
    fn try_together(&self, mutants: &[Mutant]) -> Result<Vec<Result<String, String>>, String> {
        let touch = || mutants.iter().try_for_each(|mutant| self.touch(mutant));
        for mutant in mutants {
            git_apply(&self.tree, &mutant.patch, &[])?;
        }
        touch()?;
        let mut outcomes = self.find(mutants);
        if outcomes.iter().any(Result::is_err) {
            // Confirm an unexpected result with a fresh build, because Cargo may have reused the code of the previous
            // mutant.
            touch()?;
            outcomes = self.find(mutants);
        }
        for mutant in mutants {
            git_apply(&self.tree, &mutant.patch, &["-R"])?;
        }
        touch()?;
        Ok(outcomes)
    }

    /// Calls `act` while the mutant's patch is applied.
    pub(crate) fn with<T>(&self, mutant: &Mutant, act: impl FnOnce() -> T) -> Result<T, String> {
        git_apply(&self.tree, &mutant.patch, &[])?;
        self.touch(mutant)?;
        let result = act();
        git_apply(&self.tree, &mutant.patch, &["-R"])?;
        self.touch(mutant)?;
        Ok(result)
    }

    fn find(&self, mutants: &[Mutant]) -> Vec<Result<String, String>> {
        let modelled = mutants.iter().filter(|mutant| mutant.is_modelled());
        let built = self.build(modelled);
        let found = mutants.iter().map(|mutant| match &mutant.finding {
            Finding::Fails(test) => self.test(test),
            _ => built.clone().and_then(|()| self.look_for(mutant)),
        });
        found.collect()
    }

    /// Sets the modification time of the patched files to now. Cargo detects changes only by that time, and the clock of
    /// a file system is coarse.
    fn touch(&self, mutant: &Mutant) -> Result<(), String> {
        let patch = fs::read_to_string(&mutant.patch).map_err(|error| error.to_string())?;
        for name in patch.lines().filter_map(|line| line.strip_prefix("+++ b/")) {
            let file = self.tree.join(name);
            let opened = fs::File::options().append(true).open(&file);
            let touched = opened.and_then(|file| file.set_modified(SystemTime::now()));
            touched.map_err(|error| format!("{}: {error}", file.display()))?;
        }
        Ok(())
    }

    /// Runs a test, which must fail.
    fn test(&self, test: &Test) -> Result<String, String> {
        let mut command = Command::new("cargo");
        command.args(["test", "--locked", "--package", &test.package]);
        match test.target.as_str() {
            "lib" => command.arg("--lib"),
            file => command.args(["--test", file]),
        };
        let build = match test.is_loom {
            true => "loom",
            false => "tests",
        };
        if test.is_loom {
            command.env("RUSTFLAGS", "--cfg loom");
        }
        let tested = command
            .args(["--", "--include-ignored", "--exact", &test.name])
            .env("CARGO_TARGET_DIR", self.build.join(build))
            .env("CARGO_INCREMENTAL", "1")
            // Do not replay a failing input that was saved for an earlier mutant.
            .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true")
            .current_dir(&self.tree)
            .output()
            .map_err(|error| format!("cargo: {error}"))?;
        let said = String::from_utf8_lossy(&tested.stdout);
        let line = format!("test {} ... ", test.name);
        let outcome = said.lines().find_map(|said| said.strip_prefix(&line));
        match outcome {
            Some("FAILED") => Ok("–".to_owned()),
            Some(_) => Err("it survived".to_owned()),
            // A second panic during loom's cleanup aborts the process before the test harness prints FAILED.
            None if panicked(&test.name, &tested.stderr) => Ok("–".to_owned()),
            None => Err("the test did not run".to_owned()),
        }
    }

    /// Builds the search programs for these mutants.
    fn build<'a>(&self, mutants: impl Iterator<Item = &'a Mutant>) -> Result<(), String> {
        let protocols: BTreeSet<&str> = mutants.map(|mutant| mutant.protocol.as_str()).collect();
        if protocols.is_empty() {
            return Ok(());
        }
        let mut command = Command::new("cargo");
        command.args(["build", "--profile", "hunt", "--locked", "--quiet"]);
        for protocol in protocols {
            let package = format!("quorate-verify-{protocol}");
            command.args(["--features", &format!("{package}/hunt")]);
            command.args(["--package", &package, "--bin", &hunt(protocol)]);
        }
        let built = command
            .env("CARGO_TARGET_DIR", &self.build)
            .env("CARGO_INCREMENTAL", "1")
            .current_dir(&self.tree)
            .output()
            .map_err(|error| format!("cargo: {error}"))?;
        if built.status.success() {
            return Ok(());
        }
        let why = String::from_utf8_lossy(&built.stderr).into_owned();
        let first = why.lines().find(|line| line.starts_with("error"));
        Err(format!(
            "it does not compile: {}",
            first.unwrap_or_default()
        ))
    }

    fn look_for(&self, mutant: &Mutant) -> Result<String, String> {
        let found = self.search(mutant, &mutant.configuration)?;
        let steps = mutant.finding.judge(&found, true)?;
        if self.actors {
            let found = self.search(mutant, &format!("actors: {}", mutant.configuration))?;
            // The actor model drops dead messages earlier, so it may need fewer steps.
            let judged = mutant.finding.judge(&found, false);
            judged.map_err(|why| format!("in the actor model, {why}"))?;
        }
        Ok(steps)
    }

    /// The output of the protocol's search program for a configuration.
    fn search(&self, mutant: &Mutant, configuration: &str) -> Result<String, String> {
        let program = hunt(&mutant.protocol);
        let looked = Command::new(self.build.join("hunt").join(&program))
            .args(["quick", configuration])
            .output()
            .map_err(|error| format!("{program}: {error}"))?;
        if !looked.status.success() {
            return Err(String::from_utf8_lossy(&looked.stderr).trim().to_owned());
        }
        Ok(String::from_utf8_lossy(&looked.stdout).into_owned())
    }
}

/// The name of a protocol's search program.
fn hunt(protocol: &str) -> String {
    format!("hunt-{protocol}")
}

/// Whether the thread of that test has panicked.
fn panicked(test: &str, stderr: &[u8]) -> bool {
    let thread = format!("thread '{test}' ");
    let said = String::from_utf8_lossy(stderr);
    let mut lines = said.lines();
    lines.any(|line| line.starts_with(&thread) && line.contains(" panicked at "))
}

impl Finding {
    /// Returns the length of the expected counterexample, or describes the unexpected result.
    fn judge(&self, found: &str, compares_steps: bool) -> Result<String, String> {
        let lines: Vec<Vec<&str>> = found
            .lines()
            .map(|line| line.split('\t').collect())
            .collect();
        let survived = || match found.trim() {
            "" => "it survived".to_owned(),
            found => format!("found instead: {}", found.replace(['\t', '\n'], " ")),
        };
        match self {
            Finding::Violates { reason, steps } => {
                let violated = lines.iter().find_map(|line| match line.as_slice() {
                    ["violated", what, length] if what.contains(reason.as_str()) => Some(*length),
                    _ => None,
                });
                match violated {
                    Some(length) if !compares_steps || *length == steps.to_string() => {
                        Ok(length.to_owned())
                    }
                    Some(length) => Err(format!("it is found in {length} steps, not {steps}")),
                    None => Err(survived()),
                }
            }
            Finding::Unreached(name) => {
                let is_unreached = lines
                    .iter()
                    .any(|line| *line == ["unreached", name.as_str()]);
                is_unreached.then(|| "–".to_owned()).ok_or_else(survived)
            }
            Finding::Fails(_) => Err(survived()),
        }
    }
}

/// Runs `git apply` as if outside any repository. Otherwise git resolves paths against the enclosing repository.
fn git_apply(tree: &Path, patch: &Path, options: &[&str]) -> Result<(), String> {
    let above = tree.parent().unwrap_or(tree);
    let applied = Command::new("git")
        .arg("apply")
        .args(options)
        .arg(fs::canonicalize(patch).map_err(|error| error.to_string())?)
        .env(
            "GIT_CEILING_DIRECTORIES",
            fs::canonicalize(above).map_err(|error| error.to_string())?,
        )
        .current_dir(tree)
        .output()
        .map_err(|error| format!("git: {error}"))?;
    match applied.status.success() {
        true => Ok(()),
        false => Err(format!(
            "its patch does not apply: {}",
            String::from_utf8_lossy(&applied.stderr).trim()
        )),
    }
}
