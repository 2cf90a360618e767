//! Asynchronous replication, checked with its senders and applications.
//!
//! Each node runs the production [`Outbox`]. A sender gives each source a sequence of items, and offers an item again if
//! it was refused or lost in a crash. The application of a replica takes any time to apply a batch, and may fail.
//!
//! Items are known by position only, as in the machine. A position stands for one content, because it is accepted once
//! and leaves its source only when it is on disk. The replicas of a source do not change; the machine's scripts cover that.

mod clients;
#[cfg(feature = "entry")]
mod entry;
mod limits;
mod liveness;
mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod scopes;
pub mod simulation;

pub use clients::Clients;
#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use limits::Limits;
pub use scopes::{liveness, scope};

use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Field, Liveness, Node, Property, Protocol, Request, State, Up};
use quorate_outbox::{Command, Config, Durable, Message, Outbox, Output, invariants};

/// A configuration of the model.
pub struct OutboxModel {
    name: &'static str,
    limits: Limits,
    bounds: Bounds,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
}

impl OutboxModel {
    /// Nodes that begin with empty disks.
    pub fn new(name: &'static str, limits: Limits) -> Self {
        let last = limits.links().map(|(source, replica)| source.max(replica));
        let nodes = Vec::from_iter((1..=last.max().map_or(1, |id| id.0)).map(NodeId));
        OutboxModel {
            name,
            bounds: limits.bounds(),
            configs: nodes.iter().map(|id| limits.config(*id)).collect(),
            nodes,
            limits,
        }
    }
}

fn node(state: &State<OutboxModel>, id: NodeId) -> Option<&Node<Outbox>> {
    state.nodes().nth(id.0 as usize - 1)
}

/// The machine of a running node.
fn machine(state: &State<OutboxModel>, id: NodeId) -> Option<&Outbox> {
    node(state, id)?.machine()
}

/// The disk of a node, unless it is lost.
fn disk(state: &State<OutboxModel>, id: NodeId) -> Option<&Durable> {
    let node = node(state, id).filter(|node| !node.is_lost());
    node.map(Node::durable)
}

impl Protocol for OutboxModel {
    type Machine = Outbox;
    type Clients = Clients;

    fn name(&self) -> &str {
        self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &Config {
        &self.configs[node.0 as usize - 1]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Clients {
        Clients::default()
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Outbox>>) {
        clients::requests(self, state, out);
    }

    fn requested(&self, clients: &mut Clients, request: &Request<Outbox>) {
        match request.command {
            _ if self.limits.delays_requests => {}
            Command::Applied { source } => clients.finish((source, request.node), true),
            Command::Failed { source } => clients.finish((source, request.node), false),
            _ => {}
        }
    }

    fn output(&self, clients: &mut Clients, from: NodeId, output: &Output) {
        clients.output(from, *output);
    }

    fn stepped(
        &self,
        clients: &Clients,
        node: NodeId,
        before: &Outbox,
        after: &Outbox,
    ) -> Result<Option<Clients>, &'static str> {
        invariants::step(self.config(node), before, after)?;
        if !self.limits.delays_requests {
            return Ok(None);
        }
        // An application calls its node directly, so its work ends when the node takes the command.
        let has_ended =
            |id: &&NodeId| before.applying(**id).is_some() && after.applying(**id).is_none();
        Ok(self.nodes.iter().find(has_ended).map(|source| {
            let is_applied = after.state().applied(*source) != before.state().applied(*source);
            let mut clients = clients.clone();
            clients.finish((*source, node), is_applied);
            clients
        }))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn is_busy(&self, node: &Up<Outbox>) -> bool {
        node.gate().waiting().len() >= self.limits.promises
    }

    /// A source ignores an acknowledgement of items that it has released.
    fn is_dead(&self, message: &Message, receiver: &Durable) -> bool {
        matches!(message, Message::Acknowledge { last } if *last <= receiver.progress().released)
            && self.limits.drops_dead_messages
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let mut limits = self.limits.clone();
        let is_set = match name {
            limits::ITEMS => Bound::assign(&mut limits.items, limit),
            limits::FAILURES => Bound::assign(&mut limits.failures, limit),
            limits::LOST_DISKS => Bound::assign(&mut limits.lost_disks, limit),
            limits::PROMISES => limit > 0 && Bound::assign(&mut limits.promises, limit),
            _ => false,
        };
        if is_set {
            *self = OutboxModel::new(self.name, limits);
        }
        is_set
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::safety(&self.limits)
    }

    fn liveness(&self) -> Liveness<Self> {
        liveness::properties(&self.limits)
    }

    fn display_machine(&self, outbox: &Outbox) -> String {
        let (state, progress) = (outbox.state(), outbox.state().progress());
        let mut parts = Vec::new();
        if state.last() > 0 {
            let (last, released) = (state.last(), progress.released);
            parts.push(format!("newest {last}, released {released}"));
        }
        let ahead = progress.acknowledged.iter();
        parts.extend(ahead.map(|(replica, last)| format!("{replica} has {last}")));
        let applied = progress.applied.iter();
        parts.extend(applied.map(|(source, last)| format!("applied {last} of {source}")));
        parts.extend(self.nodes.iter().filter_map(|source| {
            let last = outbox.applying(*source)?;
            Some(format!("applying up to {last} of {source}"))
        }));
        if parts.is_empty() {
            return "empty".to_owned();
        }
        parts.join(", ")
    }

    fn columns(&self, outbox: &Outbox) -> Vec<Field> {
        let progress = outbox.state().progress();
        let applying = self.nodes.iter().filter_map(|source| {
            Some(Field::new(
                &source.to_string(),
                &outbox.applying(*source)?.to_string(),
            ))
        });
        vec![
            Field::new("newest item", &outbox.state().last().to_string()),
            Field::new("released", &progress.released.to_string()),
            Field::of("acknowledged by", &format!("{:?}", progress.acknowledged)),
            Field::of("applied of", &format!("{:?}", progress.applied)),
            Field::list("applying of", applying.collect()),
        ]
    }

    fn about(&self) -> String {
        "Sources accept items and send them to their replicas afterwards. Look at when a source releases an item, and at \
         what a replica does with a batch that it gets again."
            .to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("Batch { after: 1, last: 3 }", "items 2 and 3 of the sender"),
            ("released 2", "all replicas have items 1 and 2"),
        ]
    }

    fn label(&self, request: &Request<Outbox>) -> String {
        match request.command {
            Command::Append { bytes } => format!("append an item of size {bytes}"),
            Command::Applied { source } => format!("the batch of {source} was applied"),
            Command::Failed { source } => format!("applying the batch of {source} failed"),
            command => format!("{command:?}"),
        }
    }
}
