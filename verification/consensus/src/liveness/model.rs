//! The liveness model. Its clients only remember whether their command was submitted and answered.

use super::limits::{COMMANDS_MAX, RESTARTS};
use super::{APPLIED, ELECTED, Limits, MachineOf, Missing, Progress, REPLACED, STAYS, TimerClass};
use crate::Digits;
use crate::inspect::is_leader;
use crate::limits::{ENTRIES, WAITING};
use crate::model::{configs, genesis, session};
use quorate_machine::{Machine, NodeId, majority};
use quorate_model::liveness::{Moment, is_quiet};
use quorate_model::{
    Bounds, Envelope, Fairness, Liveness, Node, Pattern, Property, Protocol, Request, State,
};
use quorate_replicated::{Command, Config, Consensus, Index, Outcome, Output};

/// If an assumption is missing, a lasso must be found within this number of states.
const LASSO_STATES_MAX: usize = 60_000;

/// One configuration of a consensus protocol for the liveness checker.
pub struct Model<P: Progress> {
    name: String,
    nodes: Vec<NodeId>,
    configs: Vec<Config<Digits>>,
    limits: Limits,
    bounds: Bounds,
    missing: Missing,
    /// The nodes that never crash.
    steady: Vec<u32>,
    own: P,
}

/// For each command whether it was submitted and whether it was answered. `O` is the protocol's own part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Asked<O> {
    submitted: Vec<bool>,
    answered: Vec<bool>,
    /// The protocol's own history variables.
    pub observed: O,
}

/// The digit that a client appends.
fn digit(client: u8) -> u8 {
    client + 1
}

impl<P: Progress> Model<P> {
    /// A model within these limits.
    ///
    /// # Panics
    ///
    /// If there is no initial member, or there are more than 9 commands.
    pub fn new(name: impl Into<String>, own: P, missing: Missing) -> Self {
        let limits = own.limits();
        assert!(
            limits.commands <= COMMANDS_MAX,
            "a model has at most {COMMANDS_MAX} commands"
        );
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let genesis = genesis(limits.commands);
        let configs = configs(&nodes, limits.joins, &genesis, |config| {
            own.configure(config)
        });
        let mut bounds = own.bounds();
        bounds
            .own
            .extend((!limits.restarts).then_some((RESTARTS, 0)));
        Model {
            name: name.into(),
            configs,
            bounds,
            nodes,
            limits,
            missing,
            steady: Vec::new(),
            own,
        }
    }

    /// Sets the nodes that never crash.
    #[doc(hidden)]
    #[must_use]
    pub fn with_steady_nodes(mut self, nodes: Vec<u32>) -> Self {
        self.steady = nodes;
        self
    }

    /// The protocol's part of the configuration.
    pub fn own(&self) -> &P {
        &self.own
    }

    /// The shared limits.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Whether all messages to running nodes have arrived, no disk is busy, and no timer of zero ticks is armed.
    pub fn is_at_rest(&self, state: &State<Self>) -> bool {
        let running = state.nodes().filter_map(Node::up);
        let mut timers = running.flat_map(|up| &up.timers);
        is_quiet(self, state) && timers.all(|timer| P::timer(*timer) != TimerClass::Immediate)
    }

    /// The running nodes that lead.
    pub fn leaders<'a>(
        &'a self,
        state: &'a State<Self>,
    ) -> impl Iterator<Item = (NodeId, &'a MachineOf<P>)> {
        let nodes = self.nodes.iter().zip(state.nodes());
        let running = nodes.filter_map(|(id, node)| Some((*id, node.machine()?)));
        running.filter(|(_, machine)| is_leader(*machine))
    }

    fn is_due(moment: &Moment<'_, Self>) -> bool {
        let (model, state) = (moment.protocol, moment.state);
        match P::timer(moment.timer) {
            TimerClass::Immediate => true,
            TimerClass::Periodic => model.is_at_rest(state),
            TimerClass::Election => {
                model.leaders(state).next().is_none() && model.is_at_rest(state)
            }
            TimerClass::Custom => P::is_due(moment),
        }
    }

    /// Whether some node leads, and a quorum that includes it knows it as the leader of the same term.
    fn is_led(&self, state: &State<Self>) -> bool {
        let view = |machine: &MachineOf<P>| (machine.leader(), machine.term());
        self.leaders(state).any(|(_, leader)| {
            let follows = |id: NodeId| {
                let node = state.nodes().nth(id.0 as usize - 1);
                node.and_then(Node::machine).map(view) == Some(view(leader))
            };
            let followers = || self.nodes.iter().filter(|id| follows(**id)).count();
            match P::members(leader) {
                Some(members) => members.decide(follows),
                None => followers() >= majority(self.nodes.len()),
            }
        })
    }

    /// Whether a majority runs, and all running nodes have applied every submitted command once.
    fn is_applied(&self, state: &State<Self>) -> bool {
        let has_all = |machine: &MachineOf<P>| {
            let digits = &machine.replicated().state;
            let mut clients = (0..self.limits.commands).zip(&state.clients().submitted);
            clients.all(|(client, submitted)| !submitted || digits.count(digit(client)) == 1)
        };
        state.machines().count() >= majority(self.nodes.len()) && state.machines().all(has_all)
    }

    /// Whether a running node follows a leader that is down, after every command was submitted.
    fn has_lost_leader(&self, state: &State<Self>) -> bool {
        let mut nodes = self.nodes.iter().zip(state.nodes());
        let is_followed = |id: NodeId| state.machines().any(|one| one.leader() == Some(id));
        !state.clients().submitted.contains(&false)
            && nodes.any(|(id, node)| node.up().is_none() && is_followed(*id))
    }

    /// Drops the assumption that this configuration is to show necessary.
    fn weaken(&self, liveness: Liveness<Self>) -> Liveness<Self> {
        let weakened = match &self.missing {
            Missing::Nothing(without) => {
                return without.iter().cloned().fold(
                    liveness,
                    |liveness, (label, property, pattern, fairness)| {
                        liveness.without(label, property, pattern, fairness)
                    },
                );
            }
            // The properties fail even with the strongest assumption about the network.
            Missing::Timing => liveness.fair(Pattern::deliveries(), Fairness::Strong),
            Missing::Losses(kind) => liveness.lossy(Pattern::deliveries_of(*kind)),
            Missing::Recovery => liveness.fair(Pattern::recoveries(), Fairness::None),
            Missing::Crashes => liveness,
        };
        weakened.must_fail(LASSO_STATES_MAX)
    }
}

impl<P: Progress> Protocol for Model<P> {
    type Machine = MachineOf<P>;
    type Clients = Asked<P::Observed>;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn config(&self, node: NodeId) -> &Config<Digits> {
        &self.configs[node.0 as usize - 1]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn nodes_staying_down(&self) -> usize {
        match self.limits.restarts {
            true => 0,
            false => {
                let crashing = self.nodes.iter().filter(|node| self.may_crash(**node));
                crashing.count().min(self.limits.crashes.into())
            }
        }
    }

    fn may_crash(&self, node: NodeId) -> bool {
        !self.steady.contains(&node.0)
    }

    fn disk(&self, node: NodeId) -> <MachineOf<P> as Machine>::Durable {
        self.own.disk(node)
    }

    fn is_dead(
        &self,
        message: &<MachineOf<P> as Machine>::Message,
        receiver: &<MachineOf<P> as Machine>::Durable,
    ) -> bool {
        self.own.is_dead(message, receiver)
    }

    fn is_consumed(&self, state: &State<Self>, envelope: &Envelope<MachineOf<P>>) -> bool {
        self.own.is_consumed(state, envelope)
    }

    fn fires(
        &self,
        state: &State<Self>,
        node: NodeId,
        timer: <MachineOf<P> as Machine>::Timer,
    ) -> bool {
        self.own.fires(state, node, timer)
    }

    fn clients(&self) -> Self::Clients {
        let none = vec![false; self.limits.commands.into()];
        Asked {
            submitted: none.clone(),
            answered: none,
            observed: Default::default(),
        }
    }

    /// A client submits its command to a leader at any time, and again when the system is at rest and the leader does
    /// not have it.
    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<MachineOf<P>>>) {
        self.own.requests(self, state, out);
        // Requests during an election would make the search many times as large.
        if !self.limits.restarts && !self.is_at_rest(state) {
            return;
        }
        let asked = state.clients();
        for (node, leader) in self.leaders(state) {
            let clients = (0..self.limits.commands).filter(|client| {
                let slot = usize::from(*client);
                let is_lost = || !asked.answered[slot] && !P::holds(leader, session(*client));
                !asked.submitted[slot] || is_lost() && self.is_at_rest(state)
            });
            out.extend(clients.map(|client| Request {
                client,
                node,
                command: Command::Write {
                    session: session(client),
                    sequence: 0,
                    command: digit(client),
                },
            }));
        }
    }

    fn requested(&self, asked: &mut Self::Clients, request: &Request<MachineOf<P>>) {
        if let Some(submitted) = asked.submitted.get_mut(usize::from(request.client)) {
            *submitted = true;
        }
        self.own.requested(&mut asked.observed, request);
    }

    fn output(&self, asked: &mut Self::Clients, _: NodeId, output: &Output<Digits>) {
        if let Output::Applied {
            session: of,
            outcome: Outcome::Applied(_) | Outcome::Repeated(_),
            ..
        } = output
        {
            for client in 0..self.limits.commands {
                asked.answered[usize::from(client)] |= session(client) == *of;
            }
        }
    }

    fn stepped(
        &self,
        asked: &Self::Clients,
        node: NodeId,
        before: &MachineOf<P>,
        after: &MachineOf<P>,
    ) -> Result<Option<Self::Clients>, &'static str> {
        let observed = self.own.stepped(&asked.observed, node, before, after)?;
        Ok(observed.map(|observed| Asked {
            observed,
            ..asked.clone()
        }))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        self.own.step_properties()
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let down = || self.nodes.len() - state.machines().count();
        if !self.limits.restarts && down() < usize::from(state.spent().crashes) {
            return Some(RESTARTS);
        }
        let mut running = state.nodes().filter_map(Node::up);
        let of_a_node = running.find_map(|up| {
            if up.gate().waiting().len() > 3 * self.limits.unsynced + 1 {
                Some(WAITING)
            } else if up.machine.last_index() > Index(self.limits.entries) {
                Some(ENTRIES)
            } else {
                self.own.node_exceeds(&up.machine)
            }
        });
        of_a_node.or_else(|| self.own.exceeded(state))
    }

    fn omitted(&self) -> Vec<&'static str> {
        let mut omitted = self.own.omitted();
        omitted.extend((!self.limits.restarts).then_some("recovery"));
        omitted
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let mut own = self.own.clone();
        let is_set = own.set_bound(name, limit);
        if is_set {
            *self = Model::new(&self.name, own, self.missing.clone());
        }
        is_set
    }

    fn about(&self) -> String {
        let assumptions = match &self.missing {
            Missing::Nothing(_) => "A majority stays up, losses are limited, and in the end messages are faster than timers.".to_owned(),
            Missing::Timing => "Timers may fire at any moment, for ever.".to_owned(),
            Missing::Losses(kind) => format!("The network may lose every message of the kind {kind}."),
            Missing::Recovery => "A node that crashes need not recover.".to_owned(),
            Missing::Crashes => "Nodes may crash again and again.".to_owned(),
        };
        format!("{assumptions} A search looks for a fair run that never makes progress.")
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        self.own.notation()
    }

    fn display_machine(&self, machine: &MachineOf<P>) -> String {
        self.own.display_machine(machine)
    }

    fn columns(&self, machine: &MachineOf<P>) -> Vec<quorate_model::Field> {
        self.own.columns(machine)
    }

    fn spellings(&self) -> Vec<(String, String)> {
        let clients = 0..self.limits.commands;
        Vec::from_iter(
            clients.flat_map(|client| crate::spelling::write(session(client), 0, digit(client))),
        )
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn liveness(&self) -> Liveness<Self> {
        let mut liveness = Liveness::<Self>::default().fair(Pattern::deliveries(), Fairness::Weak);
        for timer in P::ELECTION_TIMERS {
            liveness = liveness.fair(Pattern::timers_of(*timer), Fairness::Strong);
        }
        liveness = liveness
            .fair(Pattern::requests(), Fairness::Strong)
            .losses(self.limits.losses)
            .eventually(ELECTED, |state, model| {
                model.leaders(state).next().is_some()
            })
            .eventually_always(STAYS, |state, model| model.is_led(state));
        liveness = self.own.liveness(liveness);
        if self.limits.commands > 0 {
            liveness = liveness.leads_to(
                APPLIED,
                |state, _| state.clients().submitted.contains(&true),
                |state, model| model.is_applied(state),
            );
        }
        if !self.limits.restarts && matches!(self.missing, Missing::Nothing(_)) {
            // The other properties imply this one. It is undecided unless some run has a leader that crashes.
            liveness = liveness.leads_to(
                REPLACED,
                |state, model| model.has_lost_leader(state),
                |state, model| model.is_led(state) && model.is_applied(state),
            );
        }
        if self.missing != Missing::Timing {
            let described =
                "timers fire only when nothing is in flight, election timers only without a leader";
            liveness = liveness.timely(described, self.limits.untimely, Self::is_due);
        }
        self.weaken(liveness)
    }
}
