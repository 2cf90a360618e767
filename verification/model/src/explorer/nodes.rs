//! The nodes of a protocol in the explorer: steps by their text, and the view of the state after them.

use super::settle::{Settle, settle};
use super::{AnyAction, AnySystem, Heading, Lasso, Route, Searching, Subject, View};
use super::{MAIN_INVARIANTS_MAX, impossible, lassos, search};
use crate::report::trace::COPY;
use crate::search::actors::{ActorNetwork, QuorateProtocol};
use crate::search::state_text::violation;
use crate::system::actor_obstacle::ActorObstacle;
use crate::system::any::AnyProtocol;
use crate::system::record::PathStep;
use crate::system::step::lose;
use crate::text::{Spelling, line};
use crate::{
    Action, CRASH_LOSES, Counterexample, Effect, Protocol, Replay, Request, State, System,
};
use crate::{Expectation, REPAIRABLE, Trace, TraceStep, Tuning, What};
use stateright::Model;
use std::sync::Arc;

/// The mark of a delivery that its receiver ignores.
const NO_EFFECT: &str = "no effect";

/// A configuration of a protocol.
pub(super) struct Nodes {
    system: AnySystem,
    is_for_liveness: bool,
}

impl Nodes {
    pub(super) fn for_safety(protocol: &Arc<AnyProtocol>) -> Self {
        Nodes {
            system: System::new(Arc::clone(protocol)),
            is_for_liveness: false,
        }
    }

    pub(super) fn for_liveness(protocol: &Arc<AnyProtocol>) -> Self {
        Nodes {
            is_for_liveness: true,
            ..Nodes::for_safety(protocol)
        }
    }

    /// A system of its own for a search, within the same bounds.
    fn searched(&self) -> AnySystem {
        System::bounded(
            Arc::clone(&self.system.protocol),
            self.system.bounds.clone(),
        )
    }
}

pub(super) fn heading(protocol: &AnyProtocol) -> Heading {
    let own = protocol.properties().into_iter();
    let own = own.filter(|one| one.expectation == Expectation::Always && one.name != REPAIRABLE);
    let invariants = own.map(|one| one.name).chain(protocol.step_properties());
    Heading {
        main_invariants: invariants.take(MAIN_INVARIANTS_MAX).collect(),
        about: protocol.about(),
        notation: protocol.notation(),
        bounds: protocol.resolved_bounds().list(protocol.nodes().len()),
        ..Heading::default()
    }
}

impl Subject for Nodes {
    fn view(&self, route: &Route<'_>) -> View {
        let system = &self.system;
        let mut walk = walk(system, route.steps, route.may_be_renamed);
        let requested = walk.path.len();
        let wrong = route
            .steps
            .get(requested)
            .map(|step| impossible(requested, step));
        let goal = route.settle.filter(|_| wrong.is_none());
        let notice = goal.and_then(|goal| settle(system, &mut walk, goal));
        let Walk {
            mut path,
            at,
            bound,
        } = walk;
        let (beyond, spelling) = (bound.is_some(), Spelling(system.protocol().spellings()));

        let look = |(state, _): &PathStep<AnyProtocol>| system.look(state).spelled(&spelling);
        let is_sync = |(_, action): &PathStep<AnyProtocol>| matches!(action, Some(Action::Sync(_)));
        let (before, before_syncs) = match path.get(requested) {
            Some(first) if goal == Some(Settle::Quiet) => (Some(first), None),
            _ if path.last().is_some_and(is_sync) => {
                (path.last(), path.iter().rfind(|step| !is_sync(step)))
            }
            _ => (path.last(), None),
        };
        let taken = path
            .iter()
            .filter_map(|(state, action)| Some(system.step(state, action.as_ref()?)));
        let changes = Vec::from_iter(path.iter().map(|(state, action)| {
            match action {
                Some(action)
                    if system
                        .recent_turn(state, action)
                        .is_some_and(|it| it.is_idle()) =>
                {
                    NO_EFFECT.to_owned()
                }
                _ => String::new(),
            }
        }));
        let mut view = View {
            steps: taken.collect(),
            wrong,
            beyond,
            bound,
            now: system.look(&at).spelled(&spelling),
            before: before.map(look),
            before_syncs: before_syncs.map(look),
            notice,
            ..View::default()
        };
        let repeats = repeats(system, &path);
        for choice in &mut view.now.choices {
            choice.is_repeated = repeats.contains(&choice.step);
        }
        path.push((at, None));
        let mut trace = Trace::new(system.protocol(), &path);
        trace.reason = violation(&view.now.properties).filter(|_| !beyond);
        // A search finds this property one step early, in the state in which a crash would lose records.
        let mut properties = view.now.properties.iter_mut();
        if let Some(property) = properties.find(|property| property.name == CRASH_LOSES) {
            let mut steps = trace.steps.iter();
            property.holds =
                steps.any(|step| matches!(&step.what, What::Crash { lost } if !lost.is_empty()));
        }
        let details = |first: usize| {
            let steps = trace.steps.iter().zip(&changes).skip(first);
            let lines = steps.flat_map(|(step, change)| {
                let lines = [step.headline(), change.clone()].into_iter();
                lines.filter(|line| !line.is_empty()).chain(step.details())
            });
            lines.map(|line| spelling.of(&line)).collect()
        };
        let chosen = trace.steps.iter().rposition(|step| step.what != What::Sync);
        view.details = details(trace.steps.len().saturating_sub(1));
        view.details_with_syncs = details(chosen.unwrap_or(0));
        trace
            .steps
            .iter_mut()
            .for_each(|step| spell(step, &spelling));
        for underway in &mut trace.in_flight {
            underway.message = spelling.of(&underway.message);
        }
        view.headlines = trace.steps.iter().map(TraceStep::headline).collect();
        view.changes = changes;
        trace.cycle = route.cycle.cloned();
        view.svg = trace.to_overview_svg();
        view
    }

    fn search(&self) -> Box<dyn Searching> {
        match self.is_for_liveness {
            true => lassos::begin(
                Arc::clone(&self.system.protocol),
                Tuning::of(&self.system.bounds),
            ),
            false => search::begin(self.searched()),
        }
    }

    fn tune(&mut self, tuning: &Tuning) {
        let bounds = tuning.applied_to(&self.system.bounds);
        self.system = System::bounded(Arc::clone(&self.system.protocol), bounds);
    }

    fn lasso(&self, counterexample: &Counterexample) -> Option<Lasso> {
        let protocol = Arc::clone(&self.system.protocol);
        let own = Counterexample {
            configuration: line(protocol.name()),
            ..counterexample.clone()
        };
        match crate::liveness::replay(protocol, &own, &Tuning::of(&self.system.bounds)) {
            Ok(replay) if replay.violated_instead().is_some() => None,
            Ok(Replay::Violated(trace)) => {
                Lasso::new(&trace, lassos::steps(&trace), Some(&own.violates))
            }
            _ => None,
        }
    }

    fn actors(&self, network: ActorNetwork) -> Result<QuorateProtocol, ActorObstacle> {
        let obstacle = match self.is_for_liveness {
            true => ActorObstacle::of_liveness(self.system.protocol()),
            false => ActorObstacle::of_safety(self.system.protocol()),
        };
        // The counts show whether a bound has removed a kind of step.
        obstacle.map_or_else(
            || Ok(QuorateProtocol::new(self.searched().counting(), network)),
            Err,
        )
    }
}

/// The steps in which a client would repeat a request of `path`, at any node.
fn repeats(system: &AnySystem, path: &[PathStep<AnyProtocol>]) -> Vec<String> {
    let mut steps = Vec::new();
    for (_, action) in path {
        if let Some(Action::Request(made)) = action {
            for &node in system.protocol().nodes() {
                let request = Request {
                    node,
                    ..made.clone()
                };
                steps.push(text(system, &Action::Request(request)));
            }
        }
    }
    steps
}

fn spell(step: &mut TraceStep, spelling: &Spelling) {
    if let What::Request { label: text, .. }
    | What::Deliver { message: text, .. }
    | What::Lose { message: text, .. } = &mut step.what
    {
        *text = spelling.of(text);
    }
    for effect in &mut step.effects {
        let (Effect::ReceivedOwn(text)
        | Effect::Persisted(text)
        | Effect::Armed(text)
        | Effect::Sent { message: text, .. }
        | Effect::Told(text)
        | Effect::Durable(text)
        | Effect::Failed(text)) = effect;
        *text = spelling.of(text);
    }
}

/// A path from the initial state.
pub(super) struct Walk {
    pub(super) path: Vec<PathStep<AnyProtocol>>,
    /// The state after the path.
    pub(super) at: State<AnyProtocol>,
    /// See [`View::bound`]. A search still evaluates the first state that exceeds a bound. The bound on messages in
    /// flight does not count, because it limits only how many of them ever arrive.
    bound: Option<String>,
}

impl Walk {
    /// Takes `action`, and returns whether it has changed the state.
    pub(super) fn take(&mut self, system: &AnySystem, action: &AnyAction) -> bool {
        let Some(next) = system.next_state(&self.at, action.clone()) else {
            return false;
        };
        self.push(system, action, next);
        true
    }

    /// Takes the delivery called `step`, which changes nothing at its receiver, and returns whether there is one. The message
    /// leaves the network, as in the search for lassos.
    fn take_ignored(&mut self, system: &AnySystem, offers: &[AnyAction], step: &str) -> bool {
        let is_wanted = |action: &&AnyAction| is_named(system, &self.at, action, step);
        match offers.iter().find(is_wanted) {
            Some(action @ Action::Deliver(sent)) if !system.protocol().keeps_delivered() => {
                let next = lose(&self.at, sent);
                self.push(system, action, next);
                true
            }
            _ => false,
        }
    }

    fn push(&mut self, system: &AnySystem, action: &AnyAction, next: State<AnyProtocol>) {
        if self.bound.is_none() {
            self.bound = match system.exceeded(&self.at) {
                Some(name) => Some(system.bound(name)),
                None if system.leaves_out(&self.at, action) => system.bound_on(&self.at, action),
                None => None,
            };
        }
        let before = std::mem::replace(&mut self.at, next);
        self.path.push((before, Some(action.clone())));
    }
}

/// Takes steps as long as they are possible. If steps may have been `renamed`, their beginning is enough to identify them.
pub(super) fn walk(system: &AnySystem, steps: &[String], renamed: bool) -> Walk {
    let mut walk = Walk {
        path: Vec::new(),
        at: system.init_states().swap_remove(0),
        bound: None,
    };
    for step in steps {
        let mut offers = Vec::new();
        system.unbounded_actions(&walk.at, &mut offers);
        // A file does not number equal texts, and the first of them may change nothing.
        let action = offers.iter().find(|action| {
            is_named(system, &walk.at, action, step) && system.successor(&walk.at, action).is_some()
        });
        let is_taken = match action {
            Some(action) => walk.take(system, action),
            None if walk.take_ignored(system, &offers, step) => true,
            None => {
                let action = earlier(system, &offers, step).filter(|_| renamed);
                action.is_some_and(|action| walk.take(system, action))
            }
        };
        if !is_taken {
            break;
        }
    }
    walk
}

/// Whether `step` is the text of `action` in `state`, with or without the number that tells equal texts apart.
fn is_named(
    system: &AnySystem,
    state: &State<AnyProtocol>,
    action: &AnyAction,
    step: &str,
) -> bool {
    let text = text(system, action);
    step.starts_with(&text) && (text == step || system.step(state, action) == step)
}

/// The action that an earlier release called `step`: messages and commands of known-bad designs have had other names. It is the
/// only one that the same node takes, with a message from the same sender or a command of the same client.
fn earlier<'a>(system: &AnySystem, offers: &'a [AnyAction], step: &str) -> Option<&'a AnyAction> {
    let (head, _) = step.split_once(": ")?;
    let begins = |action: &&AnyAction| {
        let text = text(system, action);
        let begins = text
            .split_once(": ")
            .is_some_and(|(other, _)| other == head);
        begins && text.ends_with(COPY) == step.ends_with(COPY)
    };
    let mut alike = offers.iter().filter(begins);
    alike.next().filter(|_| alike.next().is_none())
}

/// An action as a [`Counterexample`](crate::Counterexample) has it.
pub(super) fn text(system: &AnySystem, action: &AnyAction) -> String {
    line(&system.format_action(action))
}
