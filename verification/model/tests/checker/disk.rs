//! A search on disk has the result of a search in memory on one thread, however often it is stopped.

use crate::symmetry::{Flaw, Voter, election};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn on_disk(directory: &Path) -> Tuning {
    let mut checkpoint = Checkpoint::new(directory);
    // A batch is full after one chunk, and the filter is too small to spare any lookup.
    checkpoint.memory_bytes = Some(2048);
    let mut tuning = Tuning::default();
    tuning.use_checkpoint(checkpoint);
    tuning
}

fn search(
    model: impl Protocol,
    tuning: &Tuning,
    threads: usize,
    states_max: Option<usize>,
) -> Covered<Report> {
    let options = Options {
        threads,
        states_max,
        ..Options::default()
    };
    check_covered(model, options, tuning).expect("a result")
}

/// Resumes after every `states` states until the search ends, with one, two or three threads in turn.
fn resumed<P: Protocol>(make: impl Fn() -> P, states: usize) -> (Covered<Report>, usize) {
    let folder = tempfile::tempdir().expect("a directory");
    for stops in 0.. {
        let found = search(make(), &on_disk(folder.path()), 1 + stops % 3, Some(states));
        if found.report.stopped != Some(Stop::States) {
            let again = search(make(), &on_disk(folder.path()), 1, None);
            assert_same(&again, &found);
            assert_eq!(files(folder.path()), Vec::<PathBuf>::new());
            return (found, stops);
        }
        let mut verdicts = found.report.properties.iter().map(|one| one.verdict);
        assert!(verdicts.all(|verdict| matches!(verdict, Verdict::Undecided | Verdict::Found)));
    }
    unreachable!("the loop has no end")
}

/// Everything but time, memory, threads and the notes on the checkpoint.
fn result(found: &Covered<Report>) -> impl PartialEq + std::fmt::Debug {
    let report = &found.report;
    let notes = found
        .notes
        .iter()
        .filter(|note| !note.contains("checkpoint"));
    (
        (report.states, report.unique, report.stopped),
        &report.properties,
        // After a violation, both searches still look at some states of their queues.
        report.complete().then_some((report.depth, &found.coverage)),
        Vec::from_iter(notes),
    )
}

#[track_caller]
fn assert_same(one: &Covered<Report>, other: &Covered<Report>) {
    assert_eq!(result(one), result(other));
}

fn assert_same_as_in_memory<P: Protocol>(make: impl Fn() -> P) -> Covered<Report> {
    let expected = search(make(), &Tuning::default(), 1, None);
    let (found, stops) = resumed(make, expected.report.states / 12);
    assert_same(&found, &expected);
    assert!(stops >= 3, "{stops} stops");
    found
}

fn without_crashes(flaw: Flaw) -> Scenario<Voter> {
    let mut model = election(3, flaw);
    assert!(model.set_bound("crashes", 0));
    model
}

fn sound() -> Scenario<Voter> {
    without_crashes(Flaw::None)
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").flatten();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
    files.retain(|file| {
        file.extension()
            .is_some_and(|extension| extension == "states")
    });
    files.sort();
    files
}

/// A directory with the checkpoint of a search that has just begun.
fn stopped() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a directory");
    let found = search(sound(), &on_disk(folder.path()), 1, Some(300));
    assert_eq!(found.report.stopped, Some(Stop::States));
    folder
}

#[track_caller]
fn assert_refused(model: impl Protocol, tuning: &Tuning, words: &str) {
    let found = search(model, tuning, 1, Some(1));
    for property in &found.report.properties {
        assert_eq!(property.verdict, Verdict::Undecided);
        let reason = property.reason().unwrap_or_default();
        assert!(
            reason.starts_with(CHECKPOINT) && reason.contains(words),
            "{reason}"
        );
    }
}

#[track_caller]
fn assert_can_be_finished(directory: &Path) {
    let found = search(sound(), &on_disk(directory), 2, None);
    assert!(found.notes.iter().any(|note| note.contains("was resumed")));
    assert_same(&found, &search(sound(), &Tuning::default(), 1, None));
}

#[test]
fn counts_examples_and_coverage_survive_stops() {
    let symmetric = assert_same_as_in_memory(|| election(3, Flaw::None));
    let plain = assert_same_as_in_memory(|| sound().with_symmetry(Symmetry::default()));
    assert!(symmetric.report.passed() && plain.report.passed());
}

#[test]
fn ordered_links_are_searched_as_in_memory() {
    assert_same_as_in_memory(|| sound().ordered());
}

#[test]
fn counterexample_after_a_resume_is_that_of_the_search_in_memory() {
    let leads = |state: &State<Scenario<Voter>>| state.machines().any(|one| one.voters.len() == 3);
    let found = assert_same_as_in_memory(|| {
        sound().always("no node gets all votes", move |state| !leads(state))
    });
    assert_eq!(found.report.violations().count(), 1);
}

#[test]
fn premises_and_unreachable_states_are_judged_over_all_runs() {
    let is_initial = |state: &State<Scenario<Voter>>| {
        let mut running = state.nodes().filter_map(Node::up);
        state.spent().crashes == 0 && running.all(|up| !up.timers.is_empty())
    };
    let found = assert_same_as_in_memory(|| {
        (sound().sometimes("impossible", |_| false))
            .whenever("early", is_initial, |_| true)
            .whenever("vacuous", |_| false, |_| true)
    });
    let verdict = |name| found.report.property(name).map(|one| one.verdict);
    assert_eq!(verdict("impossible"), Some(Verdict::NotFound));
    assert_eq!(verdict("early"), Some(Verdict::Holds));
    assert_eq!(verdict("vacuous"), Some(Verdict::Undecided));
}

#[test]
fn false_symmetry_is_given_up_for_all_later_runs() {
    let found = assert_same_as_in_memory(|| without_crashes(Flaw::ThirdVotesTwice));
    assert!(found.notes[0].starts_with(NO_SYMMETRY), "{:?}", found.notes);
}

/// Reaches the value 20 by a short and by a long way. On the long way, the second node gets 21 instead.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Detour(u8);

impl Machine for Detour {
    type Config = NodeId;
    type Command = ();
    type Message = ();
    type Timer = bool;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start(_: &NodeId, (): &(), fx: &mut Effects<Self>) -> Self {
        fx.arm(false, 1..=2);
        fx.arm(true, 1..=2);
        Detour(0)
    }
    fn step(&mut self, me: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        fx.disarm(false);
        fx.disarm(true);
        self.0 = match (event, self.0) {
            (Event::Timeout(true), _) => 20,
            (_, 5) => 19 + me.0 as u8,
            (_, value) => value + 1,
        };
        if self.0 < 20 {
            fx.arm(false, 1..=2);
        }
    }
    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

#[test]
fn false_symmetry_is_noticed_although_no_single_run_sees_both_ways() {
    let detour = || {
        let bounds = Bounds {
            crashes: 0,
            ..Bounds::default()
        };
        let is_alone = |state: &State<Scenario<Detour>>| state.machines().any(|one| one.0 == 0);
        let scenario = Scenario::<Detour>::new("detour", 2, |me, _| me).bounds(bounds);
        let scenario = scenario.bound("second movers", 0, is_alone).symmetric();
        scenario.always("no node has 21", |state| {
            state.machines().all(|one| one.0 != 21)
        })
    };
    let (found, _) = resumed(detour, 1);
    assert!(found.notes[0].starts_with(NO_SYMMETRY), "{:?}", found.notes);
    assert_eq!(found.report.violations().count(), 1);
}

#[test]
fn checkpoint_of_another_search_is_refused_and_kept() {
    let folder = stopped();
    let changed = |change: &dyn Fn(&mut Tuning)| {
        let mut tuning = on_disk(folder.path());
        change(&mut tuning);
        tuning
    };
    let bounded = changed(&|tuning| assert!(tuning.set_bound("crashes", 2)));
    assert_refused(sound(), &bounded, "`crashes: 0` instead of `crashes: 2`");
    assert_refused(sound(), &changed(&Tuning::ignore_symmetry), "symmetry");
    let mut labelled = Checkpoint::new(folder.path());
    labelled.label = "scope deep".to_owned();
    let labelled = changed(&|tuning| tuning.use_checkpoint(labelled.clone()));
    assert_refused(sound(), &labelled, "scope deep");
    let same = on_disk(folder.path());
    assert_refused(without_crashes(Flaw::Forgetful), &same, "other steps");
    assert_refused(
        sound().with_symmetry(Symmetry::of([1, 2].map(NodeId))),
        &same,
        "other steps",
    );
    assert_refused(sound().always("more", |_| true), &same, "other properties");
    assert_can_be_finished(folder.path());
}

#[test]
fn damage_to_any_file_is_refused() {
    let folder = stopped();
    let tuning = on_disk(folder.path());
    let states = files(folder.path());
    assert!(states.len() >= 3, "visited states, the queue and digests");
    for file in states.iter().chain([&folder.path().join("manifest")]) {
        let whole = fs::read(file).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 1;
        for damaged in [&flipped[..], &whole[..whole.len() - 1], &[]] {
            fs::write(file, damaged).unwrap();
            assert_refused(sound(), &tuning, "is damaged");
        }
        fs::remove_file(file).unwrap();
        assert_refused(sound(), &tuning, "is missing");
        fs::write(file, whole).unwrap();
    }
    assert_can_be_finished(folder.path());
}

#[test]
fn directory_in_use_is_refused() {
    let folder = stopped();
    let lock = fs::File::open(folder.path().join("lock")).unwrap();
    lock.lock().unwrap();
    assert_refused(sound(), &on_disk(folder.path()), "in use");
    drop(lock);
    assert_can_be_finished(folder.path());
}

#[cfg(not(target_os = "linux"))]
#[test]
fn tests_that_need_linux_are_skipped() {
    quorate_skip::skip("a full disk", "the test needs Linux");
}

#[cfg(target_os = "linux")]
#[test]
fn full_disk_leaves_the_previous_checkpoint() {
    let folder = stopped();
    let (before, next) = (files(folder.path()), folder.path().join("manifest.new"));
    std::os::unix::fs::symlink("/dev/full", &next).unwrap();
    assert_refused(sound(), &on_disk(folder.path()), "No space left");
    assert_eq!(files(folder.path()), before);
    fs::remove_file(next).unwrap();
    assert_can_be_finished(folder.path());
}

/// A property copies the directory while the search runs, which is what `kill -9` would leave.
#[test]
fn files_of_a_running_search_are_a_valid_checkpoint() {
    let [folder, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (from, to) = (folder.path().to_owned(), copy.path().to_owned());
    let is_copied = Arc::new(AtomicBool::new(false));
    let model = || {
        let (from, to, is_copied) = (from.clone(), to.clone(), Arc::clone(&is_copied));
        sound().always("copies", move |state| {
            let leads = state.machines().any(|one| one.voters.len() == 3);
            if leads && from.join("manifest").exists() && !is_copied.swap(true, Ordering::Relaxed) {
                for entry in fs::read_dir(&from).unwrap().flatten() {
                    fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
                }
                fs::write(to.join("manifest.new"), "half").unwrap();
                fs::write(to.join("999.states"), "half").unwrap();
            }
            true
        })
    };
    let mut checkpoint = Checkpoint::new(folder.path());
    checkpoint.interval = Duration::ZERO;
    let mut tuning = Tuning::default();
    tuning.use_checkpoint(checkpoint);
    let whole = search(model(), &tuning, 1, None);
    let continued = search(model(), &on_disk(copy.path()), 1, None);
    assert!(
        continued
            .notes
            .iter()
            .any(|note| note.contains("was resumed"))
    );
    assert_same(&continued, &whole);
}

#[test]
fn model_that_changes_beyond_the_sample_is_noticed() {
    let folder = tempfile::tempdir().unwrap();
    let counter = |step: u16| {
        let bounds = Bounds {
            crashes: 0,
            ..Bounds::default()
        };
        Scenario::<Counter>::new("counter", 1, move |_, _| step).bounds(bounds)
    };
    search(counter(1), &on_disk(folder.path()), 1, Some(110));
    assert_refused(counter(2), &on_disk(folder.path()), "other steps");
}

/// The inputs of a model that only its closures know.
#[derive(Clone, Copy)]
struct Inputs {
    step: u16,
    forbidden: u16,
    premise: u16,
    reachable: u16,
    within: u16,
}

fn counter_of(inputs: Inputs) -> Scenario<Counter> {
    let count = |state: &State<Scenario<Counter>>| state.machines().map(|one| one.0).sum::<u16>();
    let bounds = Bounds {
        crashes: 0,
        ..Bounds::default()
    };
    (Scenario::<Counter>::new("counter", 1, move |_, _| inputs.step).bounds(bounds))
        .bound("count", 1, move |state| count(state) <= inputs.within)
        .always("allowed", move |state| count(state) != inputs.forbidden)
        .whenever(
            "applies",
            move |state| count(state) == inputs.premise,
            |_| true,
        )
        .sometimes("reached", move |state| count(state) == inputs.reachable)
}

#[test]
fn checkpoint_is_refused_if_only_a_closure_differs() {
    let same = Inputs {
        step: 1,
        forbidden: 999,
        premise: 70,
        reachable: 70,
        within: 150,
    };
    for states_max in [None, Some(120)] {
        let folder = tempfile::tempdir().unwrap();
        let mut tuning = Tuning::default();
        tuning.use_checkpoint(Checkpoint::new(folder.path()));
        let first = search(counter_of(same), &tuning, 1, states_max);
        assert_eq!(first.report.passed(), states_max.is_none());
        let mut others = vec![
            Inputs { step: 2, ..same },
            Inputs {
                forbidden: 77,
                ..same
            },
            Inputs {
                premise: 999,
                ..same
            },
            Inputs {
                reachable: 999,
                ..same
            },
            Inputs {
                within: 110,
                ..same
            },
        ];
        if states_max.is_none() {
            others.extend([
                Inputs {
                    forbidden: 151,
                    ..same
                },
                Inputs {
                    within: 151,
                    ..same
                },
            ]);
        }
        for other in others {
            assert_refused(
                counter_of(other),
                &tuning,
                "other properties or takes other steps",
            );
        }
        let again = search(counter_of(same), &tuning, 1, None);
        assert!(again.report.passed());
        assert!(
            again
                .notes
                .iter()
                .any(|note| note.contains("the same inputs"))
        );
    }
}

/// Counts to 100, and from there in steps of the configured size.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counter(u16);

impl Machine for Counter {
    type Config = u16;
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start(_: &u16, (): &(), fx: &mut Effects<Self>) -> Self {
        fx.arm((), 1..=2);
        Counter(0)
    }
    fn step(&mut self, step: &u16, _: Event<Self>, fx: &mut Effects<Self>) {
        self.0 += if self.0 < 100 { 1 } else { *step };
        fx.arm((), 1..=2);
    }
    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// Walks down a binary tree, so that every state has a node that no other state has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Tree(u16);

impl Machine for Tree {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = bool;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start((): &(), (): &(), fx: &mut Effects<Self>) -> Self {
        fx.arm(false, 1..=2);
        fx.arm(true, 1..=2);
        Tree(1)
    }
    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Timeout(right) = event {
            self.0 = 2 * self.0 + u16::from(right);
            fx.arm(right, 1..=2);
        }
    }
    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

#[test]
fn model_that_outgrows_its_memory_is_rebuilt_without_losing_counts() {
    let tree = || {
        let value = |state: &State<Scenario<Tree>>| state.machines().map(|one| one.0).max();
        let scenario = Scenario::<Tree>::new("tree", 1, |_, _| ());
        let scenario = scenario.sometimes("early", move |state| value(state) == Some(5));
        scenario.at_most("value", 6000, move |state| value(state).unwrap_or(0).into())
    };
    let folder = tempfile::tempdir().unwrap();
    let found = search(tree(), &on_disk(folder.path()), 2, None);
    assert!(found.report.unique >= 6000);
    assert_same(&found, &search(tree(), &Tuning::default(), 1, None));
}
