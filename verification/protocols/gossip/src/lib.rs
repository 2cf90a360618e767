//! The replicas of an available key space, checked with their clients.
//!
//! Each node runs the production [`Gossip`]. Clients follow scripts, and use their session tokens as their
//! [`Level`] says. The model keeps a [`History`] of all writes, from which it derives, independently of the replicas'
//! merges, what a replica with a given version vector must store.

mod clients;
#[cfg(feature = "entry")]
mod entry;
mod history;
mod limits;
mod liveness;
mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod scopes;
pub mod simulation;
#[cfg(test)]
mod tests;

pub use clients::{Anomaly, Clients};
#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use history::History;
pub use limits::{Action, Level, Limits, Step};
#[cfg(feature = "refinement")]
pub use refinement::COMPARED;
pub use scopes::{liveness, scope};

use history::Loss;
use quorate_gossip::{Command, Config, Gossip, Operation, Output, Timer, Token};
use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Liveness, Property, Protocol, Request, State, Up};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of distinct disks that a node can have in a simulated run.
const SIMULATED_DISKS: u64 = 64;

/// A configuration of the model.
pub struct GossipModel {
    name: &'static str,
    limits: Limits,
    bounds: Bounds,
    nodes: Vec<NodeId>,
    /// For each node, the configuration of each of its disks. Production draws a new `disk_id` at every start.
    configs: Vec<Vec<Config>>,
    /// The disks that a simulated run has lost. A search loses at most one, and needs only one `disk_id`.
    lost: Vec<AtomicUsize>,
}

impl GossipModel {
    /// Returns the model of empty replicas within `limits`.
    pub fn new(name: &'static str, limits: Limits) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let disks = if limits.is_simulated {
            SIMULATED_DISKS
        } else {
            1
        };
        let configs = |id: &NodeId| (0..disks).map(|disk| limits.config(*id, disk)).collect();
        GossipModel {
            name,
            bounds: limits.bounds(),
            configs: nodes.iter().map(configs).collect(),
            lost: nodes.iter().map(|_| AtomicUsize::new(0)).collect(),
            nodes,
            limits,
        }
    }
}

impl Protocol for GossipModel {
    type Machine = Gossip;
    type Clients = Clients;

    fn name(&self) -> &str {
        self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &Config {
        let at = node.0 as usize - 1;
        let disks = &self.configs[at];
        &disks[self.lost[at].load(Ordering::Relaxed).min(disks.len() - 1)]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn disk_lost(&self, state: &State<Self>, node: NodeId) -> Option<Clients> {
        if self.limits.is_simulated {
            self.lost[node.0 as usize - 1].fetch_add(1, Ordering::Relaxed);
        }
        let (mut own, mut elsewhere) = (Token::default(), Token::default());
        for (id, data) in self.nodes.iter().zip(properties::disks(state)) {
            match *id == node {
                true => own.merge(data.token()),
                false => elsewhere.merge(data.token()),
            }
        }
        let mut clients = Clients::of(state).after_lost_disk(node, elsewhere.clone());
        if self.limits.is_repaired {
            // If the replica has not started since an earlier loss, the history takes both repairs for one.
            clients.loss.get_or_insert(Loss {
                node,
                own,
                elsewhere,
            });
        }
        Some(clients)
    }

    fn clients(&self) -> Clients {
        Clients::new(&self.limits)
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Gossip>>) {
        state.clients().requests(&self.limits, out);
        if self.limits.is_simulated {
            simulation::restore_members(self, state, out);
        }
    }

    fn requested(&self, clients: &mut Clients, request: &Request<Gossip>) {
        clients.requested(request);
    }

    fn output(&self, clients: &mut Clients, from: NodeId, output: &Output) {
        clients.output(&self.limits, from, output);
    }

    fn stepped(
        &self,
        clients: &Clients,
        node: NodeId,
        before: &Gossip,
        after: &Gossip,
    ) -> Result<Option<Clients>, &'static str> {
        let started = clients.after_start(node, before.store().data());
        let clients = started.as_ref().unwrap_or(clients);
        let stepped = clients.stepped(&self.limits, before.store(), after.store())?;
        Ok(stepped.or(started))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        clients::STEP_PROPERTIES.to_vec()
    }

    fn fires(&self, _: &State<Self>, node: NodeId, timer: Timer) -> bool {
        match timer {
            Timer::Round => self.limits.rounds.contains(&node.0),
            Timer::Pull => self.limits.timeouts,
            _ => true,
        }
    }

    fn is_busy(&self, node: &Up<Gossip>) -> bool {
        node.unsynced.len() >= self.bounds.unsynced || node.gate().waiting().len() > 2
    }

    fn omitted(&self) -> Vec<&'static str> {
        vec!["timer Round", "timer Pull"]
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        name == "lost disks" && Bound::assign(&mut self.limits.lost_disks, limit)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::safety(&self.limits)
    }

    fn liveness(&self) -> Liveness<Self> {
        liveness::properties(&self.limits)
    }

    fn display_machine(&self, replica: &Gossip) -> String {
        match replica.status().waiting {
            0 => format!("{:?}", replica.store()),
            waiting => format!("{:?}, {waiting} waiting", replica.store()),
        }
    }

    fn display_clients(&self, clients: &Clients) -> String {
        clients.to_string()
    }

    fn about(&self) -> String {
        "Replicas accept writes alone, push them, and repair losses by digests and pulls. Look at which versions a \
         merge keeps, and at the moment when a tombstone is purged."
            .to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("{n1: 2}", "a version vector that covers two writes of n1"),
            ("n1#1", "n1 after it has lost its disk"),
            (
                "x=[n1:2@0.3=a1]",
                "key x has one version: the second write of n1, with timestamp 0.3 and value a1",
            ),
        ]
    }

    fn label(&self, request: &Request<Gossip>) -> String {
        let (what, after) = match &request.command {
            Command::Get { key, after, .. } => (format!("get {}", key.escape_ascii()), after),
            Command::Write { write, .. } => {
                let key = write.key.escape_ascii();
                let what = match &write.operation {
                    Operation::Put(value) => format!("put {key}={}", value.escape_ascii()),
                    _ => format!("delete {key}"),
                };
                match &write.context {
                    Some(context) => (format!("{what} with context {context:?}"), &write.after),
                    None => (what, &write.after),
                }
            }
            command => return format!("{command:?}"),
        };
        match after.is_empty() {
            true => what,
            false => format!("{what} after {after:?}"),
        }
    }
}
