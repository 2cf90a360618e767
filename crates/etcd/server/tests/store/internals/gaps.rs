//! The ranges without keys that scans skip.

use quorate_etcd::internals::{Gaps, SLOW};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

#[test]
fn no_scan_skips_a_key_although_reports_come_from_outdated_states() {
    let (mut rng, mut gaps) = (StdRng::seed_from_u64(1), Gaps::default());
    let (mut states, mut skipped) = (vec![BTreeSet::<u8>::new()], 0);
    for _ in 0..20_000 {
        if rng.random_bool(0.3) {
            let (mut state, key) = (states[states.len() - 1].clone(), rng.random_range(0..20));
            state.retain(|_| rng.random_bool(0.7));
            state.insert(key);
            gaps.begin_commit([&[key][..]].into_iter());
            states.push(state);
        }
        let generation = rng.random_range(states.len().saturating_sub(4)..states.len());
        let (state, first) = (&states[generation], rng.random_range(0..20));
        for (first, end) in gaps.within(&[0], &[20], generation as u64) {
            assert!(
                !state
                    .iter()
                    .any(|key| first[..] <= [*key][..] && [*key][..] < end[..])
            );
            skipped += 1;
        }
        let end = state.range(first..).next().unwrap_or(&20);
        let time = SLOW * rng.random_range(1..20);
        gaps.report(&[first], &[*end], generation as u64, time);
    }
    assert!(skipped > 10_000, "{skipped}");
}
