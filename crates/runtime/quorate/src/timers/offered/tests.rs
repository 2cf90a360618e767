//! Compares the offered ticks with all ticks of a leader, on small random sets of timers.

use crate::timers::{Tick, Timers};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::time::Duration;

/// Durations are a few nanoseconds, so that a test can try every time. This one is past all deadlines.
const NANOS_MAX: u64 = 9;

/// Up to four timers, of which some are running, renewed, or without a duration.
fn random_timers(seed: u64) -> Timers<u8> {
    let (mut random, mut timers) = (StdRng::seed_from_u64(seed), Timers::new());
    for _ in 0..random.random_range(1..=6) {
        let duration = Duration::from_nanos(random.random_range(0..NANOS_MAX));
        timers.set(random.random_range(0..4), duration);
        if random.random_bool(0.3) {
            let tick = timers.leader_tick(timers.clock.sets, random.random_range(0..3));
            let _fired = timers.advance(tick);
        }
    }
    timers
}

fn leader_ticks(timers: &Timers<u8>) -> Vec<Tick> {
    let at = |sets| (0..=NANOS_MAX).map(move |nanos| timers.leader_tick(sets, nanos));
    (0..=timers.clock.sets).flat_map(at).collect()
}

fn after(timers: &Timers<u8>, tick: Tick) -> (Vec<u8>, Timers<u8>) {
    let mut timers = timers.clone();
    (timers.advance(tick), timers)
}

/// The keys that each tick of a run returns, without the ticks that return none.
type Returns = Vec<Vec<u8>>;

/// The keys that `count` consecutive ticks return, for every choice of those ticks. A tick may also be left out.
fn returns(
    timers: &Timers<u8>,
    count: usize,
    ticks: fn(&Timers<u8>) -> Vec<Tick>,
) -> BTreeSet<Returns> {
    let mut latest = vec![(Returns::new(), timers.clone())];
    let mut seen = BTreeSet::new();
    for _ in 0..count {
        for (earlier, timers) in std::mem::take(&mut latest) {
            for tick in ticks(&timers) {
                let (fired, next) = after(&timers, tick);
                let mut returned = earlier.clone();
                returned.extend((!fired.is_empty()).then_some(fired));
                let left = next.by_key.values();
                let left = left.map(|it| (it.number, it.is_running, next.time_left(it)));
                if seen.insert((returned.clone(), Vec::from_iter(left))) {
                    latest.push((returned, next));
                }
            }
        }
    }
    let all = seen.into_iter().map(|(returned, _)| returned);
    all.chain([Returns::new()]).collect()
}

#[test]
fn offered_ticks_return_all_that_as_many_ticks_of_a_leader_can() {
    let mut several_keys = 0;
    for seed in 0..100 {
        let timers = random_timers(seed);
        for count in 1..=if seed < 40 { 3 } else { 2 } {
            let real = returns(&timers, count, leader_ticks);
            let offered = returns(&timers, count, Timers::ticks_to_check);
            let missed = Vec::from_iter(real.difference(&offered));
            assert!(missed.is_empty(), "seed {seed}, {timers:?}: {missed:?}");
            several_keys += real.iter().flatten().filter(|it| it.len() > 1).count();
        }
    }
    assert!(several_keys > 100, "{several_keys}");
}

#[test]
fn an_older_timer_can_fire_between_two_that_were_set_together() {
    let mut timers = Timers::new();
    for (key, seconds) in [(b'a', 60), (b'b', 30), (b'c', 20)] {
        timers.set(key, Duration::from_secs(seconds));
    }
    let runs = returns(&timers, 2, Timers::ticks_to_check);
    assert!(runs.contains(&vec![b"cab".to_vec()]));
}

#[test]
fn offered_ticks_leave_the_deadlines_in_every_order_that_a_leader_can() {
    // Equal deadlines fire in one tick. So can deadlines that differ, and only their order matters.
    let result = |timers: &Timers<u8>, tick| {
        let (fired, next) = after(timers, tick);
        (fired, Vec::from_iter(next.running.values().copied()))
    };
    for seed in 0..500 {
        let timers = random_timers(seed);
        let offered = timers.ticks_to_check().into_iter();
        let offered = BTreeSet::from_iter(offered.map(|tick| result(&timers, tick)));
        for tick in leader_ticks(&timers) {
            let is_offered = offered.contains(&result(&timers, tick));
            assert!(
                is_offered || timers.is_empty(),
                "seed {seed}, {timers:?}: {tick:?}"
            );
        }
    }
}

#[test]
fn each_offered_tick_is_stale_or_does_what_a_leader_can() {
    for seed in 0..500 {
        let timers = random_timers(seed);
        let offered = timers.ticks_to_check();
        let Some((stale, fresh)) = offered.split_last() else {
            assert!(timers.is_empty());
            continue;
        };
        assert_eq!(after(&timers, *stale), (Vec::new(), timers.clone()));
        for &tick in fresh {
            let (mut fired, mut real) = (Vec::new(), timers.clone());
            if tick.includes_new {
                fired = real.advance(real.leader_tick(tick.sets, 0));
            }
            let later = real.advance(real.leader_tick(tick.sets, tick.elapsed_nanos));
            assert!(
                fired.is_empty() || later.is_empty(),
                "seed {seed}: {tick:?}"
            );
            fired.extend(later);
            let (returned, next) = after(&timers, tick);
            assert_eq!((returned, next.by_key), (fired, real.by_key), "seed {seed}");
        }
    }
}

#[test]
fn ticks_are_early_on_time_and_late_and_have_distinct_labels() {
    let mut timers = Timers::new();
    timers.set(0, Duration::from_secs(2));
    let _fired = timers.advance(timers.tick_after(Duration::ZERO));
    timers.set(1, Duration::from_secs(1));
    let labels = timers.ticks_to_check().into_iter();
    // A counterexample names its ticks by these labels, so its file replays only while they stay the same.
    assert_eq!(
        Vec::from_iter(labels.map(|tick| format!("{tick:?}"))),
        [
            "1.999999999s after tick 1, seeing 0 sets",
            "2s after tick 1, seeing 0 sets",
            "999.999999ms after tick 1, seeing 2 sets",
            "1s after tick 1, seeing 2 sets",
            "1.999999999s after tick 1, seeing 2 sets",
            "2s after tick 1, seeing 2 sets",
            "1.999999999s after tick 1, then starting 2 sets",
            "2s after tick 1, then starting 2 sets",
            "1s after tick 0, seeing 2 sets",
        ]
    );
}

/// The counterexample files of 0.7 name these ticks.
#[test]
fn the_tick_at_the_earliest_deadline_is_offered_for_each_view() {
    for seed in 0..500 {
        let timers = random_timers(seed);
        let mut earliest = timers.first_due_nanos();
        let mut expected = Vec::from_iter(earliest.map(|nanos| timers.tick_for(0, nanos)));
        for &(number, duration) in timers.new.keys() {
            let nanos = duration.min(earliest.unwrap_or(duration));
            expected.push(timers.tick_for(number, nanos));
            earliest = Some(nanos);
        }
        let (offered, mut punctual) = (timers.ticks_to_check(), timers.punctual_ticks());
        assert!(
            punctual.iter().all(|it| offered.contains(it)),
            "seed {seed}"
        );
        assert_eq!(punctual.pop().as_ref(), offered.last(), "seed {seed}");
        assert_eq!(punctual, expected, "seed {seed}");
    }
}
