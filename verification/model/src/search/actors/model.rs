//! The `ActorModel` of a protocol.

use super::ActorNetwork;
use super::clients::{Chosen, Clients};
use super::step::Step;
use crate::system::coverage::{Shape, ShapeId};
use crate::system::step::TurnOutcome;
use crate::{Action, Cached, Protocol, State, System};
use quorate_actors::{AsActor, NodeMessage, NodeTimer, Participant, Role};
use quorate_machine::{Machine, NodeId};
use stateright::actor::{
    ActorModel, ActorModelAction, ActorModelState, Envelope, Id, LossyNetwork, Network,
};
use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

type Member<M> = Participant<M, Clients<M>>;
type History<P> = Cached<<P as Protocol>::Clients>;
pub(super) type ActorsState<P> = ActorModelState<Member<<P as Protocol>::Machine>, History<P>>;
pub(super) type ActorsAction<M> =
    ActorModelAction<NodeMessage<M>, Role<NodeTimer<M>, ()>, Chosen<M>>;

/// One actor for each node and one for the clients, on one of stateright's networks. The clients' memory is the history.
pub(crate) struct Actors<P: Protocol> {
    pub(super) model: ActorModel<Member<P::Machine>, Arc<P>, History<P>>,
    pub(super) network: ActorNetwork,
}

/// A state of [`Actors`]. It is always accompanied by its *view*: the same state as a [`State`], which properties read.
#[derive(Clone)]
pub(crate) struct Snapshot(Arc<dyn Any + Send + Sync>);

impl Snapshot {
    pub(super) fn get<P: Protocol>(&self) -> &ActorsState<P> {
        self.0.downcast_ref().expect("a state of this actor model")
    }
}

/// The steps of [`Actors`]. A search that holds them as a trait object does not compile the actor model for its protocol.
pub(crate) trait Stepper<P: Protocol> {
    /// The initial state with its view.
    fn initial(&self) -> (Snapshot, State<P>);

    /// Takes `action` in `state`, like [`System::advance`], and returns the new view. `system` only names the step's shape.
    fn advance(
        &self,
        system: &System<P>,
        state: &mut Snapshot,
        view: &State<P>,
        action: &Action<P::Machine>,
    ) -> Option<(State<P>, ShapeId)>;

    /// Drops the messages of `state` that were removed from its `view`.
    fn follow(&self, state: &mut Snapshot, view: &State<P>);
}

/// Lends the configuration of a node from its protocol.
struct NodeConfig<P>(Arc<P>, NodeId);

impl<P: Protocol> Deref for NodeConfig<P> {
    type Target = <P::Machine as Machine>::Config;

    fn deref(&self) -> &Self::Target {
        self.0.config(self.1)
    }
}

impl<P: Protocol> Actors<P> {
    pub(crate) fn new(protocol: &Arc<P>, network: ActorNetwork) -> Self {
        let own = ActorNetwork::of(&**protocol);
        let network = match own {
            ActorNetwork::Unordered => network,
            _ => own,
        };
        let clients = Id::from(protocol.nodes().len());
        let nodes = protocol.nodes().iter().map(|me| {
            let config = NodeConfig(Arc::clone(protocol), *me);
            let node = AsActor::with_shared_config(*me, protocol.nodes(), config);
            Participant::Node(node.outputs_to(move |_| Some(clients)))
        });
        let model = ActorModel::new(Arc::clone(protocol), Cached::new(protocol.clients()))
            .actors(nodes)
            .actor(Participant::Client(Clients(PhantomData)))
            .init_network(match network {
                ActorNetwork::Unordered => Network::new_unordered_nonduplicating([]),
                ActorNetwork::Duplicating => Network::new_unordered_duplicating([]),
                ActorNetwork::Ordered => Network::new_ordered([]),
            })
            .lossy_network(match network {
                _ if protocol.loses_messages() => LossyNetwork::Yes,
                ActorNetwork::Ordered if network != own => LossyNetwork::Yes,
                // A message that is never delivered is lost, and here it blocks no other.
                _ => LossyNetwork::No,
            })
            .max_crashes(protocol.nodes().len())
            .record_msg_out(record_output);
        Actors { model, network }
    }

    pub(super) fn protocol(&self) -> &P {
        &self.model.cfg
    }

    /// Whether the model takes the same steps as [`System`].
    pub(super) fn is_on_own_network(&self) -> bool {
        self.network == ActorNetwork::of(self.protocol())
    }

    /// The id of the actor that stands for the clients.
    pub(super) fn clients(&self) -> Id {
        Id::from(self.protocol().nodes().len())
    }
}

impl<P: Protocol> Stepper<P> for Actors<P> {
    fn initial(&self) -> (Snapshot, State<P>) {
        let (state, view) = Step::initial(self);
        (Snapshot(Arc::new(state)), view)
    }

    fn advance(
        &self,
        system: &System<P>,
        state: &mut Snapshot,
        view: &State<P>,
        action: &Action<P::Machine>,
    ) -> Option<(State<P>, ShapeId)> {
        let take = || Step::take(self, state.get::<P>(), view, action, None);
        let taken = system.parts.comparing(take)?;
        let shape = match (&system.tally, action.node(self.protocol())) {
            (Some(tally), Some(node)) => {
                let local = |view: &State<P>| (view.nodes[node].clone(), view.clients.clone());
                tally.shape(&Shape::outline(&TurnOutcome::<P> {
                    restarted: Vec::new(),
                    action: action.clone(),
                    node,
                    shape: ShapeId::default(),
                    before: local(view),
                    after: local(&taken.view),
                    sent: taken.sent,
                }))
            }
            _ => ShapeId::LOSS,
        };
        *state = Snapshot(Arc::new(taken.state));
        Some((taken.view, shape))
    }

    fn follow(&self, state: &mut Snapshot, view: &State<P>) {
        if state.get::<P>().network.len() > view.network.len() {
            *state = Snapshot(Arc::new(Step::follow(self, state.get::<P>(), view)));
        }
    }
}

/// Records an output in the history when its node sends it. That leaves the least room for a linearization.
fn record_output<P: Protocol>(
    protocol: &Arc<P>,
    history: &History<P>,
    sent: Envelope<&NodeMessage<P::Machine>>,
) -> Option<History<P>> {
    let NodeMessage::Output(output) = sent.msg else {
        return None;
    };
    let mut clients = (**history).clone();
    let node = protocol.nodes()[usize::from(sent.src)];
    protocol.output(&mut clients, node, output);
    Some(Cached::new(clients))
}
