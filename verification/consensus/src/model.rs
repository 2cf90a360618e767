//! The safety model: the shared clients and properties around one protocol's machine.

use crate::clients::OPERATIONS_MAX;
use crate::committed::STEP_PROPERTIES;
use crate::inspect::{is_leader, is_ordered, reported_entries, snapshot_index};
use crate::limits::{ENTRIES, WAITING};
use crate::{
    Clients, Digits, DiskOf, EntryOf, Inspect, Limits, MachineOf, MessageOf, OPERATOR, Op, Safety,
    TimerOf, properties, spelling,
};
use quorate_machine::NodeId;
use quorate_model::{
    Bound, Bounds, DAMAGED_RECORDS, Envelope, Expectation, Field, Node, Property, Protocol,
    Repairs, Request, State, Symmetry, Up,
};
use quorate_replicated::{Command, Config, Consensus, Index, Output, Replicated, SessionId};

/// The session that a client has from the start. Its number is beyond any index that a log within the bounds has.
pub(crate) fn session(client: u8) -> SessionId {
    SessionId(1000 + u64::from(client))
}

/// The initial state of all nodes, in which so many clients have a session.
pub(crate) fn genesis(sessions: u8) -> Replicated<Digits> {
    let mut genesis = Replicated::new(Digits::default());
    for client in 0..sessions {
        genesis.open(Index(session(client).0), u32::MAX);
    }
    genesis
}

/// The configurations of `nodes`, of which the last `joins` are not members at first.
pub(crate) fn configs(
    nodes: &[NodeId],
    joins: u32,
    genesis: &Replicated<Digits>,
    configure: impl Fn(&mut Config<Digits>),
) -> Vec<Config<Digits>> {
    assert!(
        (joins as usize) < nodes.len(),
        "a model needs an initial member"
    );
    let founders = &nodes[..nodes.len() - joins as usize];
    let configs = nodes.iter().map(|id| {
        let mut config = Config {
            pre_vote: false,
            check_quorum: false,
            max_sessions: u32::MAX,
            genesis: genesis.clone(),
            ..match founders.contains(id) {
                true => Config::new(*id, founders.iter().copied(), Digits::default()),
                false => Config::joining(*id, Digits::default()),
            }
        };
        configure(&mut config);
        config
    });
    configs.collect()
}

/// One configuration of a consensus protocol for the model checker: nodes, the scripts of clients, and bounds.
pub struct Model<P: Safety> {
    name: String,
    nodes: Vec<NodeId>,
    configs: Vec<Config<Digits>>,
    sessions: Vec<Option<SessionId>>,
    limits: Limits,
    bounds: Bounds,
    damaged_records: u8,
    repairs: Repairs,
    answers_early: bool,
    further_properties: fn() -> Vec<Property<Self>>,
    own: P,
}

impl<P: Safety> Model<P> {
    pub(crate) const HAS_DURABLE_OUTPUTS: bool =
        <P::Protocol as Inspect<Digits>>::HAS_DURABLE_OUTPUTS;

    /// A model with these limits.
    ///
    /// # Panics
    ///
    /// If there is no initial member, if there are 255 scripts or more, or if a script has more than 16 operations.
    pub fn new(name: impl Into<String>, own: P) -> Self {
        let limits = own.limits();
        assert!(
            limits.scripts.len() < usize::from(OPERATOR)
                && (limits.scripts.iter()).all(|script| script.len() <= OPERATIONS_MAX),
            "a model has fewer than {OPERATOR} clients, with at most {OPERATIONS_MAX} operations each"
        );
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let clients = limits.scripts.len() as u8;
        let genesis = genesis(if limits.open_sessions { 0 } else { clients });
        let sessions = (0..clients).map(|client| (!limits.open_sessions).then(|| session(client)));
        let configs = configs(&nodes, limits.joins, &genesis, |config| {
            config.batch_entries = 2;
            if limits.open_sessions {
                config.max_sessions = 1;
            }
            own.configure(config);
        });
        Model {
            name: name.into(),
            configs,
            sessions: sessions.collect(),
            bounds: own.bounds(),
            damaged_records: 0,
            repairs: Repairs::default(),
            answers_early: false,
            further_properties: Vec::new,
            nodes,
            limits,
            own,
        }
    }

    /// Lets records be damaged this often in a run. `repairs` says when their repair must complete. See
    /// [`Protocol::damaged_records`].
    #[must_use]
    pub fn damaging_records(mut self, limit: u8, repairs: Repairs) -> Self {
        (self.damaged_records, self.repairs) = (limit, repairs);
        self.bounds.own.retain(|(name, _)| *name != DAMAGED_RECORDS);
        self.bounds
            .own
            .extend((limit > 0).then_some((DAMAGED_RECORDS, limit.into())));
        self
    }

    /// Requires the search to reach answers that leave [a leader](properties::LEADER_AHEAD) and
    /// [a follower](properties::FOLLOWER_AHEAD) while a later entry is not durable. That needs two clients that write.
    #[must_use]
    pub fn answering_early(mut self) -> Self {
        self.answers_early = true;
        self
    }

    /// Checks the properties that `make` returns, in addition to those that follow from the limits.
    #[doc(hidden)]
    #[must_use]
    pub fn with_properties(mut self, make: fn() -> Vec<Property<Self>>) -> Self {
        self.further_properties = make;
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

    /// The initial members.
    pub fn founders(&self) -> &[NodeId] {
        &self.nodes[..(self.limits.nodes - self.limits.joins) as usize]
    }

    /// The nodes that are up.
    pub fn running<'a>(
        &'a self,
        state: &'a State<Self>,
    ) -> impl Iterator<Item = (NodeId, &'a Up<MachineOf<P>>)> {
        let nodes = self.nodes.iter().zip(state.nodes());
        nodes.filter_map(|(id, node)| Some((*id, node.up()?)))
    }

    /// Whether every operation of every client is answered.
    pub fn is_answered(&self, state: &State<Self>) -> bool {
        state.clients().are_done(&self.limits)
    }

    /// Whether a read was answered that saw a write.
    pub fn has_read(&self, state: &State<Self>) -> bool {
        state.clients().have_read(&self.limits)
    }
}

impl<P: Safety> Protocol for Model<P> {
    type Machine = MachineOf<P>;
    type Clients = Clients<EntryOf<P>, P::Observed>;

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

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn damaged_records(&self) -> u8 {
        self.damaged_records
    }

    fn repairs(&self) -> Repairs {
        self.repairs
    }

    fn disk(&self, node: NodeId) -> DiskOf<P> {
        self.own.disk(self, node)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.own.is_up(node)
    }

    fn is_dead(&self, message: &MessageOf<P>, receiver: &DiskOf<P>) -> bool {
        self.own.is_dead(message, receiver)
    }

    fn is_consumed(&self, state: &State<Self>, envelope: &Envelope<MachineOf<P>>) -> bool {
        self.own.is_consumed(state, envelope)
    }

    fn is_busy(&self, node: &Up<MachineOf<P>>) -> bool {
        self.own.is_busy(node)
    }

    fn clients(&self) -> Self::Clients {
        Clients::new(&self.sessions, self.own.committed(), self.own.observed())
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<MachineOf<P>>>) {
        let clients = state.clients();
        let request = |client, node, command| Request {
            client,
            node,
            command,
        };
        // Other nodes refuse a command without any effect.
        let leaders = self.running(state);
        for (node, _) in leaders.filter(|(_, up)| is_leader(&up.machine)) {
            let commands = clients.commands(&self.limits);
            out.extend(commands.map(|(client, command)| request(client, node, command)));
        }
        self.own.requests(state, out);
        if clients.snapshots < self.limits.snapshots {
            let nodes = self.running(state);
            let nodes = nodes.filter(|(_, up)| up.machine.commit() > snapshot_index(&up.machine));
            out.extend(nodes.map(|(node, _)| request(OPERATOR, node, Command::Snapshot)));
        }
        let parts = clients.parts();
        out.extend(parts.map(|(node, command)| request(OPERATOR, node, command)));
    }

    fn requested(&self, clients: &mut Self::Clients, request: &Request<MachineOf<P>>) {
        clients.requested(&self.limits, request.client, request.node, &request.command);
        self.own.requested(&mut clients.observed, request);
    }

    fn output(&self, clients: &mut Self::Clients, from: NodeId, output: &Output<Digits>) {
        clients.output(&self.limits, from, output);
        self.own.output(&mut clients.observed, from, output);
    }

    fn stepped(
        &self,
        clients: &Self::Clients,
        node: NodeId,
        before: &MachineOf<P>,
        after: &MachineOf<P>,
    ) -> Result<Option<Self::Clients>, &'static str> {
        let observed = self.own.stepped(&clients.observed, node, before, after)?;
        let committed = &clients.committed;
        committed.check::<Digits, P::Protocol>(before.commit(), after)?;
        let is_early = self.answers_early
            && after.last_index() > after.commit()
            && reported_entries(after, before.commit()).next().is_some();
        let applied_early = is_early.then_some(node);
        if observed.is_none()
            && after.commit() <= committed.last()
            && applied_early == clients.applied_early
        {
            return Ok(None);
        }
        let mut clients = clients.clone();
        clients.applied_early = applied_early;
        clients.committed.record::<Digits, P::Protocol>(after);
        if let Some(observed) = observed {
            clients.observed = observed;
        }
        Ok(Some(clients))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        let mut all = self.own.step_properties();
        all.retain(|name| !STEP_PROPERTIES.contains(name));
        all.extend(STEP_PROPERTIES);
        all.extend(Self::HAS_DURABLE_OUTPUTS.then_some(properties::OUTPUT_ORDER));
        all
    }

    fn orders_output(&self, output: &Output<Digits>) -> bool {
        Self::HAS_DURABLE_OUTPUTS && is_ordered(output)
    }

    fn fires(&self, state: &State<Self>, node: NodeId, timer: TimerOf<P>) -> bool {
        self.own.fires(state, node, timer)
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let mut running = state.nodes().filter_map(Node::up);
        let of_a_node = running.find_map(|up| {
            if let Some(bound) = self.own.node_exceeds(&up.machine) {
                Some(bound)
            } else if up.machine.last_index() > Index(self.limits.entries) {
                Some(ENTRIES)
            } else {
                (up.gate().waiting().len() > self.limits.waiting).then_some(WAITING)
            }
        });
        of_a_node.or_else(|| self.own.exceeded(state))
    }

    fn omitted(&self) -> Vec<&'static str> {
        self.own.omitted()
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let mut own = self.own.clone();
        let mut damaged = self.damaged_records;
        let is_set = match name {
            DAMAGED_RECORDS => Bound::assign(&mut damaged, limit),
            _ => own.set_bound(name, limit),
        };
        if is_set {
            *self = Model {
                answers_early: self.answers_early,
                further_properties: self.further_properties,
                ..Model::new(&self.name, own).damaging_records(damaged, self.repairs)
            };
        }
        is_set
    }

    fn symmetry(&self) -> Symmetry<MachineOf<P>> {
        self.own.symmetry()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::safety(self, &self.limits);
        all.extend(properties::reachable(&self.limits));
        if self.answers_early {
            all.extend(properties::early_answers(&self.limits));
        }
        self.own.properties(&mut all);
        all.extend((self.further_properties)());
        let is_sometimes = |one: &mut Property<Self>| one.expectation() == Expectation::Sometimes;
        let mut last = Vec::from_iter(all.extract_if(.., is_sometimes));
        all.append(&mut last);
        all
    }

    fn about(&self) -> String {
        let mut sentences = vec![match self.limits.nodes {
            1 => "One node.".to_owned(),
            nodes => format!("{nodes} nodes, of which a majority must agree."),
        }];
        let scripts = self.limits.scripts.iter().enumerate();
        for (client, script) in scripts.filter(|(_, script)| !script.is_empty()) {
            let script = script.iter().enumerate().map(|(number, op)| match op {
                Op::Open => "opens a session".to_owned(),
                Op::Append(digit) if matches!(script[..number], [.., Op::Append(_)]) => {
                    digit.to_string()
                }
                Op::Append(digit) => format!("appends the digit {digit}"),
                Op::Read => "reads".to_owned(),
            });
            let script = Vec::from_iter(script).join(", then ");
            sentences.push(match sentences.len() {
                1 => format!("Once there is a leader, client {client} {script}."),
                _ => format!("Client {client} {script}."),
            });
        }
        let limits = &self.limits;
        let events = [
            (limits.crashes, "crashes"),
            (limits.duplications, "duplicated messages"),
            (limits.retries, "retries"),
            (limits.snapshots, "snapshots"),
            (limits.lost_disks, "lost disks"),
            (self.damaged_records, "damaged records"),
        ];
        let events = events.iter().filter(|(limit, _)| *limit > 0);
        let events = Vec::from_iter(events.map(|(_, name)| *name)).join(" and ");
        sentences.push(self.own.about().to_owned());
        sentences.extend((!events.is_empty()).then(|| format!("The bounds allow {events}.")));
        sentences.retain(|sentence| !sentence.is_empty());
        sentences.join(" ")
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        self.own.notation()
    }

    fn display_machine(&self, machine: &MachineOf<P>) -> String {
        self.own.display_machine(self, machine)
    }

    fn columns(&self, machine: &MachineOf<P>) -> Vec<Field> {
        self.own.columns(self, machine)
    }

    fn spellings(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for (client, script) in (0..).zip(&self.limits.scripts) {
            for (number, op) in (0..).zip(script) {
                let id = u64::from(client) * OPERATIONS_MAX as u64 + number;
                match *op {
                    Op::Open => all.push(spelling::open(id)),
                    Op::Read => all.push(spelling::read(id)),
                    Op::Append(digit) => {
                        all.extend(spelling::write(session(client), number, digit))
                    }
                }
            }
        }
        all
    }

    fn exhausted(&self, state: &State<Self>) -> Vec<&'static str> {
        state.clients().exhausted(&self.limits)
    }

    fn display_clients(&self, clients: &Self::Clients) -> String {
        clients.display(&self.limits)
    }
}
