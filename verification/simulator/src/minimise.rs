//! Minimises a failure: the fewest faults that still reproduce it.
//!
//! First whole kinds of faults are taken out, then ever smaller parts of the list ("delta debugging",
//! Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002), then the time at
//! which faults end is brought forward. A run without some of its faults may take another course and show
//! the same property violated at another moment; that is as good, as it is smaller.

use crate::fault::Kind;
use crate::journal::Keep;
use crate::quiet::quietly;
use crate::report::RunReport;
use crate::run::{Plan, Runner};
use crate::scramble::{is_aimed, is_scrambled};
use crate::{Time, Violation};
use quorate_model::NO_PANIC;

/// A scrambled run counts once more against the budget for each such time that it waits to settle.
const LONG_WAIT: Time = Time::seconds(70);
/// The steps after which the attempts on a scrambled run end. Its hundreds of faults would use up any budget of runs.
const SCRAMBLED_STEPS_MAX: u64 = 500_000;
/// The attempts that are made whatever their steps, so that a protocol with long runs loses most of its faults too.
const SCRAMBLED_RUNS_MIN: usize = 50;

const NEEDS_JUMP: &str = "this run fails only if its clocks jump; if the protocol assumes that they do not, use \
                          `drifting(percent)` or `without_faults([Kind::Jump])`";
const PACED_BY_JUMPS: &str = "jumping clocks set the pace of this run, so it takes another course without them, but the bug \
                              may need no jump; only a protocol that relies on clocks, as a lease does, should use \
                              `drifting(percent)` or `without_faults([Kind::Jump])`";
const NEEDS_DRIFT: &str = "this run fails only if its clocks drift, so that one timer can overtake another; if the protocol \
                           assumes less drift, use `drifting(percent)` or `without_faults([Kind::Drift])`";

impl Violation {
    /// The text that a smaller failure must have in common with this one. All panics violate the same property, so they
    /// are distinguished by their messages, up to the first number or line break.
    #[doc(hidden)]
    pub fn signature(&self) -> String {
        if self.property != NO_PANIC {
            return self.property.clone();
        }
        let mut parts = self.reason.split(|c: char| c.is_ascii_digit() || c == '\n');
        format!("panicked: {}", parts.next().unwrap_or_default())
    }
}

/// A failure with as few faults as were found to be needed.
#[derive(Clone, Debug)]
pub struct Minimal {
    /// The plan that reproduces the failure.
    pub plan: Plan,
    /// The run of that plan, with the end of its log.
    pub report: RunReport,
    /// The number of runs that minimising took.
    pub runs: usize,
}

/// Runs `found` again and again with fewer faults, at most `budget` times; the log of the result has at most `lines`
/// lines. `None` if the plan does not fail.
///
/// After 50 attempts, a scrambled run is repeated only until they have taken 500 000 steps together.
pub fn minimise(runner: &Runner, found: &Plan, budget: usize, lines: usize) -> Option<Minimal> {
    quietly(|| smallest(runner, found, budget, lines)).flatten()
}

/// A line for the failure of `plan` if it disappears without the jumps of the run's clocks, or without their drift too.
pub fn clock_advice(runner: &Runner, plan: &Plan) -> Option<&'static str> {
    let advice = || {
        let mut search = Search::new(runner, plan, usize::MAX)?;
        if !search.without_kind(Kind::Jump) {
            return Some(match is_scrambled(plan.seed) {
                true => PACED_BY_JUMPS,
                false => NEEDS_JUMP,
            });
        }
        // Any change of timing gives an aimed run other partitions, so its passing would say nothing about drift.
        (!is_aimed(plan.seed) && !search.without_kind(Kind::Drift)).then_some(NEEDS_DRIFT)
    };
    quietly(advice).flatten()
}

fn smallest(runner: &Runner, found: &Plan, budget: usize, lines: usize) -> Option<Minimal> {
    let mut search = Search::new(runner, found, budget)?;
    search.without_later();
    search.without_kinds();
    search.without_parts();
    search.earlier();
    let mut plan = search.plan;
    plan.keep = Keep::Last(lines);
    let report = runner(&plan);
    Some(Minimal {
        plan,
        report,
        runs: search.runs,
    })
}

struct Search<'a> {
    runner: &'a Runner,
    signature: String,
    budget: usize,
    runs: usize,
    /// The steps of all attempts.
    steps: u64,
    plan: Plan,
    best: RunReport,
}

impl<'a> Search<'a> {
    /// `None` if `found` does not fail.
    fn new(runner: &'a Runner, found: &Plan, budget: usize) -> Option<Self> {
        let plan = Plan {
            keep: Keep::Nothing,
            ..found.clone()
        };
        let best = runner(&plan);
        Some(Search {
            runner,
            signature: best.failure.as_ref()?.violation.signature(),
            budget,
            runs: 0,
            steps: 0,
            plan,
            best,
        })
    }

    /// Takes `plan` if it fails in the same way.
    fn accepts(&mut self, plan: Plan) -> bool {
        if self.runs >= self.budget {
            return false;
        }
        self.runs += 1;
        let report = (self.runner)(&plan);
        if is_scrambled(plan.seed) {
            let extra = (report.lasted - plan.end()).0 / LONG_WAIT.0;
            self.budget = self.budget.saturating_sub(extra as usize);
            self.steps += report.steps;
            if self.steps >= SCRAMBLED_STEPS_MAX {
                self.budget = self.budget.min(SCRAMBLED_RUNS_MIN);
            }
        }
        let failure = report.failure.as_ref();
        let same = failure.is_some_and(|f| f.violation.signature() == self.signature);
        if same {
            self.plan = plan;
            self.best = report;
        }
        same
    }

    /// The faults that are left, by their numbers.
    fn numbers(&self) -> Vec<usize> {
        self.best.faults.iter().map(|fault| fault.number).collect()
    }

    fn with(&self, only: Vec<usize>) -> Plan {
        Plan {
            only: Some(only),
            ..self.plan.clone()
        }
    }

    /// Leaves out the faults that begin after the failure, of which a scrambled run can have hundreds.
    fn without_later(&mut self) {
        let end = self.best.lasted;
        let earlier = self.best.faults.iter().filter(|fault| fault.from <= end);
        let earlier: Vec<usize> = earlier.map(|fault| fault.number).collect();
        if is_scrambled(self.plan.seed) && earlier.len() < self.best.faults.len() {
            let plan = self.with(earlier);
            self.accepts(plan);
        }
    }

    fn without_kinds(&mut self) {
        // Erratic clocks extend the time to settle, which makes every further attempt slow.
        let first = is_scrambled(self.plan.seed).then_some(Kind::Jump);
        for kind in first.into_iter().chain(Kind::ALL) {
            self.without_kind(kind);
        }
    }

    /// Leaves out the faults of `kind` if the run fails without them, and returns whether it does.
    fn without_kind(&mut self, kind: Kind) -> bool {
        let faults = &self.best.faults;
        let others = faults.iter().filter(|fault| fault.fault.kind() != kind);
        let others: Vec<usize> = others.map(|fault| fault.number).collect();
        others.len() == faults.len() || self.accepts(self.with(others))
    }

    fn without_parts(&mut self) {
        let mut size = self.numbers().len().div_ceil(2);
        while size > 0 {
            let mut start = 0;
            loop {
                let numbers = self.numbers();
                if start >= numbers.len() {
                    break;
                }
                let end = (start + size).min(numbers.len());
                let mut others = numbers;
                others.drain(start..end);
                let plan = self.with(others);
                // What was taken out is replaced by what followed it.
                if !self.accepts(plan) {
                    start += size;
                }
            }
            size = if size == 1 { 0 } else { size.div_ceil(2) };
        }
    }

    /// Halves the time during which there are faults, then by less and less.
    fn earlier(&mut self) {
        let mut step = Time(self.plan.end().0 / 2);
        while step > Time::millis(100) {
            let until = self.plan.end() - step;
            let plan = Plan {
                until: Some(until),
                ..self.plan.clone()
            };
            if until == Time(0) || !self.accepts(plan) {
                step = Time(step.0 / 2);
            }
        }
    }
}
