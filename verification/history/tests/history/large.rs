//! Long histories of a simulated store, and the limits of the search.

use std::time::Duration;

use quorate_history::{
    History, Level, Limit, Limits, Operation, Step, Value, Verdict, check, check_within,
};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

const SESSIONS: usize = 8;
const KEYS: usize = 5;

/// Simulates a store with one log. Each session reads from a prefix that lags by at most `lag_max` operations.
fn simulate(count: u64, lag_max: usize, steps_max: usize, seed: u64) -> History {
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut log = vec![[None::<u64>; KEYS]];
    let (mut positions, mut idle_since) = ([0; SESSIONS], [0; SESSIONS]);
    let mut history = History::new();
    for index in 1..=count {
        let (now, session) = (10 * index, rng.random_range(0..SESSIONS));
        let is_read_only = rng.random_bool(0.5);
        let lag = if is_read_only {
            rng.random_range(0..=lag_max)
        } else {
            0
        };
        positions[session] = positions[session].max((log.len() - 1).saturating_sub(lag));
        let mut state = log[positions[session]];
        let mut steps = Vec::new();
        for number in 0..rng.random_range(1..=steps_max as u64) {
            let key = rng.random_range(0..KEYS);
            if is_read_only || (number > 0 && rng.random_bool(0.5)) {
                steps.push(Step::read(key, state[key]));
            } else {
                state[key] = Some(now + number);
                steps.push(Step::write(key, state[key]));
            }
        }
        let start = rng.random_range(idle_since[session].max(now.saturating_sub(60))..=now);
        let (is_unknown, operation) = (rng.random_bool(0.02), Operation::new(session, steps));
        if !is_read_only && (!is_unknown || rng.random_bool(0.5)) {
            log.push(state);
            positions[session] = log.len() - 1;
        }
        idle_since[session] = now + 9;
        history.push(if is_unknown {
            operation.unknown_since(start)
        } else {
            operation.between(start, now + 8)
        });
    }
    history
}

fn without_times(mut history: History) -> History {
    history
        .operations
        .iter_mut()
        .for_each(|it| (it.start, it.end) = (None, None));
    history
}

#[test]
fn a_long_linearizable_history_satisfies_every_level() {
    for steps_max in [1, 3] {
        let history = simulate(3_000, 0, steps_max, 1);
        for &level in Level::ALL {
            let verdict = check(&history, level).unwrap();
            assert!(verdict.holds(), "{level}: {verdict}");
        }
    }
}

#[test]
fn stale_reads_are_sequential_but_not_linearizable() {
    for (lag_max, steps_max) in [(5, 1), (200, 1), (20, 3)] {
        let history = simulate(3_000, lag_max, steps_max, 2);
        let verdict = check(&history, Level::Linearizable).unwrap();
        assert!(
            verdict.violation().unwrap().history().operations.len() <= 6,
            "{verdict}"
        );
        for history in [history.clone(), without_times(history)] {
            let verdict = check(&history, Level::Sequential).unwrap();
            assert!(verdict.holds(), "lag {lag_max}: {verdict}");
        }
    }
}

#[test]
fn one_old_value_in_a_long_history_is_found_and_isolated() {
    let mut history = simulate(3_000, 20, 1, 3);
    let is_read =
        |it: &&mut Operation| it.end.is_some() && matches!(it.steps[0], Step::Read { .. });
    let read = history.operations[2_500..]
        .iter_mut()
        .find(is_read)
        .unwrap();
    read.steps[0] = Step::read(read.steps[0].key().clone(), Value::Nil);
    for level in [
        Level::Sequential,
        Level::Causal,
        Level::ReadYourWrites,
        Level::MonotonicReads,
    ] {
        let verdict = check(&history, level).unwrap();
        assert!(
            verdict.violation().unwrap().history().operations.len() <= 5,
            "{verdict}"
        );
    }
}

#[test]
fn operations_between_the_parts_of_a_violation_are_removed() {
    // The slow release explains one surplus acquisition of the lock, but not both.
    let acquire = || Step::cas("lock", Value::Nil, 1);
    let release = || Step::cas("lock", 1, Value::Nil);
    let pairs = (0..50).flat_map(|_| [release(), acquire()]);
    let steps = [acquire(), acquire()]
        .into_iter()
        .chain(pairs)
        .chain([acquire()]);
    let mut history: History = (1..)
        .zip(steps)
        .map(|(at, step)| Operation::new(0, [step]).between(2 * at, 2 * at + 1))
        .collect();
    history.push(Operation::new(1, [release()]).between(0, 1_000));
    let verdict = check(&history, Level::Linearizable).unwrap();
    assert!(
        verdict.violation().unwrap().history().operations.len() <= 8,
        "{verdict}"
    );
}

/// Returns concurrent operations on `key` that fit in very many orders, and a read that none of them explains.
fn hard(key: &str) -> Vec<Operation> {
    let concurrent = (0..60).flat_map(|it| [Step::write(key, it / 2), Step::read(key, it / 2)]);
    let mut operations: Vec<_> = (0..)
        .zip(concurrent)
        .map(|(it, step)| Operation::new(it, [step]).between(0, 1))
        .collect();
    let last = (1..)
        .zip((0..30).chain(0..30))
        .map(|(at, value)| (2 * at, Step::read(key, value)));
    operations.extend(last.map(|(at, step)| Operation::new("last", [step]).between(at, at + 1)));
    operations
}

#[test]
fn a_search_that_reaches_a_limit_is_undecided() {
    let history = History::from_iter(hard("x"));
    let (mut brief, mut small) = (Limits::default(), Limits::default());
    brief.time = Duration::from_millis(50);
    small.memory_bytes = 100_000;
    for (limits, limit) in [(brief, Limit::Time), (small, Limit::Memory)] {
        let verdict = check_within(&history, Level::Linearizable, &limits).unwrap();
        assert!(
            matches!(verdict, Verdict::Undecided(it) if it == limit),
            "{verdict}"
        );
        assert!(verdict.to_string().starts_with("undecided: "));
    }
}

#[test]
fn one_undecided_key_leaves_the_history_undecided() {
    let easy = |key: u32| Operation::new(key + 1000, [Step::read(key, Value::Nil)]).between(0, 1);
    let history: History = (0..20)
        .map(easy)
        .chain(hard("x"))
        .chain((20..40).map(easy))
        .collect();
    let mut limits = Limits::default();
    limits.memory_bytes = 100_000;
    let verdict = check_within(&history, Level::Linearizable, &limits).unwrap();
    assert!(
        matches!(verdict, Verdict::Undecided(Limit::Memory)),
        "{verdict}"
    );
}

#[test]
fn a_hard_key_does_not_hide_the_violation_of_another() {
    let mut history = History::from_iter(hard("x"));
    history.push(Operation::new("other", [Step::read("y", 1)]).between(500, 501));
    let verdict = check(&history, Level::Linearizable).unwrap();
    assert_eq!(
        verdict.violation().unwrap().origins(),
        [history.operations.len() - 1]
    );
}
