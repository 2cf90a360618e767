//! A machine as a stateright actor.
//!
//! An actor's `save` takes effect together with the messages of the same handler, whereas a machine's records become
//! durable later and can be lost in a crash. The adapter therefore keeps unsynced records in the actor's state, and
//! saves them when one more timer, [`NodeTimer::Sync`], fires.

use crate::NodeMessage;
use crate::message::arbitrary_order;
use quorate_machine::{Effects, Environment, Event, Host, Machine, NodeId, OWN_STEPS_MAX, Ticks};
use stateright::actor::{Actor, Id, Out, model_timeout};
use std::any::Any;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::fmt::{self, Debug};
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

type Recipient<M> = Arc<dyn Fn(&<M as Machine>::Output) -> Option<Id> + Send + Sync>;

/// A node of the machine `M` as an actor, for an `ActorModel`.
///
/// The node `nodes[i]` must be the actor with the id `i`, so add the nodes to the model before any client. A message to
/// a node that is not in `nodes` is lost. Timers have no durations, so this actor is not meant for stateright's `spawn`.
///
/// ```
/// # use quorate_machine::{Effects, Event, Machine, NodeId};
/// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
/// # struct Cell;
/// # impl Machine for Cell {
/// #     type Config = ();
/// #     type Command = u8;
/// #     type Message = ();
/// #     type Timer = ();
/// #     type Record = u8;
/// #     type Durable = u8;
/// #     type Output = u8;
/// #     fn apply(durable: &mut u8, record: &u8) {
/// #         *durable = *record;
/// #     }
/// #     fn start(_: &(), _: &u8, _: &mut Effects<Self>) -> Self {
/// #         Cell
/// #     }
/// #     fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
/// #         if let Event::Command(value) = event {
/// #             fx.persist(value);
/// #             fx.output(value);
/// #         }
/// #     }
/// #     fn backed(_: NodeId, _: &(), _: &u8) -> bool {
/// #         true
/// #     }
/// # }
/// use quorate_actors::{AsActor, NodeMessage};
/// use stateright::actor::{ActorModel, Envelope, Id, Network};
/// use stateright::{Checker, Expectation, Model};
///
/// // `Cell` persists a value and then outputs it.
/// let (node, client) = (Id::from(0), Id::from(1));
/// let request = Envelope { src: client, dst: node, msg: NodeMessage::Command(7) };
/// ActorModel::new((), ())
///     .actor(AsActor::<Cell>::new(NodeId(1), &[NodeId(1)], ()).outputs_to(move |_| Some(client)))
///     .init_network(Network::new_unordered_nonduplicating([request]))
///     .max_crashes(1)
///     .property(Expectation::Always, "an answered value is durable", |_, state| {
///         let mut messages = state.network.iter_deliverable();
///         !messages.any(|envelope| *envelope.msg == NodeMessage::Output(7)) || state.actor_storages[0] == Some(7)
///     })
///     .property(Expectation::Sometimes, "the value is saved", |_, state| state.actor_storages[0].is_some())
///     .checker()
///     .spawn_bfs()
///     .join()
///     .assert_properties();
/// ```
pub struct AsActor<M: Machine> {
    me: NodeId,
    nodes: Vec<NodeId>,
    config: Arc<dyn Deref<Target = M::Config> + Send + Sync>,
    recipient: Recipient<M>,
}

/// The state of an [`AsActor`].
///
/// `ActorModel` keeps the last state of a crashed actor, so a property must also read its `crashed` flags.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeState<M: Machine> {
    /// The node runs.
    Up(RunningNode<M>),
    /// The node has no volatile state. A model can put this in place of a crashed actor's state to save states.
    Down,
    /// The machine panicked or kept sending messages to itself, for this reason. The node ignores all further events.
    Failed(Arc<str>),
}

/// The volatile state of a node that runs, with a copy of its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct RunningNode<M: Machine> {
    /// The machine, and the messages and outputs that wait for a sync.
    pub host: Host<M>,
    /// The records of each step that are not durable yet, oldest step first.
    pub unsynced: VecDeque<Vec<M::Record>>,
    /// The armed timers. `ActorModel` has them too, but it hashes its sets without their lengths, so that states with the
    /// same timer at different actors would collide without this copy.
    pub timers: Vec<M::Timer>,
    /// The durable state. A handler cannot read the actor's storage, but it must apply records to it.
    pub durable: M::Durable,
}

/// The timer type of [`AsActor`].
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeTimer<M: Machine> {
    /// A timer of the machine.
    Machine(M::Timer),
    /// The records of the oldest unsynced step become durable.
    Sync,
}

impl<M: Machine> AsActor<M> {
    /// The node `me` of `nodes`, with an empty disk. Its outputs are dropped unless [`AsActor::outputs_to`] is called.
    pub fn new(me: NodeId, nodes: &[NodeId], config: M::Config) -> Self {
        Self::with_shared_config(me, nodes, Box::new(config))
    }

    /// Like [`AsActor::new`], for a configuration behind a pointer.
    pub fn with_shared_config(
        me: NodeId,
        nodes: &[NodeId],
        config: impl Deref<Target = M::Config> + Send + Sync + 'static,
    ) -> Self {
        AsActor {
            me,
            nodes: nodes.to_vec(),
            config: Arc::new(config),
            recipient: Arc::new(|_| None),
        }
    }

    /// Sends each output to the actor that `recipient` returns, as a [`NodeMessage::Output`].
    #[must_use]
    pub fn outputs_to(
        self,
        recipient: impl Fn(&M::Output) -> Option<Id> + Send + Sync + 'static,
    ) -> Self {
        AsActor {
            recipient: Arc::new(recipient),
            ..self
        }
    }

    /// Runs one step of the node, and replaces its state if the step changed it. `ActorModel` skips a step that borrows
    /// the state and has no effects.
    fn advance(
        &self,
        state: &mut Cow<NodeState<M>>,
        out: &mut Out<Self>,
        begin: impl FnOnce(&mut RunningNode<M>, &mut Out<Self>) -> Option<Event<M>>,
    ) {
        let NodeState::Up(before) = &**state else {
            return;
        };
        let after = guarded(out, |out| {
            let mut node = before.clone();
            let event = begin(&mut node, out);
            self.run(node, event, out)
        });
        if after != **state {
            *state = Cow::Owned(after);
        }
    }

    /// Steps the machine through `event`, and then through its messages to itself, as the driver does.
    fn run(
        &self,
        mut node: RunningNode<M>,
        event: Option<Event<M>>,
        out: &mut Out<Self>,
    ) -> NodeState<M> {
        let mut fx = Effects::new();
        let mut next = event.or_else(|| node.host.next_own());
        let mut steps = 0;
        while let Some(event) = next {
            steps += 1;
            if steps > OWN_STEPS_MAX {
                let reason = format!("sent itself more than {OWN_STEPS_MAX} messages in a step");
                return NodeState::Failed(reason.into());
            }
            let mut env = self.environment(&mut node.timers, &mut node.unsynced, out);
            node.host.step(self.config(), event, &mut fx, &mut env);
            next = node.host.next_own();
        }
        NodeState::Up(node)
    }

    /// Saves the records of the oldest unsynced step, and releases the messages and outputs that waited for them.
    fn sync(&self, node: &mut RunningNode<M>, out: &mut Out<Self>) {
        let records = node.unsynced.pop_front().unwrap_or_default();
        for record in &records {
            M::apply(&mut node.durable, record);
        }
        out.save(node.durable.clone());
        if !node.unsynced.is_empty() {
            out.set_timer(NodeTimer::Sync, model_timeout());
        }
        let mut env = self.environment(&mut node.timers, &mut node.unsynced, out);
        node.host.synced(records.len() as u64, &mut env);
    }

    fn config(&self) -> &M::Config {
        &self.config
    }

    fn environment<'a>(
        &'a self,
        timers: &'a mut Vec<M::Timer>,
        unsynced: &'a mut VecDeque<Vec<M::Record>>,
        out: &'a mut Out<Self>,
    ) -> ActorEnvironment<'a, M> {
        ActorEnvironment {
            actor: self,
            timers,
            unsynced,
            out,
        }
    }
}

impl<M: Machine> Actor for AsActor<M> {
    type Msg = NodeMessage<M>;
    type Timer = NodeTimer<M>;
    type State = NodeState<M>;
    type Storage = M::Durable;
    type Random = ();

    fn on_start(&self, _: Id, storage: &Option<M::Durable>, out: &mut Out<Self>) -> NodeState<M> {
        let durable = storage.clone().unwrap_or_default();
        guarded(out, |out| {
            let (mut timers, mut unsynced) = (Vec::new(), VecDeque::new());
            let mut env = self.environment(&mut timers, &mut unsynced, out);
            let node = RunningNode {
                host: Host::start(self.me, self.config(), &durable, &mut env),
                unsynced,
                timers,
                durable,
            };
            self.run(node, None, out)
        })
    }

    fn on_msg(
        &self,
        _: Id,
        state: &mut Cow<NodeState<M>>,
        src: Id,
        msg: NodeMessage<M>,
        out: &mut Out<Self>,
    ) {
        let event = match (msg, self.nodes.get(usize::from(src))) {
            (NodeMessage::Peer(message), Some(&from)) => Event::Receive { from, message },
            (NodeMessage::Command(command), _) => Event::Command(command),
            (NodeMessage::Peer(_) | NodeMessage::Output(_), _) => return,
        };
        self.advance(state, out, |_, _| Some(event));
    }

    fn on_timeout(
        &self,
        _: Id,
        state: &mut Cow<NodeState<M>>,
        timer: &NodeTimer<M>,
        out: &mut Out<Self>,
    ) {
        self.advance(state, out, |node, out| match *timer {
            NodeTimer::Machine(timer) => {
                node.timers.retain(|armed| *armed != timer);
                Some(Event::Timeout(timer))
            }
            NodeTimer::Sync => {
                self.sync(node, out);
                None
            }
        });
    }

    fn name(&self) -> String {
        self.me.to_string()
    }
}

/// Turns a panic into a failed node, so that a property can report it with a counterexample. A failed step has no effects.
fn guarded<M: Machine>(
    out: &mut Out<AsActor<M>>,
    step: impl FnOnce(&mut Out<AsActor<M>>) -> NodeState<M>,
) -> NodeState<M> {
    let mut effects = Out::new();
    let state = catch_unwind(AssertUnwindSafe(|| step(&mut effects)));
    let state = state.unwrap_or_else(|payload| NodeState::Failed(panic_reason(&*payload)));
    if state.machine().is_some() {
        out.append(&mut effects);
    }
    state
}

fn panic_reason(payload: &(dyn Any + Send)) -> Arc<str> {
    format!("panicked: {}", crate::panic_text(payload)).into()
}

/// Translates a machine's effects into an actor's commands.
struct ActorEnvironment<'a, M: Machine> {
    actor: &'a AsActor<M>,
    timers: &'a mut Vec<M::Timer>,
    unsynced: &'a mut VecDeque<Vec<M::Record>>,
    out: &'a mut Out<AsActor<M>>,
}

impl<M: Machine> Environment<M> for ActorEnvironment<'_, M> {
    fn arm(&mut self, timer: M::Timer, _: Ticks) {
        let place = self
            .timers
            .binary_search_by(|armed| arbitrary_order(armed, &timer));
        if let Err(place) = place {
            self.timers.insert(place, timer);
            self.out
                .set_timer(NodeTimer::Machine(timer), model_timeout());
        }
    }

    fn disarm(&mut self, timer: M::Timer) {
        if self.timers.contains(&timer) {
            self.timers.retain(|armed| *armed != timer);
            self.out.cancel_timer(NodeTimer::Machine(timer));
        }
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        self.unsynced.push_back(records.collect());
        self.out.set_timer(NodeTimer::Sync, model_timeout());
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        if let Some(index) = self.actor.nodes.iter().position(|node| *node == to) {
            self.out.send(Id::from(index), NodeMessage::Peer(message));
        }
    }

    fn output(&mut self, output: M::Output) {
        if let Some(client) = (self.actor.recipient)(&output) {
            self.out.send(client, NodeMessage::Output(output));
        }
    }
}

impl<M: Machine> NodeState<M> {
    /// The machine of a node that runs.
    pub fn machine(&self) -> Option<&M> {
        match self {
            NodeState::Up(node) => Some(&node.host.machine),
            NodeState::Down | NodeState::Failed(_) => None,
        }
    }
}

impl<M: Machine> Clone for AsActor<M> {
    fn clone(&self) -> Self {
        AsActor {
            me: self.me,
            nodes: self.nodes.clone(),
            config: Arc::clone(&self.config),
            recipient: Arc::clone(&self.recipient),
        }
    }
}

impl<M: Machine> Debug for NodeTimer<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeTimer::Machine(timer) => timer.fmt(f),
            NodeTimer::Sync => f.write_str("disk sync"),
        }
    }
}

/// The order is arbitrary, but the same in every run. `ActorModel` needs it to sort its actions.
impl<M: Machine> Ord for NodeTimer<M> {
    fn cmp(&self, other: &Self) -> Ordering {
        arbitrary_order(self, other)
    }
}

impl<M: Machine> PartialOrd for NodeTimer<M> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
