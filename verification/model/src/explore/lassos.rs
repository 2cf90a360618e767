//! The explorer's search for lassos of liveness properties.

use super::search::Searched;
use super::{AnySystem, Searching, walk};
use crate::replay::LOST;
use crate::{CheckError, Counterexample, LivenessFinding, LivenessReport, Options, Trace, Verdict};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

type Decided = Result<LivenessReport, CheckError>;

/// The liveness check of a configuration.
pub(super) type Decide = Arc<dyn Fn(Options) -> Decided + Send + Sync>;

/// A liveness check in the background.
pub(super) struct Lassos {
    system: Arc<AnySystem>,
    check: Option<JoinHandle<Decided>>,
    interrupt: Arc<AtomicBool>,
    states: Arc<AtomicUsize>,
    result: Searched,
}

impl Lassos {
    pub(super) fn begin(decide: &Decide, system: Arc<AnySystem>) -> Self {
        let (interrupt, states) = (Arc::default(), Arc::<AtomicUsize>::default());
        let (decide, seen) = (Arc::clone(decide), Arc::clone(&states));
        let options = Options {
            interrupt: Some(Arc::clone(&interrupt)),
            progress: Some(Box::new(move |progress| {
                seen.store(progress.unique, Ordering::Relaxed)
            })),
            ..Options::default()
        };
        Lassos {
            system,
            check: Some(thread::spawn(move || decide(options))),
            interrupt,
            states,
            result: Searched::default(),
        }
    }

    fn searched(&self, report: &LivenessReport) -> Searched {
        let findings = || report.properties.iter();
        let steps = |is_undecided: bool| {
            let each = findings().map(|one| {
                // A trace without a length is only a reason.
                let trace = one.length.and(one.trace.as_ref())?;
                ((one.verdict == Verdict::Undecided) == is_undecided).then(|| self.steps(trace))
            });
            each.collect()
        };
        Searched {
            done: true,
            stopped: !report.complete(),
            reason: report.stopped.map(|stop| stop.text().to_owned()),
            states: report.states,
            found: steps(false),
            stalls: steps(true),
            verdicts: findings()
                .map(|one| (verdict(one), one.verdict.is_as_it_should_be()))
                .collect(),
        }
    }

    /// The steps of a lasso. The explorer does not offer a delivery that changes nothing; a loss has the same effect.
    fn steps(&self, lasso: &Trace) -> Vec<String> {
        let mut steps = Counterexample::new("", "", lasso).steps;
        loop {
            let taken = walk(&self.system, &steps, false).path.len();
            match steps.get_mut(taken) {
                Some(step) if !step.starts_with(LOST) && step.contains(" → ") => {
                    step.insert_str(0, LOST)
                }
                _ => return steps,
            }
        }
    }
}

/// The verdict in words, with its reason and the steps that repeat.
fn verdict(finding: &LivenessFinding) -> String {
    let text = finding.verdict.text();
    let Some(trace) = &finding.trace else {
        return text.to_owned();
    };
    let steps = trace.steps.len();
    let cycle = trace.cycle.as_ref().map(|cycle| match cycle.after < steps {
        true => format!("steps {} to {steps} can repeat for ever", cycle.after + 1),
        false => format!("nothing has to happen after step {steps}"),
    });
    // A counterexample is explained by its cycle.
    let is_needed = cycle.is_none() || finding.verdict == Verdict::Undecided;
    let reason = trace.reason.clone().filter(|_| is_needed);
    let parts = Vec::from_iter(reason.into_iter().chain(cycle));
    format!("{text}: {}", parts.join("; "))
}

impl Searching for Lassos {
    fn progress(&mut self) -> Searched {
        let failed = |reason: String| Searched {
            done: true,
            stopped: true,
            reason: Some(reason),
            ..Searched::default()
        };
        match self
            .check
            .take_if(|check| check.is_finished())
            .map(JoinHandle::join)
        {
            Some(Ok(Ok(report))) => self.result = self.searched(&report),
            Some(Ok(Err(error))) => self.result = failed(error.to_string()),
            Some(Err(_)) => self.result = failed("the search has panicked".to_owned()),
            None if self.result.done => {}
            None => self.result.states = self.states.load(Ordering::Relaxed),
        }
        self.result.clone()
    }

    fn stop(mut self: Box<Self>) -> Searched {
        self.interrupt.store(true, Ordering::Relaxed);
        let so_far = self.progress();
        Searched {
            stopped: so_far.stopped || !so_far.done,
            done: true,
            ..so_far
        }
    }
}
