//! The model of Paxos for the model checker and the simulator.
//!
//! The nodes run the production code, [`quorate_paxos::Paxos`], with small numbers as keys and values. Each client has a
//! script, which is a fixed list of proposals and reads. The client sends these requests one at a time to one node, its
//! *home*. Clients may resend up to [`Limits::retries`] unanswered requests to other nodes.
//!
//! Requests and answers travel between a client and a node without delay, which makes the linearizability check as strict
//! as possible. Delays would make more operations overlap, and overlapping operations may take effect in either order.
//!
//! In the built-in simulations and some built-in configurations, `audit.rs` also compares each step of a node with the
//! promises of its documentation.
//!
//! The checks are tested with *mutants*: patches that each add a deliberate bug. A preempted proposer that retries with
//! too low a round, or never retries, is not among them, because it violates only liveness.

mod audit;
mod clients;
mod display;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod features;
mod limits;
pub mod liveness;
mod options;
#[cfg(feature = "entry")]
mod playground;
mod properties;
#[cfg(feature = "refinement")]
pub mod refinement;
mod scopes;
pub mod simulation;
#[doc(hidden)]
pub mod tour;

pub use clients::{Clients, Op};
#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::Limits;
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::{playground, small};
pub use scopes::scope;

use audit::{Audited, NodeConfig, unanswered};
use clients::{Answer, Client, History, split_request_id};
use limits::bounds;
use options::Options;
use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Field, Liveness, Node, Property, Protocol, Request, State, Up};
use quorate_paxos::{
    Acceptor, Command, Config, Durable, Instance, Message, Output, Paxos, Phase, Refusal, Timer,
    invariants,
};
use std::collections::BTreeSet;

/// The key that identifies a decision.
pub type Key = u8;

/// The machine that is checked.
pub(crate) type Member = Paxos<Key, u8>;

/// A model of Paxos, with its nodes, client scripts and bounds.
pub struct PaxosModel {
    name: String,
    nodes: Vec<NodeId>,
    configs: Vec<NodeConfig>,
    /// All keys and values that the clients' scripts propose.
    proposals: BTreeSet<(Key, u8)>,
    limits: Limits,
    options: Options,
    bounds: Bounds,
    /// The features of which every two must overlap in some state.
    overlapping: &'static [features::Feature],
}

impl PaxosModel {
    /// A model with these limits.
    pub fn new(name: impl Into<String>, limits: Limits) -> Self {
        Self::with_options(name, limits, Options::default())
    }

    fn with_options(name: impl Into<String>, limits: Limits, options: Options) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let members = &nodes[..nodes.len() - usize::from(options.stranger)];
        let node_config = |mut paxos: Config| {
            if members.contains(&paxos.id) {
                paxos.members = members.to_vec();
            }
            options.configure(&mut paxos);
            let is_audited = options.audited;
            NodeConfig { paxos, is_audited }
        };
        PaxosModel {
            name: name.into(),
            configs: configs(&nodes).into_iter().map(node_config).collect(),
            proposals: limits
                .scripts
                .iter()
                .flatten()
                .filter_map(Op::proposal)
                .collect(),
            bounds: bounds(&limits, &options),
            overlapping: &[],
            nodes,
            limits,
            options,
        }
    }

    /// Applies `change` to every node's configuration, for example to set timeouts and limits.
    #[must_use]
    pub fn configured(mut self, change: impl Fn(&mut Config)) -> Self {
        for config in &mut self.configs {
            change(&mut config.paxos);
        }
        self
    }
}

/// Returns the nodes' configurations, with the doubling of the backoff time disabled. The checker ignores durations, so
/// counting the backoffs would only add states.
pub(crate) fn configs(nodes: &[NodeId]) -> Vec<Config> {
    let config = |id: &NodeId| Config {
        doublings_max: 0,
        ..Config::new(*id, nodes.iter().copied())
    };
    nodes.iter().map(config).collect()
}

/// Returns whether `message` is an obsolete reply, which the receiving node will always ignore. `receiver` is the
/// receiving node's durable state. A reply is obsolete in two cases:
/// - The receiving node already knows the key's decided value.
/// - The receiving node has promised a ballot higher than the one that the message replies to.
pub(crate) fn is_too_late(message: &Message<Key, u8>, receiver: &Durable<Key, u8>) -> bool {
    let below = Acceptor::default();
    let acceptor = match receiver.instances.get(message.key()) {
        Some(Instance::Decided(_)) => {
            return !matches!(message, Message::Prepare { .. } | Message::Accept { .. });
        }
        Some(Instance::Open(acceptor)) => acceptor,
        None => &below,
    };
    match message {
        Message::Promised { ballot, .. }
        | Message::Accepted { ballot, .. }
        | Message::Refused { ballot, .. } => *ballot < acceptor.promised,
        Message::Prepare { .. }
        | Message::Accept { .. }
        | Message::Decided { .. }
        | Message::Released { .. } => false,
    }
}

impl Protocol for PaxosModel {
    type Machine = Audited;
    type Clients = Clients;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &NodeConfig {
        &self.configs[node.0 as usize - 1]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn may_crash(&self, node: NodeId) -> bool {
        !self.options.steady.contains(&node.0)
    }

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn is_dead(&self, message: &Message<Key, u8>, receiver: &Durable<Key, u8>) -> bool {
        !self.limits.late_answers && is_too_late(message, receiver)
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Clients {
        let client = Client {
            invoked: 0,
            answers: Vec::new(),
            was_answered: false,
        };
        Clients {
            clients: vec![client; self.limits.scripts.len()],
            retries: 0,
            releases: 0,
            history: History::default(),
            decided: Default::default(),
            refusals: Default::default(),
            is_calm: false,
        }
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Audited>>) {
        let clients = state.clients();
        for (slot, client) in clients.clients.iter().enumerate() {
            let number = client.answers.len();
            let outstanding = client.waits();
            if outstanding && clients.retries >= self.limits.retries {
                continue;
            }
            let Some(command) = self.command(slot, number) else {
                continue;
            };
            if self.holds_back(state, slot, number) {
                continue;
            }
            let home = self.home(slot);
            let nodes = self
                .nodes
                .iter()
                .filter(|node| outstanding != (**node == home));
            out.extend(nodes.map(|node| Request {
                client: slot as u8,
                node: *node,
                command: command.clone(),
            }));
        }
        if clients.releases < self.limits.releases {
            // Offer the next `Release` command, which drops one more key than the previous command, starting with key 1.
            // The command comes from an extra client, whose number follows those of the clients that propose and read.
            let below = clients.releases + 2;
            let latest = clients.decided.last().map_or(0, |(key, _)| *key);
            let may = below + self.limits.kept <= latest + 2;
            out.extend(self.nodes.iter().filter(|_| may).map(|node| Request {
                client: self.limits.scripts.len() as u8,
                node: *node,
                command: Command::Release { below },
            }));
        }
        self.offer_evictions(state, out);
    }

    fn requested(&self, clients: &mut Clients, request: &Request<Audited>) {
        let (Command::Propose { request: token, .. } | Command::Read { request: token, .. }) =
            request.command
        else {
            clients.releases += u8::from(request.client != self.evicting_client());
            return;
        };
        let (slot, number) = split_request_id(token);
        if number < clients.clients[slot].invoked {
            clients.retries += 1;
            return;
        }
        let client = &mut clients.clients[slot];
        client.invoked += 1;
        if let Some(Op::Propose(key, _) | Op::Read(key)) = self.op(slot, number) {
            client.was_answered = clients.history.is_answered(key);
        }
    }

    fn output(&self, clients: &mut Clients, _: NodeId, output: &Output<Key, u8>) {
        match *output {
            Output::Decided { request, value } => {
                let (client, number) = split_request_id(request);
                if let Some(Op::Propose(key, _) | Op::Read(key)) = self.op(client, number) {
                    clients.decided.insert((key, value));
                }
                self.answer(clients, request, Answer::Decided(value));
            }
            Output::Undecided { request } => self.answer(clients, request, Answer::Undecided),
            Output::Refused {
                request,
                refusal: Refusal::Released,
            } => self.answer(clients, request, Answer::Released),
            // Do not count this refusal as an answer, so that the client may retry the operation at another node.
            Output::Refused { refusal, .. } => clients.refusals.insert(refusal),
            Output::Learned { key, value } => {
                clients.decided.insert((key, value));
            }
        }
    }

    fn stepped(
        &self,
        _: &Clients,
        node: NodeId,
        before: &Audited,
        after: &Audited,
    ) -> Result<Option<Clients>, &'static str> {
        invariants::step(before.paxos(), after.paxos())?;
        invariants::node(&self.config(node).paxos, after.paxos())?;
        Ok(None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn fires(&self, state: &State<Self>, node: NodeId, timer: Timer) -> bool {
        let Timer::Retry(slot) = timer;
        let index = node.0 as usize - 1;
        let machine = state.nodes().nth(index).and_then(Node::machine);
        let attempts = machine
            .into_iter()
            .flat_map(|machine| machine.paxos().attempts().values());
        let mut waits = attempts.filter(|attempt| attempt.slot() == slot);
        self.limits.repeats || waits.any(|one| matches!(one.phase(), Phase::SetBack { .. }))
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let promises = |up: &Up<Audited>| up.gate().waiting().len() <= 6 * self.limits.unsynced;
        let rounds = |up: &Up<Audited>| {
            let instances = up.machine.paxos().state().instances.values();
            let promised = instances.filter_map(Instance::acceptor);
            let mut rounds = promised.map(|acceptor| acceptor.promised.round);
            rounds.all(|round| round.saturating_sub(self.options.above_round) <= self.limits.rounds)
        };
        let mut running = state.nodes().filter_map(Node::up);
        running.find_map(|up| match rounds(up) {
            true => (!promises(up)).then_some("waiting promises per node"),
            false => Some("rounds"),
        })
    }

    /// Lists the actions that the checker should not expect to occur in this configuration. With only one round, the
    /// retry timer is on the list, because a preempted proposer needs a second round to retry. Configurations with more
    /// rounds test the retry timer.
    fn omitted(&self) -> Vec<&'static str> {
        match self.limits.rounds {
            1 => vec!["timer Retry"],
            _ => Vec::new(),
        }
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let limits = &mut self.limits;
        let is_set = match name {
            "crashes" => Bound::assign(&mut limits.crashes, limit),
            "duplications" => Bound::assign(&mut limits.duplications, limit),
            "unsynced batches a node" => Bound::assign(&mut limits.unsynced, limit),
            "rounds" => Bound::assign(&mut limits.rounds, limit),
            "retries at another node" => Bound::assign(&mut limits.retries, limit),
            "lost disks" => Bound::assign(&mut limits.lost_disks, limit),
            _ => false,
        };
        self.bounds = bounds(limits, &self.options);
        is_set
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::safety();
        all.extend(audit::properties().filter(|_| self.options.audited));
        all.extend((self.options.audited && self.nodes.len() == 2).then(properties::restore));
        all.extend(properties::reachable(&self.limits, &self.options));
        all.extend(quorate_check::overlaps(self.overlapping));
        all
    }

    fn about(&self) -> String {
        "Clients propose values for keys, and read them. A value is decided once a majority has accepted it under one ballot. A node \
         that learns the decision keeps only that.".to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("b1.2", "a ballot: round 1 of node 2"),
            ("7@b1.2", "the value 7, proposed under that ballot"),
            (
                "Retry(Slot(0))",
                "the timer of a proposer's attempt: it resends messages, or tries a higher ballot",
            ),
        ]
    }

    fn display_machine(&self, machine: &Audited) -> String {
        display::line(machine.paxos())
    }

    fn columns(&self, machine: &Audited) -> Vec<Field> {
        display::columns(machine.paxos())
    }

    /// Returns text replacements for traces, such as `Prepare(1` to `Prepare(key 1`, so that a reader can recognize the
    /// key.
    fn spellings(&self) -> Vec<(String, String)> {
        let names = [
            "Prepare", "Promised", "Accept", "Accepted", "Refused", "Decided",
        ];
        Vec::from(names.map(|name| (format!("{name}("), format!("{name}(key "))))
    }

    fn exhausted(&self, state: &State<Self>) -> Vec<&'static str> {
        let Clients {
            clients, retries, ..
        } = state.clients();
        let mut scripts = clients.iter().zip(&self.limits.scripts);
        let are_invoked = scripts.all(|(client, script)| client.invoked == script.len());
        let is_stuck = clients.iter().any(Client::waits) && *retries >= self.limits.retries;
        let retries = is_stuck.then_some("retries at another node");
        Vec::from_iter(
            are_invoked
                .then_some("operations")
                .into_iter()
                .chain(retries),
        )
    }

    fn display_clients(&self, clients: &Clients) -> String {
        let asked = clients
            .clients
            .iter()
            .enumerate()
            .flat_map(|(slot, client)| {
                (0..client.invoked).filter_map(move |number| {
                    let what = match self.op(slot, number)? {
                        Op::Propose(key, value) => format!("propose value {value} for key {key}"),
                        Op::Read(key) => format!("read key {key}"),
                    };
                    let answer = match client.answers.get(number) {
                        Some(Answer::Decided(value)) => format!("value {value} is decided"),
                        Some(Answer::Undecided) => "undecided".to_owned(),
                        Some(Answer::Released) => "released".to_owned(),
                        None => "no answer yet".to_owned(),
                    };
                    Some(format!("client {slot}: {what} → {answer}"))
                })
            });
        asked.collect::<Vec<_>>().join(" · ")
    }

    /// Returns the liveness property: every request is eventually answered. Clients are assumed to retry, at another node
    /// if necessary. An audited model with a calm period also requires each running node to answer the requests that it has.
    fn liveness(&self) -> Liveness<Self> {
        let waits = |state: &State<Self>| state.clients().clients.iter().any(Client::waits);
        let owes = |state: &State<Self>| unanswered(state).next().is_some();
        let mut all = Liveness::default().losses(0);
        if self.options.audited && self.options.calm_operations > 0 {
            all = all.leads_to(
                simulation::WITHOUT_RETRY,
                move |state, _| owes(state),
                move |state, _| !owes(state),
            );
        }
        all.leads_to(
            liveness::ANSWERED,
            move |state, _| waits(state),
            move |state, _| !waits(state),
        )
    }

    fn label(&self, request: &Request<Audited>) -> String {
        match &request.command {
            Command::Propose { key, value, .. } => format!("propose value {value} for key {key}"),
            Command::Read { key, .. } => format!("read key {key}"),
            Command::Release { below } => format!("release keys below {below}"),
        }
    }
}
