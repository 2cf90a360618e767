//! The test that a seed has one run.
//!
//! A machine that reads a clock or iterates over a `HashMap` has runs that no seed repeats, so its failures cannot be
//! reproduced. A campaign therefore runs some of its seeds again, and compares the results.

use crate::journal::Keep;
use crate::quiet::quietly;
use crate::report::{Failure, RunReport};
use crate::run::{Plan, Runner};
use crate::{Time, Violation};

/// The name of the property that a seed has the same run every time.
pub const DETERMINISTIC: &str = "every run is deterministic";

const CAUSES: &str = "the run is not deterministic; does the machine or a client read a HashMap, a HashSet, a clock, a random number or a global variable?";

/// One seed in this many is repeated without a log, which compares its counters and its duration.
const REPEAT_INTERVAL: u64 = 50;
/// The logs of this many of the first seeds are compared if their runs are short. A log makes a run several times slower.
const LOGGED_SEEDS: u64 = 8;
/// The steps of a short run. The first seed's log is always compared, for about so many steps.
const LOGGED_STEPS: u64 = 1_000;
/// The logged runs that look for a difference which is known to exist.
const ATTEMPTS: usize = 4;

/// `report`, or a failure if its plan is repeated and has another run. `number` counts the seeds of a campaign from 0.
pub(crate) fn verified(runner: &Runner, plan: &Plan, number: u64, report: RunReport) -> RunReport {
    let is_repeated = number.is_multiple_of(REPEAT_INTERVAL) || report.failure.is_some();
    let difference = if is_repeated && quietly(|| is_same(&report, &runner(plan))) == Some(false) {
        let counters = || {
            (
                0,
                report.lasted,
                "two runs have different counters".to_owned(),
            )
        };
        Some(first_difference(runner, plan, ATTEMPTS).unwrap_or_else(counters))
    } else if report.failure.is_some() {
        None
    } else if number == 0 || (number < LOGGED_SEEDS && report.steps <= LOGGED_STEPS) {
        let share = Time(plan.end().0 / report.steps.div_ceil(LOGGED_STEPS).max(1));
        let until = Some(share);
        first_difference(
            runner,
            &Plan {
                until,
                ..plan.clone()
            },
            1,
        )
    } else {
        None
    };
    let Some((step, at, difference)) = difference else {
        return report;
    };
    let mut reason = format!("{CAUSES}\n{difference}");
    if let Some(Failure { violation, .. }) = &report.failure {
        reason += &format!("\none of the runs also violates: {}", violation.property);
    }
    let violation = Violation::new(DETERMINISTIC, reason);
    RunReport {
        failure: Some(Failure {
            violation,
            step,
            at,
        }),
        ..report
    }
}

/// The reason of a failure is left out, because a property may print a hash map.
fn is_same(one: &RunReport, other: &RunReport) -> bool {
    let property = |report: &RunReport| Some(report.failure.as_ref()?.violation.property.clone());
    (one.steps, one.lasted, &one.counts) == (other.steps, other.lasted, &other.counts)
        && property(one) == property(other)
}

/// The number and the time of the first step in which two logs of `plan` differ, with both lines.
fn first_difference(runner: &Runner, plan: &Plan, attempts: usize) -> Option<(u64, Time, String)> {
    let keep = Keep::All;
    let log = || {
        runner(&Plan {
            keep,
            ..plan.clone()
        })
        .log
    };
    let one = log();
    let other = (0..attempts).map(|_| log()).find(|other| *other != one)?;
    let same = one.iter().zip(&other).take_while(|(a, b)| a == b).count();
    let line = |log: &[String]| {
        log.get(same)
            .map_or("the run ends", |line| line.trim())
            .to_owned()
    };
    let is_step = |line: &&String| {
        let event = line.split_whitespace().nth(2);
        matches!(event, Some("receives" | "timer"))
    };
    let mut steps = one.iter().take(same + 1).filter(is_step);
    let number = steps.clone().count() as u64;
    let mut text = format!("one run:     {}\nanother run: {}", line(&one), line(&other));
    if let Some(step) = steps.next_back().filter(|step| one.get(same) != Some(step)) {
        text = format!("in the step: {}\n{text}", step.trim());
    }
    let at = one.get(same).or(one.last());
    let at = at.and_then(|line| {
        line.split_whitespace()
            .next()?
            .replace('.', "")
            .parse()
            .ok()
    });
    Some((number, Time(at.unwrap_or(0)), text))
}
