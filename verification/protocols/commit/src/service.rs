//! A model of the machine that the transaction service runs: [`External`](quorate_commit::external::External) inside
//! [`Views`].
//!
//! Callers repeat their requests and query outcomes, each resource has work of its own, and an operator removes and
//! replaces members and resolves transactions. There are two kinds of invariants:
//!
//! - `world` checks what callers and resources receive from all nodes together, such as agreement.
//! - `audit` checks each step of one node against the commands, messages and timeouts that the node has received.
//!
//! The simulation changes the members while transactions are open. The searches begin with the disks that such a change
//! leaves, which keeps them small enough to check liveness.

mod audit;
mod audited;
mod operator;
mod plan;
mod properties;
mod resource;
mod scopes;
#[cfg(all(feature = "entry", not(test)))]
pub(crate) mod simulation;
mod world;

pub use scopes::scope;

use crate::{CALLERS, display, resource_of};
use audited::{Audited, Observation};
use plan::Plan;
use quorate_commit::{self as commit, Mode, Timer, external};
use quorate_machine::{Machine, NodeId};
use quorate_model::liveness::is_quiet;
use quorate_model::{Bounds, Liveness, Property, Protocol, Request, State, Up};
use quorate_views::{self as views, View, Views};
use world::World;

/// The machine under test.
type Member = Views<Audited>;

type Found = State<ServiceModel>;

/// The value of `Request::client` for the operator. Callers use 0, and a resource uses the id of its first member.
const OPERATOR: u8 = 100;

/// The nodes, callers, resources and operator of one [`Plan`].
pub(crate) struct ServiceModel {
    name: String,
    plan: Plan,
    /// The members of all views, in ascending order.
    nodes: Vec<NodeId>,
    configs: Vec<views::Config<Audited>>,
    bounds: Bounds,
    liveness: Liveness<Self>,
}

impl ServiceModel {
    fn new(name: &str, plan: Plan, liveness: Liveness<Self>) -> Self {
        let members = plan.views.iter().flat_map(|view| view.members.clone());
        let nodes = View::new(0, members).members;
        let config = |&id: &NodeId| {
            let (settings, earlier_changes) = (plan.settings.clone(), plan.earlier_changes);
            let within =
                move |view: &View| settings.config(id, view.names(), earlier_changes + view.number);
            views::Config {
                learn: audited::take_over,
                ..views::Config::new(id, plan.views[0].members.clone(), within)
            }
        };
        ServiceModel {
            name: name.to_owned(),
            configs: nodes.iter().map(config).collect(),
            bounds: plan.bounds(),
            nodes,
            plan,
            liveness,
        }
    }

    fn index(&self, node: NodeId) -> usize {
        self.nodes.partition_point(|other| *other < node)
    }

    /// The disk of a node, whether it is running or not.
    fn disk_of<'a>(&self, state: &'a Found, node: NodeId) -> Option<&'a views::Durable<Audited>> {
        state.disks().nth(self.index(node)).flatten()
    }
}

fn request(client: u8, node: NodeId, command: external::Command<plan::Share>) -> Request<Member> {
    Request {
        client,
        node,
        command: views::Command::Part(command),
    }
}

impl Protocol for ServiceModel {
    type Machine = Member;
    type Clients = World;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &views::Config<Audited> {
        &self.configs[self.index(node)]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn disk(&self, node: NodeId) -> views::Durable<Audited> {
        let mut disk = views::Durable::default();
        for (_, record) in self.plan.records.iter().filter(|(at, _)| *at == node) {
            Audited::apply(&mut disk.part, record);
        }
        disk
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.plan.away != Some(node)
    }

    // With unlimited losses, the rounds of Paxos would be unbounded.
    fn loses_messages(&self) -> bool {
        let mut calls = self.plan.calls.iter();
        calls.all(|call| call.mode == Mode::Blocking)
    }

    fn is_busy(&self, node: &Up<Member>) -> bool {
        !node.unsynced.is_empty()
    }

    fn fires(&self, state: &Found, _: NodeId, _: views::Timer<Timer>) -> bool {
        is_quiet(self, state)
    }

    fn exceeded(&self, state: &Found) -> Option<&'static str> {
        let away = state.nodes().nth(self.index(self.plan.away?))?;
        away.up().map(|_| plan::AWAY)
    }

    fn omitted(&self) -> Vec<&'static str> {
        Vec::from_iter(self.plan.away.map(|_| "recovery"))
    }

    fn clients(&self) -> World {
        World::new(&self.plan)
    }

    fn requests(&self, state: &Found, out: &mut Vec<Request<Member>>) {
        let (world, plan) = (state.clients(), &self.plan);
        let mut push = |client, node, command| {
            out.push(request(client, node, external::Command::Commit(command)));
        };
        world.caller_commands(plan, |node, command| push(CALLERS, node, command));
        world.resource_commands(plan, |node, command| {
            push(resource_of(plan.resource_of(node)), node, command);
        });
        out.extend(operator::changes(state, self));
        out.extend(operator::resolutions(state, self));
    }

    fn requested(&self, world: &mut World, request: &Request<Member>) {
        match &request.command {
            views::Command::Enter(view) => world.change_members(&self.plan, view),
            views::Command::Part(command) => world.submit(&self.plan, request.node, command),
        }
    }

    fn output(&self, world: &mut World, from: NodeId, output: &views::Output<Audited>) {
        if let views::Output::Part(observation) = output {
            world.observe(&self.plan, from, observation);
        }
    }

    fn shows_output(&self, output: &views::Output<Audited>) -> bool {
        !matches!(
            output,
            views::Output::Part(Observation::Started | Observation::VoteReceived { .. })
        )
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::of_states(&self.plan)
    }

    fn liveness(&self) -> Liveness<Self> {
        self.liveness.clone()
    }

    fn about(&self) -> String {
        format!(
            "The members run the machine of the transaction service. Client 0 begins transactions, each resource votes as the \
             client with the number of its first member, and client {OPERATOR} is the operator."
        )
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "n1.1.2",
                "the second transaction that n1 coordinates in epoch 1",
            ),
            ("work: 302", "the share of n2 in request r3"),
        ]
    }

    fn display_machine(&self, member: &Member) -> String {
        let node = member.machine().map(Audited::commit);
        node.map_or_else(|| "not a member".to_owned(), display::line)
    }

    fn display_clients(&self, world: &World) -> String {
        world.display()
    }

    fn label(&self, request: &Request<Member>) -> String {
        match &request.command {
            views::Command::Part(external::Command::Commit(commit::Command::Begin {
                request,
                work,
                ..
            })) => {
                let nodes = Vec::from_iter(work.iter().map(|(node, _)| node));
                format!("begin {request} at {nodes:?}")
            }
            command => format!("{command:?}"),
        }
    }
}
