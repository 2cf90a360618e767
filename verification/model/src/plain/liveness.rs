//! The liveness check of a plain model.

use super::safety::{hash_note, notes};
use super::search::{Cuts, PRINTED_STATES, refine, search};
use super::trace::trace;
use super::{Condition, ModelScenario, Promise, SharedModel};
use crate::hash::{fixed_hash, text_hash};
use crate::liveness::{Watch, arguments, undecided};
use crate::note::{Note, Reason, texts};
use crate::system::declared::duplicate;
use crate::watchdog::Abandoned;
use crate::{CheckError, Cycle, LivenessError, LivenessFinding, LivenessReport, Options};
use crate::{Stop, Trace, Tuning, Verdict};
use quorate_fair::{Explored, Explorer, Fairness, Form, Lasso, Property, StallKind, Vacuity};
use stateright::Model;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The actions of one fairness assumption, or one of them.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Class {
    /// The position of the assumption.
    rule: usize,
    name: &'static str,
    action: Option<String>,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.action.as_deref().unwrap_or(self.name))
    }
}

impl fmt::Debug for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The model within the scenario's boundary.
struct Bounded<M: Model> {
    scenario: ModelScenario<M>,
    /// Whether the model's own boundary has cut off a step.
    is_cut: AtomicBool,
}

/// A state, with the hash of its debug output if the scenario tells states apart by that.
#[derive(Hash)]
struct Keyed<S> {
    state: S,
    text: Option<u64>,
}

impl<S: fmt::Debug> fmt::Debug for Keyed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl<M: SharedModel> Bounded<M> {
    fn keyed(&self, state: M::State) -> Keyed<M::State> {
        let text = self.scenario.uses_text.then(|| text_hash(&state));
        Keyed { state, text }
    }
}

impl<M: SharedModel> Model for Bounded<M> {
    type State = Keyed<M::State>;
    type Action = M::Action;

    fn init_states(&self) -> Vec<Self::State> {
        let states = self.scenario.model.init_states().into_iter();
        states.map(|state| self.keyed(state)).collect()
    }

    fn actions(&self, keyed: &Self::State, actions: &mut Vec<M::Action>) {
        self.scenario.model.actions(&keyed.state, actions);
    }

    fn next_state(&self, keyed: &Self::State, action: M::Action) -> Option<Self::State> {
        let next = self.scenario.model.next_state(&keyed.state, action);
        next.map(|state| self.keyed(state))
    }

    fn format_action(&self, action: &M::Action) -> String {
        self.scenario.model.format_action(action)
    }

    fn within_boundary(&self, keyed: &Self::State) -> bool {
        let is_within = self.scenario.is_within(&keyed.state);
        if !is_within && !self.scenario.model.within_boundary(&keyed.state) {
            self.is_cut.store(true, Ordering::Relaxed);
        }
        is_within
    }
}

pub(super) fn check<M: SharedModel>(
    mut scenario: ModelScenario<M>,
    options: Options,
    tuning: &Tuning,
) -> Result<LivenessReport, CheckError> {
    let began = Instant::now();
    if scenario.rules.is_empty() {
        scenario = scenario.fair("any step", Fairness::Weak, |_| true);
    }
    let planned = planned(&scenario);
    let names = Vec::from_iter(scenario.promises.iter().map(|promise| promise.name));
    if let Some(reason) = duplicate(&names) {
        return Ok(undecided(planned, None, Some(reason), began).report);
    }
    let watchdog = options.watchdog();
    let (watch, tuning) = (Watch::new(began, watchdog.clone()), tuning.clone());
    let report = planned.clone();
    let engine = move || decide(scenario, report, &watch, options, &tuning);
    match watchdog.run(Box::new(engine)) {
        Ok(result) => result,
        Err(Abandoned::Panicked(text)) => Err(CheckError::Worker(text)),
        Err(Abandoned::Stuck(stop, reason)) => {
            Ok(undecided(planned, Some(stop), reason, began).report)
        }
    }
}

/// The report before the search, in which every property is undecided.
fn planned<M: SharedModel>(scenario: &ModelScenario<M>) -> LivenessReport {
    let rules = scenario.rules.iter().map(|rule| {
        let (name, fairness) = (rule.name.to_owned(), rule.fairness);
        match rule.is_for_each {
            true => Note::FairActions { name, fairness },
            false => Note::FairGroup { name, fairness },
        }
    });
    let continued = scenario.continues.then_some(Note::PlainContinued);
    let within = scenario.stays_within.then_some(Note::WithinBounds);
    let finding = |one: &Promise<M>| LivenessFinding::undecided(one.name, &one.form.to_string());
    LivenessReport::planned(
        &scenario.name,
        scenario.bounds(),
        texts(rules.chain(continued).chain(within)),
        scenario.promises.iter().map(finding).collect(),
    )
}

fn decide<M: SharedModel>(
    mut scenario: ModelScenario<M>,
    mut report: LivenessReport,
    watch: &Watch,
    mut options: Options,
    tuning: &Tuning,
) -> Result<LivenessReport, CheckError> {
    // A state does not know its depth, so the states within a limit are listed first. Without a limit, a short search
    // still looks for steps with two results and for an incomplete `Hash`.
    scenario.properties.clear();
    options.threads = options.threads.max(1);
    let mut short = Options {
        states_max: Some(PRINTED_STATES),
        threads: 1,
        ..Options::default()
    };
    let limits = match scenario.depth {
        Some(_) => &mut options,
        None => &mut short,
    };
    let mut searched = search(&scenario, watch, limits, tuning);
    let is_short = scenario.depth.is_none();
    let has_failed =
        |stopped: Option<Stop>| stopped.is_some_and(|stop| !is_short || stop != Stop::States);
    if !has_failed(searched.stopped) {
        searched = refine(searched, &mut scenario, watch, limits, tuning);
    }
    if has_failed(searched.stopped) {
        let failure = searched.discoveries.into_iter().flatten().next();
        let reason = failure.and_then(|failure| failure.reason.map(String::from));
        return Ok(undecided(report, searched.stopped, reason, watch.began).report);
    }
    let is_idle = searched.stopped.is_none() && !searched.has_step;
    report
        .assumptions
        .extend(texts(hash_note(&searched, &scenario)));
    let by_debug = searched.uses_debug.then_some(Note::ComparedByDebug);
    report.assumptions.extend(texts(by_debug));
    if scenario.depth.is_some() {
        let cuts = Cuts {
            depth: searched.cuts.depth,
            ..Cuts::default()
        };
        report.assumptions.extend(texts(notes(cuts, &scenario)));
        scenario = scenario.restricted(searched.parents.into_keys().collect());
    }
    let overlap = OnceLock::new();
    let is_cut = AtomicBool::new(false);
    let bounded = Bounded { scenario, is_cut };
    let scenario = &bounded.scenario;
    let properties = scenario
        .promises
        .iter()
        .map(|one| property(one, &scenario.model));
    let mut explorer = Explorer::new(&bounded, |_, action| class(scenario, action, &overlap))
        .properties(properties)
        .max_states(options.states_max.unwrap_or(usize::MAX))
        .progress(|progress| {
            tuning.set_queued(progress.states - progress.expanded);
            watch.look(&mut options, progress)
        });
    if scenario.continues {
        explorer = explorer.continuing(|_| true);
    } else if !scenario.stays_within {
        explorer = explorer.suspecting(|_, _| true);
    }
    let explored = explorer.explore().map_err(LivenessError::from)?;
    if explored.size().states == 0 {
        return Err(CheckError::NothingExplored);
    }
    if let Some(reason) = overlap.get() {
        return Ok(undecided(report, None, Some(reason.clone()), watch.began).report);
    }
    for finding in &mut report.properties {
        judge(&bounded, &explored, finding)?;
        if is_idle && finding.verdict == Verdict::Holds {
            finding.verdict = Verdict::Undecided;
            finding.trace = Some(Trace::undecided(Reason::NoStep.into()));
        }
    }
    if bounded.is_cut.load(Ordering::Relaxed) {
        report.assumptions.push(Note::Boundary.into());
    }
    Ok(watch.completed(report, explored.size(), explored.bounded(), explored.stop()))
}

/// An action has one class. Leaving it out of a later group would assume fairness of the rest of that group, which is more
/// than the user has said. So `overlap` gets the reason why nothing can be decided.
fn class<M: SharedModel>(
    scenario: &ModelScenario<M>,
    action: &M::Action,
    overlap: &OnceLock<String>,
) -> Option<Class> {
    let mut rules = scenario.rules.iter().enumerate();
    let (position, rule) = rules.find(|(_, rule)| (rule.matches)(action))?;
    if let Some((_, later)) = rules.find(|(_, rule)| !rule.is_for_each && (rule.matches)(action)) {
        overlap.get_or_init(|| {
            let action = scenario.model.format_action(action);
            format!(
                "the assumptions `{}` and `{}` both select `{action}`: leave it out of one of them",
                rule.name, later.name
            )
        });
    }
    Some(Class {
        rule: position,
        name: rule.name,
        action: rule
            .is_for_each
            .then(|| scenario.model.format_action(action)),
    })
}

fn property<M: SharedModel>(promise: &Promise<M>, model: &Arc<M>) -> Property<Bounded<M>> {
    let of_state = |condition: &Condition<M>| {
        let (condition, model) = (Arc::clone(condition), Arc::clone(model));
        move |keyed: &Keyed<M::State>| condition(&model, &keyed.state)
    };
    let (name, goal) = (promise.name, of_state(&promise.goal));
    match (promise.form, &promise.cause) {
        (_, Some(cause)) => Property::leads_to(name, of_state(cause), goal),
        (Form::AlwaysEventually, _) => Property::always_eventually(name, goal),
        (Form::EventuallyAlways, _) => Property::eventually_always(name, goal),
        _ => Property::eventually(name, goal),
    }
}

fn judge<M: SharedModel>(
    bounded: &Bounded<M>,
    explored: &Explored<'_, Bounded<M>, Class>,
    finding: &mut LivenessFinding,
) -> Result<(), LivenessError> {
    let fairness = |class: &Class| bounded.scenario.rules[class.rule].fairness;
    let explained = explored.explain(&finding.name, &fairness)?;
    let missing = || LivenessError::NoSuchProperty(finding.name.clone());
    let (decided, stall) = explained.ok_or_else(missing)?;
    finding.region = decided.region;
    finding.components = decided.components;
    finding.seconds = decided.time.as_secs_f64();
    if let Some(lasso) = decided.verdict.lasso() {
        finding.verdict = Verdict::Violated;
        finding.trace = Some(lasso_trace(bounded, lasso, None));
        finding.length = Some(lasso.steps.len());
    } else if let Some(stall) = stall {
        let mut trace = lasso_trace(bounded, &stall.path, Some(stall.kind.to_string()));
        trace.cycle = trace
            .cycle
            .filter(|_| matches!(stall.kind, StallKind::Cycle(_)));
        let is_cut_off = matches!(stall.kind, StallKind::CutOff(_));
        let remedy = "remove the growing number from the state, or accept the risk with `assume_within_bounds()`";
        trace.extend_reason(is_cut_off.then(|| remedy.to_owned()));
        finding.trace = Some(trace);
        finding.length = Some(stall.path.steps.len());
    } else if matches!(decided.verdict, quorate_fair::Verdict::Holds) {
        let reason = match explored.vacuity(&finding.name) {
            Some(Vacuity::PremiseNeverHolds) => "the premise holds in no state".to_owned(),
            Some(_) => Reason::GoalBeyondBounds.into(),
            None => {
                finding.verdict = Verdict::Holds;
                return Ok(());
            }
        };
        finding.trace = Some(Trace::undecided(reason));
    }
    Ok(())
}

fn lasso_trace<M: SharedModel>(
    bounded: &Bounded<M>,
    lasso: &Lasso<Keyed<M::State>, M::Action, Class>,
    reason: Option<String>,
) -> Trace {
    let mut repeating = Vec::new();
    if let Some(last) = lasso.state(lasso.stem).filter(|_| lasso.ends()) {
        let mut steps = bounded.next_steps(last);
        steps.retain(|(_, next)| fixed_hash(next) == fixed_hash(last));
        repeating.extend(
            steps
                .iter()
                .map(|(action, _)| bounded.format_action(action)),
        );
    }
    let steps = lasso.steps.iter().map(|step| (&step.text, &step.state));
    Trace {
        cycle: Some(Cycle {
            after: lasso.stem,
            but_for: None,
            fairness: arguments(&lasso.fairness, &repeating),
        }),
        ..trace(reason, &lasso.initial, steps)
    }
}
