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
    let (same, other) = (0..attempts).find_map(|_| {
        let other = log();
        let pairs = one.iter().zip(&other);
        let same = pairs.take_while(|(a, b)| is_same_line(a, b)).count();
        (same < one.len().max(other.len())).then_some((same, other))
    })?;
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

/// Equal values can differ in their debug output, if they contain a hash set or a hash map.
fn is_same_line(one: &str, other: &str) -> bool {
    let sorted = |line: &str| {
        let (mut rest, mut sorted) = (line.chars(), String::new());
        // A string in the line may have a closing bracket without an opening one.
        while !rest.as_str().is_empty() {
            sorted += &sort_sets(&mut rest, false);
        }
        sorted
    };
    one == other || sorted(one) == sorted(other)
}

/// Reads a list up to its closing bracket, and sorts the items between each pair of braces in it.
fn sort_sets(text: &mut std::str::Chars<'_>, is_set: bool) -> String {
    let (mut items, mut item, mut end) = (Vec::new(), String::new(), None);
    while let Some(next) = text.next() {
        match next {
            '{' | '[' | '(' => {
                item.push(next);
                item += &sort_sets(text, next == '{');
            }
            '}' | ']' | ')' => {
                end = Some(next);
                break;
            }
            ',' => items.push(std::mem::take(&mut item).trim().to_owned()),
            _ => item.push(next),
        }
    }
    items.push(item.trim().to_owned());
    if is_set {
        items.sort_unstable();
    }
    items.join(",") + &String::from_iter(end)
}

#[cfg(test)]
mod tests {
    use super::is_same_line;

    #[test]
    fn only_the_order_in_sets_and_maps_is_ignored() {
        for (one, other, is_same) in [
            ("Acks({1, 2, 3})", "Acks({3, 1, 2})", true),
            (
                "A { m: {1: [7, 8], 2: {3, 4}} }",
                "A { m: {2: {4, 3}, 1: [7, 8]} }",
                true,
            ),
            ("Acks([1, 2])", "Acks([2, 1])", false),
            ("{(1, 2)}", "{(2, 1)}", false),
            ("{1: 7, 2: 8}", "{1: 8, 2: 7}", false),
            ("A { a: 1, b: 2 }", "A { a: 2, b: 1 }", false),
            ("\":)\" 1", "\":)\" 2", false),
        ] {
            assert_eq!(is_same_line(one, other), is_same, "{one} and {other}");
        }
    }
}
