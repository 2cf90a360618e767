//! The verdicts on the liveness properties of an explored graph.

use super::LivenessError;
use super::model::{Live, LiveState};
use super::report::LivenessFinding;
use crate::note;
use crate::report::trace::Cycle;
use crate::system::coverage::Observed;
use crate::system::faults::{omitted_disk_faults, too_few_crashes};
use crate::system::liveness::{Class, Condition, Pattern, Promise};
use crate::system::properties::{NO_FAILURE, no_failure};
use crate::system::record::PathStep;
use crate::system::step::Action;
use crate::text::panic_text;
use crate::{Protocol, State, Trace, Verdict};
use quorate_fair::{
    Argument, Explored, Fairness, Form, Lasso, Property, Reason, Stall, StallKind, Vacuity,
};
use stateright::Model;
use std::cell::RefCell;
use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

type LiveLasso<P> = Lasso<LiveState<P>, Action<<P as Protocol>::Machine>, Class>;

/// The names of the properties whose conditions have panicked.
pub(super) type Panics = Rc<RefCell<HashSet<String>>>;

impl<P: Protocol> Promise<P> {
    /// The property for the engine. After a panic, its conditions are false and are not evaluated any more.
    pub(super) fn property(&self, protocol: &Arc<P>, panics: &Panics) -> Property<Live<P>> {
        let condition = |condition: &Condition<P>| {
            let (condition, protocol) = (Arc::clone(condition), Arc::clone(protocol));
            let (name, panics) = (self.name.clone(), Rc::clone(panics));
            move |state: &LiveState<P>| {
                let evaluate = AssertUnwindSafe(|| condition(&state.whole, &protocol));
                let has_panicked = panics.borrow().contains(&name);
                !has_panicked
                    && catch_unwind(evaluate).unwrap_or_else(|_| {
                        panics.borrow_mut().insert(name.clone());
                        false
                    })
            }
        };
        let (name, p) = (self.name.as_str(), condition(&self.p));
        match (self.form, &self.q) {
            (Form::LeadsTo, Some(q)) => Property::leads_to(name, p, condition(q)),
            (Form::AlwaysEventually, _) => Property::always_eventually(name, p),
            (Form::EventuallyAlways, _) => Property::eventually_always(name, p),
            _ => Property::eventually(name, p),
        }
    }

    /// The message of the panic that one of the conditions causes in `state`.
    fn panic(&self, state: &State<P>, protocol: &P) -> Option<String> {
        let evaluate = || {
            (
                (self.p)(state, protocol),
                self.q.as_ref().map(|q| q(state, protocol)),
            )
        };
        let payload = catch_unwind(AssertUnwindSafe(evaluate)).err()?;
        Some(format!("the property panicked: {}", panic_text(&*payload)))
    }
}

/// Judges one graph.
pub(super) struct Judge<'a, 'm, P: Protocol> {
    pub(super) live: &'m Live<P>,
    pub(super) explored: &'a Explored<'m, Live<P>, Class>,
    pub(super) observed: &'a Observed,
    pub(super) panics: &'a Panics,
}

impl<P: Protocol> Judge<'_, '_, P> {
    /// Decides the `planned` findings, and adds one if a step has failed.
    pub(super) fn all(
        &self,
        mut planned: Vec<LivenessFinding>,
    ) -> Result<Vec<LivenessFinding>, LivenessError> {
        let liveness = &self.live.liveness;
        // Runs that are continued beyond the bounds can set the flag too, and the search for a path does not go there.
        let has_failed = self.live.has_failed.get();
        let without = liveness.without.iter().map(|without| &without.assumed[..]);
        let instead = liveness.promises.iter().map(|_| &[][..]).chain(without);
        for (finding, instead) in planned.iter_mut().zip(instead) {
            let mut promises = liveness.promises.iter();
            let promise = promises.find(|promise| promise.name == finding.name);
            let missing = || LivenessError::NoSuchProperty(finding.name.clone());
            self.decide(promise.ok_or_else(missing)?, instead, finding)?;
        }
        if has_failed {
            let mut finding = LivenessFinding::undecided(NO_FAILURE, "always");
            self.violate(&mut finding, &|state| {
                no_failure(state, self.live.protocol()).err()
            });
            planned.push(finding);
        }
        Ok(planned)
    }

    fn decide(
        &self,
        promise: &Promise<P>,
        instead: &[(Pattern, Fairness)],
        finding: &mut LivenessFinding,
    ) -> Result<(), LivenessError> {
        if self.panics.borrow().contains(&promise.name) {
            self.violate(finding, &|state| promise.panic(state, self.live.protocol()));
            return Ok(());
        }
        let fairness = |class: &Class| {
            let mut changed = instead.iter();
            let changed = changed.find(|(pattern, _)| pattern.matches(class));
            changed.map_or_else(|| self.live.liveness.fairness(class), |(_, f)| *f)
        };
        let missing = || LivenessError::NoSuchProperty(promise.name.clone());
        let explained = self.explored.explain(&promise.name, &fairness)?;
        let (decided, stall) = explained.ok_or_else(missing)?;
        finding.region = decided.region;
        finding.components = decided.components;
        finding.seconds = decided.time.as_secs_f64();
        let must_fail = self.live.liveness.fails || finding.without.is_some();
        if let Some(lasso) = decided.verdict.lasso() {
            self.verify(promise, lasso, &fairness)?;
            finding.verdict = if must_fail {
                Verdict::Refuted
            } else {
                Verdict::Violated
            };
            finding.length = Some(lasso.steps.len());
            let mut trace = self.trace(lasso);
            trace.extend_reason(self.overtaking(lasso).filter(|_| !must_fail));
            trace.extend_reason(restarted_timer(lasso).filter(|_| !must_fail));
            finding.trace = Some(trace);
            return Ok(());
        }
        let holds = matches!(decided.verdict, quorate_fair::Verdict::Holds);
        let vacuity = (holds || stall.is_some()).then(|| self.vacuity(promise));
        finding.trace = vacuity.flatten().map(Trace::undecided);
        if let Some(stall) = stall {
            let mut trace = self.trace(&stall.path);
            // A bound that removes a kind of step explains the stall better than the stall itself does.
            let reason = finding.trace.take().and_then(|vacuous| vacuous.reason);
            let reason = reason.or_else(|| self.exceeded(&stall));
            trace.reason = reason.or_else(|| Some(self.observed.blame(&stall.kind.to_string())));
            trace.cycle = trace
                .cycle
                .filter(|_| matches!(stall.kind, StallKind::Cycle(_)));
            finding.length = Some(stall.path.steps.len());
            finding.trace = Some(trace);
        } else if holds && finding.trace.is_none() {
            finding.verdict = if must_fail {
                Verdict::Survived
            } else {
                Verdict::Holds
            };
        }
        Ok(())
    }

    /// Makes `finding` a violation, with a shortest path to a state for which `reason` has one.
    fn violate(&self, finding: &mut LivenessFinding, reason: &dyn Fn(&State<P>) -> Option<String>) {
        let live = self.live;
        let initial = live.init_states().into_iter();
        let mut found = Vec::from_iter(initial.map(|state| (state, None)));
        let mut seen: HashSet<u128> = found.iter().map(|(state, _)| state.key).collect();
        let mut at = 0;
        while let Some((state, _)) = found.get(at) {
            if let Some(reason) = reason(&state.whole) {
                let mut path = vec![(state.whole.clone(), None)];
                while let Some((before, action)) = found[at].1.clone() {
                    at = before;
                    path.push((found[at].0.whole.clone(), Some(action)));
                }
                path.reverse();
                let reason = Some(reason);
                finding.verdict = Verdict::Violated;
                finding.length = Some(path.len() - 1);
                finding.trace = Some(Trace {
                    reason,
                    ..Trace::new(live.protocol(), &path)
                });
                return;
            }
            for (action, next) in live.next_steps(state) {
                if live.within_boundary(&next) && seen.insert(next.key) {
                    found.push((next, Some((at, action))));
                }
            }
            at += 1;
        }
    }

    /// Why it proves nothing that the property has no lasso, if that is so.
    fn vacuity(&self, promise: &Promise<P>) -> Option<String> {
        let of_property = || {
            let finding = match self.explored.vacuity(&promise.name)? {
                Vacuity::PremiseNeverHolds => "the premise holds in no state".to_owned(),
                _ => note::Reason::GoalBeyondBounds.into(),
            };
            Some(self.observed.blame(&finding))
        };
        let vacuity = self.observed.vacuity().or_else(of_property);
        vacuity
            .or_else(|| too_few_crashes(self.live.protocol(), &self.live.system.bounds))
            .or_else(|| omitted_disk_faults(self.live.protocol(), &self.live.liveness))
            .or_else(|| self.misspelt())
    }

    /// The reason for a stall in which a bound cuts off a waiting run, with the name of that bound.
    fn exceeded(&self, stall: &Stall<LiveState<P>, Action<P::Machine>, Class>) -> Option<String> {
        let StallKind::CutOff(class) = &stall.kind else {
            return None;
        };
        let (live, last) = (self.live, stall.path.state(stall.path.steps.len())?);
        let steps = live
            .next_steps(last)
            .into_iter()
            .chain(live.held_back(last));
        let mut own = steps.filter(|(action, _)| live.class(last, action).as_ref() == Some(class));
        let bound = own.find_map(|(_, next)| live.suspect_bound(class, &next))?;
        Some(note::Reason::Exceeded { bound }.into())
    }

    /// A pattern that is meant to weaken the assumptions, and names a kind of message or timer that does not occur.
    fn misspelt(&self) -> Option<String> {
        let liveness = &self.live.liveness;
        let unfair = liveness
            .assumed
            .iter()
            .filter(|(_, fairness)| *fairness == Fairness::None);
        let mut weakening = unfair.map(|(pattern, _)| pattern).chain(&liveness.lossy);
        let classes = self.explored.classes();
        let pattern = weakening.find(|pattern| {
            pattern.has_name() && !classes.iter().any(|class| pattern.matches(class))
        })?;
        Some(format!(
            "the assumptions name {pattern}, which no run has; is the name misspelt?"
        ))
    }

    /// Checks a lasso by the definitions alone, without the search.
    fn verify(
        &self,
        promise: &Promise<P>,
        lasso: &LiveLasso<P>,
        fairness: &dyn Fn(&Class) -> Fairness,
    ) -> Result<(), LivenessError> {
        let property = promise.property(&self.live.system.protocol, self.panics);
        let class = |state: &LiveState<P>, action: &_| self.live.class(state, action);
        let restarts = |state: &LiveState<P>, action: &_| self.live.restarts(state, action);
        let verified = lasso.check_restarting(self.live, class, restarts, fairness, &property);
        verified.map_err(|flaw| LivenessError::NotALasso {
            property: promise.name.clone(),
            flaw,
        })
    }

    /// A remark on a timer that overtakes another in the cycle, or on the way to a state in which nothing changes.
    fn overtaking(&self, lasso: &LiveLasso<P>) -> Option<String> {
        let skipped = if lasso.ends() { 0 } else { lasso.stem };
        self.live.system.overtaking_after(&path(lasso), skipped)
    }

    fn trace(&self, lasso: &LiveLasso<P>) -> Trace {
        let path = path(lasso);
        let same = self.live.liveness.same.as_ref();
        let last = lasso.state(lasso.stem).filter(|_| lasso.ends());
        let repeating = last.map(|last| self.ineffective_steps(last));
        let mut fairness = arguments(&lasso.fairness, &repeating.unwrap_or_default());
        if let Some((state, _)) = path.last().filter(|_| self.live.staying_down > 0) {
            let down = self.live.down(state);
            fairness.extend(down.map(|node| format!("{node} stays down (`staying_down`)")));
        }
        Trace {
            cycle: Some(Cycle {
                after: lasso.stem,
                but_for: same.map(|same| same.but_for.to_owned()),
                fairness,
            }),
            ..Trace::new(self.live.protocol(), &path)
        }
    }

    /// The steps other than faults that are possible in `state`, but leave it as it is.
    fn ineffective_steps(&self, state: &LiveState<P>) -> Vec<String> {
        let (live, mut actions) = (self.live, Vec::new());
        live.actions(state, &mut actions);
        actions.retain(|action| {
            let has_class = live.class(state, action).is_some();
            has_class && live.step(state, action).is_none_or(|next| next == *state)
        });
        Vec::from_iter(actions.iter().map(|action| live.format_action(action)))
    }
}

/// A remark on the first timer that does not fire in the cycle only because it is restarted.
fn restarted_timer<P: Protocol>(lasso: &LiveLasso<P>) -> Option<String> {
    let mut arguments = lasso.fairness.iter();
    let class = &arguments
        .find(|one| matches!(one.reason, Reason::Restarted { .. }))?
        .class;
    Some(format!(
        "{class} never fires, because it is armed again before it expires\n\
         if its duration rules that out, give the timer `Fairness::Strong`"
    ))
}

fn path<P: Protocol>(lasso: &LiveLasso<P>) -> Vec<PathStep<P>> {
    let steps = lasso.clone().into_path().into_iter();
    steps.map(|(state, action)| (state.whole, action)).collect()
}

/// The reasons why a cycle is fair, a line for each class. Classes that are enabled nowhere in it are only counted.
///
/// The graph has no edge for a step that changes nothing. `repeating` has such steps of the last state of a lasso
/// without a cycle, whose run would otherwise seem to ignore an armed timer.
pub(crate) fn arguments<C: std::fmt::Display>(
    fairness: &[Argument<C>],
    repeating: &[String],
) -> Vec<String> {
    let idle = |argument: &&Argument<C>| argument.reason == Reason::NeverEnabled;
    let busy = fairness.iter().filter(|argument| !idle(argument));
    let busy = busy.map(|one| format!("{} ({}): {}", one.class, one.fairness, one.reason));
    let repeats = |step| format!("`{step}` repeats for ever, and has no effect");
    let mut lines = Vec::from_iter(repeating.iter().map(repeats).chain(busy));
    match fairness.iter().filter(idle).count() {
        0 => {}
        _ if !repeating.is_empty() => lines.push("no other fair step is enabled".to_owned()),
        _ if lines.is_empty() => lines.push("no fair step is enabled in the cycle".to_owned()),
        1 => lines.push("one more class: enabled nowhere in the cycle".to_owned()),
        more => lines.push(format!("{more} more classes: enabled nowhere in the cycle")),
    }
    lines
}
