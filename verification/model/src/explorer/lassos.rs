//! The explorer's search for lassos of liveness properties.

use super::{Background, Searched, Searching};
use crate::liveness::decide_any;
use crate::system::any::AnyProtocol;
use crate::text::line;
use crate::{Counterexample, Cycle, LivenessFinding, LivenessReport, Stop, Trace, Tuning, Verdict};
use std::sync::Arc;

/// The explorer's steps for a trace that ends in a cycle.
#[derive(Clone, PartialEq)]
pub(crate) struct Lasso {
    pub(super) steps: Vec<String>,
    pub(super) cycle: Cycle,
    /// The liveness property that the run violates; `None` if it only shows why one is undecided.
    pub(super) violates: Option<String>,
}

impl Lasso {
    /// The lasso of `trace`, if it is one. Some of `steps` may precede the trace's own.
    pub(crate) fn new(trace: &Trace, steps: Vec<String>, violates: Option<&str>) -> Option<Self> {
        let mut cycle = trace.cycle.clone()?;
        cycle.after += steps.len().saturating_sub(trace.steps.len());
        Some(Lasso {
            steps,
            cycle,
            violates: violates.map(line),
        })
    }
}

/// Starts the liveness check of a protocol.
pub(super) fn begin(protocol: Arc<AnyProtocol>, tuning: Tuning) -> Box<dyn Searching> {
    Background::begin(move |options| {
        let covered = decide_any(protocol, options(), &tuning)?;
        Ok(of_liveness(&covered.report, steps))
    })
}

/// The steps of a protocol's lasso, as the file of a check has them.
pub(super) fn steps(lasso: &Trace) -> Vec<String> {
    Counterexample::new("", "", lasso).steps
}

/// The findings of a liveness check. `steps_of` gives the explorer's steps for a trace; one of them may precede the trace's own.
pub(crate) fn of_liveness(
    report: &LivenessReport,
    steps_of: impl Fn(&Trace) -> Vec<String>,
) -> Searched {
    // Such a search counts as complete even if it has ended at its limit on states.
    let mut verdicts = report.properties.iter().map(|finding| finding.verdict);
    let is_refuted = verdicts.all(|verdict| verdict == Verdict::Refuted);
    let refuted = is_refuted.then_some("every property has its counterexample");
    let mut searched = Searched {
        done: true,
        stopped: !report.complete(),
        reason: report
            .stopped
            .map(Stop::text)
            .or(refuted)
            .map(str::to_owned),
        states: report.states,
        ..Searched::default()
    };
    for finding in &report.properties {
        // A trace without a length is only a reason.
        let steps = finding.length.and(finding.trace.as_ref()).map(&steps_of);
        let both = finding.trace.as_ref().zip(steps.clone());
        let violates = (finding.verdict != Verdict::Undecided).then(|| finding.title());
        let lasso = both.and_then(|(trace, steps)| Lasso::new(trace, steps, violates.as_deref()));
        searched.lassos.extend(lasso);
        let text = verdict(finding, steps.as_ref().map_or(0, Vec::len));
        searched
            .verdicts
            .push((text, finding.verdict.is_as_it_should_be()));
        let (found, stall) = match finding.verdict {
            Verdict::Undecided => (None, steps),
            _ => (steps, None),
        };
        searched.found.push(found);
        searched.stalls.push(stall);
    }
    searched
}

/// The verdict in words, with its reason and the steps that repeat. The explorer has `steps` steps for its trace.
fn verdict(finding: &LivenessFinding, steps: usize) -> String {
    let text = finding.verdict.text();
    let Some(trace) = &finding.trace else {
        return text.to_owned();
    };
    let cycle = trace.cycle.as_ref();
    let cycle = cycle.map(
        |cycle| match trace.steps.len().saturating_sub(cycle.after) {
            0 => format!("nothing has to happen after step {steps}"),
            length => format!(
                "steps {} to {steps} can repeat for ever",
                (steps + 1).saturating_sub(length)
            ),
        },
    );
    // A counterexample is explained by its cycle.
    let is_needed = cycle.is_none() || finding.verdict == Verdict::Undecided;
    let reason = trace.reason.clone().filter(|_| is_needed);
    let parts = Vec::from_iter(reason.into_iter().chain(cycle));
    format!("{text}: {}", parts.join("; "))
}
