//! A protocol's `ActorModel`, restricted to the protocol's bounds.

use super::model::{Actors, ActorsAction, ActorsState, Snapshot, Stepper};
use super::step::Step;
use super::{ActorNetwork, view};
use crate::system::properties::Judge;
use crate::{Action, Node, Protocol, State, System, escape};
use quorate_actors::{NodeTimer, Role};
use stateright::actor::{ActorModelAction, Envelope, Id};
use stateright::{Model, Path};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A [`Protocol`] as a stateright `ActorModel`: one [`AsActor`](quorate_actors::AsActor) for each node, and one actor for the clients.
///
/// The `ActorModel` offers and executes every step, on one of stateright's networks. This wrapper adds what an
/// `ActorModel` cannot express: the requests that the clients may make, the bounds on a whole run, and the protocol's
/// checks of steps. It names actions as [`System`] does, and evaluates the same properties. Disks are never lost.
pub struct ActorSystem<P: Protocol> {
    actors: Actors<P>,
    /// The properties, the bounds and the counters of coverage. Its transitions are not used.
    pub(super) system: System<P>,
}

/// A state, and the action taken there unless it is the last of its path.
pub(super) type PathStep<P> = (ActorState<P>, Option<Action<<P as Protocol>::Machine>>);

/// A state of an [`ActorSystem`].
pub struct ActorState<P: Protocol> {
    actors: Snapshot,
    /// The same state in the form that properties read, with the counts of faults.
    view: State<P>,
}

impl<P: Protocol> ActorSystem<P> {
    /// The actor model of `protocol` on `network`.
    ///
    /// # Panics
    ///
    /// As [`System::new`].
    pub fn new(protocol: Arc<P>, network: ActorNetwork) -> Self {
        Self::of(System::new(protocol), network)
    }

    pub(crate) fn of(system: System<P>, network: ActorNetwork) -> Self {
        let actors = Actors::new(&system.protocol, network);
        ActorSystem { actors, system }
    }

    /// The network that the model uses.
    pub fn network(&self) -> ActorNetwork {
        self.actors.network
    }

    /// Adds the actions that correspond to one of the `ActorModel`, as far as the bounds allow them.
    fn offer(
        &self,
        state: &State<P>,
        action: ActorsAction<P::Machine>,
        actions: &mut Vec<Action<P::Machine>>,
    ) -> Option<()> {
        let (protocol, bounds) = (self.system.protocol(), &self.system.bounds);
        let node = |id: Id| protocol.nodes().get(usize::from(id)).copied();
        match action {
            ActorModelAction::Deliver { src, dst, msg } => {
                let envelope = view::find(state, node(src)?, node(dst)?, &msg)?;
                if self.system.takes_events(state, envelope.to) {
                    let is_own = self.actors.is_on_own_network();
                    if is_own
                        && !protocol.keeps_delivered()
                        && state.spent.duplications < bounds.duplications
                    {
                        actions.push(Action::Duplicate(envelope.clone()));
                    }
                    actions.push(match self.actors.network {
                        ActorNetwork::Duplicating if !is_own => Action::Duplicate(envelope),
                        _ => Action::Deliver(envelope),
                    });
                }
            }
            ActorModelAction::Drop(Envelope { src, dst, msg }) => {
                actions.push(Action::Lose(view::find(
                    state,
                    node(src)?,
                    node(dst)?,
                    &msg,
                )?));
            }
            ActorModelAction::Timeout(id, Role::Node(NodeTimer::Machine(timer))) => {
                let at = node(id)?;
                if protocol.fires(state, at, timer) && self.system.takes_events(state, at) {
                    actions.push(Action::Timeout(id.into(), timer));
                }
            }
            ActorModelAction::Timeout(id, _) => actions.push(Action::Sync(id.into())),
            ActorModelAction::Crash(id) => {
                if node(id).is_some_and(|at| protocol.may_crash(at)) && self.system.may_crash(state)
                {
                    actions.push(Action::Crash(id.into()));
                }
            }
            ActorModelAction::Recover(id) => actions.push(Action::Recover(id.into())),
            ActorModelAction::SelectRandom { .. } => {}
        }
        Some(())
    }

    /// Draws stateright's sequence diagram of `path`, in which each action consists of several steps of the `ActorModel`.
    pub(super) fn diagram(&self, path: Vec<PathStep<P>>) -> Option<String> {
        let mut steps = Vec::new();
        let (mut last, _): (ActorsState<P>, _) = Step::initial(&self.actors);
        for (state, action) in path {
            if let Some(action) = action {
                Step::take(
                    &self.actors,
                    state.actors.get::<P>(),
                    &state.view,
                    &action,
                    Some(&mut steps),
                );
            }
            last = state.actors.get::<P>().clone();
        }
        let svg = self.actors.model.as_svg(super::path_of(steps, last)?)?;
        // stateright leaves room for labels of only 30 characters.
        Some(escape_labels(&svg)?.replacen("<svg ", "<svg overflow='visible' ", 1))
    }
}

/// Escapes the labels at the end of stateright's diagram, which contain messages, timers and commands as they are. Its page
/// inserts the diagram as HTML. A message that imitates the start of a label only becomes two labels.
fn escape_labels(svg: &str) -> Option<String> {
    const CLASS: &str = "class='svg-event-label'>";
    const BETWEEN: &str = "</text>\n<text ";
    const END: &str = "</text>\n</svg>\n";
    let Some((shapes, labels)) = svg.split_once(CLASS) else {
        return Some(svg.to_owned());
    };
    let mut labels = labels.strip_suffix(END)?.split(BETWEEN);
    let mut escaped = format!("{shapes}{CLASS}{}", escape(labels.next()?));
    let is_position = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "") == "x='' y='' ";
    for label in labels {
        let part = match label.split_once(CLASS) {
            Some((position, text)) if is_position(position) => {
                format!("{BETWEEN}{position}{CLASS}{}", escape(text))
            }
            _ => escape(&format!("{BETWEEN}{label}")).into_owned(),
        };
        escaped.push_str(&part);
    }
    escaped.push_str(END);
    Some(escaped)
}

impl<P: Protocol> Model for ActorSystem<P> {
    type State = ActorState<P>;
    type Action = Action<P::Machine>;

    fn init_states(&self) -> Vec<ActorState<P>> {
        let (actors, view) = self.actors.initial();
        let is_within = self.system.exceeded(&view).is_none();
        Vec::from_iter(is_within.then_some(ActorState { actors, view }))
    }

    fn actions(&self, state: &ActorState<P>, actions: &mut Vec<Self::Action>) {
        let view = &state.view;
        if self.system.is_stopped()
            || self.system.is_beyond(view)
            || view.nodes().any(Node::has_failed)
        {
            return;
        }
        if view.network.len() > self.system.bounds.in_flight {
            self.system.losses(view, actions);
        } else {
            let mut requests = Vec::new();
            self.system.protocol().requests(view, &mut requests);
            requests.retain(|request| self.system.takes_events(view, request.node));
            actions.extend(requests.into_iter().map(Action::Request));
            let mut offered = Vec::new();
            self.actors
                .model
                .actions(state.actors.get::<P>(), &mut offered);
            for action in offered {
                self.offer(view, action, actions);
            }
        }
        self.system.count_expansion(view, actions);
    }

    /// Applies the bounds here, where the shape of the step is known.
    fn next_state(&self, state: &ActorState<P>, action: Self::Action) -> Option<ActorState<P>> {
        let mut actors = state.actors.clone();
        let (view, shape) =
            (self.actors).advance(&self.system, &mut actors, &state.view, &action)?;
        let is_admitted = self.system.admits(&view, shape);
        is_admitted.then_some(ActorState { actors, view })
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        crate::system::properties::of(&self.system.listed(), &self.system.watched())
    }

    fn format_action(&self, action: &Self::Action) -> String {
        self.system.format_action(action)
    }

    fn as_svg(&self, path: Path<ActorState<P>, Self::Action>) -> Option<String> {
        self.diagram(path.into_vec())
    }
}

impl<P: Protocol> Judge for ActorSystem<P> {
    fn condition(&self, slot: usize, state: &ActorState<P>) -> bool {
        self.system.condition(slot, &state.view)
    }
}

impl<P: Protocol> ActorState<P> {
    /// The state in the form that the protocol's properties read.
    pub fn view(&self) -> &State<P> {
        &self.view
    }
}

// Derived implementations would require the same traits of the protocol itself.

impl<P: Protocol> Clone for ActorState<P> {
    fn clone(&self) -> Self {
        ActorState {
            actors: self.actors.clone(),
            view: self.view.clone(),
        }
    }
}

impl<P: Protocol> PartialEq for ActorState<P> {
    fn eq(&self, other: &Self) -> bool {
        self.view.spent == other.view.spent && self.actors.get::<P>() == other.actors.get::<P>()
    }
}

impl<P: Protocol> Hash for ActorState<P> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.actors.get::<P>(), self.view.spent).hash(hasher);
    }
}

impl<P: Protocol> fmt::Debug for ActorState<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view.fmt(f)
    }
}
