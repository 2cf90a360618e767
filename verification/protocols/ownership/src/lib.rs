//! The ownership table of a collector cluster, checked while members fail, return, join and leave.
//!
//! The model runs the production [`Table`](quorate_ownership::Table) and its planner. Plans, reports and backfills are
//! computed from one state of the table and applied to a later one. The model has no spans: it records which stores
//! have the revisions of which ledgers ([`Cluster`]). The [`simulation`] runs the table with real ledgers and payloads.
//! [`operations`] has models of founding, replacing and removing.

mod cluster;
#[cfg(feature = "entry")]
mod entry;
pub mod operations;
mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod scopes;
pub mod simulation;

pub use cluster::Cluster;
#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use scopes::{liveness, scope};

use cluster::{Founding, Step};
use quorate_ledger::Report;
use quorate_machine::NodeId;
use quorate_model::{Bound, Bounds, Field, Liveness, Property, Protocol, Request, State};
use quorate_ownership::{Command, Health};

/// The client that takes the steps of the leader, the owners and the targets.
const WORK: u8 = 0;
/// The client that causes events.
const EVENTS: u8 = 1;

const EVENTS_BOUND: &str = "failures and commands";

const TABLE: NodeId = NodeId(1);

/// A kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// The failure detector changes its opinion of a member.
    Health,
    /// A member starts again, or an owner gives its ledger up.
    Break,
    /// A node registers, and comes up with a further event.
    Join,
    /// A member begins to leave.
    Leave,
    /// A member is removed, unless it has the only copy of something.
    Remove,
    /// The number of copies changes between 1 and 2.
    Copies,
}

/// A configuration of the model.
pub struct OwnershipModel {
    name: &'static str,
    founding: Founding,
    kinds: Vec<Kind>,
    events_max: u8,
    reaches: &'static [&'static str],
    bounds: Bounds,
}

impl OwnershipModel {
    fn new(name: &'static str, founding: Founding, kinds: &[Kind], events_max: u8) -> Self {
        let own = vec![
            ("members at first", founding.members.into()),
            ("slots", founding.slots.into()),
            ("copies", founding.copies.into()),
            (EVENTS_BOUND, events_max.into()),
        ];
        OwnershipModel {
            name,
            founding,
            kinds: kinds.to_vec(),
            events_max,
            reaches: &[],
            bounds: Bounds {
                crashes: 0,
                own,
                duplications: 0,
                ..Bounds::default()
            },
        }
    }

    fn reaching(self, reaches: &'static [&'static str]) -> Self {
        OwnershipModel { reaches, ..self }
    }

    /// The events that may happen now.
    fn events(&self, cluster: &Cluster) -> Vec<Command> {
        let table = cluster.table();
        let token = u64::from(cluster.last_id) + 1;
        let mut all = vec![
            (Kind::Join, Command::Register { token }),
            (Kind::Copies, Command::Copies(1)),
            (Kind::Copies, Command::Copies(2)),
        ];
        for (ledger, _) in table.view().open() {
            let suspect = None;
            all.push((
                Kind::Break,
                Command::Report(Report::Broken { ledger, suspect }),
            ));
        }
        for (node, member) in table.members() {
            let (node, accept_loss) = (*node, false);
            let health = |kind, health| (kind, Command::Health(node, health));
            all.extend(match member.health {
                Health::Joining => vec![health(Kind::Join, Health::Up)],
                Health::Up => vec![
                    health(Kind::Health, Health::Down),
                    (Kind::Break, Command::Started(node)),
                ],
                Health::Down => vec![
                    health(Kind::Health, Health::Up),
                    health(Kind::Health, Health::Lost),
                ],
                _ => vec![health(Kind::Health, Health::Up)],
            });
            all.push((Kind::Leave, Command::Leave(node)));
            all.push((Kind::Remove, Command::Remove { node, accept_loss }));
        }
        all.retain(|(kind, _)| self.kinds.contains(kind));
        all.into_iter().map(|(_, command)| command).collect()
    }
}

impl Protocol for OwnershipModel {
    type Machine = Cluster;
    type Clients = ();

    fn name(&self) -> &str {
        self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &[TABLE]
    }

    fn config(&self, _: NodeId) -> &Founding {
        &self.founding
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let is_set = name == EVENTS_BOUND && Bound::assign(&mut self.events_max, limit);
        if is_set {
            let (kinds, reaches) = (self.kinds.clone(), self.reaches);
            *self = Self::new(self.name, self.founding, &kinds, self.events_max).reaching(reaches);
        }
        is_set
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) {}

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Cluster>>) {
        let request = |client, command| Request {
            client,
            node: TABLE,
            command,
        };
        for cluster in state.machines() {
            out.extend(cluster.work().into_iter().map(|step| request(WORK, step)));
            if cluster.events < self.events_max {
                let events = self.events(cluster).into_iter();
                out.extend(events.map(|command| request(EVENTS, Step::Event(command))));
            }
        }
    }

    fn requested(&self, (): &mut (), _: &Request<Cluster>) {}

    fn output(&self, (): &mut (), _: NodeId, (): &()) {}

    fn stepped(
        &self,
        (): &(),
        _: NodeId,
        before: &Cluster,
        after: &Cluster,
    ) -> Result<Option<()>, &'static str> {
        properties::keeps_copies(before, after).map(|()| None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        vec![properties::KEEPS_COPIES]
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::safety(self.reaches)
    }

    fn liveness(&self) -> Liveness<Self> {
        properties::liveness()
    }

    fn display_machine(&self, cluster: &Cluster) -> String {
        let table = cluster.table();
        let members = table.members().iter().map(|(node, member)| {
            let leaving = if member.is_leaving { " leaving" } else { "" };
            format!("{node} {:?}{leaving}", member.health)
        });
        let ledgers = table.view().ledgers.iter().map(|(id, ledger)| {
            let (slots, holders) = (ledger.slots, &ledger.holders);
            format!("{id:?} {slots:?} on {holders:?} {:?}", ledger.state)
        });
        let histories = table.slots().map(|slot| {
            let periods = table.history(slot).iter();
            let periods = periods.map(|period| (period.from, &period.holders));
            format!("slot {slot}: {:?}", Vec::from_iter(periods))
        });
        Vec::from_iter(members.chain(ledgers).chain(histories)).join(", ")
    }

    fn columns(&self, cluster: &Cluster) -> Vec<Field> {
        let table = cluster.table();
        let members = table.members().iter().map(|(node, member)| {
            let leaving = if member.is_leaving { " leaving" } else { "" };
            Field::new(&node.to_string(), &format!("{:?}{leaving}", member.health))
        });
        let ledgers = table.view().ledgers.iter().map(|(id, ledger)| {
            let text = format!(
                "{:?} on {:?} {:?}",
                ledger.slots, ledger.holders, ledger.state
            );
            Field::new(&format!("{id:?}"), &text)
        });
        let histories = table.slots().map(|slot| {
            let periods = table.history(slot).iter();
            let periods = periods.map(|period| (period.from, &period.holders));
            Field::new(&slot.to_string(), &format!("{:?}", Vec::from_iter(periods)))
        });
        vec![
            Field::list("members", members.collect()),
            Field::list("ledgers", ledgers.collect()),
            Field::list("periods of slot", histories.collect()),
        ]
    }

    fn spellings(&self) -> Vec<(String, String)> {
        let mut all = Vec::new();
        for node in (1..=9).map(NodeId) {
            for health in [Health::Up, Health::Down, Health::Lost] {
                let words = format!("{node} is {health:?}").to_lowercase();
                all.push((format!("Event(Health({node}, {health:?}))"), words));
            }
        }
        all
    }

    fn about(&self) -> String {
        "The single node is the replicated table. Look at how the periods of a slot split when its ledger changes, and \
         merge again when its targets have copied them."
            .to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "L2 {0, 1} on [n1, n2]",
                "ledger 2, its slots and its holders",
            ),
            (
                "(L3, [n1, n2])",
                "a period: its first ledger, and the members that have its revisions",
            ),
        ]
    }
}
