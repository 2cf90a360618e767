//! Operations in which more errors originate than usual.

use std::collections::BTreeMap;

use super::change::{Change, Compared, Sides, per_trace};
use super::profile::{Error, Profile, Step};
use super::{FindingKind, Share};

/// The log-likelihood ratio from which more errors are significant. It is lower than for other changes, because only the
/// few operations with errors are tested. Chance gives it in one of 140 tests.
const SIGNIFICANT: f64 = 3.0;
/// The weight of an error that did not reach the top of its trace.
const HANDLED: f64 = 0.25;

pub(super) fn find(sides: &Sides<'_>) -> Vec<Change> {
    let errors = sides.incident.errors.iter();
    errors
        .filter_map(|(step, errors)| compare(sides, *step, errors))
        .collect()
}

fn compare(sides: &Sides<'_>, step: Step, errors: &[Error]) -> Option<Change> {
    let share = |profile: &Profile| {
        let errors = profile.errors.get(&step).into_iter().flatten();
        // For an operation that is new, all normal traces show that it did not fail before.
        let traces = profile.operations.get(&step.operation);
        let traces = traces.map_or(profile.traces.len(), |traces| *traces as usize);
        Share::of(per_trace(errors.map(|error| error.place)).len(), traces)
    };
    let (incident, normal) = (share(sides.incident), share(sides.normal));
    if normal.traces > 0 && incident.evidence_against(normal) < SIGNIFICANT {
        return None;
    }
    let mut examples = Vec::new();
    let mut handled = Vec::new();
    let mut successes = 0;
    for of_trace in errors.chunk_by(|one, other| one.place.trace == other.place.trace) {
        match of_trace.iter().find(|error| error.reached_top) {
            Some(error) => examples.push(error.place),
            None => handled.push(of_trace[0].place),
        }
        successes += usize::from(!of_trace[0].has_top_failed);
    }
    let severity =
        (examples.len() as f64 + HANDLED * handled.len() as f64) / f64::from(incident.affected);
    let handled_sentence = match successes {
        0 => String::new(),
        count => format!(" In {count} of these traces the request still succeeded."),
    };
    examples.extend(handled);
    let callee = step.callee.or(sides.usual_callee(step.operation));
    let usual = sides.normal.runs.get(&step.operation);
    Some(Change {
        kind: FindingKind::Errors,
        operation: callee.unwrap_or(step.operation),
        weight: incident.excess_over(normal) * severity,
        message: describe(sides, step, errors, &Compared(incident, normal)) + &handled_sentence,
        incident,
        normal,
        examples,
        normal_example: usual.and_then(|runs| Some(runs.first()?.place)),
    })
}

fn describe(sides: &Sides<'_>, step: Step, errors: &[Error], counts: &Compared) -> String {
    let names = sides.names;
    let name = names.describe(step.operation);
    let timeouts = errors.iter().filter(|error| error.is_timeout).count();
    let what = match (step.callee, sides.usual_callee(step.operation)) {
        _ if 2 * timeouts > errors.len() => {
            format!("Callers gave up waiting for {name} in {counts}")
        }
        (Some(callee), _) => {
            let callee = names.describe(callee);
            format!("{name} failed in {counts}, although {callee} reported no error")
        }
        (None, Some(callee)) => {
            let callee = names.service(names.service_of(callee));
            format!("{name} failed in {counts} without a span of {callee}, which usually serves it")
        }
        (None, None) => format!("{name} failed in {counts}"),
    };
    let mut reasons: BTreeMap<&str, usize> = BTreeMap::new();
    for reason in errors.iter().filter_map(|error| error.reason.as_deref()) {
        *reasons.entry(reason).or_default() += 1;
    }
    let qualifier = if reasons.len() > 1 {
        ", for example"
    } else {
        ""
    };
    match reasons.into_iter().max_by_key(|(_, count)| *count) {
        Some((reason, _)) => format!("{what}{qualifier}: {}.", reason.trim_end_matches('.')),
        None => format!("{what}."),
    }
}
