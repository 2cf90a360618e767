//! Compares the checkers with the definitions of the levels, on small random histories.

mod definitions;
mod endings;
mod files;

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use crate::budget::Budget;
use crate::encoded::Encoded;
use crate::graph::{Analysis, analyse};
use crate::search::has_legal_order;
use crate::transaction::transactions;
use crate::{History, Level, Limits, Operation, Outcome, Step, Value, Violation, check};

/// The number of histories for each kind of store. It grows with `QUORATE_TEST_SCALE`.
fn cases() -> u64 {
    let scale = std::env::var("QUORATE_TEST_SCALE").ok();
    match scale.and_then(|it| it.parse::<u64>().ok()) {
        Some(scale @ 2..) => 600 * scale,
        _ => 200,
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Store {
    /// Registers with a distinct value for each write.
    Distinct,
    /// Lists with distinct elements.
    Lists,
    /// Registers with two values, deletes and refused compare-and-sets.
    Repeated,
    /// Strings that are written and appended to, with pieces that can be confused.
    Strings,
}

/// Runs operations on a store that sometimes reads old versions, and records them with overlapping times.
fn history(store: Store, seed: u64) -> History {
    let rng = &mut SmallRng::seed_from_u64(seed);
    let (steps_max, staleness) = (rng.random_range(1..=3), rng.random_range(0.1..0.9));
    let mut history = History::new();
    if matches!(store, Store::Distinct | Store::Repeated) && rng.random_bool(0.2) {
        history.initial = Value::Int(0);
    }
    let mut versions = [vec![history.initial.clone()], vec![history.initial.clone()]];
    let mut written = 0;
    for index in 0..rng.random_range(2..=6_u64) {
        let (mut steps, before) = (Vec::new(), versions.clone());
        for _ in 0..rng.random_range(1..=steps_max) {
            let key = usize::from(rng.random_bool(0.35));
            let latest = versions[key].last().unwrap().clone();
            let seen = match rng.random_bool(staleness) {
                true => versions[key].choose(rng).unwrap().clone(),
                false => latest.clone(),
            };
            written += 1;
            let new = match store {
                Store::Distinct | Store::Lists => Value::Int(written),
                Store::Repeated => [Value::Nil, 1.into(), 2.into()]
                    .choose(rng)
                    .unwrap()
                    .clone(),
                Store::Strings => (*["a", "b", "ab", "c"].choose(rng).unwrap()).into(),
            };
            let step = match (store, rng.random_range(0..10)) {
                (_, 0..5) => Step::read(key, seen),
                (Store::Lists, _) | (Store::Strings, 5..=7) => Step::append(key, new),
                (Store::Repeated, 5) => Step::mismatch(key, new),
                (_, 9) | (Store::Repeated, 8) => Step::cas(key, seen, new),
                _ => Step::write(key, new),
            };
            let base = match rng.random_bool(0.9) {
                true => &latest,
                false => versions[key].choose(rng).unwrap(),
            };
            versions[key].extend(definitions::written(&step, base));
            steps.push(step);
        }
        let start = (4 * index + 6) - rng.random_range(0..6);
        let operation = Operation::new(rng.random_range(0..3), steps);
        let operation = operation.between(start, start + rng.random_range(0..8));
        let operation = match rng.random_range(0..20) {
            0 => operation.failed(),
            1..4 => operation.unknown_since(start),
            _ => operation,
        };
        if operation.outcome != Outcome::Ok && rng.random_bool(0.5) {
            versions = before;
        }
        history.push(operation);
    }
    if rng.random_bool(0.3) {
        let mut sessions: Vec<_> = history
            .operations
            .iter()
            .map(|it| (it.start, it.end))
            .collect();
        sessions.shuffle(rng);
        for (operation, (start, end)) in history.operations.iter_mut().zip(sessions) {
            (operation.start, operation.end) = (start, end.or(start));
        }
    }
    history.operations.sort_by_key(|it| it.start);
    history
}

/// Every step in the report is a recorded one, and so is every element that a read is said to lack.
fn assert_shows_only_what_happened(violation: &Violation, context: &str) {
    let recorded = violation.recorded();
    for (shown, recorded) in violation.shown.iter().zip(recorded) {
        assert!(
            shown.steps.iter().all(|it| recorded.steps.contains(it)),
            "{context}{violation}"
        );
    }
    let steps = || recorded.iter().flat_map(|it| &it.steps);
    for reason in violation.reasons() {
        let rest = reason.split_once("lacks ").map(|it| it.1);
        let word = rest.and_then(|it| it.split([' ', ',']).next());
        let Some(element) = word.and_then(|it| it.parse().ok()).map(Value::Int) else {
            continue;
        };
        let append =
            steps().find(|it| matches!(it, Step::Append { value, .. } if *value == element));
        let key = append.expect(context).key();
        let mut found = steps().filter(|it| it.key() == key).filter_map(Step::found);
        assert!(
            found.any(|it| !matches!(it, Value::List(list) if list.contains(&element))),
            "{context}{violation}"
        );
    }
}

/// Asserts that the checker agrees with the definition, and that both verdicts are common.
fn compare(store: Store, level: Level) {
    let mut held = 0;
    for seed in 0..cases() {
        let history = history(store, seed);
        let context = format!("{level}, seed {seed}: {}", history.to_json());
        let expected = definitions::holds(&history, level);
        let verdict = check(&history, level).expect(&context);
        assert_eq!(
            (verdict.holds(), verdict.is_violated()),
            (expected, !expected),
            "{context}{verdict}"
        );
        if let Some(violation) = verdict.violation() {
            assert!(violation.is_minimal(), "{context}");
            assert!(
                !definitions::holds(violation.history(), level),
                "{context}{verdict}"
            );
            roxmltree::Document::parse(&violation.to_svg()).expect(&context);
            assert_shows_only_what_happened(violation, &context);
        }
        held += u64::from(expected);
    }
    assert!(
        (cases() / 20..cases() * 19 / 20).contains(&held),
        "{level} held {held} times"
    );
}

const STORES: [Store; 4] = [
    Store::Distinct,
    Store::Lists,
    Store::Repeated,
    Store::Strings,
];

#[test]
fn linearizability_agrees_with_its_definition() {
    STORES
        .into_iter()
        .for_each(|store| compare(store, Level::Linearizable));
}

#[test]
fn sequential_consistency_agrees_with_its_definition() {
    STORES
        .into_iter()
        .for_each(|store| compare(store, Level::Sequential));
}

#[test]
fn weaker_levels_agree_with_their_definitions_on_registers() {
    Level::ALL[2..]
        .iter()
        .for_each(|&level| compare(Store::Distinct, level));
}

#[test]
fn weaker_levels_agree_with_their_definitions_on_lists() {
    Level::ALL[2..]
        .iter()
        .for_each(|&level| compare(Store::Lists, level));
}

/// These levels may refuse a history whose reads are ambiguous, but must not give it a wrong verdict.
#[test]
fn weaker_levels_agree_with_their_definitions_on_repeated_values() {
    for store in [Store::Repeated, Store::Strings] {
        let mut counts = [0; 2];
        for seed in 0..2 * cases() {
            let (history, level) = (history(store, seed), Level::ALL[2 + seed as usize % 7]);
            if let Ok(verdict) = check(&history, level) {
                let expected = definitions::holds(&history, level);
                assert_eq!(
                    (verdict.holds(), verdict.is_violated()),
                    (expected, !expected),
                    "{level}, seed {seed}: {}{verdict}",
                    history.to_json()
                );
                counts[usize::from(expected)] += 1;
            }
        }
        assert!(counts.iter().all(|&it| it > cases() / 20), "{counts:?}");
    }
}

/// A small history is decided before any edges are derived, so this test derives them itself.
#[test]
fn derived_edges_do_not_change_the_verdict() {
    for (store, seed) in STORES
        .into_iter()
        .flat_map(|store| (0..cases()).map(move |seed| (store, seed)))
    {
        let history = history(store, seed);
        let encoded = Encoded::new(&history);
        let (transactions, budget) = (transactions(&encoded), &mut Budget::new(&Limits::default()));
        for level in [Level::Linearizable, Level::Sequential] {
            let holds = match analyse(&transactions, &encoded.names, level, budget).unwrap() {
                Analysis::Violated(_) => false,
                Analysis::Acyclic(graph, _) => {
                    has_legal_order(&transactions, &encoded.names, &graph, budget).unwrap()
                }
            };
            assert_eq!(
                holds,
                definitions::holds(&history, level),
                "{level}: {}",
                history.to_json()
            );
        }
    }
}

#[test]
fn sequential_histories_with_ambiguous_reads_satisfy_the_weaker_levels() {
    for seed in 0..cases() {
        for history in [
            history(Store::Repeated, seed),
            history(Store::Strings, seed),
        ] {
            if definitions::holds(&history, Level::Sequential) {
                let level = Level::ALL[2 + seed as usize % 7];
                assert!(
                    check(&history, level).unwrap().holds(),
                    "{level}: {}",
                    history.to_json()
                );
            }
        }
    }
}

/// Otherwise the remainder of a violating history could show a violation that the history does not have.
#[test]
fn minimisation_never_creates_a_violation() {
    for (store, seed) in STORES
        .into_iter()
        .flat_map(|store| (0..cases()).map(move |seed| (store, seed)))
    {
        let history = history(store, seed);
        let encoded = Encoded::new(&history);
        let count = encoded.accesses().count();
        for level in [Level::Linearizable, Level::Sequential] {
            if !definitions::holds(&history, level) {
                continue;
            }
            for range in (0..count).flat_map(|at| [at..at + 1, 0..at, at..count]) {
                if let Some(smaller) = crate::minimise::remove(&encoded, range, level) {
                    let smaller = smaller.decode(&history);
                    assert!(
                        definitions::holds(&smaller, level),
                        "{}{}",
                        history.to_json(),
                        smaller.to_json()
                    );
                }
            }
        }
    }
}
