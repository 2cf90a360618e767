//! Liveness of Paxos: every request is eventually answered.
//!
//! # Guarantees
//!
//! **A request is answered** if the node that received it stays up. A proposal returns the decided value, and a read
//! returns that value or "undecided".
//!
//! # Assumptions
//!
//! Safety needs none of the following assumptions, but liveness does:
//!
//! - **A majority stays up**, or restarts.
//! - **A message that is resent for ever eventually arrives** (strong fairness). The checker assumes this separately for
//!   each link and each kind of message. A proposer resends its requests, so it tolerates a bounded number of lost
//!   messages and of crashes of other nodes.
//! - **Disks sync and timers fire.** A sync or a timer that stays pending eventually happens (weak fairness).
//! - **Competing proposers eventually stop timing out early.** This is the *timing assumption*. A timeout is early if a
//!   message is in flight or a sync is pending, and the checker allows only a bounded number of early timeouts. In
//!   production, randomized exponential backoff approximates this assumption.
//!
//! To show that each assumption is needed, [`scope`] includes a configuration without that assumption. The checker must
//! find a *lasso* there: a counterexample that ends in a cycle. For example, without the timing assumption, two proposers
//! can preempt each other for ever (Fischer, Lynch and Paterson, 1985). This happens even if all messages arrive, all
//! disks sync and all timers fire. A single proposer needs no timing assumption.
//!
//! # The model
//!
//! The nodes run [`quorate_paxos::Paxos`]. A client records only whether it has sent its request and received the answer.
//! If timers may fire at any moment, proposers can preempt each other for ever with ever higher rounds. To detect this as
//! a cycle, the checker treats two states as equal if all their rounds differ by the same amount.

mod rounds;

use super::{Key, Member, configs, is_too_late};
use quorate_machine::NodeId;
use quorate_model::{
    Bounds, Fairness, Liveness, Node, Pattern, Property, Protocol, Request, Scope, State,
};
use quorate_paxos::{Command, Config, Durable, Message, Output, invariants};

/// The property that every request is eventually answered.
pub const ANSWERED: &str = "a request is answered";

const ANSWERED_BY_MAJORITY: &str = "a request is answered while a node is down";

/// If a configuration is expected to violate liveness, the checker must find the counterexample within this number of
/// states.
const LASSO_STATES_MAX: usize = 100_000;
const KEY: Key = 1;

/// A model of Paxos for liveness checking.
pub struct PaxosLiveness {
    name: &'static str,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
    limits: Limits,
    bounds: Bounds,
    missing: Missing,
}

/// The limits and options of one liveness configuration.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of nodes.
    pub nodes: u32,
    /// The number of proposers. Each of the nodes 1 to `proposers` has a client that proposes a value.
    pub proposers: u32,
    /// Whether the last node has a client that reads.
    pub reads: bool,
    /// The maximum number of crashes, summed over all nodes.
    pub crashes: u8,
    /// The maximum number of lost messages.
    pub losses: u8,
    /// The maximum number of premature timeouts, or `None` for no limit. A timeout is premature if a message is still
    /// in flight or a disk sync is pending.
    pub untimely: Option<u8>,
}

/// Selects which assumption, if any, a liveness check leaves out. If `Timing` or `Majority` is left out, the checker
/// must find an execution in which a request is never answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// The configuration keeps all assumptions, so every request must be answered.
    ///
    /// Each list entry adds a check that one fairness assumption is necessary. The entry names the assumption and the
    /// actions that it guarantees, such as disk syncs. The added check may postpone the named actions for ever, and must
    /// find a request that is never answered.
    Nothing(Vec<(&'static str, Pattern)>),
    /// Drops the assumption that crashed nodes restart. A majority stays up, so every request must still be answered.
    Recovery,
    /// Drops the assumption that early timeouts eventually stop. Two proposers can preempt each other for ever.
    Timing,
    /// Drops the assumption that a majority stays up. Half or more of the nodes may crash and never restart.
    Majority,
}

/// Returns the liveness configurations to check for `scope`: quick, CI or deep.
pub fn scope(scope: Scope) -> Vec<PaxosLiveness> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].concat(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits, missing)| PaxosLiveness::new(name, limits, missing))
        .collect()
}

type Named = (&'static str, Limits, Missing);

const ONE: Limits = Limits {
    nodes: 3,
    proposers: 1,
    reads: false,
    crashes: 0,
    losses: 0,
    untimely: Some(0),
};

const TWO: Limits = Limits {
    proposers: 2,
    ..ONE
};

fn quick() -> Vec<Named> {
    vec![
        (
            "one proposer, and two lost messages",
            Limits { losses: 2, ..ONE },
            Missing::Nothing(vec![
                ("proposers that retransmit", Pattern::timers()),
                ("disks that sync", Pattern::syncs()),
                ("promises that arrive", Pattern::deliveries_of("Promised")),
                (
                    "acceptances that arrive",
                    Pattern::deliveries_of("Accepted"),
                ),
            ]),
        ),
        (
            "one proposer, whose timer fires at any moment",
            Limits {
                nodes: 2,
                untimely: None,
                ..ONE
            },
            Missing::Nothing(Vec::new()),
        ),
        (
            "two proposers, no premature timeout, and a lost message",
            Limits {
                nodes: 2,
                losses: 1,
                ..TWO
            },
            Missing::Nothing(vec![("proposers that try again", Pattern::timers())]),
        ),
        (
            "no timing assumption",
            Limits {
                nodes: 2,
                untimely: None,
                ..TWO
            },
            Missing::Timing,
        ),
        (
            "one proposer, and another node that never restarts",
            Limits { crashes: 1, ..ONE },
            Missing::Recovery,
        ),
        (
            "a majority stays down",
            Limits { crashes: 2, ..ONE },
            Missing::Majority,
        ),
    ]
}

fn ci() -> Vec<Named> {
    vec![
        (
            "two proposers of three, no premature timeout",
            TWO,
            Missing::Nothing(Vec::new()),
        ),
        (
            "a proposer, a reader and one premature timeout",
            Limits {
                nodes: 2,
                reads: true,
                untimely: Some(1),
                ..ONE
            },
            Missing::Nothing(Vec::new()),
        ),
    ]
}

fn deep() -> Vec<Named> {
    vec![(
        "two proposers of three, and one premature timeout",
        Limits {
            untimely: Some(1),
            ..TWO
        },
        Missing::Nothing(Vec::new()),
    )]
}

impl PaxosLiveness {
    /// A model within these limits.
    pub fn new(name: &'static str, limits: Limits, missing: Missing) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        PaxosLiveness {
            name,
            configs: configs(&nodes),
            nodes,
            bounds: Bounds {
                crashes: limits.crashes,
                duplications: 0,
                in_flight: 20,
                unsynced: 3,
                own: vec![
                    ("proposers", limits.proposers.into()),
                    ("readers", limits.reads.into()),
                    ("losses", limits.losses.into()),
                    (
                        "premature timeouts",
                        limits.untimely.unwrap_or(u8::MAX).into(),
                    ),
                ],
            },
            limits,
            missing,
        }
    }

    /// Returns the node of each client, and the value that the client proposes, or `None` if it reads.
    fn client_requests(&self) -> impl Iterator<Item = (NodeId, Option<u8>)> {
        let proposals = (1..=self.limits.proposers).map(|node| (NodeId(node), Some(node as u8)));
        let reader = self
            .limits
            .reads
            .then_some((NodeId(self.limits.nodes), None));
        proposals.chain(reader)
    }

    /// Returns whether every request was answered, or was lost in a crash of its node.
    fn all_answered(&self, state: &State<Self>) -> bool {
        let mut clients = self.client_requests().zip(state.clients().0.iter());
        clients.all(|((node, _), phase)| {
            *phase != Asking::Asked || (self.limits.crashes > 0 && has_no_attempt(state, node))
        })
    }
}

/// Returns whether `node` is down, or is neither proposing nor reading any key.
fn has_no_attempt(state: &State<PaxosLiveness>, node: NodeId) -> bool {
    let node = state.nodes().nth(node.0 as usize - 1);
    let machine = node.and_then(Node::machine);
    machine.is_none_or(|paxos| paxos.attempts().is_empty())
}

/// The progress of a client's single request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Asking {
    Idle,
    Asked,
    Answered,
}

/// The progress of each client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients(Vec<Asking>);

impl Protocol for PaxosLiveness {
    type Machine = Member;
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

    fn is_dead(&self, message: &Message<Key, u8>, receiver: &Durable<Key, u8>) -> bool {
        is_too_late(message, receiver)
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Clients {
        Clients(self.client_requests().map(|_| Asking::Idle).collect())
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Member>>) {
        let clients = (0_u8..).zip(self.client_requests()).zip(&state.clients().0);
        let idle = clients.filter(|(_, phase)| **phase == Asking::Idle);
        out.extend(idle.map(|((client, (node, value)), _)| {
            let (request, key) = (client.into(), KEY);
            let command = match value {
                Some(value) => Command::Propose {
                    request,
                    key,
                    value,
                },
                None => Command::Read { request, key },
            };
            Request {
                client,
                node,
                command,
            }
        }));
    }

    fn requested(&self, clients: &mut Clients, request: &Request<Member>) {
        clients.0[usize::from(request.client)] = Asking::Asked;
    }

    fn output(&self, clients: &mut Clients, _: NodeId, output: &Output<Key, u8>) {
        if let Output::Decided { request, .. } | Output::Undecided { request } = output {
            clients.0[*request as usize] = Asking::Answered;
        }
    }

    fn stepped(
        &self,
        _: &Clients,
        node: NodeId,
        before: &Member,
        after: &Member,
    ) -> Result<Option<Clients>, &'static str> {
        invariants::step(before, after)?;
        invariants::node(self.config(node), after)?;
        Ok(None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        crate::properties::OF_STEPS.to_vec()
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let mut running = state.nodes().filter_map(Node::up);
        let is_full = running.any(|up| up.gate().waiting().len() > 16);
        is_full.then_some("waiting promises per node")
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn columns(&self, paxos: &Self::Machine) -> Vec<quorate_model::Field> {
        crate::display::columns(paxos)
    }

    fn liveness(&self) -> Liveness<Self> {
        let mut liveness = Liveness::default().losses(self.limits.losses).leads_to(
            ANSWERED,
            |state: &State<Self>, _: &Self| state.clients().0.contains(&Asking::Asked),
            |state: &State<Self>, model: &Self| model.all_answered(state),
        );
        let described = "proposers time out only when nothing is in flight";
        liveness = match self.limits.untimely {
            Some(untimely) => liveness.timely(described, untimely, |moment| moment.is_quiet()),
            // Timers that fire at any moment fill the queue of promises that wait for the disk.
            None => liveness.assume_within_bounds(),
        };
        let recoveries = Pattern::recoveries();
        match &self.missing {
            Missing::Nothing(without) => without.iter().fold(liveness, |liveness, (what, whom)| {
                liveness.without(*what, ANSWERED, whom.clone(), Fairness::None)
            }),
            // The first property implies this one. It is undecided unless a proposer is at work while a node is down.
            Missing::Recovery => liveness.fair(recoveries, Fairness::None).leads_to(
                ANSWERED_BY_MAJORITY,
                |state: &State<Self>, _: &Self| {
                    state.nodes().any(|node| node.up().is_none())
                        && state.machines().any(|paxos| !paxos.attempts().is_empty())
                },
                |state: &State<Self>, model: &Self| model.all_answered(state),
            ),
            Missing::Timing => liveness
                .modulo("round numbers", |_, state| rounds::canonical_state(state))
                .must_fail(LASSO_STATES_MAX),
            Missing::Majority => liveness
                .fair(recoveries, Fairness::None)
                .must_fail(LASSO_STATES_MAX),
        }
    }
}
