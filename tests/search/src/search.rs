//! The process outside the simulation: runs the seeds, and reports failures and coverage.

use crate::options::Options;
use crate::real_time;
use crate::shorten::shorten;
use crate::transcript::Transcript;
use quorate_lockstep::{Report, Simulation};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

/// The virtual time after which a run counts as hung. An ordinary one takes about a minute.
const TIME_LIMIT: Duration = Duration::from_secs(900);

/// Seeds that are multiples of this run twice, and must give the same trace.
const REPEAT_EVERY: u64 = 10;

/// The search fails if more than one run in so many is inconclusive.
const INCONCLUSIVE_ONE_IN: usize = 10;

const IGNORE_SYNC: &str = "QUORATE_IGNORE_SYNC";

/// The variables that change a run, and so belong to the command that replays it.
const VARIABLES: [&str; 2] = ["QUORATE_BIN", IGNORE_SYNC];

/// A finished run.
struct Run {
    deployment: &'static str,
    seed: u64,
    report: Report,
}

impl Run {
    /// Why the run has not passed, although it has not failed.
    fn inconclusive(&self) -> Option<&str> {
        let reason = Transcript(&self.report.output).inconclusive();
        reason.filter(|_| self.report.failure.is_none())
    }
}

pub(crate) fn search(options: &Options) -> ExitCode {
    let runs = run_seeds(options);
    for deployment in options.deployments() {
        let own = runs.iter().filter(|run| run.deployment == deployment);
        print_coverage(deployment, &Vec::from_iter(own.map(|run| &run.report)));
    }
    let failed = Vec::from_iter(runs.iter().filter(|run| run.report.failure.is_some()));
    if options.without_each_sync && (failed.is_empty() || options.keep_going) {
        remove_each_sync(options, &runs);
    }
    let inconclusive = Vec::from_iter(runs.iter().filter_map(|it| Some((it, it.inconclusive()?))));
    let (failures, open) = (failed.len(), inconclusive.len());
    let passes = runs.len() - failures - open;
    println!(
        "\nof {} runs, {passes} have passed, {failures} have failed and {open} are inconclusive",
        runs.len()
    );
    let replay = |run| replay_command(options, run, options.keep.as_deref());
    for (run, reason) in inconclusive {
        println!("{}\n    inconclusive: {reason}", replay(run));
    }
    for run in failed {
        println!("{}\n    {}", replay(run), verdict(&run.report));
    }
    ExitCode::from(exit_status(&runs, env::var(IGNORE_SYNC).ok().as_deref()))
}

fn exit_status(runs: &[Run], ignored_sync: Option<&str>) -> u8 {
    let is_made = |name: &&str| runs.iter().any(|run| run.report.syncs.contains_key(*name));
    if let Some(name) = ignored_sync.filter(|name| !is_made(name)) {
        eprintln!("error: {IGNORE_SYNC} is `{name}`, but no run has made a sync with that name");
        return 2;
    }
    if runs.iter().any(|run| run.report.failure.is_some()) {
        return 1;
    }
    let inconclusive = runs.iter().filter_map(Run::inconclusive).count();
    if inconclusive * INCONCLUSIVE_ONE_IN > runs.len() {
        return 3;
    }
    0
}

fn run_seeds(options: &Options) -> Vec<Run> {
    let first = options
        .seed
        .unwrap_or_else(|| RandomState::new().hash_one(0) % 1_000_000_000);
    let seeds = (0..options.seeds().unwrap_or(u64::MAX)).map(|step| first.wrapping_add(step));
    let deployments = options.deployments();
    let tasks = seeds.flat_map(|seed| deployments.iter().map(move |it| (*it, seed)));
    let (begun, has_failed) = (Instant::now(), AtomicBool::new(false));
    let is_over = || {
        let is_late = |minutes| begun.elapsed().as_secs() >= 60 * u64::from(minutes);
        let must_stop = has_failed.load(Ordering::Relaxed) && !options.keep_going;
        must_stop || options.minutes.is_some_and(is_late)
    };
    let is_single = options.seeds() == Some(1) && deployments.len() == 1;
    in_parallel(
        options,
        tasks.take_while(|_| !is_over()),
        |(deployment, seed)| {
            let mut simulation = simulation(options, deployment, seed, options.keep.as_deref());
            simulation.repeats |= seed % REPEAT_EVERY == 0;
            let (report, figures) = match options.real_time {
                Some(_) => (
                    real_time::run(&simulation, deployment),
                    "in real time".to_owned(),
                ),
                None => {
                    let report = simulation.run();
                    let figures = report.to_string();
                    (report, figures)
                }
            };
            let run = Run {
                deployment,
                seed,
                report,
            };
            let (mut text, is_failure) = (String::new(), run.report.failure.is_some());
            if is_single || is_failure {
                text.extend(
                    Transcript(&run.report.output)
                        .story()
                        .flat_map(|it| [it, "\n"]),
                );
            }
            println!("{text}{deployment}, seed {seed}: {figures}");
            if is_failure {
                has_failed.store(true, Ordering::Relaxed);
                explain(options, &run);
            }
            run
        },
    )
}

/// Maps the tasks on `--jobs` threads. The results are in the order in which they were finished.
fn in_parallel<T, R: Send>(
    options: &Options,
    tasks: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let (tasks, results) = (Mutex::new(tasks), Mutex::new(Vec::new()));
    let next = || tasks.lock().expect("drawing a task does not panic").next();
    thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                while let Some(task) = next() {
                    let result = work(task);
                    results.lock().expect("a push does not panic").push(result);
                }
            });
        }
    });
    results.into_inner().expect("a push does not panic")
}

fn simulation(options: &Options, deployment: &str, seed: u64, keep: Option<&[u32]>) -> Simulation {
    let program = env::current_exe().expect("a running program has a path");
    let mut simulation = Simulation::new(program, seed);
    let arguments = options.of_run(deployment, seed, keep);
    simulation.arguments = arguments.into_iter().map(Into::into).collect();
    simulation.time_limit = TIME_LIMIT;
    // A backtrace would push the cause of a panic out of the end of the log.
    let backtrace = ("RUST_BACKTRACE".to_owned(), "0".to_owned());
    // Cargo sets this variable. The loader would search its directories, so a replay through Cargo would have other steps.
    let libraries = ("LD_LIBRARY_PATH".to_owned(), String::new());
    simulation.variables.extend([backtrace, libraries]);
    simulation
}

fn replay_command(options: &Options, run: &Run, keep: Option<&[u32]>) -> String {
    let variable = |name| Some(format!("{name}='{}' ", env::var(name).ok()?));
    let variables = String::from_iter(VARIABLES.into_iter().filter_map(variable));
    let arguments = options.of_run(run.deployment, run.seed, keep);
    let quote = |word: String| {
        if word.contains(' ') {
            format!("'{word}'")
        } else {
            word
        }
    };
    let arguments = Vec::from_iter(arguments.into_iter().map(quote)).join(" ");
    format!("{variables}cargo xtask simulate {arguments} --shorten 0")
}

/// Why a run has failed, in one line.
fn verdict(report: &Report) -> String {
    let transcript = Transcript(&report.output);
    match (transcript.violated(), transcript.finding()) {
        (Some(check), Some(finding)) => format!("violates \"{check}\": {finding}"),
        _ => report.failure.clone().unwrap_or_default(),
    }
}

/// Prints how to replay a failure, and the faults that it needs.
fn explain(options: &Options, run: &Run) {
    let Run {
        deployment,
        seed,
        report,
    } = run;
    let replay = replay_command(options, run, options.keep.as_deref());
    println!(
        "{deployment}, seed {seed} FAILED: {}\nreplay it with: {replay}",
        verdict(report)
    );
    let transcript = Transcript(&report.output);
    let may_shorten = options.shorten > 0 && options.real_time.is_none();
    let Some(check) = transcript.violated().filter(|_| may_shorten) else {
        return;
    };
    let mut shortest = None;
    let kept = shorten(transcript.fault_numbers(), options.shorten, |faults| {
        let output = simulation(options, deployment, *seed, Some(faults))
            .run()
            .output;
        let still_fails = Transcript(&output).violated() == Some(check);
        if still_fails {
            shortest = Some(output);
        }
        still_fails
    });
    let (output, replay) = match &shortest {
        Some(output) => (output, replay_command(options, run, Some(&kept))),
        None => (&report.output, replay),
    };
    let lines = String::from_iter(Transcript(output).faults().flat_map(|(_, it)| [it, "\n"]));
    let (needed, all) = (kept.len(), transcript.fault_numbers().len());
    println!(
        "{deployment}, seed {seed} fails with {needed} of its {all} faults:\n{lines}replay that with: {replay}"
    );
}

fn print_coverage(deployment: &str, reports: &[&Report]) {
    let sum = |figure: fn(&Report) -> u64| reports.iter().copied().map(figure).sum::<u64>();
    println!(
        "\n{deployment}: {} runs, {} s of virtual time, {} s of CPU time, {} power failures, {} lost changes",
        reports.len(),
        sum(|report| report.virtual_time.as_millis() as u64) / 1000,
        sum(|report| report.cpu_time.as_millis() as u64) / 1000,
        sum(|report| report.power_failures),
        sum(|report| report.lost_changes),
    );
    let mut groups = BTreeMap::<&str, BTreeMap<&str, u64>>::new();
    for (name, count) in reports
        .iter()
        .flat_map(|it| Transcript(&it.output).counts())
    {
        let (group, name) = name.split_once(": ").unwrap_or(("other", name));
        *groups.entry(group).or_default().entry(name).or_default() += count;
    }
    for (name, count) in reports.iter().flat_map(|it| &it.syncs) {
        *groups.entry("syncs").or_default().entry(name).or_default() += count;
    }
    for (group, counts) in groups {
        let counts = counts
            .iter()
            .map(|(name, count)| format!("{name} ({count})"));
        println!("  {group}: {}", Vec::from_iter(counts).join(", "));
    }
}

/// Ignores each sync in turn, in the runs that have made it and passed, until one of them fails.
fn remove_each_sync(options: &Options, runs: &[Run]) {
    let mut passed = Vec::from_iter(runs.iter().filter(|run| run.report.failure.is_none()));
    passed.retain(|run| run.inconclusive().is_none());
    // Only a power failure can show that a sync is missing.
    passed.retain(|run| run.report.power_failures > 0);
    passed.sort_by_key(|run| run.seed);
    let names = BTreeSet::from_iter(runs.iter().flat_map(|run| run.report.syncs.keys()));
    println!("\n| ignored sync | runs | CPU time | found by | finding |\n|---|--:|--:|---|---|");
    in_parallel(options, names.into_iter(), |name| {
        let (mut count, mut cpu_time) = (0, Duration::ZERO);
        let mut candidates = passed
            .iter()
            .filter(|run| run.report.syncs.contains_key(name));
        let found = candidates.find_map(|run| {
            let keep = options.keep.as_deref();
            let mut simulation = simulation(options, run.deployment, run.seed, keep);
            simulation.ignored_sync = Some(name.clone());
            let report = simulation.run();
            count += 1;
            cpu_time += report.cpu_time;
            let cells = || {
                format!(
                    "{} --seed {} | {}",
                    run.deployment,
                    run.seed,
                    verdict(&report)
                )
            };
            report.failure.is_some().then(cells)
        });
        let (found, seconds) = (
            found.as_deref().unwrap_or("not found |"),
            cpu_time.as_secs(),
        );
        println!("| `{name}` | {count} | {seconds} s | {found} |");
    });
    println!("\nTo replay a row, set QUORATE_IGNORE_SYNC to its name.");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transcript::INCONCLUSIVE;

    fn run(output: &str) -> Run {
        let mut report = Report::default();
        report.output = output.to_owned();
        report.syncs.insert("file log".to_owned(), 1);
        Run {
            deployment: "collectors",
            seed: 1,
            report,
        }
    }

    #[test]
    fn a_misspelt_sync_is_an_error() {
        assert_eq!(exit_status(&[run("")], Some("file log")), 0);
        assert_eq!(exit_status(&[run("")], Some("file lgo")), 2);
    }

    #[test]
    fn a_run_that_lacks_a_check_is_neither_passed_nor_failed() {
        let unchecked = format!("{INCONCLUSIVE}the program cannot archive");
        let mut runs = vec![run(&unchecked)];
        runs.resize_with(9, || run(""));
        assert_eq!(runs[0].inconclusive(), Some("the program cannot archive"));
        assert_eq!(exit_status(&runs, None), 3);
        runs.push(run(""));
        assert_eq!(exit_status(&runs, None), 0);
        runs[0].report.failure = Some("it has exited with 1".to_owned());
        assert_eq!(runs[0].inconclusive(), None);
        assert_eq!(exit_status(&runs, None), 1);
    }
}
