//! A protocol of one's own, checked by an ordinary test.

use crate::write::{counterexample, stem};
use crate::{Checks, Progress, Settings, Summary, passed, replay, undecided};
use quorate_model::{
    Counterexample, LivenessCheck, LivenessSearch, ModelScenario, Protocol, Replay, ReplayMismatch,
    SharedModel,
};
use std::env;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Folder of counterexamples in a package.
const FOLDER: &str = "tests/counterexamples";
/// The environment variable with the time limit of each search, in seconds.
const TIMEOUT_VARIABLE: &str = "QUORATE_CHECK_TIMEOUT";
/// Time between two lines of progress.
const PROGRESS_SECONDS: u64 = 5;

/// Gives a test up to 20 scrambled and 40 aimed runs.
const STEP_BUDGET: u64 = 80_000;

/// Checks the protocol that `make` returns with every engine, as [`Checks::protocol`] does, within the limits of
/// [`Settings::for_tests`]. The simulation has a [budget](Checks::step_budget) of 80 000 steps.
///
/// ```no_run
/// # use quorate_machine::{Effects, Event, Machine, NodeId};
/// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
/// # struct Echo;
/// # impl Machine for Echo {
/// #     type Config = ();
/// #     type Command = u8;
/// #     type Message = ();
/// #     type Timer = ();
/// #     type Record = ();
/// #     type Durable = ();
/// #     type Output = u8;
/// #     fn apply(_: &mut (), _: &()) {}
/// #     fn start(_: &(), _: &(), _: &mut Effects<Self>) -> Self {
/// #         Echo
/// #     }
/// #     fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
/// #         if let Event::Command(word) = event {
/// #             fx.output(word);
/// #         }
/// #     }
/// #     fn backed(_: NodeId, _: &(), _: &()) -> bool {
/// #         true
/// #     }
/// # }
/// use quorate_check::check_in_test;
/// use quorate_model::Scenario;
///
/// #[test]
/// fn only_the_question_is_answered() {
///     check_in_test(|| {
///         Scenario::<Echo>::new("echo", 2, |_me, _nodes| ())
///             .client([7])
///             .always("only the question is answered", |state| {
///                 state.clients().outputs().all(|word| *word == 7)
///             })
///     });
/// }
/// ```
///
/// A counterexample is written to `tests/counterexamples` in the package, and later runs of the test
/// replay it first: commit the file, and it is a regression test. The search is some ten times as fast with
/// `cargo test --release`.
///
/// # Panics
///
/// If a property is violated or cannot be decided within the limits, and if a stored counterexample no longer fits the
/// protocol.
#[track_caller]
pub fn check_in_test<P: Protocol>(make: impl Fn() -> P + Send + Sync + 'static) {
    check_in_test_within(&Settings::for_tests(), make);
}

/// [`check_in_test`] with other limits, threads, seeds or progress.
///
/// # Panics
///
/// As [`check_in_test`].
#[track_caller]
pub fn check_in_test_within<P: Protocol>(
    settings: &Settings,
    make: impl Fn() -> P + Send + Sync + 'static,
) {
    if let Err(failure) = check_in(&folder(), settings, make) {
        panic!("{failure}");
    }
}

/// [`check_in_test_within`] for a stateright `Model`, as [`Checks::model`] checks it. [`Settings::for_tests`] has the
/// usual limits.
///
/// # Panics
///
/// As [`check_in_test`].
#[track_caller]
pub fn check_model_in_test<M: SharedModel>(settings: &Settings, scenario: &ModelScenario<M>) {
    let checks = || Checks::new(scenario.title()).model(scenario.clone());
    if let Err(failure) = replay_and_check(&folder(), settings, &checks) {
        panic!("{failure}");
    }
}

fn folder() -> PathBuf {
    // Set by cargo; other runners start tests in the package, too.
    let package = env::var_os("CARGO_MANIFEST_DIR").map_or_else(PathBuf::new, PathBuf::from);
    package.join(FOLDER)
}

impl Settings {
    /// Limits for `cargo test`: a minute and 2 GiB for each search, and 100 simulated runs. Progress goes to standard error,
    /// which cargo shows with `--nocapture` or if the test fails.
    ///
    /// On a slow or busy machine, set the environment variable `QUORATE_CHECK_TIMEOUT` to a higher number of seconds.
    ///
    /// # Panics
    ///
    /// If that variable is not a whole number.
    pub fn for_tests() -> Self {
        let told = AtomicU64::new(0);
        let progress = move |progress: &Progress| {
            let period = progress.elapsed.as_secs() / PROGRESS_SECONDS;
            if told.swap(period, Ordering::Relaxed) != period && period > 0 {
                eprintln!("{:>4} s: {}", progress.elapsed.as_secs(), progress.text);
            }
        };
        Settings {
            timeout: Some(time_limit(env::var_os(TIMEOUT_VARIABLE))),
            rss_max_bytes: Some(2 << 30),
            runs: 100,
            progress: Some(Arc::new(progress)),
            ..Settings::default()
        }
    }
}

/// The time limit for this value of [`TIMEOUT_VARIABLE`].
fn time_limit(value: Option<OsString>) -> Duration {
    let Some(value) = value.filter(|value| !value.is_empty()) else {
        return Duration::from_secs(60);
    };
    match value.to_str().map(str::parse) {
        Some(Ok(seconds)) => Duration::from_secs(seconds),
        _ => panic!("{TIMEOUT_VARIABLE} must be a whole number of seconds, but is {value:?}"),
    }
}

fn check_in<P: Protocol>(
    folder: &Path,
    settings: &Settings,
    make: impl Fn() -> P + Send + Sync + 'static,
) -> Result<(), String> {
    let title = make().name().to_owned();
    let make = Arc::new(make);
    let checks = || {
        let make = Arc::clone(&make);
        // A search in a test has a time limit, so its speed matters even without optimisation.
        let checks = Checks::new(&title).protocol_as(move || make(), LivenessSearch::typed);
        checks.step_budget(STEP_BUDGET)
    };
    replay_and_check(folder, settings, &checks)
}

/// Replays the counterexamples in `folder`, then searches for others.
fn replay_and_check(
    folder: &Path,
    settings: &Settings,
    checks: &dyn Fn() -> Checks,
) -> Result<(), String> {
    for (file, kept) in kept(folder)? {
        let name = file.display();
        let Some(replayed) = replay(checks(), &kept) else {
            continue;
        };
        let replayed = replayed.map_err(|mismatch| {
            let advice = match mismatch {
                ReplayMismatch::Bounds { .. } => "Widen the bounds again, or remove the file.",
                _ => {
                    "If the protocol was changed on purpose, remove the file. If it belongs to another protocol, \
                     give their configurations different names."
                }
            };
            format!("{name}: {mismatch}\n{advice}")
        })?;
        if let Replay::Violated(trace) = &replayed {
            let violated = match replayed.violated_instead() {
                Some(other) => format!("violated: {other}"),
                None => format!("still violated: {}", kept.violates),
            };
            let title = &kept.configuration;
            return Err(format!(
                "{violated} (configuration `{title}`), replayed from {name}\n{trace}"
            ));
        }
        eprintln!("{name}: {}", crate::describe_replay(&kept, &replayed));
    }
    let runs = checks().run_all(&keeping(folder, settings));
    if passed(&runs) {
        for line in crate::conclusion::narrowed(&runs) {
            eprintln!("{line}");
        }
        eprint!("{}", crate::assumptions(&runs));
        return Ok(());
    }
    let mut failure = format!("\n{}\n{}", Summary(&runs), undecided(&runs));
    for run in &runs {
        for counterexample in run
            .findings
            .iter()
            .filter_map(|one| counterexample(run, one))
        {
            failure += &match keep(folder, &counterexample) {
                Ok(file) => format!(
                    "\nThe counterexample is in {}. This test replays it first from now on.\n",
                    file.display()
                ),
                Err(error) => format!("\nThe counterexample cannot be written: {error}\n"),
            };
        }
    }
    Err(failure)
}

/// The settings, with each counterexample kept as soon as there is one: a search for a shorter one may take long.
fn keeping(folder: &Path, settings: &Settings) -> Settings {
    let (folder, listener) = (folder.to_owned(), settings.counterexample.clone());
    let found = move |first: &Counterexample| {
        match keep(&folder, first) {
            Ok(file) => eprintln!("violated: {}, see {}", first.violates, file.display()),
            Err(error) => eprintln!("The counterexample cannot be written: {error}"),
        }
        if let Some(listener) = &listener {
            listener(first);
        }
    };
    Settings {
        counterexample: Some(Arc::new(found)),
        ..settings.clone()
    }
}

/// The stored counterexamples, with their files.
fn kept(folder: &Path) -> Result<Vec<(PathBuf, Counterexample)>, String> {
    let Ok(entries) = fs::read_dir(folder) else {
        return Ok(Vec::new()); // there are none yet
    };
    let files = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut files: Vec<PathBuf> = files
        .filter(|file| file.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    files.sort();
    let mut kept = Vec::new();
    for file in files {
        let broken = |error: &dyn std::fmt::Display| format!("{}: {error}", file.display());
        let text = fs::read_to_string(&file).map_err(|error| broken(&error))?;
        let counterexample: Counterexample = text.parse().map_err(|error| broken(&error))?;
        kept.push((file, counterexample));
    }
    Ok(kept)
}

fn keep(folder: &Path, counterexample: &Counterexample) -> io::Result<PathBuf> {
    let Counterexample {
        configuration,
        violates,
        ..
    } = counterexample;
    let stem = stem(&[configuration, violates]);
    fs::create_dir_all(folder)?;
    // Different names can have the same stem, and the file of another property must stay.
    let is_of_another = |file: &Path| {
        let kept = fs::read_to_string(file)
            .ok()
            .and_then(|text| text.parse().ok());
        kept.is_some_and(|kept: Counterexample| {
            (&kept.configuration, &kept.violates) != (configuration, violates)
        })
    };
    let (mut file, mut number) = (folder.join(format!("{stem}.txt")), 1);
    while is_of_another(&file) {
        number += 1;
        file = folder.join(format!("{stem}--{number}.txt"));
    }
    // The file is there in full, whenever the test ends.
    let written = file.with_extension("new");
    fs::write(&written, counterexample.to_string())?;
    fs::rename(written, &file)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_machine::{Effects, Event, Machine, NodeId};
    use quorate_model::{Bounds, Scenario};
    use std::sync::atomic::AtomicBool;

    /// Answers what it is asked; a hasty one before its disk has it.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Notes;

    impl Machine for Notes {
        type Config = bool;
        type Command = u8;
        type Message = ();
        type Timer = ();
        type Record = u8;
        type Durable = u8;
        type Output = u8;
        fn apply(durable: &mut u8, record: &u8) {
            *durable = *record;
        }
        fn start(_: &bool, _: &u8, _: &mut Effects<Self>) -> Self {
            Notes
        }
        fn step(&mut self, hasty: &bool, event: Event<Self>, fx: &mut Effects<Self>) {
            if let Event::Command(word) = event {
                fx.persist(word);
                match hasty {
                    true => fx.output_before_sync(word),
                    false => fx.output(word),
                }
            }
        }
        fn backed(_: NodeId, (): &(), _: &u8) -> bool {
            true
        }
    }

    fn notes(hasty: bool) -> Scenario<Notes> {
        Scenario::new("notes", 1, move |_, _| hasty)
            .bounds(Bounds {
                crashes: 0,
                ..Bounds::default()
            })
            .client([7])
            .always("an answer is on disk", |state| {
                let disk = state.nodes().next().map(|node| *node.durable());
                state.clients().outputs().all(|word| disk == Some(*word))
            })
    }

    fn test(folder: &Path, hasty: bool) -> Result<(), String> {
        let settings = Settings {
            runs: 3,
            ..Settings::for_tests()
        };
        check_in(folder, &settings, move || notes(hasty))
    }

    #[test]
    fn a_violation_is_kept_and_taken_again() {
        let package = tempfile::tempdir().unwrap();
        let folder = package.path().join(FOLDER);
        let failure = test(&folder, true).unwrap_err();
        assert!(
            failure.contains("violated: an answer is on disk"),
            "{failure}"
        );
        let file = folder.join("notes--an-answer-is-on-disk.txt");
        assert!(failure.contains(&file.display().to_string()), "{failure}");
        let text = fs::read_to_string(&file).unwrap();
        assert!(text.ends_with("\n\nclient 0 asks n1: 7\n"), "{text}");

        let again = test(&folder, true).unwrap_err();
        assert!(again.contains("still violated"), "{again}");
        assert_eq!(test(&folder, false), Ok(()));

        // A step that cannot be is a failure, not a pass.
        fs::write(&file, text.replace("client 0 asks", "client 9 asks")).unwrap();
        let mismatch = test(&folder, false).unwrap_err();
        assert!(mismatch.contains("does not fit the protocol"), "{mismatch}");
    }

    #[test]
    fn a_stored_counterexample_names_another_property_that_fails() {
        let folder = tempfile::tempdir().unwrap();
        test(folder.path(), true).unwrap_err();
        let silent =
            || notes(false).always("no answer", |state| state.clients().outputs().count() == 0);
        let failure = check_in(folder.path(), &Settings::for_tests(), silent).unwrap_err();
        let expected = "violated: no answer (configuration `notes`), replayed from ";
        assert!(failure.starts_with(expected), "{failure}");
    }

    #[test]
    fn a_counterexample_is_kept_before_a_shorter_one_is_looked_for() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("notes--an-answer-is-on-disk.txt");
        let (kept, is_first_kept) = (file.clone(), Arc::new(AtomicBool::new(false)));
        let seen = Arc::clone(&is_first_kept);
        let shortening = move |progress: &Progress| {
            if progress.text.starts_with("looking for a shorter") {
                seen.store(kept.exists(), Ordering::Relaxed);
            }
        };
        let settings = Settings {
            threads: 2,
            runs: 1,
            progress: Some(Arc::new(shortening)),
            ..Settings::for_tests()
        };
        check_in(folder.path(), &settings, || notes(true)).unwrap_err();
        assert!(is_first_kept.load(Ordering::Relaxed));
        assert!(file.exists());
    }

    #[test]
    fn counterexamples_with_similar_or_long_names_have_files_of_their_own() {
        let folder = tempfile::tempdir().unwrap();
        let long = "x".repeat(300);
        for violates in ["a < b", "a > b", &long, &format!("{long}y"), "a > b"] {
            let counterexample = Counterexample {
                configuration: "notes".to_owned(),
                violates: violates.to_owned(),
                steps: Vec::new(),
            };
            keep(folder.path(), &counterexample).unwrap();
        }
        assert_eq!(kept(folder.path()).unwrap().len(), 4);
    }

    #[test]
    fn the_environment_replaces_the_time_limit() {
        let seconds = |value: Option<&str>| time_limit(value.map(OsString::from)).as_secs();
        assert_eq!([None, Some(""), Some("900")].map(seconds), [60, 60, 900]);
    }

    #[test]
    #[should_panic = "QUORATE_CHECK_TIMEOUT must be a whole number of seconds, but is \"5m\""]
    fn a_time_limit_with_a_unit_is_refused() {
        time_limit(Some("5m".into()));
    }

    #[test]
    fn a_limit_fails_a_test() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings {
            timeout: Some(Duration::ZERO),
            ..Settings::for_tests()
        };
        let endless = || notes(false).client_fn(|_, _| Some(7));
        let failure = check_in(folder.path(), &settings, endless).unwrap_err();
        for part in [
            "undecided: ",
            "; an answer is on disk (notes, configuration `notes`)\n  safety: the limit of time was reached after ",
            "check_in_test_within",
        ] {
            assert!(failure.contains(part), "{failure}");
        }
    }
}
