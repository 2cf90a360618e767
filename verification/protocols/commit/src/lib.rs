//! The model of two-phase commit for the model checker and the simulator.
//!
//! The nodes run the production code, [`quorate_commit::Commit`]. Callers begin transactions and query their outcomes.
//! Each node has a resource, which may vote yes or no, and may take any time to apply a decision. After a crash, the
//! resource repeats its yes vote on each transaction whose decision it has not applied.
//!
//! The properties AC1 to AC5 (Bernstein, Hadzilacos and Goodman, 1987, section 7.3) are checked against the outputs that
//! callers and resources have received. A crash of a node does not erase those outputs.
//!
//! Some configurations require the checker to find a state in which plain two-phase commit blocks: uncertain participants
//! must wait for a crashed coordinator. [`liveness`] checks that in non-blocking mode the participants decide without the
//! coordinator.
//!
//! [`replacement`] is a second model, in which a new node replaces a lost member and takes over that member's resource.
//! `service` is a third one, which checks the liveness of that design and the answers to callers and operators.
//!
//! A resource that has undone a transaction can vote again if it receives another prepare request. Both this model and
//! the TLA+ specification allow that second vote, because a missing refusal breaks agreement only through it.

mod clients;
mod display;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod features;
mod limits;
pub mod liveness;
#[cfg(feature = "entry")]
mod playground;
mod properties;
#[cfg(feature = "refinement")]
pub mod refinement;
pub mod replacement;
mod scopes;
#[doc(hidden)]
pub mod service;
pub mod simulation;
#[doc(hidden)]
pub mod tour;

pub use clients::{Answers, Caller, Resource, Surroundings};
#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::{Begun, Limits};
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::{playground, small};
pub use scopes::scope;

use limits::{RETURNS, bounds};
use quorate_commit::{
    Command, Commit, Config, Decision, Durable, Message, Mode, Output, Phase, Record, RequestId,
    Timer, TxnId, Vote, invariants,
};
use quorate_machine::{Machine, NodeId};
use quorate_model::{Bound, Bounds, Field, Liveness, Property, Protocol, Request, State};
use quorate_paxos as paxos;

/// The state machine under test. Its type parameter is the payload of a transaction, which this model does not need.
pub type Node = Commit<()>;

/// A model of two-phase commit: nodes, transactions, and bounds.
#[derive(Clone)]
pub struct CommitModel {
    name: String,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
    /// The coordinator and the participants of each transaction.
    planned: Vec<(NodeId, Vec<NodeId>)>,
    limits: Limits,
    bounds: Bounds,
    /// The features of which every two must overlap in some state.
    overlapping: &'static [features::Feature],
    liveness: Liveness<Self>,
}

impl CommitModel {
    /// Creates a model named `name` from `limits`.
    pub fn new(name: impl Into<String>, limits: Limits) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let config = |id: &NodeId| Config {
            remembered: limits.remembered,
            ..Config::new(*id, nodes.iter().copied())
        };
        CommitModel {
            name: name.into(),
            configs: nodes.iter().map(config).collect(),
            planned: planned(&limits).collect(),
            nodes,
            bounds: bounds(&limits),
            overlapping: &[],
            limits,
            liveness: Liveness::default(),
        }
    }

    /// Applies `change` to every node's configuration, for example to set timeouts and limits.
    #[must_use]
    pub fn configured(mut self, change: impl Fn(&mut Config)) -> Self {
        self.configs.iter_mut().for_each(change);
        self
    }

    /// Returns the commit mode of the transaction that the caller with index `caller` begins.
    fn mode(&self, caller: u64) -> Mode {
        match (self.limits.mode, self.limits.mixes && caller % 2 == 1) {
            (Mode::Blocking, false) | (Mode::NonBlocking, true) => Mode::Blocking,
            (Mode::NonBlocking, false) | (Mode::Blocking, true) => Mode::NonBlocking,
        }
    }

    /// Returns the transactions that have already begun in the initial state. Each has the first transaction id that its
    /// coordinator would assign: number 1 in epoch 1.
    fn begun(&self) -> impl Iterator<Item = (RequestId, TxnId, &Vec<NodeId>)> {
        let planned = self
            .planned
            .iter()
            .filter(|_| self.limits.begun != Begun::Not);
        (0..)
            .map(RequestId)
            .zip(planned)
            .map(|(request, (coordinator, participants))| {
                let txn = TxnId {
                    coordinator: *coordinator,
                    epoch: 1,
                    number: 1,
                };
                (request, txn, participants)
            })
    }

    fn with_liveness(self, liveness: Liveness<Self>) -> Self {
        CommitModel { liveness, ..self }
    }
}

/// The client id (`Request::client`) that all callers share. A resource uses the id of its node as its client id.
const CALLERS: u8 = 0;

fn planned(limits: &Limits) -> impl Iterator<Item = (NodeId, Vec<NodeId>)> {
    let planned = limits.transactions.iter();
    planned.map(|(coordinator, participants)| {
        let participants = participants.iter().copied().map(NodeId);
        (NodeId(*coordinator), participants.collect())
    })
}

fn resource_of(node: NodeId) -> u8 {
    u8::try_from(node.0).unwrap_or(u8::MAX)
}

impl Protocol for CommitModel {
    type Machine = Node;
    type Clients = Surroundings;

    fn name(&self) -> &str {
        &self.name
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

    fn disk(&self, node: NodeId) -> Durable {
        let mut disk = Durable::default();
        let mut write = |record| Node::apply(&mut disk, &record);
        let mode = self.limits.mode;
        for (request, txn, participants) in self.begun() {
            let coordinates = txn.coordinator == node;
            if coordinates {
                write(Record::Epoch(txn.epoch));
            }
            if participants.contains(&node) {
                let participants = participants.clone();
                write(Record::Voted {
                    txn,
                    mode,
                    participants,
                });
            }
            if self.limits.begun != Begun::Proposed {
                continue;
            }
            if coordinates || participants.first() == Some(&node) {
                let proposal = paxos::Proposal {
                    ballot: paxos::Ballot {
                        round: 1,
                        node: txn.coordinator,
                    },
                    value: Decision::Commit,
                };
                let accepted = paxos::Record::Accepted { key: txn, proposal };
                write(Record::Consensus(accepted));
            }
            if coordinates {
                write(Record::Committed {
                    txn,
                    mode,
                    request,
                    participants: participants.clone(),
                });
            }
        }
        disk
    }

    fn is_up(&self, node: NodeId) -> bool {
        !self.limits.away.contains(&node.0)
    }

    /// Returns whether the receiving node will always ignore `message`, given that node's durable state `receiver`. The
    /// checker drops messages that will be ignored, to reduce the number of states.
    fn is_dead(&self, message: &Message<()>, receiver: &Durable) -> bool {
        let is_over = |txn: &TxnId| {
            let settled = receiver.latest.get(&txn.coordinator) >= Some(txn);
            settled && !receiver.votes.contains_key(txn)
        };
        match message {
            Message::Decided { txn, .. } | Message::Answered { txn, .. } => {
                let joined = receiver.votes.get(txn);
                is_over(txn) || joined.is_some_and(|joined| joined.decision.is_some())
            }
            Message::Forget { txn } => is_over(txn),
            _ => false,
        }
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Surroundings {
        let mut surroundings = Surroundings::new(self.limits.transactions.len());
        for (request, txn, participants) in self.begun() {
            let (mode, work) = (self.limits.mode, Vec::new());
            let begin = Command::Begin {
                request,
                mode,
                work,
            };
            surroundings.says(txn.coordinator, &begin);
            surroundings.hears(txn.coordinator, &Output::Begun { request, txn });
            for &node in participants {
                surroundings.hears(node, &Output::Prepare { txn, work: () });
                let vote = Vote::Yes;
                surroundings.says(node, &Command::Prepared { txn, vote });
            }
        }
        surroundings
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Node>>) {
        let surroundings = state.clients();
        let callers = self.planned.iter().zip(surroundings.callers());
        for (number, ((coordinator, participants), caller)) in (0..).zip(callers) {
            let command = if !caller.asked {
                Command::Begin {
                    request: RequestId(number),
                    mode: self.mode(number),
                    work: participants.iter().map(|node| (*node, ())).collect(),
                }
            } else if surroundings.questions() < self.limits.questions
                && let Some(txn) = caller.txn
            {
                let request = RequestId(number);
                Command::Ask { request, txn }
            } else {
                continue;
            };
            out.push(Request {
                client: CALLERS,
                node: *coordinator,
                command,
            });
        }
        let crashed = state.spent().crashes > 0;
        let refuses = surroundings.refusals() < self.limits.refusals;
        for (node, txn, resource) in surroundings.resources() {
            let nodes = self.nodes.iter().zip(state.nodes());
            let mut own = nodes.filter(|(id, _)| **id == node);
            let awaited = resource.done
                && own.any(|(_, node)| {
                    let phase = node.machine().and_then(|one| one.participant().phase(txn));
                    matches!(phase, Some(Phase::Decided { done: false, .. }))
                });
            let commands = resource.commands(txn, crashed, refuses, awaited);
            out.extend(commands.map(|command| Request {
                client: resource_of(node),
                node,
                command,
            }));
        }
    }

    fn requested(&self, surroundings: &mut Surroundings, request: &Request<Node>) {
        surroundings.says(request.node, &request.command);
    }

    fn output(&self, surroundings: &mut Surroundings, from: NodeId, output: &Output<()>) {
        surroundings.hears(from, output);
    }

    fn stepped(
        &self,
        _: &Surroundings,
        _: NodeId,
        before: &Node,
        after: &Node,
    ) -> Result<Option<Surroundings>, &'static str> {
        invariants::step(before, after).map(|()| None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn fires(&self, state: &State<Self>, node: NodeId, timer: Timer) -> bool {
        let nodes = self.nodes.iter().zip(state.nodes());
        let up = nodes.filter(|(id, _)| **id == node);
        let mut up = up.filter_map(|(_, node)| node.up());
        up.any(|up| {
            let machine = &up.machine;
            match timer {
                // Disable the coordinator's timer unless `limits.impatience` is set. The timer has two uses: it aborts a
                // transaction whose votes are missing, and it repeats a proposal to commit. The repetition is needed only
                // if Paxos was busy or full and rejected the first proposal.
                Timer::Votes(_) if !self.limits.impatience => false,
                // Let Paxos retransmit only when no message is in flight and no sync is pending.
                Timer::Consensus { .. } => quorate_model::liveness::is_quiet(self, state),
                // Disable a participant's timer while its messages or outputs wait for a disk sync. A timeout repeats a
                // message, which is pointless if the previous copy has not been sent yet.
                Timer::Waiting(_) if up.gate().waiting().len() > 0 => false,
                // Disable an uncertain participant's timer until some node has been down. Without a failure the
                // coordinator decides first, because its timeout is shorter than the participant's.
                Timer::Waiting(txn)
                    if !self.limits.impatience
                        && self.limits.away.is_empty()
                        && state.spent().crashes == 0 =>
                {
                    machine.participant().phase(txn) != Some(Phase::Uncertain)
                }
                _ => true,
            }
        })
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let rounds = state.nodes().flat_map(|node| match node.machine() {
            Some(machine) => machine
                .consensus()
                .map(|(_, part)| highest_round(part.state()))
                .max(),
            None => node.durable().consensus.values().map(highest_round).max(),
        });
        let mut nodes = self.nodes.iter().zip(state.nodes());
        let misplaced = nodes.find_map(|(id, node)| match node.up() {
            Some(_) => self.limits.away.contains(&id.0).then_some(RETURNS),
            None => self
                .limits
                .steady
                .contains(&id.0)
                .then_some("nodes that never crash"),
        });
        let mut up = state.nodes().filter_map(quorate_model::Node::up);
        if misplaced.is_some() {
            misplaced
        } else if rounds.max().unwrap_or_default() > self.limits.rounds {
            Some("rounds of consensus")
        } else {
            let is_full = up.any(|up| up.gate().waiting().len() > self.limits.promises);
            is_full.then_some("waiting promises per node")
        }
    }

    fn omitted(&self) -> Vec<&'static str> {
        match self.limits.away.is_empty() {
            true => Vec::new(),
            false => vec!["recovery"],
        }
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let limits = &mut self.limits;
        let is_set = match name {
            "crashes" => Bound::assign(&mut limits.crashes, limit),
            "duplications" => Bound::assign(&mut limits.duplications, limit),
            "votes against" => Bound::assign(&mut limits.refusals, limit),
            "outcome queries" => Bound::assign(&mut limits.questions, limit),
            "waiting promises per node" => Bound::assign(&mut limits.promises, limit),
            "rounds of consensus" => Bound::assign(&mut limits.rounds, limit),
            "lost disks" => Bound::assign(&mut limits.lost_disks, limit),
            _ => false,
        };
        self.bounds = bounds(limits);
        is_set
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::safety(&self.limits);
        all.extend(properties::reachable(&self.limits));
        all.extend(quorate_check::overlaps(self.overlapping));
        all
    }

    fn liveness(&self) -> Liveness<Self> {
        self.liveness.clone()
    }

    fn about(&self) -> String {
        "Client 0 begins transactions. Each participant has a resource, such as a database, which votes as the client with the \
         node's number. A transaction commits only if all vote yes. The coordinator forgets an aborted one at once \
         (presumed abort).".to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "n1.1.2",
                "a transaction: the second that n1 coordinates in epoch 1, which a restart ends",
            ),
            ("r0", "the request of caller 0"),
        ]
    }

    fn display_machine(&self, node: &Node) -> String {
        display::line(node)
    }

    fn columns(&self, node: &Node) -> Vec<Field> {
        display::columns(node)
    }

    fn spellings(&self) -> Vec<(String, String)> {
        let callers = (0..).map(RequestId).zip(&self.planned);
        let begin = |(request, (_, nodes)): (RequestId, &(NodeId, Vec<NodeId>))| {
            let names = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(" and ");
            (
                format!("begin {request} at {nodes:?}"),
                format!("begin a transaction of {names} ({request})"),
            )
        };
        let mut all = Vec::from_iter(callers.map(begin));
        for (text, words) in [
            (", mode: Blocking", ""),
            (", work: ()", ""),
            ("note that ", "confirm that the decision on "),
        ] {
            all.push((text.to_owned(), words.to_owned()));
        }
        all
    }

    fn exhausted(&self, state: &State<Self>) -> Vec<&'static str> {
        let surroundings = state.clients();
        let are_begun = surroundings.callers().iter().all(|caller| caller.asked);
        let mut resources = surroundings.resources();
        let must_agree = surroundings.refusals() >= self.limits.refusals
            && resources.any(|(_, _, one)| one.asked && one.voted.is_none());
        let refusals = must_agree.then_some("votes against");
        Vec::from_iter(
            are_begun
                .then_some("transactions")
                .into_iter()
                .chain(refusals),
        )
    }

    fn display_clients(&self, surroundings: &Surroundings) -> String {
        surroundings.display()
    }

    fn label(&self, request: &Request<Node>) -> String {
        match &request.command {
            Command::Begin { request, work, .. } => {
                let nodes: Vec<NodeId> = work.iter().map(|(node, ())| *node).collect();
                format!("begin {request} at {nodes:?}")
            }
            Command::Ask { txn, .. } => format!("outcome of {txn}?"),
            Command::Prepared { txn, vote } => match vote {
                Vote::Yes => format!("vote yes in {txn}"),
                Vote::No => format!("vote no in {txn}"),
            },
            Command::Done { txn } => format!("note that {txn} is carried out"),
        }
    }
}

/// Returns the highest ballot round that a Paxos acceptor has promised for any undecided transaction, or 0 if there is
/// none. `known` is the acceptor's durable state.
fn highest_round(known: &paxos::Durable<TxnId, Decision>) -> u64 {
    let open = known
        .instances
        .values()
        .filter_map(|instance| match instance {
            paxos::Instance::Open(acceptor) => Some(acceptor.promised.round),
            paxos::Instance::Decided(_) => None,
        });
    open.max().unwrap_or_default()
}
