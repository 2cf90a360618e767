//! A stateright `ActorModel` as a [`Protocol`].

use crate::search::actors::envelopes;
use crate::system::protocol::CRASHES;
use crate::{Bounds, Fairness, Liveness, Node, Pattern, Property, Protocol, Request, State, Up};
use crate::{ModelScenario, PlainCheck};
use quorate_actors::{ActorConfig, Observed, Saved, SharedActor, Traffic};
use quorate_machine::{NodeId, Promise};
use stateright::Expectation;
use stateright::actor::{
    Actor, ActorModel, ActorModelState, Envelope, Id, LossyNetwork, Network, Out, RandomChoices,
    Timers, is_no_op,
};
use std::borrow::Cow;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The default bound on messages in flight. An `ActorModel` has none, so this is more than a finite model reaches.
const IN_FLIGHT: usize = 64;

/// The bound on duplications with which a duplicating network repeats messages without limit.
const UNLIMITED: u8 = u8::MAX;

/// An actor of an [`ActorScenario`]: a [`SharedActor`] with the bounds that `ActorModel` adds.
pub trait ModelActor: SharedActor + Actor<Msg: Ord, Timer: Ord> + Clone {}
impl<A: SharedActor + Actor<Msg: Ord, Timer: Ord> + Clone> ModelActor for A {}

/// The history of an [`ActorScenario`]. stateright's consistency testers are not `Eq`.
pub trait ModelHistory: Clone + Debug + PartialEq + Hash + Send + Sync + 'static {}
impl<H: Clone + Debug + PartialEq + Hash + Send + Sync + 'static> ModelHistory for H {}

/// A stateright `ActorModel` as a [`Protocol`], for Quorate's safety and liveness checks, explorer and simulator.
///
/// Every actor becomes a node: `Id(0)` is `n1`, `Id(1)` is `n2`, and so on. The model's history, boundary and properties
/// are evaluated unchanged, on an `ActorModelState` that is built from each state. An `Eventually` property is decided
/// under fairness, so cycles count as counterexamples.
///
/// | in the `ActorModel` | the default here |
/// |---|---|
/// | `max_crashes` at the same time | the same in the safety check; that many in a whole run in the liveness check |
/// | a duplicating, ordered or lossy network | the same |
/// | messages in the initial network | requests of a client, never lost; on an ordered network, those from actors are refused |
/// | `save` is atomic with its handler | a crash before the sync undoes the handler, whose messages never leave |
/// | a message to oneself can be duplicated | it arrives only once |
/// | the state of a crashed actor | the state with which it will restart |
///
/// The safety check also searches the model as it is, with at most 64 messages in flight, so it finds the violations that
/// need the left column. Liveness is checked only for the right column. [`ActorScenario::bounds`] limits the faults of a
/// run instead, and omits that second search. The result then says that the model was narrowed.
///
/// Fairness and coverage group messages by their outermost variant, so a wrapper such as `RegisterMsg::Internal` makes them
/// one kind. The simulator injects only the faults that the model has.
///
/// The actor must be `Clone`, its timer `Copy`, the history `PartialEq`, and all types `Send` and `Sync`.
pub struct ActorScenario<A: ModelActor, C: Send + Sync + 'static = (), H: ModelHistory = ()> {
    name: String,
    model: Arc<ActorModel<A, C, H>>,
    nodes: Vec<NodeId>,
    configs: Vec<ActorConfig<A>>,
    bounds: Bounds,
    liveness: Liveness<Self>,
    omitted: Vec<&'static str>,
    deadlocks: Vec<Deadlock<A, C, H, Self>>,
    /// Whether `bounds` are the user's.
    is_bounded: bool,
    repeats_crashes: bool,
    /// Whether a search has seen an actor send a message to itself.
    has_sent_to_itself: AtomicBool,
}

type Condition<A, C, H> =
    Arc<dyn Fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool + Send + Sync>;

/// The final states of a deadlock property, and its constructor. A scenario without one does not compile the steps that it takes.
type Deadlock<A, C, H, P> = (Condition<A, C, H>, fn(Condition<A, C, H>) -> Property<P>);

/// The reason why an `ActorModel` cannot be converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ActorScenarioError {
    /// The model's initial network is ordered, and has a message from an actor. That message would become a client's
    /// request, which later messages of the actor could overtake.
    #[error("an ordered network must begin without messages from actors: send them in `on_start`")]
    OrderedNetwork,
    /// The model is empty.
    #[error("the model has no actors")]
    NoActors,
}

/// The part of an `ActorModel`'s state that belongs to no node.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct ActorHistory<T, H> {
    history: H,
    /// The messages that are not between nodes: those of the initial network, and those to ids without an actor. They are
    /// sorted, but those of an ordered link are oldest first.
    external: Vec<Envelope<T>>,
}

/// How a converted state shows a `save` that waits for its sync, and the messages that wait for it.
#[derive(Clone, Copy, PartialEq)]
enum Unsynced {
    /// They have taken effect. An invariant must not see half of a handler, which is atomic in an `ActorModel`.
    Complete,
    /// They have not taken effect yet.
    Omitted,
}

/// stateright identifies states by their hashes, which assumes `Eq` of the history.
impl<T: Eq, H: ModelHistory> Eq for ActorHistory<T, H> {}

impl<A: ModelActor, C: Send + Sync + 'static, H: ModelHistory> ActorScenario<A, C, H> {
    /// Converts `model`. `name` is the name of the configuration in reports.
    ///
    /// # Errors
    ///
    /// See [`ActorScenarioError`].
    pub fn new(
        name: impl Into<String>,
        model: ActorModel<A, C, H>,
    ) -> Result<Self, ActorScenarioError> {
        let is_ordered = is_ordered(&model.init_network);
        let mut initial = envelopes(&model.init_network).into_iter();
        if is_ordered && initial.any(|sent| usize::from(sent.src) < model.actors.len()) {
            return Err(ActorScenarioError::OrderedNetwork);
        }
        if model.actors.is_empty() {
            return Err(ActorScenarioError::NoActors);
        }
        let nodes: Vec<NodeId> = (1..).map(NodeId).take(model.actors.len()).collect();
        let configs = (model.actors.iter().zip(&nodes))
            .map(|(actor, me)| ActorConfig::new(actor.clone(), *me, &nodes))
            .map(|config| if is_ordered { config.ordered() } else { config })
            .collect();
        let bounds = Bounds {
            crashes: u8::try_from(model.max_crashes).unwrap_or(u8::MAX),
            duplications: if duplicates(&model.init_network) {
                UNLIMITED
            } else {
                0
            },
            in_flight: IN_FLIGHT,
            ..Bounds::default()
        };
        Ok(ActorScenario {
            name: name.into(),
            liveness: Self::liveness_of(&model),
            model: Arc::new(model),
            nodes,
            configs,
            bounds,
            omitted: Vec::new(),
            deadlocks: Vec::new(),
            is_bounded: false,
            repeats_crashes: true,
            has_sent_to_itself: AtomicBool::new(false),
        })
    }

    fn liveness_of(model: &ActorModel<A, C, H>) -> Liveness<Self> {
        let mut liveness = Liveness::default()
            .losses(0)
            .fair(Pattern::requests(), Fairness::Weak);
        if model.lossy_network == LossyNetwork::Yes {
            liveness = liveness.lossy(Pattern::deliveries());
        }
        for property in &model.properties {
            if property.expectation == Expectation::Eventually {
                liveness = liveness.eventually(property.name, Self::lift(property.condition));
            }
        }
        liveness
    }

    /// Replaces all bounds of the search. Crashes and duplications are then counted over a whole run, and a lost message
    /// of an unordered network stays in flight. The result lists each limit that the `ActorModel` does not have.
    #[must_use]
    pub fn bounds(self, mut bounds: Bounds) -> Self {
        if bounds.duplications == Bounds::AS_LINKS_DO {
            bounds.duplications = duplicates(&self.model.init_network).into();
        }
        ActorScenario {
            bounds,
            is_bounded: true,
            repeats_crashes: false,
            ..self
        }
    }

    /// Declares a kind of step that the model's boundary excludes on purpose; see [`Protocol::omitted`].
    #[must_use]
    pub fn omit(mut self, kind: &'static str) -> Self {
        self.omitted.push(kind);
        self
    }

    /// Adds the invariant that every state in which the actors have stopped satisfies `is_final`; see
    /// [`Property::no_deadlock`]. Messages in flight keep the actors going only if the network is not lossy.
    #[must_use]
    pub fn no_deadlock(
        mut self,
        is_final: impl Fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.deadlocks.push((Arc::new(is_final), |is_final| {
            let is_final = Self::lift(move |model, state| is_final(model, state));
            Property::deadlock(crate::NO_DEADLOCK, Self::is_lossy, is_final)
        }));
        self
    }

    /// Adds a liveness property: whenever `cause` is true, `effect` must be true in the same state or a later one.
    #[must_use]
    pub fn leads_to(
        self,
        name: &'static str,
        cause: impl Fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool + Send + Sync + 'static,
        effect: impl Fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with_liveness(|liveness| {
            liveness.leads_to(name, Self::lift(cause), Self::lift(effect))
        })
    }

    /// Applies any other change to the liveness properties and their assumptions. [`ActorScenario::actor_state`] gives a
    /// condition the state in stateright's form.
    #[must_use]
    pub fn with_liveness(self, change: impl FnOnce(Liveness<Self>) -> Liveness<Self>) -> Self {
        ActorScenario {
            liveness: change(self.liveness),
            ..self
        }
    }

    /// Whether the model's network loses messages.
    pub fn is_lossy(&self) -> bool {
        self.model.lossy_network == LossyNetwork::Yes
    }

    /// Converts a state into that of the `ActorModel`, for a liveness property. The result has only the saves that are
    /// durable and the messages that have left their nodes, because a crash can undo the others.
    pub fn actor_state(&self, state: &State<Self>) -> ActorModelState<A, H> {
        self.convert(state, Unsynced::Omitted)
    }

    fn convert(&self, state: &State<Self>, unsynced: Unsynced) -> ActorModelState<A, H> {
        let mut clients = state.clients().clone();
        let mut network: Vec<_> = (state.network())
            .map(|sent| envelope(sent.from, sent.to, (*sent.message).clone()))
            .collect();
        for (me, up) in self.nodes.iter().zip(state.nodes().map(Node::up)) {
            let Some(up) = up else { continue };
            let own = up.machine.own_messages().iter();
            network.extend(own.map(|message| envelope(*me, *me, message.clone())));
            if unsynced == Unsynced::Omitted {
                continue;
            }
            for promise in up.gate().waiting() {
                match promise {
                    Promise::Send { to, message } => {
                        network.push(envelope(*me, *to, (**message).clone()));
                    }
                    Promise::Output(traffic) => self.output(&mut clients, *me, traffic),
                }
            }
        }
        network.append(&mut clients.external);
        let nodes = self.configs.iter().zip(state.nodes());
        ActorModelState {
            actor_states: nodes.map(|(config, node)| state_of(config, node)).collect(),
            network: match self.model.init_network {
                Network::UnorderedDuplicating(..) => Network::new_unordered_duplicating(network),
                Network::UnorderedNonDuplicating(_) => {
                    Network::new_unordered_nonduplicating(network)
                }
                Network::Ordered(_) => Network::new_ordered(network),
            },
            timers_set: state.nodes().map(timers_of).collect(),
            random_choices: state.nodes().map(choices_of).collect(),
            crashed: state.nodes().map(|node| node.up().is_none()).collect(),
            history: clients.history,
            actor_storages: state
                .nodes()
                .map(|node| storage_of(node, unsynced))
                .collect(),
        }
    }

    /// Converts a liveness condition over the `ActorModel` into one over this protocol.
    fn lift(
        condition: impl Fn(&ActorModel<A, C, H>, &ActorModelState<A, H>) -> bool + Send + Sync + 'static,
    ) -> impl Fn(&State<Self>, &Self) -> bool + Send + Sync + 'static {
        move |state, scenario| condition(&scenario.model, &scenario.actor_state(state))
    }

    fn node_of(&self, id: Id) -> Option<NodeId> {
        self.nodes.get(usize::from(id)).copied()
    }
}

impl<A: ModelActor, C: Send + Sync + 'static, H: ModelHistory> Protocol for ActorScenario<A, C, H> {
    type Machine = Observed<A>;
    type Clients = ActorHistory<A::Msg, H>;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &ActorConfig<A> {
        &self.configs[usize::from(id_of(node))]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let is_set = self.bounds.set(name, limit);
        self.repeats_crashes &= !(is_set && name == CRASHES);
        is_set
    }

    fn is_ordered(&self) -> bool {
        is_ordered(&self.model.init_network)
    }

    /// The model's properties and its boundary can read the network, so they can tell a lost message from a late one.
    fn loses_messages(&self) -> bool {
        self.is_lossy() && (self.is_ordered() || !self.is_bounded)
    }

    fn keeps_delivered(&self) -> bool {
        duplicates(&self.model.init_network) && self.bounds.duplications == UNLIMITED
    }

    fn repeats_crashes(&self) -> bool {
        self.repeats_crashes
    }

    fn narrowed(&self) -> Option<String> {
        let (bounds, mut limits) = (&self.bounds, Vec::new());
        if duplicates(&self.model.init_network) && !self.keeps_delivered() {
            limits.push(format!("duplications in a run {}", bounds.duplications));
        }
        if self.model.max_crashes > 0 && !self.repeats_crashes {
            limits.push(format!("crashes in a run {}", bounds.crashes));
        }
        if bounds.in_flight < IN_FLIGHT {
            limits.push(format!("messages in flight {}", bounds.in_flight));
        }
        if self.is_lossy() && !self.loses_messages() {
            limits.push("properties see lost messages as in flight".to_owned());
        }
        (!limits.is_empty()).then(|| limits.join(", "))
    }

    fn narrowed_liveness(&self) -> Option<String> {
        let is_unreliable = duplicates(&self.model.init_network) || self.is_lossy();
        let is_narrowed = is_unreliable && self.has_sent_to_itself.load(Ordering::Relaxed);
        is_narrowed.then(|| "an actor's messages to itself arrive exactly once".to_owned())
    }

    fn original(&self) -> Option<Box<dyn PlainCheck>> {
        let in_flight = self.bounds.in_flight;
        let is_within =
            move |_: &_, state: &ActorModelState<A, H>| state.network.len() <= in_flight;
        let limit = format!("messages in flight {in_flight}");
        let original = || ModelScenario::original(&self.name, &self.model, limit, is_within);
        self.narrowed().is_none().then(original)
    }

    /// A trace already shows the delivery of a message, and the sending of one to another node.
    fn shows_output(&self, traffic: &Traffic<A::Msg>) -> bool {
        matches!(traffic, Traffic::Sent(sent) if sent.src == sent.dst || self.node_of(sent.dst).is_none())
    }

    /// `ActorModel` removes a message whenever its handler calls `to_mut`, even if the state stays equal.
    fn is_consumed(&self, state: &State<Self>, sent: &crate::Envelope<Observed<A>>) -> bool {
        let (src, dst) = (id_of(sent.from), id_of(sent.to));
        let Some(machine) = state.hashed_nodes()[usize::from(dst)].machine() else {
            return false;
        };
        let (mut after, mut out) = (Cow::Borrowed(machine.state()), Out::new());
        let actor = self.config(sent.to).actor();
        actor.on_msg(dst, &mut after, src, (*sent.message).clone(), &mut out);
        !is_no_op(&after, &out)
    }

    fn clients(&self) -> Self::Clients {
        let mut external = envelopes(&self.model.init_network);
        if !self.is_ordered() {
            external.sort();
        }
        ActorHistory {
            history: self.model.init_history.clone(),
            external: external.iter().map(Envelope::to_cloned_msg).collect(),
        }
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Observed<A>>>) {
        let distinct = (state.clients().external).chunk_by(|one, other| match self.is_ordered() {
            true => link(one) == link(other),
            false => one == other,
        });
        out.extend(distinct.filter_map(|equal| {
            Some(Request {
                client: u8::try_from(usize::from(equal[0].src)).unwrap_or(u8::MAX),
                node: self.node_of(equal[0].dst)?,
                command: equal[0].clone(),
            })
        }));
    }

    fn requested(&self, clients: &mut Self::Clients, request: &Request<Observed<A>>) {
        let place = clients
            .external
            .iter()
            .position(|sent| *sent == request.command);
        if let Some(place) = place.filter(|_| !self.keeps_delivered()) {
            clients.external.remove(place);
        }
    }

    fn output(&self, clients: &mut Self::Clients, _: NodeId, traffic: &Traffic<A::Msg>) {
        let (record, Envelope { src, dst, msg }) = match traffic {
            Traffic::Received(received) => (self.model.record_msg_in, received),
            Traffic::Sent(sent) => (self.model.record_msg_out, sent),
        };
        let (src, dst) = (*src, *dst);
        if src == dst {
            self.has_sent_to_itself.store(true, Ordering::Relaxed);
        }
        if let Some(history) = record(
            &self.model.cfg,
            &clients.history,
            Envelope { src, dst, msg },
        ) {
            clients.history = history;
        }
        if let (Traffic::Sent(sent), None) = (traffic, self.node_of(dst)) {
            let external = &clients.external;
            let place = match self.is_ordered() {
                true => Err(external.partition_point(|other| link(other) <= link(sent))),
                false => external.binary_search(sent),
            };
            match place {
                Ok(_) if duplicates(&self.model.init_network) => {}
                Ok(place) | Err(place) => clients.external.insert(place, sent.clone()),
            }
        }
    }

    /// Further steps before a sync add no behaviour: no other node sees them before it, and a crash undoes them.
    fn is_busy(&self, node: &Up<Observed<A>>) -> bool {
        !node.unsynced.is_empty()
    }

    fn copies(&self) -> usize {
        match duplicates(&self.model.init_network) {
            true => 1,
            false => usize::MAX,
        }
    }

    fn within(&self, state: &State<Self>) -> bool {
        (self.model.within_boundary)(&self.model.cfg, &self.convert(state, Unsynced::Complete))
    }

    fn omitted(&self) -> Vec<&'static str> {
        self.omitted.clone()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let properties = self.model.properties.iter().filter_map(|property| {
            let condition = property.condition;
            let condition = move |state: &State<Self>, scenario: &Self| {
                condition(
                    &scenario.model,
                    &scenario.convert(state, Unsynced::Complete),
                )
            };
            match property.expectation {
                Expectation::Always => Some(Property::always(property.name, condition)),
                Expectation::Sometimes => Some(Property::sometimes(property.name, condition)),
                Expectation::Eventually => None,
            }
        });
        let deadlocks = self.deadlocks.iter();
        let deadlocks = deadlocks.map(|(is_final, make)| make(Arc::clone(is_final)));
        properties.chain(deadlocks).collect()
    }

    fn liveness(&self) -> Liveness<Self> {
        self.liveness.clone()
    }

    fn about(&self) -> String {
        "The actors of a stateright model: n1 is Id(0), n2 is Id(1), and so on.".to_owned()
    }

    fn label(&self, request: &Request<Observed<A>>) -> String {
        format!("{:?}", request.command.msg)
    }
}

fn duplicates<T: Eq + Hash>(network: &Network<T>) -> bool {
    matches!(network, Network::UnorderedDuplicating(..))
}

fn is_ordered<T: Eq + Hash>(network: &Network<T>) -> bool {
    matches!(network, Network::Ordered(_))
}

fn link<T>(sent: &Envelope<T>) -> (Id, Id) {
    (sent.src, sent.dst)
}

fn id_of(node: NodeId) -> Id {
    Id::from(node.0 as usize - 1)
}

fn envelope<T>(from: NodeId, to: NodeId, msg: T) -> Envelope<T> {
    let (src, dst) = (id_of(from), id_of(to));
    Envelope { src, dst, msg }
}

fn storage_of<A: ModelActor>(node: &Node<Observed<A>>, unsynced: Unsynced) -> Option<A::Storage> {
    let writing = node.up().filter(|_| unsynced == Unsynced::Complete);
    let latest = writing.and_then(|up| up.unsynced.back()?.last());
    let latest = latest.or(node.durable().as_ref());
    latest.cloned().map(Saved::into_inner)
}

fn state_of<A: ModelActor>(config: &ActorConfig<A>, node: &Node<Observed<A>>) -> Arc<A::State> {
    Arc::new(match node.machine() {
        Some(machine) => machine.state().clone(),
        None => (config.actor()).on_start(
            config.id(),
            &storage_of(node, Unsynced::Omitted),
            &mut Out::new(),
        ),
    })
}

fn timers_of<A: ModelActor>(node: &Node<Observed<A>>) -> Timers<A::Timer> {
    let mut timers = Timers::new();
    let armed = node.up().into_iter().flat_map(|up| &up.timers);
    for timer in armed.filter_map(|armed| armed.timer()) {
        timers.set(*timer);
    }
    timers
}

fn choices_of<A: ModelActor>(node: &Node<Observed<A>>) -> RandomChoices<A::Random> {
    let mut choices = RandomChoices::default();
    let open = node.machine().into_iter().flat_map(|up| up.choices());
    for (key, options) in open {
        choices.insert(key.clone(), options.clone());
    }
    choices
}
