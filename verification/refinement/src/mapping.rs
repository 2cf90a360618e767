//! Code shared by the comparisons of all protocols.
//!
//! Every specification has the step size of the machines, and five variables: a node's memory, its disk, its unsynced
//! batches, the promises that wait for them, and the network. A protocol maps its own types to TLA+ values ([`Terms`]);
//! [`variables`] builds the five variables from that mapping. [`Members`] are the nodes, with clients that only record
//! outputs.

use crate::Value;
use quorate_machine::{Gate, Machine, NodeId, Promise};
use quorate_model::{Action, Bounds, Node, Property, Protocol, Request, State, Up};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

/// Nodes that run a machine within the bounds of a specification: a network in which every message stays, and clients
/// that record outputs.
pub struct Members<M: Machine> {
    name: &'static str,
    nodes: Vec<NodeId>,
    configs: Vec<M::Config>,
    bounds: Bounds,
    lost_disks: u8,
    disks: Vec<M::Durable>,
    within: Vec<Within<M>>,
}

type Within<M> = Box<dyn Fn(&State<Members<M>>) -> bool + Send + Sync>;

impl<M: Machine> Members<M> {
    /// Nodes 1, 2 and so on, one for each configuration.
    pub fn new(
        name: &'static str,
        configs: Vec<M::Config>,
        max_crashes: u8,
        max_unsynced: usize,
    ) -> Self {
        Members {
            name,
            nodes: (1..=configs.len() as u32).map(NodeId).collect(),
            configs,
            bounds: Bounds {
                crashes: max_crashes,
                // Every delivery is one; no path comes near.
                duplications: u8::MAX,
                in_flight: usize::MAX,
                unsynced: max_unsynced,
                own: Vec::new(),
            },
            lost_disks: 0,
            disks: Vec::new(),
            within: Vec::new(),
        }
    }

    /// Sets the number of disks that may be lost; the default is 0.
    #[must_use]
    pub fn losing_disks(self, lost_disks: u8) -> Self {
        Members { lost_disks, ..self }
    }

    /// Sets the initial disks of the nodes, in order; by default they are empty.
    #[must_use]
    pub fn with_disks(self, disks: Vec<M::Durable>) -> Self {
        Members { disks, ..self }
    }

    /// Restricts the exploration to states that satisfy `within`, and the conditions of earlier calls.
    #[must_use]
    pub fn within(mut self, within: impl Fn(&State<Self>) -> bool + Send + Sync + 'static) -> Self {
        self.within.push(Box::new(within));
        self
    }
}

impl<M: Machine> Protocol for Members<M> {
    type Machine = M;
    /// The outputs released to the application, oldest first.
    type Clients = Vec<M::Output>;

    fn name(&self) -> &str {
        self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &M::Config {
        &self.configs[node.0 as usize - 1]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn lost_disks(&self) -> u8 {
        self.lost_disks
    }

    fn disk(&self, node: NodeId) -> M::Durable {
        let disk = self.disks.get(node.0 as usize - 1);
        disk.cloned().unwrap_or_default()
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<M>) -> bool {
        false
    }

    fn clients(&self) -> Self::Clients {
        Vec::new()
    }

    fn requests(&self, _: &State<Self>, _: &mut Vec<Request<M>>) {}

    fn requested(&self, _: &mut Self::Clients, _: &Request<M>) {}

    fn output(&self, clients: &mut Self::Clients, _: NodeId, output: &M::Output) {
        clients.push(output.clone());
    }

    fn within(&self, state: &State<Self>) -> bool {
        self.within.iter().all(|within| within(state))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }
}

/// The mapping from a protocol's types to the values of its specification.
pub trait Terms {
    /// The machine.
    type Machine: Machine;
    /// Why a machine has no counterpart.
    type Error;

    /// An element of `Server`.
    fn server(&self, node: NodeId) -> Value;

    /// `node[s]` of a server that is up.
    ///
    /// # Errors
    ///
    /// If the machine has no counterpart in the specification.
    fn machine(&self, node: NodeId, machine: &Self::Machine) -> Result<Value, Self::Error>;

    /// `node[s]` of a server that is down.
    fn down(&self) -> Value;

    /// `disk[s]`.
    fn durable(&self, durable: &<Self::Machine as Machine>::Durable) -> Value;

    /// An element of a batch.
    fn record(&self, record: &<Self::Machine as Machine>::Record) -> Value;

    /// An element of `net`.
    fn message(
        &self,
        from: NodeId,
        to: NodeId,
        message: &<Self::Machine as Machine>::Message,
    ) -> Value;

    /// An output to the application, if the specification models it: then it waits among the promised messages.
    fn output(&self, _output: &<Self::Machine as Machine>::Output) -> Option<Value> {
        None
    }
}

/// The variables `node`, `disk`, `unsynced`, `promised` and `net`.
///
/// # Errors
///
/// If a machine has no counterpart.
pub fn variables<T: Terms>(
    terms: &T,
    protocol: &Members<T::Machine>,
    state: &State<Members<T::Machine>>,
) -> Result<Vec<(&'static str, Value)>, T::Error> {
    let (mut nodes, mut disks, mut unsynced, mut promises) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (id, node) in protocol.nodes.iter().zip(state.nodes()) {
        let server = terms.server(*id);
        disks.push((server.clone(), terms.durable(node.durable())));
        let nothing = || Value::sequence([]);
        let (machine, batches, waiting) = match node.up() {
            Some(up) => {
                let sizes = up.unsynced.iter().map(Vec::len);
                let batch =
                    |records: &Vec<_>| Value::sequence(records.iter().map(|one| terms.record(one)));
                (
                    terms.machine(*id, &up.machine)?,
                    Value::sequence(up.unsynced.iter().map(batch)),
                    waiting(terms, *id, up.gate(), sizes),
                )
            }
            None => (terms.down(), nothing(), nothing()),
        };
        nodes.push((server.clone(), machine));
        unsynced.push((server.clone(), batches));
        promises.push((server, waiting));
    }
    let net = state
        .network()
        .map(|sent| terms.message(sent.from, sent.to, &sent.message));
    Ok(vec![
        ("node", Value::function(nodes)),
        ("disk", Value::function(disks)),
        ("unsynced", Value::function(unsynced)),
        ("promised", Value::function(promises)),
        ("net", Value::set(net)),
    ])
}

/// The variables `lost`, `readmitted`, `learned` and `losses`, where disks are lost: at most one at a time.
pub fn lost<M: Machine>(
    protocol: &Members<M>,
    state: &State<Members<M>>,
    server: impl Fn(NodeId) -> Value,
) -> [(&'static str, Value); 4] {
    let (mut lost, mut readmitted, mut learned) = (Vec::new(), Vec::new(), Vec::new());
    for (id, node) in protocol.nodes.iter().zip(state.nodes()) {
        if let Node::Lost {
            learns, answered, ..
        } = node
        {
            let others = protocol.nodes.iter().filter(|other| *other != id);
            let answered = answered.iter().map(|at| &protocol.nodes[usize::from(*at)]);
            lost.push(*id);
            if *learns {
                readmitted.extend(others);
                learned.extend(answered);
            } else {
                readmitted.extend(answered);
            }
        }
    }
    let set = |nodes: Vec<NodeId>| Value::set(nodes.into_iter().map(&server));
    [
        ("lost", set(lost)),
        ("readmitted", set(readmitted)),
        ("learned", set(learned)),
        ("losses", Value::number(state.spent().lost_disks.into())),
    ]
}

/// Hashes the state of a node that is not up, without its disk.
pub fn identify_down<M: Machine>(node: &Node<M>, hasher: &mut impl Hasher) {
    let lost = match node {
        Node::Lost {
            learns, answered, ..
        } => Some((learns, answered)),
        _ => None,
    };
    (false, lost).hash(hasher);
}

/// `promised[s]`, from the gate and the number of records in each step that is not durable yet, oldest first. Outputs
/// to the application are left out.
pub fn promised<M: Machine>(
    gate: &Gate<M>,
    batches: impl IntoIterator<Item = usize>,
    message: impl Fn(NodeId, &M::Message) -> Value,
) -> Value {
    grouped(gate, batches, |promise| match promise {
        Promise::Send { to, message: told } => Some(message(*to, told)),
        Promise::Output(_) => None,
    })
}

/// `promised[s]`, including the outputs to the application that the specification models.
pub fn waiting<T: Terms>(
    terms: &T,
    node: NodeId,
    gate: &Gate<T::Machine>,
    batches: impl IntoIterator<Item = usize>,
) -> Value {
    grouped(gate, batches, |promise| match promise {
        Promise::Send { to, message } => Some(terms.message(node, *to, message)),
        Promise::Output(output) => terms.output(output),
    })
}

/// The promises to which `thing` gives a value, by the number of batches that they wait for.
pub fn grouped<M: Machine>(
    gate: &Gate<M>,
    batches: impl IntoIterator<Item = usize>,
    thing: impl Fn(&Promise<M>) -> Option<Value>,
) -> Value {
    let mut things = Vec::new();
    for (needs, promise) in gate.waiting_for_batches(batches) {
        if let Some(value) = thing(promise) {
            things.push((needs, value));
        }
    }
    by_batches(things)
}

fn by_batches(things: Vec<(u64, Value)>) -> Value {
    let mut promises: BTreeMap<u64, BTreeSet<Value>> = BTreeMap::new();
    for (needs, value) in things {
        promises.entry(needs).or_default().insert(value);
    }
    Value::sequence(promises.into_iter().map(|(needs, messages)| {
        Value::record([
            ("needs", Value::number(needs)),
            ("messages", Value::Set(messages)),
        ])
    }))
}

/// The outputs that a node newly promised to the application in a step. Outputs keep their order, so these follow the
/// ones that were already waiting.
pub fn told<M: Machine>(
    before: &State<Members<M>>,
    after: &State<Members<M>>,
    node: usize,
) -> Vec<M::Output> {
    let (Some(was), Some(is)) = (up(before, node), up(after, node)) else {
        return Vec::new(); // a crash or a recovery
    };
    let waiting = |up: &Up<M>| {
        let promises = up.gate().waiting();
        let outputs = promises.filter_map(|promise| match promise {
            Promise::Output(output) => Some(output.clone()),
            Promise::Send { .. } => None,
        });
        outputs.collect::<Vec<_>>()
    };
    let released = after.clients()[before.clients().len()..].iter().cloned();
    let all = released.chain(waiting(is));
    all.skip(waiting(was).len()).collect()
}

/// A node that is up, by its position.
pub fn up<M: Machine>(state: &State<Members<M>>, node: usize) -> Option<&Up<M>> {
    state.nodes().nth(node).and_then(Node::up)
}

/// The index of the node that `action` affects.
pub fn position<M: Machine>(action: &Action<M>) -> usize {
    let position = |id: NodeId| id.0 as usize - 1;
    match action {
        Action::Request(request) => position(request.node),
        Action::Deliver(envelope) | Action::Duplicate(envelope) | Action::Lose(envelope) => {
            position(envelope.to)
        }
        Action::Timeout(node, _)
        | Action::Sync(node)
        | Action::Crash(node)
        | Action::Recover(node)
        | Action::LoseDisk(node)
        | Action::Readmit { node, .. }
        | Action::Restore { node, .. } => *node,
    }
}
