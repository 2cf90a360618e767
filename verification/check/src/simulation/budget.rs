//! The runs that follow a simulation's planned seeds, until a number of steps is reached.
//!
//! The budget counts steps and not seconds, so that every machine runs the same seeds.

use crate::Shard;
use quorate_simulator::{
    Campaign, Limits, Runner, aimed_seed, campaign, campaign_within, is_aimed, is_scrambled,
    scrambled_seed,
};

/// A budget allows one run for this many steps, because a short run also costs time without any step.
const STEPS_PER_RUN: u64 = 1_000;

/// The kinds of runs take turns of this many steps for each part of the budget that they have, so that a time limit leaves
/// each its share.
const TURN_STEPS: u64 = 500_000;

/// The steps of all runs of a simulation. Half of them are for aimed runs, and a quarter for other scrambled runs.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StepBudget {
    steps: u64,
    shard: Shard,
    /// The aimed runs that are made whatever their steps, in all shards together.
    aimed_runs: u64,
}

impl StepBudget {
    /// The steps of `simulate`, and of `check` in the scope `quick`.
    pub const DEFAULT: u64 = 6_000_000;

    /// The part of `steps` that belongs to `shard`.
    pub fn new(steps: u64, shard: Shard) -> Self {
        StepBudget {
            steps,
            shard,
            aimed_runs: 0,
        }
    }

    /// Plans this many aimed runs, which count against the budget but are made even without one.
    #[doc(hidden)]
    #[must_use]
    pub fn with_aimed_runs(self, aimed_runs: u64) -> Self {
        StepBudget { aimed_runs, ..self }
    }

    /// Adds further runs to `all`, which has the shard's part of the `planned` seeds. Returns false if a failure, the time
    /// limit or an interrupt has ended them early.
    pub fn spend(
        self,
        all: &mut Campaign,
        runner: &Runner,
        planned: Limits<'_>,
        progress: &(dyn Fn(u64) + Sync),
    ) -> bool {
        let (had, before) = ((planned.runs, all.steps), all.runs);
        let (seed, runs) = self.shard.seeds(aimed_seed(planned.seed), self.aimed_runs);
        if runs > 0 {
            let wall = planned.wall.map(|wall| wall.saturating_sub(all.wall));
            let limits = Limits {
                seed,
                runs,
                wall,
                ..planned
            };
            all.add(campaign(runner, limits, &|done| progress(before + done)));
            if all.runs < before + runs || !(all.failures.is_empty() || planned.go_on) {
                return false;
            }
        }
        let mut shares = self.shares(planned.seed, had, (self.aimed_runs, all.steps - had.1));
        while !shares.is_empty() {
            for share in &mut shares {
                let limits = Limits {
                    seed: share.seed,
                    runs: share.runs.min(share.turn_steps / STEPS_PER_RUN),
                    wall: planned.wall.map(|wall| wall.saturating_sub(all.wall)),
                    ..planned
                };
                let (before, steps) = (all.runs, share.steps.min(share.turn_steps));
                let (part, is_complete) =
                    campaign_within(runner, limits, steps, &|done| progress(before + done));
                share.seed = share.seed.wrapping_add(part.runs);
                share.runs -= part.runs;
                share.steps = share.steps.saturating_sub(part.steps);
                all.add(part);
                if !is_complete {
                    return false;
                }
            }
            shares.retain(|share| share.runs > 0 && share.steps > 0);
        }
        true
    }

    /// The shares of the kinds of runs, if the planned seeds begin with `seed`. `planned` has the runs and steps of those
    /// seeds, and `aimed` those of the planned aimed runs.
    fn shares(self, seed: u64, planned: (u64, u64), aimed: (u64, u64)) -> Vec<Share> {
        // Each kind has its first seed, its parts of the budget, and the runs and steps that are done.
        let kinds: &[_] = if is_aimed(seed) {
            &[(seed, 1, planned)]
        } else if is_scrambled(seed) {
            &[(seed, 1, planned), (aimed_seed(seed), 2, aimed)]
        } else {
            &[
                (scrambled_seed(seed), 1, (0, 0)),
                (aimed_seed(seed), 2, aimed),
                (seed, 1, planned),
            ]
        };
        let part = self.steps / kinds.iter().map(|(_, parts, _)| parts).sum::<u64>();
        let share = |&(first, parts, done)| self.share(first, parts, part, done);
        kinds.iter().map(share).collect()
    }

    /// The shard's share of `parts` times `part_steps` for the seeds from `first`, of which some runs and steps are done.
    fn share(
        self,
        first: u64,
        parts: u64,
        part_steps: u64,
        (done_runs, done_steps): (u64, u64),
    ) -> Share {
        let steps = parts * part_steps;
        let runs = (steps / STEPS_PER_RUN).saturating_sub(done_runs);
        let (seed, runs) = self.shard.seeds(first.wrapping_add(done_runs), runs);
        let steps = self.shard.seeds(0, steps).1.saturating_sub(done_steps);
        Share {
            seed,
            runs,
            steps,
            turn_steps: parts * TURN_STEPS,
        }
    }
}

/// The next seed and the remaining runs and steps, for one kind of runs.
struct Share {
    seed: u64,
    runs: u64,
    steps: u64,
    turn_steps: u64,
}
