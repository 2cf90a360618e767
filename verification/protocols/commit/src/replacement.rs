//! A model of two-phase commit in which a member is replaced, and its resource survives.
//!
//! Nodes 1 and 2 are the initial members, and node 1 coordinates one transaction. At any moment, node 1 or node 2 may be
//! lost. Node 3, the *successor*, then replaces the lost node and takes over its resource. As in production, the nodes
//! run [`External`] (for resources that outlive a node) inside [`Views`] (for membership changes).
//!
//! A node that cannot learn the decision reports the transaction as *unresolved*, and a simulated operator decides it.
//! The operator commits if the caller or a resource has received a commit, and aborts otherwise.
//!
//! In a *forced removal*, node 3 is an initial member too, and resources do not outlive their members. Nodes 2 and 3 continue
//! without the coordinator, which may not notice that, and still answers its caller.

use crate::{CALLERS, Surroundings, resource_of};
use quorate_commit::external::{self, External};
use quorate_commit::invariants::{self, AC1, AC3};
use quorate_commit::{self as commit, Decision, Mode, Phase, RequestId, Timer, TxnId, Vote};
use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Property, Protocol, Request, Scope, State, Up, ensure};
use quorate_views::{self as views, View, Views};
use std::collections::BTreeSet;

/// The machine under test.
pub type Member = Views<External<()>>;

type Found = State<ReplacementModel>;

const COORDINATOR: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const SUCCESSOR: NodeId = NodeId(3);
const NODES: [NodeId; 3] = [COORDINATOR, OTHER, SUCCESSOR];

/// The value of `Request::client` for the operator. The caller uses 0, and 1 to 3 are reserved for the resources.
const OPERATOR: u8 = 4;

/// The name of a bound that stops the search once a node learns that a majority has adopted the new membership.
///
/// The node reports this with `Output::Settled`. That output only permits a further membership change, and this model has
/// just one change.
const SETTLED: &str = "settled views";

/// The name of a bound that lets only the coordinator crash, and only before its forced removal.
const OTHER_CRASHES: &str = "other crashes than the coordinator's before its removal";

/// A caller and a resource of a remaining member never receive different decisions.
const TRUE_OUTCOME: &str = "a reported outcome is true";

/// The role that the member to be replaced has in the transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Participant,
    Coordinator,
    Both,
}

/// The parameters of one model configuration.
#[derive(Clone, Copy)]
struct Plan {
    lost: Role,
    /// Whether the coordinator is removed by force instead of being replaced.
    is_forced: bool,
    /// The maximum number of outcome queries.
    questions: u8,
    mode: Mode,
    /// How many committed transactions a coordinator still remembers after all participants have acknowledged them.
    remembered: usize,
    refusals: u8,
    crashes: u8,
    duplications: u8,
}

/// Returns the model configurations to check in `scope`.
pub fn scope(scope: Scope) -> Vec<ReplacementModel> {
    let calm = |lost| Plan {
        lost,
        is_forced: false,
        questions: 0,
        mode: Mode::Blocking,
        remembered: 1,
        refusals: 0,
        crashes: 0,
        duplications: 0,
    };
    let forced = Plan {
        is_forced: true,
        ..calm(Role::Coordinator)
    };
    let quick = [
        ("a participant", calm(Role::Participant)),
        ("a coordinator that takes part", calm(Role::Both)),
    ];
    let ci = [
        ("a forced removal", forced),
        (
            "a query after a crash, and then a removal",
            Plan {
                crashes: 1,
                questions: 1,
                ..forced
            },
        ),
        (
            "consensus, and then a removal",
            Plan {
                mode: Mode::NonBlocking,
                ..forced
            },
        ),
        (
            "a coordinator that takes no part, and a duplicate",
            Plan {
                duplications: 1,
                ..calm(Role::Coordinator)
            },
        ),
        (
            "a participant, and no outcomes retained",
            Plan {
                remembered: 0,
                ..calm(Role::Participant)
            },
        ),
        (
            "a coordinator that takes part, a vote against and a crash",
            Plan {
                refusals: 1,
                crashes: 1,
                ..calm(Role::Both)
            },
        ),
        (
            "a coordinator that takes part, and consensus",
            Plan {
                mode: Mode::NonBlocking,
                ..calm(Role::Both)
            },
        ),
    ];
    let plans = match scope {
        Scope::Quick => quick.to_vec(),
        Scope::Ci => [&quick[..], &ci].concat(),
        Scope::Deep => Vec::new(),
    };
    let model = |(name, plan)| ReplacementModel::new(name, plan);
    plans.into_iter().map(model).collect()
}

/// A model of one transaction and the replacement of one member.
pub struct ReplacementModel {
    name: String,
    plan: Plan,
    configs: [views::Config<External<()>>; 3],
    bounds: Bounds,
}

/// The environment of the nodes: the caller, the resources and the operator. A resource is always identified by the id of
/// its original node, even after node 3 has replaced that node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    surroundings: Surroundings,
    is_replaced: bool,
    /// The members that have reported that they cannot learn the decision (`Output::Unresolved`). A member is removed
    /// from this set when it passes a decision to its resource.
    unresolved: BTreeSet<(NodeId, TxnId)>,
    has_resolved: bool,
    has_settled: bool,
    /// The decision that node 3 has sent to the lost member's resource after replacing that member. In a forced removal, the
    /// decision that the participant has sent to its resource after the announcement.
    inherited: Option<Decision>,
}

impl ReplacementModel {
    fn new(name: &str, plan: Plan) -> Self {
        let config = |id: NodeId| {
            let within = move |view: &View| {
                let config = commit::Config {
                    remembered: plan.remembered,
                    ..commit::Config::new(id, view.names())
                };
                let mut config = external::Config::new(config.after_changes(view.number));
                config.outlives_member = !plan.is_forced;
                config
            };
            let founders = match (plan.is_forced, id) {
                (true, _) => &NODES[..],
                (false, SUCCESSOR) => &[],
                (false, _) => &[COORDINATOR, OTHER],
            };
            views::Config {
                learn: external::take_over,
                ..views::Config::new(id, founders.iter().copied(), within)
            }
        };
        let mut own = vec![
            ("transactions", 1),
            ("replaced members", 1),
            (SETTLED, 0),
            ("votes against", plan.refusals.into()),
            ("ended transactions remembered", plan.remembered as u64),
            ("retransmissions before the replacement", 0),
            ("events during a sync", 0),
            ("requests and timeouts during the replacement", 0),
        ];
        let has_consensus = plan.mode == Mode::NonBlocking || plan.is_forced;
        own.extend(has_consensus.then_some(("consensus retransmissions", 0)));
        if plan.is_forced {
            own.extend([
                ("outcome queries", plan.questions.into()),
                (OTHER_CRASHES, 0),
            ]);
        }
        ReplacementModel {
            name: match plan.is_forced {
                true => name.to_owned(),
                false => format!("a resource outlives {name}"),
            },
            plan,
            configs: NODES.map(config),
            bounds: Bounds {
                crashes: plan.crashes,
                duplications: plan.duplications,
                in_flight: 2,
                // Allow several unsynced writes. During a sync, a node handles no external event, but it still handles
                // messages to itself. Each of those messages can cause another write.
                unsynced: 6,
                own,
            },
        }
    }

    /// Returns the initial member that is lost, and the one that stays.
    fn lost_and_kept(&self) -> (NodeId, NodeId) {
        match self.plan.lost {
            Role::Participant => (OTHER, COORDINATOR),
            Role::Coordinator | Role::Both => (COORDINATOR, OTHER),
        }
    }

    fn lost(&self) -> NodeId {
        self.lost_and_kept().0
    }

    fn participants(&self) -> &'static [NodeId] {
        match self.plan.lost {
            Role::Coordinator => &[OTHER],
            Role::Participant | Role::Both => &[COORDINATOR, OTHER],
        }
    }

    /// Returns the original owner of the resource that `node` uses. For node 3 (`SUCCESSOR`), that is the lost member.
    /// Every other node uses its own resource.
    fn first_member(&self, node: NodeId) -> NodeId {
        if node == SUCCESSOR { self.lost() } else { node }
    }

    /// Returns whether the change is complete: node 3, the successor, has durably entered the new view. In a forced removal,
    /// the participant has.
    fn has_changed(&self, state: &Found) -> bool {
        let id = if self.plan.is_forced {
            OTHER
        } else {
            SUCCESSOR
        };
        node(state, id).durable().number() > 0
    }

    /// Returns the operator's next command for replacing the lost member, if any.
    ///
    /// The operator first announces the new membership to the lost member. That member leaves and erases its state, which
    /// reduces the number of states to check. The operator then announces it to node 3, which becomes a member. The
    /// remaining member needs no command, because it learns of the change when node 3 asks it for records.
    ///
    /// A forced removal is announced only to the participant.
    fn next_change(&self, state: &Found) -> Option<Request<Member>> {
        let (lost, kept) = self.lost_and_kept();
        let has_heard = |id| node(state, id).durable().heard_of() > 0;
        let node = match state.clients().is_replaced {
            false if self.plan.is_forced => kept,
            false => lost,
            true if self.plan.is_forced => return None,
            true if has_heard(lost) && !has_heard(SUCCESSOR) => SUCCESSOR,
            true => return None,
        };
        Some(Request {
            client: OPERATOR,
            node,
            command: views::Command::Enter(View::new(1, [kept, SUCCESSOR])),
        })
    }

    fn resource_requests(&self, state: &Found, out: &mut Vec<Request<Member>>) {
        let world = state.clients();
        let repeats = world.is_replaced || state.spent().crashes > 0;
        let refuses = world.surroundings.refusals() < self.plan.refusals;
        for (first, txn, resource) in world.surroundings.resources() {
            let is_taken_over = world.is_replaced && first == self.lost();
            let node = if is_taken_over { SUCCESSOR } else { first };
            let Some(machine) = machine(state, node) else {
                continue;
            };
            let phase = machine.commit().participant().phase(txn);
            let awaited = matches!(phase, Some(Phase::Decided { done: false, .. }));
            let commands = resource.commands(txn, repeats, refuses, awaited);
            let request = |command| part(resource_of(first), node, command);
            out.extend(commands.map(external::Command::Commit).map(request));
        }
    }

    fn reachable(&self) -> Vec<Property<Self>> {
        let inherits = |decision| {
            move |state: &Found, _: &Self| {
                let world = state.clients();
                world.inherited == Some(decision) && !world.has_resolved
            }
        };
        let Plan { lost, mode, .. } = self.plan;
        let mut all = Vec::new();
        if self.plan.is_forced {
            let name = "the participant learns of a reported abort after the removal";
            all.push(Property::sometimes(name, |state: &Found, _| {
                let world = state.clients();
                world.inherited == Some(Decision::Abort)
                    && world.surroundings.callers()[0].answers.aborted
            }));
            return all;
        }
        if lost != Role::Coordinator {
            let name = "the successor learns of a commit from another member";
            all.push(Property::sometimes(name, inherits(Decision::Commit)));
        }
        if lost == Role::Participant || mode == Mode::NonBlocking {
            let name = "the successor learns of an abort from another member";
            all.push(Property::sometimes(name, inherits(Decision::Abort)));
        } else {
            let name = "the operator resolves a transaction";
            all.push(Property::sometimes(name, |state: &Found, _| {
                state.clients().has_resolved && state.clients().unresolved.is_empty()
            }));
        }
        all
    }
}

fn node(state: &Found, id: NodeId) -> &quorate_model::Node<Member> {
    let mut nodes = state.nodes();
    nodes.nth(id.0 as usize - 1).expect("the node exists")
}

/// Returns the two-phase commit machine of node `id`, if that node is up and a member.
fn machine(state: &Found, id: NodeId) -> Option<&External<()>> {
    node(state, id).machine()?.machine()
}

fn part(client: u8, node: NodeId, command: external::Command<()>) -> Request<Member> {
    Request {
        client,
        node,
        command: views::Command::Part(command),
    }
}

fn is_committed(world: &World) -> bool {
    let mut told = world.surroundings.told();
    told.any(|(_, decision)| decision == Decision::Commit)
}

impl Protocol for ReplacementModel {
    type Machine = Member;
    type Clients = World;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &NODES
    }

    fn config(&self, node: NodeId) -> &views::Config<External<()>> {
        &self.configs[node.0 as usize - 1]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn is_dead(
        &self,
        message: &views::Message<External<()>>,
        receiver: &views::Durable<External<()>>,
    ) -> bool {
        match message {
            views::Message::Entered { .. } => true,
            views::Message::Part { view, .. } => *view < receiver.number(),
            views::Message::Piece(_) => receiver.number() > 0,
            views::Message::Fetch { .. } => false,
        }
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> World {
        World {
            surroundings: Surroundings::new(1),
            is_replaced: false,
            unresolved: BTreeSet::new(),
            has_resolved: false,
            has_settled: false,
            inherited: None,
        }
    }

    fn requests(&self, state: &Found, out: &mut Vec<Request<Member>>) {
        let world = state.clients();
        if !world.surroundings.callers()[0].asked {
            let begin = commit::Command::Begin {
                request: RequestId(0),
                mode: self.plan.mode,
                work: self.participants().iter().map(|node| (*node, ())).collect(),
            };
            return out.push(part(CALLERS, COORDINATOR, external::Command::Commit(begin)));
        }
        out.extend(self.next_change(state));
        if let Some(txn) = world.surroundings.callers()[0].txn
            && world.surroundings.questions() < self.plan.questions
            && state.spent().crashes > 0
        {
            let request = RequestId(0);
            let ask = external::Command::Commit(commit::Command::Ask { request, txn });
            out.push(part(CALLERS, COORDINATOR, ask));
        }
        if world.is_replaced && !self.has_changed(state) {
            return;
        }
        self.resource_requests(state, out);
        // Let the operator decide only in blocking mode with a lost coordinator. In all other configurations, the
        // coordinator or Paxos can still decide.
        if self.lost() == COORDINATOR && self.plan.mode == Mode::Blocking {
            let decision = match is_committed(world) {
                true => Decision::Commit,
                false => Decision::Abort,
            };
            out.extend(world.unresolved.iter().map(|&(node, txn)| {
                part(OPERATOR, node, external::Command::Resolve { txn, decision })
            }));
        }
    }

    fn requested(&self, world: &mut World, request: &Request<Member>) {
        match &request.command {
            views::Command::Enter(_) => world.is_replaced = true,
            views::Command::Part(external::Command::Commit(command)) => {
                let first = self.first_member(request.node);
                world.surroundings.says(first, command);
            }
            views::Command::Part(_) => world.has_resolved = true,
        }
    }

    fn output(&self, world: &mut World, from: NodeId, output: &views::Output<External<()>>) {
        if world.is_replaced && from == self.lost() && !self.plan.is_forced {
            return;
        }
        match output {
            views::Output::Settled(_) => world.has_settled = true,
            views::Output::Part(external::Output::Unresolved { txn }) => {
                world.unresolved.insert((from, *txn));
            }
            views::Output::Part(external::Output::Commit(output)) => {
                world.surroundings.hears(self.first_member(from), output);
                let (txn, decision) = match *output {
                    commit::Output::Commit { txn } => (txn, Decision::Commit),
                    commit::Output::Abort { txn } => (txn, Decision::Abort),
                    _ => return,
                };
                world.unresolved.remove(&(from, txn));
                if from == SUCCESSOR || (self.plan.is_forced && world.is_replaced) {
                    world.inherited = Some(decision);
                }
            }
            _ => {}
        }
    }

    fn is_busy(&self, node: &Up<Member>) -> bool {
        !node.unsynced.is_empty()
    }

    fn fires(&self, state: &Found, _: NodeId, timer: views::Timer<Timer>) -> bool {
        match timer {
            views::Timer::Part(Timer::Votes(_)) => {
                !state.clients().is_replaced && self.plan.questions == 0
            }
            views::Timer::Part(Timer::Waiting(_)) => self.has_changed(state),
            views::Timer::Part(Timer::Consensus { .. }) | views::Timer::Fetch => false,
        }
    }

    fn omitted(&self) -> Vec<&'static str> {
        vec!["message Entered", "timer Consensus", "timer Fetch"]
    }

    fn exceeded(&self, state: &Found) -> Option<&'static str> {
        let is_down = |id: &NodeId| node(state, *id).up().is_none();
        let may_crash = |id: &NodeId| *id == COORDINATOR && !state.clients().is_replaced;
        if self.plan.is_forced && NODES.iter().any(|id| is_down(id) && !may_crash(id)) {
            return Some(OTHER_CRASHES);
        }
        state.clients().has_settled.then_some(SETTLED)
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let listed = self.bounds.own.iter_mut().find(|own| own.0 == name);
        match listed {
            Some(own) if name == "votes against" => {
                Bound::assign(&mut self.plan.refusals, limit) && Bound::assign(&mut own.1, limit)
            }
            _ => false,
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let agreement = if self.plan.is_forced {
            TRUE_OUTCOME
        } else {
            AC1
        };
        let mut all = vec![
            Property::always_because(agreement, |state: &Found, _| {
                let surroundings = &state.clients().surroundings;
                let mut resources = surroundings.resources();
                let changed = resources.find(|(.., resource)| resource.contradicted);
                let split = invariants::disagreement(surroundings.told());
                let split = split.or(changed.map(|(_, txn, _)| txn));
                split.map_or(Ok(()), |txn| {
                    Err(format!("{txn} is both committed and aborted"))
                })
            }),
            Property::always_because(AC3, |state: &Found, model: &Self| {
                let resources = state.clients().surroundings.resources();
                let votes = resources.filter(|(.., resource)| resource.voted == Some(Vote::Yes));
                let is_unanimous = votes.count() == model.participants().len();
                ensure(is_unanimous || !is_committed(state.clients()), || {
                    "the transaction is committed without the yes of every resource".to_owned()
                })
            }),
        ];
        all.extend(self.reachable());
        all
    }

    fn about(&self) -> String {
        let lost = self.lost();
        match self.plan.is_forced {
            true => format!("During a transaction, {lost} is removed without being asked."),
            false => format!(
                "During a transaction, {SUCCESSOR} replaces {lost} and takes over its resource."
            ),
        }
    }

    fn display_clients(&self, world: &World) -> String {
        world.surroundings.display()
    }
}
