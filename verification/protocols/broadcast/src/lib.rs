//! The model of causal broadcast, for the model checker and the simulator.
//!
//! The members run the production machine, [`quorate_broadcast::Broadcast`]. Each member has an application that
//! broadcasts a few messages at arbitrary times, and remembers its deliveries when the member crashes. The application
//! may consume a message at any later time, or never. The *slot* of a member and of its application is their index in
//! the group, counted from 0.
//!
//! The properties do not trust the machine's vector clocks. They derive causality from the applications alone: the
//! causes of a message are all messages that were delivered to its sender's application before the broadcast request.
//! The clock of each delivery is compared with these histories.
//!
//! This model has fixed members, and excuses a member that has lost its disk from the messages that existed at that time.
//! The module `histories` checks membership changes, the exact promises of restores and repairs, and all size limits.

mod clients;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod features;
#[cfg(any(feature = "entry", feature = "hunt"))]
#[doc(hidden)]
pub mod histories;
mod limits;
pub mod liveness;
#[cfg(feature = "entry")]
mod playground;
mod properties;
#[cfg(feature = "refinement")]
pub mod refinement;
mod scopes;
pub mod simulation;
#[doc(hidden)]
pub mod tour;

pub use clients::Applications;
#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::Limits;
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::{playground, small};
pub use scopes::scope;

use clients::Violation;
use limits::bounds;
use quorate_broadcast::{Broadcast, Command, Config, Ledger, Message, Output, Timer, invariants};
use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Field, Liveness, Node, Property, Protocol, Request, State};
use std::ops::{Range, RangeInclusive};

/// A model of causal broadcast, with its members, their applications and the bounds of the search.
pub struct BroadcastModel {
    name: String,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
    limits: Limits,
    bounds: Bounds,
    /// The features of which every two must overlap in some state.
    overlapping: &'static [features::Feature],
    liveness: Liveness<BroadcastModel>,
}

impl BroadcastModel {
    /// A model with these limits.
    pub fn new(name: impl Into<String>, limits: Limits) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.broadcasts.len() as u32).map(NodeId).collect();
        let configs = nodes.iter().map(|id| Config {
            batch_messages: limits.batch,
            window_messages: limits.window,
            ..Config::new(*id, nodes.iter().copied())
        });
        BroadcastModel {
            name: name.into(),
            configs: configs.collect(),
            bounds: bounds(&limits),
            overlapping: &[],
            nodes,
            limits,
            liveness: Liveness::default(),
        }
    }

    /// Applies `change` to every member's configuration, for example to set timeouts.
    #[must_use]
    pub fn configured(mut self, change: impl Fn(&mut Config)) -> Self {
        self.configs.iter_mut().for_each(change);
        self
    }

    /// Returns this model with the given liveness properties and fairness assumptions.
    pub(crate) fn with_liveness(self, liveness: Liveness<BroadcastModel>) -> Self {
        BroadcastModel { liveness, ..self }
    }

    /// The payloads that the application at `slot` may broadcast next. Each application has its own range of payloads.
    fn next_payloads(&self, slot: usize, applications: &Applications) -> Range<u8> {
        let asked = applications.broadcast_count(slot);
        let before: u8 = self.limits.broadcasts[..slot].iter().sum();
        let answers = slot == 0 || !self.limits.replies || applications.has_deliveries(slot);
        let left = self.limits.broadcasts[slot].saturating_sub(asked);
        let count = if answers { left } else { 0 };
        before + asked..before + asked + count.min(self.limits.together)
    }

    /// Finds the application that broadcasts `payload`. Returns the application's index in the group, and the payload's
    /// index among that application's messages.
    fn owner(&self, payload: u8) -> Option<(usize, u8)> {
        let mut rest = payload;
        for (slot, count) in self.limits.broadcasts.iter().enumerate() {
            match rest.checked_sub(*count) {
                None => return Some((slot, rest)),
                Some(more) => rest = more,
            }
        }
        None
    }
}

impl Protocol for BroadcastModel {
    type Machine = Broadcast<u8>;
    type Clients = Applications;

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

    fn disk_lost(&self, state: &State<Self>, node: NodeId) -> Option<Applications> {
        let others = disks(state).filter(|(id, _)| *id != node);
        let surviving = others.map(|(_, disk)| disk.received().get(node)).max();
        let mut applications = state.clients().clone();
        applications.disk_lost(node.0 as usize - 1, surviving.unwrap_or(0));
        Some(applications)
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Applications {
        Applications::new(self.nodes.len())
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Broadcast<u8>>>) {
        let applications = state.clients();
        for (slot, (&node, member)) in self.nodes.iter().zip(state.nodes()).enumerate() {
            let Some(machine) = member.machine() else {
                continue;
            };
            let next = self.next_payloads(slot, applications);
            let broadcast = next.clone().map(|last| {
                let payloads: Vec<u8> = (next.start..=last).collect();
                let id = identifier(&payloads);
                Command::Broadcast { id, payloads }
            });
            let position = applications.position(slot);
            let consumes = self.limits.consumers.contains(&node.0);
            let consumed = consumes && machine.ledger().consumed() < position;
            let consumed = consumed.then_some(Command::Consumed { position });
            let commands = broadcast.chain(consumed);
            out.extend(commands.map(|command| Request {
                client: slot as u8,
                node,
                command,
            }));
        }
    }

    fn requested(&self, applications: &mut Applications, request: &Request<Broadcast<u8>>) {
        if let Command::Broadcast { payloads, .. } = &request.command {
            applications.record_broadcast(usize::from(request.client), payloads.len());
        }
    }

    fn output(&self, applications: &mut Applications, from: NodeId, output: &Output<u8>) {
        let slot = from.0 as usize - 1;
        match output {
            Output::Accepted { id, first } => {
                let numbered = (*first..).zip(payloads(*id));
                numbered.for_each(|(number, payload)| applications.accepted(slot, number, payload));
            }
            Output::Refused { id, .. } => {
                let mut refused = payloads(*id);
                let first = refused.next().and_then(|payload| self.owner(payload));
                if let Some((_, nth)) = first {
                    applications.refused(slot, nth, refused.len() + 1);
                }
            }
            Output::Stable { sequence } => applications.stable(slot, *sequence),
            Output::Lost { .. } => applications.record_violation(Violation::ReportedLost),
            Output::Delivered(delivery) => {
                for message in delivery.messages() {
                    let owner = self.owner(*message.payload);
                    applications.delivered(slot, &message, owner);
                    if let Some((_, nth)) = owner {
                        let clock = delivery.clock_of(message.sequence);
                        applications.check_clock(slot, &message, nth, &clock);
                    }
                }
            }
        }
    }

    fn stepped(
        &self,
        _: &Applications,
        node: NodeId,
        before: &Broadcast<u8>,
        after: &Broadcast<u8>,
    ) -> Result<Option<Applications>, &'static str> {
        invariants::step(before, after)?;
        invariants::window(self.config(node), before, after)?;
        invariants::node(self.config(node), after)?;
        Ok(None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn fires(&self, state: &State<Self>, node: NodeId, timer: Timer) -> bool {
        let member = state.nodes().nth(node.0 as usize - 1);
        match timer {
            Timer::Flush => true,
            Timer::Repair => {
                let up = member.and_then(Node::up);
                let repairs = |message: &Message<u8>| !matches!(message, Message::Update { .. });
                let mut sent = state.network().filter(|envelope| envelope.from == node);
                self.limits.repairers.contains(&node.0)
                    && (self.limits.repair_freely
                        || up.is_some_and(|up| up.unsynced.is_empty())
                            && !sent.any(|envelope| repairs(&envelope.message)))
            }
        }
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let mut nodes = self.nodes.iter().zip(state.nodes());
        nodes.find_map(|(id, node)| match node {
            Node::Up(up) => (up.gate().waiting().len() > self.limits.waiting)
                .then_some("waiting promises per member"),
            Node::Down { .. } | Node::Lost { .. } => {
                (!self.limits.crashing.contains(&id.0)).then_some("members that crash")
            }
            Node::Failed { .. } => None,
        })
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let limits = &mut self.limits;
        let is_set = match name {
            "crashes" => Bound::assign(&mut limits.crashes, limit),
            "lost disks" => Bound::assign(&mut limits.lost_disks, limit),
            "waiting promises per member" => Bound::assign(&mut limits.waiting, limit),
            _ => false,
        };
        // If `crashing` is empty, add all members to it. Only members in that list can crash or lose their disks, so a
        // limit on these faults would otherwise have no effect.
        if is_set && limits.crashing.is_empty() {
            limits.crashing = self.nodes.iter().map(|node| node.0).collect();
        }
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
        "Every member broadcasts. A message is delivered after all that its sender had sent or delivered before.".to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "n1#2[5]",
                "the messages of n1 from its second on: here one, 5",
            ),
            (
                "after {n2: 1}",
                "delivered only after the first message of n2",
            ),
            ("@3", "the third message that this member delivers"),
            (
                "holds {n1: 2}",
                "the sender has the first two messages of n1",
            ),
            (
                "consumed",
                "the messages that the application has finished with",
            ),
            (
                "Flush",
                "a timer without a delay: the member sends what it has collected",
            ),
            (
                "Repair",
                "a timer: the member checks whether its peers lack messages",
            ),
        ]
    }

    fn display_machine(&self, member: &Broadcast<u8>) -> String {
        let ledger = member.ledger();
        let (holds, position, consumed) = (ledger.received(), ledger.position(), ledger.consumed());
        let mut line = format!("has {holds:?} · delivered {position}, consumed {consumed}");
        let outbox: Vec<_> = member.outbox().collect();
        if !outbox.is_empty() {
            line += &format!(" · to send: {outbox:?}");
        }
        line
    }

    fn columns(&self, member: &Broadcast<u8>) -> Vec<Field> {
        let ledger = member.ledger();
        let received: u64 = self
            .nodes
            .iter()
            .map(|node| ledger.received().get(*node))
            .sum();
        let count = |node: &NodeId| {
            Field::new(&node.to_string(), &ledger.received().get(*node).to_string())
        };
        vec![
            Field::list(
                "vector clock: messages received from",
                self.nodes.iter().map(count).collect(),
            ),
            Field::new("delivered", &ledger.position().to_string()),
            Field::new(
                "waiting for a cause",
                &received.saturating_sub(ledger.position()).to_string(),
            ),
            Field::new("consumed", &ledger.consumed().to_string()),
            Field::new("to send", &format!("{:?}", Vec::from_iter(member.outbox()))),
        ]
    }

    fn spellings(&self) -> Vec<(String, String)> {
        let payloads = 0..self.limits.broadcasts.iter().sum::<u8>();
        let words = |payload| {
            (
                format!("broadcasts [{payload}]"),
                format!("broadcast the message {payload}"),
            )
        };
        payloads.map(words).collect()
    }

    fn exhausted(&self, state: &State<Self>) -> Vec<&'static str> {
        let mut counts = self.limits.broadcasts.iter().enumerate();
        let are_sent = counts.all(|(slot, count)| state.clients().broadcast_count(slot) >= *count);
        Vec::from_iter(are_sent.then_some("broadcasts"))
    }

    fn display_clients(&self, applications: &Applications) -> String {
        let each = self.nodes.iter().enumerate().map(|(slot, node)| {
            let (asked, told) = (applications.broadcast_count(slot), applications.told(slot));
            format!("{node}: {asked} sent, delivered {told:?}")
        });
        each.collect::<Vec<_>>().join(" · ")
    }

    fn label(&self, request: &Request<Broadcast<u8>>) -> String {
        match &request.command {
            Command::Broadcast { payloads, .. } => format!("broadcasts {payloads:?}"),
            Command::Consumed { position } => format!("has consumed up to @{position}"),
        }
    }
}

/// Encodes the payloads of a broadcast request as its id; the function `payloads` decodes them. The payloads are
/// consecutive numbers, so the id is `first payload + 256 * (number of payloads - 1)`.
fn identifier(payloads: &[u8]) -> u64 {
    let first = payloads.first().copied().unwrap_or_default();
    u64::from(first) + 256 * (payloads.len() as u64 - 1)
}

/// Decodes the payloads of a request from its id.
fn payloads(identifier: u64) -> RangeInclusive<u8> {
    let (first, more) = ((identifier % 256) as u8, (identifier / 256) as u8);
    first..=first + more
}

/// All disks that are not lost, each with the id of its member.
fn disks(
    state: &State<BroadcastModel>,
) -> impl Iterator<Item = (NodeId, &Ledger<u8>)> + Clone + use<'_> {
    let disks = (1..).zip(state.disks());
    disks.filter_map(|(id, disk)| Some((NodeId(id), disk?)))
}
