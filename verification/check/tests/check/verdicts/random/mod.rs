//! Random machines and properties, checked under every option that could hide something, and compared with a naive search.
//!
//! `QUORATE_VERDICT_SEEDS=20` runs twenty times as many seeds.

mod case;
mod graph;
mod machine;
mod properties;
mod temporal;

use self::case::{Case, Effort};
use self::machine::{COUNT, Design};
use self::properties::{INVARIANT, Observer};
use crate::verdicts::toy::{self, Model, run, settings};
use quorate_check::{
    ActorSelection, CheckError, Engine, Entry, Run, Settings, Shard, Task, set_bound,
};
use quorate_model::actors::ActorNetwork;
use quorate_model::{Bound, Bounds, NO_SYMMETRY, Options, Scope, Search, Stop, Verdict};
use quorate_model::{LivenessSearch, boxed, check, check_liveness, liveness_checks};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The verdicts that a test has seen.
struct Tally(Vec<(String, Verdict)>);

impl Tally {
    /// Checks `count` cases; each `stream` has other ones.
    fn of(
        stream: u64,
        count: u64,
        wanted: fn(&Design) -> bool,
        check: impl FnMut(&Case) -> Vec<Run>,
    ) -> Tally {
        Tally::until(stream, count, wanted, |_| false, check)
    }

    /// Like [`Tally::of`], but ends when a quarter of the cases is checked and the tally `is_enough`. All cases are
    /// checked if `QUORATE_VERDICT_SEEDS` or `QUORATE_TEST_SCALE` is above 1.
    fn until(
        stream: u64,
        count: u64,
        wanted: fn(&Design) -> bool,
        is_enough: impl Fn(&Tally) -> bool,
        mut check: impl FnMut(&Case) -> Vec<Run>,
    ) -> Tally {
        let setting = |name: &str| -> u64 {
            std::env::var(name).map_or(1, |value| value.parse().expect("a number"))
        };
        let factor = setting("QUORATE_VERDICT_SEEDS");
        let may_end_early = factor <= 1 && setting("QUORATE_TEST_SCALE") <= 1;
        let mut tally = Tally(Vec::new());
        for seed in 0..count * factor {
            if may_end_early && seed >= count / 4 && is_enough(&tally) {
                break;
            }
            let runs = check(&Case::draw(seed, stream, wanted));
            let findings = runs.into_iter().flat_map(|run| run.findings);
            tally
                .0
                .extend(findings.map(|one| (one.property, one.verdict)));
        }
        tally
    }

    fn count(&self, property: &str, verdict: &Verdict) -> usize {
        let alike = |(name, other): &&(String, Verdict)| name == property && other == verdict;
        self.0.iter().filter(alike).count()
    }

    fn has(&self, property: &str, verdicts: &[Verdict], times: usize) -> bool {
        verdicts.iter().all(|it| self.count(property, it) >= times)
    }

    fn has_both_outcomes(&self) -> bool {
        let both = [Verdict::Holds, Verdict::Violated];
        self.has(INVARIANT, &both, 2) && self.has("eventually", &both, 2)
    }

    #[track_caller]
    fn expect(&self, property: &str, verdicts: &[Verdict], times: usize) {
        for verdict in verdicts {
            let count = self.count(property, verdict);
            assert!(
                count >= times,
                "`{property}` is {verdict:?} only {count} times"
            );
        }
    }

    #[track_caller]
    fn expect_both_outcomes(&self) {
        for property in [INVARIANT, "eventually"] {
            self.expect(property, &[Verdict::Holds, Verdict::Violated], 2);
        }
    }
}

fn any(_: &Design) -> bool {
    true
}

#[test]
fn complete_searches_agree_with_the_reference() {
    let forms = [
        INVARIANT,
        "eventually",
        "always eventually",
        "eventually always",
        "leads to",
    ];
    let verdicts = [Verdict::Holds, Verdict::Violated, Verdict::Undecided];
    let examples = [Verdict::Found, Verdict::NotFound];
    let is_enough = |tally: &Tally| {
        forms.iter().all(|form| tally.has(form, &verdicts, 2))
            && tally.has("sometimes", &examples, 2)
    };
    let tally = Tally::until(0, 160, any, is_enough, |case| {
        let runs = run(case.checks());
        case.compare(&runs, Effort::Full);
        if case.seed % 4 == 0 {
            case.replay(&runs, || case.checks());
        }
        runs
    });
    for property in forms {
        tally.expect(property, &verdicts, 2);
    }
    tally.expect("sometimes", &examples, 2);
}

#[test]
fn bounds_that_are_set_by_name_apply() {
    let tally = Tally::until(1, 16, any, Tally::has_both_outcomes, |case| {
        let (mut narrow, Design { bounds, .. }) = (case.clone(), &case.design);
        narrow.design.count_max = 0;
        narrow.design.bounds = Bounds {
            crashes: 0,
            duplications: 0,
            in_flight: 0,
            unsynced: 0,
            own: Vec::new(),
        };
        let widened = || {
            let mut all = [narrow.checks()];
            let limits = [
                (COUNT, case.design.count_max.into()),
                ("crashes", bounds.crashes.into()),
                ("duplications", bounds.duplications.into()),
                ("in-flight", bounds.in_flight as u64),
                ("unsynced", bounds.unsynced as u64),
            ];
            for (name, limit) in limits {
                set_bound(&mut all, name, limit).expect("the model has this bound");
            }
            let [checks] = all;
            checks
        };
        let runs = run(widened());
        case.compare(&runs, Effort::Full);
        case.replay(&runs, widened);
        runs
    });
    tally.expect_both_outcomes();
}

/// Settings for each combination of threads and search order, in turn.
fn varied_settings(seed: u64) -> Settings {
    Settings {
        threads: [1, 3][seed as usize % 2],
        search: [Search::Bfs, Search::Dfs][seed as usize / 2 % 2],
        ..settings()
    }
}

#[test]
fn threads_and_search_order_change_no_verdict() {
    let tally = Tally::until(2, 20, any, Tally::has_both_outcomes, |case| {
        let runs = case.checks().run_all(&varied_settings(1 + case.seed % 3));
        case.compare(&runs, Effort::Full);
        case.replay(&runs[..1], || case.checks());
        runs
    });
    tally.expect_both_outcomes();
}

#[test]
fn symmetry_changes_no_verdict_even_if_it_is_false() {
    let (reduced, refuted) = (Cell::new(0_usize), Cell::new(0_usize));
    let has_both_notes = || reduced.get() >= 3 && refuted.get() >= 3;
    let is_enough = |tally: &Tally| tally.has_both_outcomes() && has_both_notes();
    let several_nodes = |design: &Design| design.nodes > 1;
    let tally = Tally::until(3, 40, several_nodes, is_enough, |case| {
        let symmetric = || case.model().symmetric();
        let checks = || toy::checks().safety(symmetric()).liveness(symmetric());
        let runs = checks().run_all(&varied_settings(case.seed));
        case.compare(&runs, Effort::Full);
        case.replay(&runs[..1], checks);
        let notes = runs[0].assumed.join("\n");
        reduced.set(reduced.get() + usize::from(notes.starts_with("symmetry of")));
        refuted.set(refuted.get() + usize::from(notes.starts_with(NO_SYMMETRY)));
        runs
    });
    tally.expect_both_outcomes();
    assert!(has_both_notes(), "{reduced:?} and {refuted:?}");
}

thread_local! {
    /// The case of [`ERASED`], whose functions cannot capture it.
    static CASE: RefCell<Option<Case>> = const { RefCell::new(None) };
}

fn current_models() -> Vec<Model> {
    CASE.with_borrow(|case| case.iter().map(Case::model).collect())
}

const ERASED: Entry = Entry {
    name: "toys",
    promise: "",
    tour: "",
    configurations: |_| boxed(current_models()),
    liveness: |_| liveness_checks(current_models()),
    simulations: &[],
    refinement: None,
};

#[test]
fn erased_engines_agree_with_typed_engines() {
    let tally = Tally::until(4, 16, any, Tally::has_both_outcomes, |case| {
        CASE.set(Some(case.clone()));
        let erased = run(ERASED.checks(Scope::Quick, |_| true));
        case.compare(&erased, Effort::Full);
        let typed = toy::checks().safety(case.model());
        let typed = run(typed.liveness(LivenessSearch::typed(case.model())));
        case.compare(&typed, Effort::Full);
        assert_eq!(erased.len(), typed.len());
        for (erased, typed) in erased.iter().zip(&typed) {
            // The order of steps depends on hashes, so two searches may reach a violation at different moments.
            assert_eq!(erased.stopped, typed.stopped, "{case:?}");
            if typed.stopped.is_none() {
                let summary = |run: &Run| {
                    let verdicts = Vec::from_iter(run.findings.iter().map(|one| one.verdict));
                    (verdicts, run.count(run.engine.unit()))
                };
                assert_eq!(summary(erased), summary(typed), "{case:?}");
            }
        }
        erased
    });
    tally.expect_both_outcomes();
}

#[test]
fn actor_engine_agrees_with_the_reference() {
    let mut selection = ActorSelection::default();
    selection.networks = vec![ActorNetwork::Unordered];
    let tally = Tally::until(5, 12, any, Tally::has_both_outcomes, |case| {
        let with_actors = toy::checks().with_actors(&|| case.checks(), &selection);
        let runs = run(with_actors.expect("the model can be measured").0);
        case.compare(&runs, Effort::Full);
        case.replay(&runs, || case.checks());
        runs
    });
    tally.expect_both_outcomes();
}

#[test]
fn shards_together_decide_every_property_once() {
    let tally = Tally::until(6, 12, any, Tally::has_both_outcomes, |case| {
        let count = 1 + case.seed % 3;
        let shards = (1..=count).map(|index| format!("{index}/{count}").parse::<Shard>());
        let parts = shards.flat_map(|shard| shard.expect("a shard").select(case.checks().into()));
        let runs = Vec::from_iter(parts.flat_map(run));
        assert_eq!(runs.len(), 2, "{case:?}");
        case.compare(&runs, Effort::Full);
        runs
    });
    tally.expect_both_outcomes();
}

/// A search with a limit on states, which [`Settings`] do not have.
struct FewStates(Engine, Model, usize);

impl Task for FewStates {
    fn engine(&self) -> Engine {
        self.0
    }

    fn part(&self) -> &str {
        "toy"
    }

    fn within(&self) -> Vec<Bound> {
        Vec::new()
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let options = Options {
            threads: settings.threads,
            states_max: Some(self.2),
            ..Options::default()
        };
        match self.0 {
            Engine::Safety => check(self.1, options).map(Run::from),
            _ => check_liveness(self.1, options).map(Run::from),
        }
    }
}

#[test]
fn limits_and_interrupts_never_turn_a_violation_into_a_pass() {
    let mut stops = Vec::new();
    let tally = Tally::of(7, 32, any, |case| {
        let (kind, moment) = (case.seed % 4, 1 + case.seed / 4 % 8 * 3);
        let mut settings = varied_settings(case.seed / 4);
        let (interrupt, calls) = (Arc::clone(&settings.interrupt), AtomicU64::new(0));
        // The pause lets the checker notice the limit in the middle of a search. No verdict depends on its length.
        let observer: Observer = Arc::new(move |_, _| {
            if calls.fetch_add(1, Ordering::Relaxed) == moment {
                interrupt.store(kind == 0, Ordering::Relaxed);
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        settings.timeout = (kind == 1).then_some(Duration::ZERO);
        settings.rss_max_bytes = (kind == 2).then_some(1);
        let model = || case.observed_model(&observer);
        let few = |engine| FewStates(engine, model(), 2 * moment as usize);
        let checks = match kind {
            3 => toy::checks()
                .task(few(Engine::Safety))
                .task(few(Engine::Liveness)),
            _ => toy::checks().safety(model()).liveness(model()),
        };
        let runs = checks.run_all(&settings);
        case.compare(&runs, Effort::Limited);
        stops.extend(runs.iter().filter_map(|run| run.stopped));
        runs
    });
    tally.expect(INVARIANT, &[Verdict::Undecided], 2);
    assert!(stops.contains(&Stop::States) && stops.contains(&Stop::Interrupted));
}

/// A simulation has no bounds, so the reference cannot predict its verdict. But it must report a violation exactly if it
/// has met one.
#[test]
fn simulation_reports_the_violations_that_it_meets() {
    let (mut violated, mut held) = (0, 0);
    Tally::of(8, 12, Design::messages_die_out, |case| {
        let has_met = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_met);
        let observer: Observer = Arc::new(move |name, result| {
            flag.fetch_or(name == INVARIANT && !result, Ordering::Relaxed);
        });
        let checks = || {
            let (case, observer) = (case.clone(), Arc::clone(&observer));
            let simulation = move |_: &mut _| {
                quorate_check::SimulatedModel::new(
                    case.without_liveness().observed_model(&observer),
                )
            };
            toy::checks().simulation("toy", simulation)
        };
        let runs = run(checks());
        let is_reported = runs[0].findings[0].property == INVARIANT;
        assert_eq!(
            is_reported,
            has_met.load(Ordering::Relaxed),
            "{runs:?}\n{case:?}"
        );
        // The first finding is that of the invariants. An example that no run reaches fails too.
        let holds = runs[0].findings[0].verdict == Verdict::Holds;
        assert_eq!(holds, !is_reported, "{runs:?}\n{case:?}");
        case.replay(&runs, checks);
        violated += usize::from(is_reported);
        held += usize::from(!is_reported);
        runs
    });
    assert!(violated >= 2 && held >= 2, "{violated} and {held}");
}
