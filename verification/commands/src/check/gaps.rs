//! `check --gaps`: the combinations that no search has reached.
//!
//! A kind of request, message or timer is combined with a fault if such a step occurs in a run that has had the fault. A
//! simulation that reaches a combination counts for less than a search, which tries every order of the two.
//!
//! Two features that a model names are combined if a search has found a state in which both are in progress.

use std::collections::{BTreeSet, HashSet};
use std::io::Write;
use std::path::Path;

use quorate_check::{Checks, Run, missing_overlaps};
use quorate_model::{Category, DAMAGE_REQUESTS};
use quorate_simulator::{Cause, Keep, Plan, RunReport};

use crate::output::stdout;
use crate::{Failure, Outcome};

/// The sample of each simulation: its seeds, and the virtual seconds of faults in each run.
const SEEDS: u64 = 60;
const SECONDS: u64 = 10;

/// Prints the gaps of the `checked` protocols, or their differences from those in `file`.
pub(super) fn print(
    checked: &[Checks],
    runs: &[Run],
    file: Option<&Path>,
) -> Result<Outcome, Failure> {
    let found: Vec<String> = checked
        .iter()
        .flat_map(|checks| gaps(checks, runs))
        .collect();
    let (heading, lines, outcome) = match file {
        None if found.is_empty() => ("gaps: none".to_owned(), found, Outcome::Holds),
        None => ("gaps:".to_owned(), found, Outcome::Holds),
        Some(file) => match (differences(file, checked, &found)?, file.display()) {
            (lines, file) if lines.is_empty() => {
                (format!("gaps: as listed in {file}"), lines, Outcome::Holds)
            }
            (lines, file) => (
                format!(
                    "FAILED: the gaps differ from {file}; close a new one with a configuration, or update the file:"
                ),
                lines,
                Outcome::Refuted,
            ),
        },
    };
    let mut out = stdout();
    let printed = [heading]
        .iter()
        .chain(&lines)
        .try_for_each(|line| writeln!(out, "{line}"));
    printed
        .map(|()| outcome)
        .map_err(Failure::local("printing the gaps"))
}

/// The features of a protocol that occurred, and those that occurred after each fault.
#[derive(Default)]
struct Reached {
    features: BTreeSet<String>,
    after: BTreeSet<(Category, String)>,
}

impl Reached {
    fn by_searches<'a>(runs: impl Iterator<Item = &'a Run>) -> Self {
        let mut reached = Reached::default();
        for coverage in runs.map(Run::coverage) {
            for (category, name, _) in coverage.iter().filter(|(.., count)| *count > 0) {
                reached.features.extend(category.step(name));
                if Category::AFTER_FAULTS.contains(&category) {
                    reached.after.insert((category, name.to_owned()));
                }
            }
        }
        reached
    }

    fn by_simulations(checks: &Checks) -> Self {
        let mut reached = Reached::default();
        let tasks = checks.tasks().iter().filter(|task| !task.is_linked());
        let simulations = tasks.filter_map(|task| task.simulation());
        for simulation in simulations.filter(|one| !one.is_mutant) {
            for seed in 0..SEEDS {
                let plan = Plan {
                    keep: Keep::Last(1_000),
                    ..Plan::new(seed, SECONDS)
                };
                reached.add(&(simulation.run)(&plan));
            }
        }
        reached
    }

    /// A report has only the last events of its run. Earlier crashes and lost disks are known from its counters.
    fn add(&mut self, report: &RunReport) {
        let logged = |cause: Cause| {
            report
                .events
                .iter()
                .filter(|one| one.cause == cause)
                .count() as u64
        };
        let mut faults = BTreeSet::new();
        if report.counts.crashes > logged(Cause::Crash) + logged(Cause::LoseDisk) {
            faults.insert(Category::AfterCrash);
        }
        if report.counts.restored > logged(Cause::LoseDisk) {
            faults.insert(Category::AfterLostDisk);
        }
        let duplicates = report.counts.duplicated + report.counts.replayed > 0;
        let mut delivered = HashSet::new();
        for event in &report.events {
            let feature = match &event.cause {
                Cause::Command { command, .. } => Category::Request.step(command),
                Cause::Timeout(timer) if timer == quorate_simulator::COMPACTION => None,
                Cause::Timeout(timer) => Category::Timer.step(timer),
                Cause::Receive { from, .. } if *from == event.node => None,
                Cause::Receive {
                    from,
                    message,
                    sent_in,
                } => {
                    if duplicates
                        && *sent_in > 0
                        && !delivered.insert((from, event.node, sent_in, message))
                    {
                        faults.insert(Category::AfterDuplication);
                    }
                    Category::Delivered.step(message)
                }
                Cause::Crash => {
                    faults.insert(Category::AfterCrash);
                    None
                }
                Cause::LoseDisk => {
                    faults.insert(Category::AfterLostDisk);
                    None
                }
                Cause::Start | Cause::Sync => None,
            };
            if let Some(feature) = feature {
                self.after
                    .extend(faults.iter().map(|fault| (*fault, feature.clone())));
                self.features.insert(feature);
            }
        }
    }
}

/// The gaps of one protocol, as lines such as `raft, after a crash, only simulated: request Open, timer Lease`.
fn gaps(checks: &Checks, runs: &[Run]) -> Vec<String> {
    let protocol = checks.name();
    let runs = || runs.iter().filter(|run| run.protocol == protocol);
    let searched = Reached::by_searches(runs());
    let simulated = Reached::by_simulations(checks);
    let features = searched.features.union(&simulated.features);
    // Damage and repair are requests to the checker, but they are a fault and no feature.
    let damage = DAMAGE_REQUESTS.map(|kind| Category::Request.step(kind));
    let features =
        Vec::from_iter(features.filter(|one| !damage.iter().flatten().any(|step| step == *one)));
    let mut lines = Vec::new();
    for fault in Category::AFTER_FAULTS {
        let has = |reached: &Reached, feature: &str| {
            reached.after.contains(&(*fault, feature.to_owned()))
        };
        let open = features.iter().map(|feature| feature.as_str());
        let open = open.filter(|feature| !has(&searched, feature));
        let (sampled, missed): (Vec<_>, Vec<_>) =
            open.partition(|feature| has(&simulated, feature));
        for (label, open) in [("not reached", missed), ("only simulated", sampled)] {
            match open.len() {
                0 => {}
                all if all == features.len() => {
                    lines.push(format!("{protocol}, {fault}, {label}: everything"))
                }
                _ => lines.push(format!("{protocol}, {fault}, {label}: {}", open.join(", "))),
            }
        }
    }
    for pairs in missing_overlaps(runs()).chunk_by(|a, b| a.0 == b.0) {
        let others = Vec::from_iter(pairs.iter().map(|(_, other)| *other));
        let (feature, others) = (pairs[0].0, others.join(", "));
        lines.push(format!(
            "{protocol}, during {feature}, not searched: {others}"
        ));
    }
    lines
}

/// The differences between the gaps that were `found` and those that `file` lists for these protocols, as lines to add
/// (`+`) and to remove (`-`). Lines that begin with `#` are comments.
fn differences(file: &Path, checked: &[Checks], found: &[String]) -> Result<Vec<String>, Failure> {
    let text = quorate_process::text::read(file);
    let text = text.map_err(Failure::local(format!("reading {}", file.display())))?;
    let is_checked = |line: &&str| {
        let mut prefixes = checked.iter().map(|checks| format!("{}, ", checks.name()));
        prefixes.any(|prefix| line.starts_with(&prefix))
    };
    let listed: Vec<&str> = text.lines().map(str::trim).filter(is_checked).collect();
    let stale = listed
        .iter()
        .filter(|line| !found.iter().any(|one| one == *line));
    let new = found.iter().filter(|line| !listed.contains(&line.as_str()));
    let stale = stale.map(|line| format!("- {line}"));
    Ok(stale.chain(new.map(|line| format!("+ {line}"))).collect())
}
