//! The counterexample of a failed run.
//!
//! If the subject has a model and fails in it too, the counterexample is a short list of steps, like that of a search.
//! They keep their [times](super::timing) if no clock jumps in the simulation.
//!
//! Otherwise it is the seed, and the trace has the last events of a run with fewer faults. That is so for a lack of
//! progress, and for a failure that needs an action of the driver which the model does not have, such as a compaction.

use super::source::Source;
use super::timing::has_timeout;
use super::{FAILED_SEED, SECONDS};
use crate::{Evidence, Finding, Run};
use quorate_model::{Counterexample, Effect, RunModel, Trace, TraceStep, What};
use quorate_simulator::{
    COMPACTION, Cause, Consequence, DETERMINISTIC, DRIVER_COUNTERS, Keep, LoggedEvent, PROGRESS,
    Plan, RunReport, Runner, Time, clock_advice, is_aimed, is_scrambled, minimise, quietly,
};
use std::cell::LazyCell;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// The runs that may be spent on removing faults.
const MINIMISE_RUNS: usize = 200;
/// The number of events before a failure that a trace without a model shows.
const EVENTS: usize = 40;
/// A run with more events is not shortened.
const SHORTENED_EVENTS_MAX: usize = 30_000;
/// The steps that the shortening of a scrambled run may take. Its many timeouts would use up the usual limit, which takes
/// minutes in an unoptimised build.
const SCRAMBLED_EFFORT: usize = 60_000;
const GAVE_UP: &str = "the shortening has reached its limit, so the failure may not need all these steps; another seed may give fewer";
const NO_CLOCK: &str = "these steps have no clock, so one timer can overtake another; they keep their times with \
                        `drifting(percent)` or `without_faults([Kind::Jump])`";
/// The end of a configuration's name in the counterexample of a simulation.
const SIMULATED: &str = " (simulated)";
/// The beginning of the only step of a counterexample without a model.
const SEED: &str = "seed ";
/// The options of `simulate` that select some of a seed's faults.
const ONLY: &str = " --only ";
const UNTIL: &str = " --until ";
/// The beginning of the line in a trace's reason that has those options, if its steps need them.
const FEWER_FAULTS: &str = "these steps have the drifts and pauses of the run with";
pub(super) const NO_STEPS: &str =
    "this failure is not shortened to steps, so its file replays the seed";

/// The run of the same seed with all its faults.
pub(super) fn whole(plan: &Plan) -> Plan {
    Plan::new(plan.seed, plan.seconds)
}

/// The seed of `plan`, with its length if that is not the usual one.
fn seed_text(plan: &Plan) -> String {
    match plan.seconds {
        SECONDS => format!("{SEED}{}", plan.seed),
        seconds => format!("{SEED}{}, {seconds} s", plan.seed),
    }
}

/// The options that select the faults of `plan`; empty if it has all.
fn options(plan: &Plan) -> String {
    let only = plan.only.as_deref().map(|numbers| match numbers {
        [] => format!("{ONLY}none"),
        _ => ONLY.to_owned() + &Vec::from_iter(numbers.iter().map(usize::to_string)).join(","),
    });
    let until = plan.until.map(|until| format!("{UNTIL}{}", until.0));
    only.into_iter().chain(until).collect()
}

/// Parses a [`seed_text`], which [`options`] may follow.
pub(super) fn parse_plan(text: &str) -> Option<Plan> {
    let (text, until) = match text.split_once(UNTIL) {
        Some((text, until)) => (text, Some(Time(until.parse().ok()?))),
        None => (text, None),
    };
    let (text, only) = match text.split_once(ONLY) {
        Some((text, "none")) => (text, Some(Vec::new())),
        Some((text, numbers)) => {
            let numbers = numbers.split(',').map(|number| number.parse().ok());
            (text, Some(numbers.collect::<Option<_>>()?))
        }
        None => (text, None),
    };
    let text = text.strip_prefix(SEED)?;
    let (seed, seconds) = match text.split_once(", ") {
        Some((seed, seconds)) => (seed, seconds.strip_suffix(" s")?.parse().ok()?),
        None => (text, SECONDS),
    };
    Some(Plan {
        only,
        until,
        ..Plan::new(seed.parse().ok()?, seconds)
    })
}

/// The name of the configuration in a counterexample with steps. The seed may decide the nodes and their settings.
pub(super) fn title(part: &str, plan: &Plan) -> String {
    format!("{part}, {}{}{SIMULATED}", seed_text(plan), options(plan))
}

/// The plan that [`title`] has named, if it is of `part`.
pub(super) fn plan_of(part: &str, title: &str) -> Option<Plan> {
    let rest = title.strip_suffix(SIMULATED)?.strip_prefix(part.trim())?;
    parse_plan(rest.strip_prefix(", ")?)
}

/// Whether `title` is that of a counterexample of `part` that has only a seed.
pub(super) fn is_of_seed(part: &str, title: &str) -> bool {
    title.strip_suffix(SIMULATED) == Some(part)
}

/// Whether `counterexample` is of a simulation.
pub(crate) fn is_simulated(counterexample: &Counterexample) -> bool {
    counterexample.configuration.ends_with(SIMULATED)
}

/// Whether the counterexample of a simulation has only a seed, and no steps.
pub(crate) fn is_seed(counterexample: &Counterexample) -> bool {
    matches!(&counterexample.steps[..], [step] if step.starts_with(SEED))
}

/// The file for a violation that a simulation has found.
pub(crate) fn counterexample(run: &Run, finding: &Finding) -> Option<Counterexample> {
    let seed = run.within.iter().find(|bound| bound.name == FAILED_SEED)?;
    let plan = Plan::new(seed.limit, SECONDS);
    Some(match (&finding.evidence, finding.length) {
        (Some(Evidence::Trace(trace)), Some(_)) => {
            steps_counterexample(&run.part, &plan, &finding.property, trace)
        }
        _ => seed_counterexample(&run.part, &plan, &finding.property),
    })
}

/// The file for the shortened `trace` of the seed of `plan`. Its title names the run whose clocks the steps have.
pub(super) fn steps_counterexample(
    part: &str,
    plan: &Plan,
    property: &str,
    trace: &Trace,
) -> Counterexample {
    let mut lines = trace.reason.iter().flat_map(|reason| reason.lines());
    let options = lines.find_map(|line| line.strip_prefix(FEWER_FAULTS));
    let timed = options.and_then(|options| parse_plan(&(seed_text(plan) + options)));
    let title = title(part, &timed.unwrap_or_else(|| whole(plan)));
    Counterexample::new(&title, property, trace)
}

/// The file that replays the seed of `plan` in the simulation `part`, for a failure without steps.
#[doc(hidden)]
pub fn seed_counterexample(part: &str, plan: &Plan, property: &str) -> Counterexample {
    Counterexample {
        configuration: format!("{part}{SIMULATED}"),
        violates: property.to_owned(),
        steps: vec![seed_text(plan)],
    }
}

/// The trace of the failure in `report`, and whether it is a path of the run's model.
pub(super) fn reduced(
    runner: &Runner,
    source: Option<&Arc<dyn Source>>,
    plan: &Plan,
    report: &RunReport,
) -> (Trace, bool) {
    let failure = report.failure.as_ref();
    let Some(property) = failure
        .map(|one| one.violation.property.as_str())
        .filter(|name| *name != DETERMINISTIC)
    else {
        return (trace(report), false);
    };
    // Minimising takes far longer than a shortening, so it is done at most once, and only if it is needed.
    let small = LazyCell::new(|| minimise(runner, plan, MINIMISE_RUNS, EVENTS));
    let small_plan = || Some(small.as_ref()?.plan.clone());
    if let Some(trace) =
        source.and_then(|source| shorten_either(source, plan, &small_plan, property))
    {
        return (trace, true);
    }
    let Some(small) = &*small else {
        return (trace(report), false);
    };
    let mut trace = trace(&small.report);
    explain(
        &mut trace,
        clock_advice(runner, &small.plan).map(str::to_owned),
    );
    (trace, false)
}

/// The failure in `report` without any steps, for one whose reduction was abandoned.
pub(super) fn unreduced(report: &RunReport) -> Trace {
    let mut trace = trace(report);
    *trace.reason.get_or_insert_default() += "\nthe shortening of this run has not ended; a step may loop for ever if earlier ones are left out";
    trace
}

/// Adds `lines` to the reason of `trace`.
fn explain(trace: &mut Trace, lines: impl IntoIterator<Item = String>) {
    let reason = trace.reason.take().filter(|reason| !reason.is_empty());
    trace.reason = Some(Vec::from_iter(reason.into_iter().chain(lines)).join("\n"));
}

/// A short path in the model to the violation of `property` that the seed of `plan` has. A plan without some of the seed's
/// faults is taken to be minimised already.
pub(super) fn shortened(source: &Arc<dyn Source>, plan: &Plan, property: &str) -> Option<Trace> {
    let whole = whole(plan);
    let small = || match *plan == whole {
        true => Some(minimise(&runner(source), plan, MINIMISE_RUNS, 0)?.plan),
        false => Some(plan.clone()),
    };
    shorten_either(source, &whole, &small, property)
}

fn runner(source: &Arc<dyn Source>) -> impl Fn(&Plan) -> RunReport + use<> {
    let source = Arc::clone(source);
    move |plan| source.run(plan)
}

/// Shortens the run of `plan`, or else that of the `small` plan, which has fewer faults.
fn shorten_either(
    source: &Arc<dyn Source>,
    plan: &Plan,
    small: &dyn Fn() -> Option<Plan>,
    property: &str,
) -> Option<Trace> {
    // A model may panic in a state that no run reaches, and the seed is still a counterexample then.
    let attempt = || {
        let model = source.model(plan)?;
        let follow = |run: &Plan, timed: &Plan| {
            let timing = source.timing(timed);
            let with_clocks = timing.as_ref().map(|timing| timing.applied_to(&model));
            let (goal, trace) = shorten(
                source,
                with_clocks.as_ref().unwrap_or(&model),
                run,
                property,
            )?;
            Some((goal, trace, timing))
        };
        // The model neither loses nor reorders requests, so it follows a run with fewer faults more closely. The clocks of
        // the whole run are tried first, because the seed alone identifies them.
        let (goal, mut trace, timing) = follow(plan, plan).or_else(|| {
            let small = small()?;
            follow(&small, plan).or_else(|| {
                let (goal, mut trace, timing) =
                    source.timing(plan).and_then(|_| follow(&small, &small))?;
                explain(&mut trace, [format!("{FEWER_FAULTS}{}", options(&small))]);
                Some((goal, trace, timing))
            })
        })?;
        let lines = match timing {
            Some(timing) if !timing.allows(&trace) => return None,
            Some(timing) => timing.causes(&model, &goal, &trace),
            // Nearly every aimed run takes another course without its jumps, so that says nothing about these steps.
            None if has_timeout(&trace) && is_aimed(plan.seed) => vec![NO_CLOCK.to_owned()],
            None if has_timeout(&trace) => {
                vec![
                    clock_advice(&runner(source), plan)
                        .unwrap_or(NO_CLOCK)
                        .to_owned(),
                ]
            }
            None => Vec::new(),
        };
        explain(&mut trace, lines);
        Some(trace)
    };
    let is_of_states = ![DETERMINISTIC, PROGRESS].contains(&property);
    is_of_states.then(|| quietly(attempt))??
}

/// The name under which the model knows the violation, and a short path to it.
fn shorten(
    source: &Arc<dyn Source>,
    model: &RunModel,
    plan: &Plan,
    property: &str,
) -> Option<(String, Trace)> {
    let keep = Keep::Last(SHORTENED_EVENTS_MAX);
    let report = source.run(&Plan {
        keep,
        ..plan.clone()
    });
    let is_whole = report.events.len() < SHORTENED_EVENTS_MAX;
    let violation = &report.failure.as_ref()?.violation;
    let goal = (is_whole && violation.property == property).then(|| violation.signature())?;
    let steps = model_steps(&report);
    let effort = is_scrambled(plan.seed).then_some(SCRAMBLED_EFFORT);
    let (mut trace, has_given_up) = model.try_shortening(&goal, &steps, effort)?;
    // A run with fewer faults can have more steps than the one whose failure is reported.
    let original = match *plan == whole(plan) {
        true => report.steps,
        false => source.run(&whole(plan)).steps,
    };
    let origin = origin(plan.seed, original, &trace);
    explain(&mut trace, [origin]);
    explain(&mut trace, has_given_up.then(|| GAVE_UP.to_owned()));
    Some((goal, trace))
}

/// The line that compares `trace` with the `original` number of steps of its run.
///
/// A run counts only the steps of machines, while a trace also lists syncs, crashes, restarts and losses. So a trace can be
/// the longer one. It is kept nevertheless, because it is what a user can draw and replay.
fn origin(seed: u64, original: u64, trace: &Trace) -> String {
    let comparison = match (trace.listed_steps() as u64) < original {
        true => format!("shortened from {original} steps"),
        false => {
            format!("whose run has {original} steps apart from syncs, crashes, restarts and losses")
        }
    };
    format!("{SEED}{seed}, {comparison}")
}

/// The events after the start of each node, with which every run begins.
fn after_starts(report: &RunReport) -> impl Iterator<Item = &LoggedEvent> {
    let is_start = |event: &&LoggedEvent| event.number <= report.nodes as u64;
    report.events.iter().skip_while(is_start)
}

/// The events of a whole run as steps of the model, in which a sync covers at most one step and a crash keeps none.
fn model_steps(report: &RunReport) -> Vec<TraceStep> {
    // For each node, the number of records of each unsynced step, and whether the model has that step.
    let mut unsynced: HashMap<_, VecDeque<(usize, bool)>> = HashMap::new();
    // The index of the latest delivery of each message.
    let mut delivered = HashMap::new();
    let mut steps: Vec<TraceStep> = Vec::new();
    // For each event, the number of steps up to its end. Events are numbered from 1.
    let mut ends = Vec::new();
    for event in &report.events {
        ends.push(steps.len());
        let count = |kind: fn(&&Consequence) -> bool| event.effects.iter().filter(kind).count();
        let (unsynced, step) = (
            unsynced.entry(event.node).or_default(),
            step(event, &|number| {
                ends.get(number as usize).copied().unwrap_or(steps.len())
            }),
        );
        let mut durable = count(|effect| matches!(effect, Consequence::Durable(_)));
        while let Some((records, is_modelled)) = unsynced.pop_front_if(|_| durable > 0) {
            let synced = durable.min(records);
            durable -= synced;
            if synced < records {
                unsynced.push_front((records - synced, is_modelled));
            }
            // The model reads only the number of these records.
            steps.extend(is_modelled.then(|| TraceStep {
                what: What::Sync,
                effects: vec![Effect::Durable(String::new()); synced],
                ..step.clone()
            }));
        }
        let is_compaction = matches!(&event.cause, Cause::Timeout(timer) if timer == COMPACTION);
        let written = count(|effect| matches!(effect, Consequence::Persisted(_)));
        unsynced.extend((written > 0).then_some((written, !is_compaction)));
        match &event.cause {
            Cause::Sync => continue,
            Cause::Crash => unsynced.clear(),
            Cause::Receive {
                message, sent_in, ..
            } => {
                let earlier = delivered.insert((event.node, sent_in, message), steps.len());
                if let Some(What::Deliver { stays, .. }) = earlier.map(|at| &mut steps[at].what) {
                    *stays = true;
                }
            }
            _ => {}
        }
        steps.push(step);
    }
    steps
}

/// The end of a run, in the form of the model's counterexamples.
fn trace(report: &RunReport) -> Trace {
    let events = Vec::from_iter(after_starts(report));
    let row = |number: u64| {
        let row = events.iter().position(|event| event.number == number);
        row.map_or(0, |row| row + 1)
    };
    let mut reason = report.outcome();
    for fault in &report.faults {
        reason += &format!("\nfault {fault}");
    }
    for (name, count) in &report.coverage {
        if DRIVER_COUNTERS.contains(name) {
            reason += &format!("\n{name}: {count}");
        }
    }
    Trace {
        nodes: report.ids.iter().map(ToString::to_string).collect(),
        reason: Some(reason),
        steps: events.iter().map(|event| step(event, &row)).collect(),
        in_flight: Vec::new(),
        cycle: None,
    }
}

fn step(event: &LoggedEvent, row: &dyn Fn(u64) -> usize) -> TraceStep {
    let effects = event.effects.iter().cloned().map(|effect| match effect {
        Consequence::Persisted(record) => Effect::Persisted(record),
        Consequence::Durable(record) => Effect::Durable(record),
        Consequence::Output(output) => Effect::Told(output),
        Consequence::Sent { to, message } => Effect::Sent {
            to: to.to_string(),
            message,
        },
    });
    TraceStep {
        at: Some(event.at.to_string()),
        node: event.node.to_string(),
        what: match event.cause.clone() {
            Cause::Start => What::Recover,
            Cause::Command { client, command } => What::Request {
                client: u8::try_from(client).unwrap_or(u8::MAX),
                label: command,
            },
            Cause::Receive {
                from,
                message,
                sent_in,
            } => What::Deliver {
                from: from.to_string(),
                message,
                sent_in: row(sent_in),
                stays: false,
            },
            Cause::Timeout(timer) => What::Timeout { timer },
            Cause::Sync => What::Sync,
            Cause::Crash => What::Crash { lost: Vec::new() },
            Cause::LoseDisk => What::LoseDisk,
        },
        effects: effects.collect(),
        notices: Vec::new(),
        now: None,
        application: None,
    }
}
