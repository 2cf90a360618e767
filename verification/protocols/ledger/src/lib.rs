//! The ledgers of a collector cluster, checked as a whole system.
//!
//! Each node runs the production [`Ledgers`](quorate_ledger::Ledgers) inside a small shell ([`Collector`]) that adds
//! spans, revisions and a trace store. The production [`Table`](quorate_ownership::Table) stands for the Raft group: it
//! applies one command at a time, reports reach it late, and each node learns of its decisions late or skips some.
//!
//! The model leaves out three things. A revision carries the spans of all earlier ones, so no holder has to fetch
//! these. A backfill copies the source's whole store for a slot. An owner waits until a cover of the slot's history is
//! up, where production seals a second piece after a timeout.

mod collector;
#[cfg(feature = "entry")]
mod entry;
mod limits;
mod payload;
mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod requests;
mod scopes;
pub mod simulation;
mod world;

pub use collector::Collector;
#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use limits::{Change, Limits, Planning};
pub use scopes::{liveness, scope};
pub use world::{World, settle};

use collector::{Command, Config, Output};
use payload::{Disk, Span};
use quorate_ledger::Timer;
use quorate_machine::NodeId;
use quorate_model::{
    Bound, Bounds, Field, Liveness, Property, Protocol, Request, Spent, State, Up,
};
use requests::Cluster;

/// A configuration of the model.
pub struct LedgerModel {
    name: &'static str,
    limits: Limits,
    bounds: Bounds,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
    spans: Vec<Span>,
    first: World,
}

impl LedgerModel {
    /// A cluster that begins with open ledgers and no spans.
    pub fn new(name: &'static str, limits: Limits) -> Self {
        let first = World::settled(&limits);
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let machine = |id| {
            let mut config = quorate_ledger::Config::new(id);
            // The simulator's tick is a tenth of production's. Only the timers that give a ledger up stay shorter.
            config.fence_ticks *= 10;
            config
        };
        let config = |id: &NodeId| Config {
            ledgers: machine(*id),
            first_view: first.table.view().clone(),
            delays_own_messages: false,
        };
        let span = |(at, slot): (usize, &u8)| Span {
            slot: *slot,
            number: limits.spans[..at].iter().filter(|one| *one == slot).count() as u8,
        };
        LedgerModel {
            name,
            bounds: limits.bounds(),
            configs: nodes.iter().map(config).collect(),
            nodes,
            spans: limits.spans.iter().enumerate().map(span).collect(),
            limits,
            first,
        }
    }
}

impl Protocol for LedgerModel {
    type Machine = Collector;
    type Clients = World;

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

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn disk(&self, _: NodeId) -> Disk {
        Disk {
            is_instant: self.limits.crashes == 0,
            ..Disk::default()
        }
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> World {
        self.first.clone()
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Collector>>) {
        Cluster { model: self, state }.requests(out);
    }

    fn requested(&self, world: &mut World, request: &Request<Collector>) {
        world.requested(&self.limits, request.client, request.node, &request.command);
    }

    fn output(&self, world: &mut World, from: NodeId, output: &Output) {
        world.output(&self.limits, from, output);
    }

    fn fires(&self, _: &State<Self>, _: NodeId, _: Timer) -> bool {
        self.limits.timeouts
    }

    fn is_busy(&self, node: &Up<Collector>) -> bool {
        node.unsynced.len() >= self.bounds.unsynced || node.gate().waiting().len() > 2
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        let world = state.clients();
        // A fault before the first admissions would change nothing.
        if world.started.len() < self.nodes.len() && state.spent() != Spent::default() {
            return Some("faults before the first admissions");
        }
        (world.table.view().next.0 > self.limits.ledgers.saturating_add(1)).then_some("ledgers")
    }

    /// Builds the model anew, because its disks are of another kind if there are crashes.
    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let mut limits = self.limits.clone();
        let is_set = match name {
            "crashes" => Bound::assign(&mut limits.crashes, limit),
            "restarts" => Bound::assign(&mut limits.restarts, limit),
            "lost disks" => Bound::assign(&mut limits.lost_disks, limit),
            "ledgers" => Bound::assign(&mut limits.ledgers, limit),
            _ => false,
        };
        if is_set {
            *self = LedgerModel::new(self.name, limits);
        }
        is_set
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::safety(&self.limits)
    }

    fn liveness(&self) -> Liveness<Self> {
        properties::liveness(&self.limits)
    }

    fn display_machine(&self, collector: &Collector) -> String {
        let copies = collector.disk.payloads.iter().map(|(ledger, entries)| {
            let is_fenced = collector.ledgers.is_fenced(*ledger);
            let fenced = if is_fenced { " fenced" } else { "" };
            format!("{ledger:?}{fenced} {entries:?}")
        });
        let owned = collector.owned.keys().filter_map(|ledger| {
            let phase = collector.ledgers.phase(*ledger)?;
            Some(format!("owns {ledger:?} ({phase:?})"))
        });
        let store = format!("store {:?}", collector.disk.store);
        Vec::from_iter(owned.chain(copies).chain([store])).join(", ")
    }

    fn columns(&self, collector: &Collector) -> Vec<Field> {
        let owned = collector.owned.keys().filter_map(|ledger| {
            let phase = collector.ledgers.phase(*ledger)?;
            Some(Field::new(&format!("{ledger:?}"), &format!("{phase:?}")))
        });
        let copies = collector.disk.payloads.iter().map(|(ledger, entries)| {
            let is_fenced = collector.ledgers.is_fenced(*ledger);
            let fenced = if is_fenced { "fenced " } else { "" };
            Field::new(&format!("{ledger:?}"), &format!("{fenced}{entries:?}"))
        });
        vec![
            Field::list("owns", owned.collect()),
            Field::list("holds", copies.collect()),
            Field::new("store", &format!("{:?}", collector.disk.store)),
        ]
    }

    fn display_clients(&self, world: &World) -> String {
        let ledgers = &world.table.view().ledgers;
        format!("table {ledgers:?}, acknowledged {:?}", world.acknowledged)
    }

    fn about(&self) -> String {
        "Collectors replicate spans and sealed revisions through ledgers, while the table replaces the ledgers. Look at \
         what a successor reads from the one holder that it fences."
            .to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            ("L2", "ledger 2"),
            ("span 0.1", "span 1 of the trace in slot 0"),
            (
                "trace 0 revision 2 [0, 1] by L2",
                "the second revision of that trace, with spans 0 and 1, sealed by the owner of ledger 2",
            ),
        ]
    }

    fn label(&self, request: &Request<Collector>) -> String {
        use quorate_ownership::Command::Arrange;
        match &request.command {
            Command::Table(Arrange(plan)) => {
                let open = (plan.next.0..).zip(&plan.open).map(|(id, ledger)| {
                    let (owner, holders) = (ledger.owner, &ledger.holders);
                    format!(
                        "L{id} of {owner} on {holders:?} for slots {:?}",
                        ledger.slots
                    )
                });
                let open = Vec::from_iter(open).join(", ");
                format!("the table closes {:?} and opens {open}", plan.close)
            }
            Command::Table(command) => format!("the table applies {command:?}"),
            Command::Admit(from, _) => format!("take part from {from:?} on"),
            Command::Observe(_) => "learn the table's view".to_owned(),
            Command::Read(_, excerpt, contents) => {
                let (source, holder) = (excerpt.source, excerpt.holder);
                format!("read {source:?} from {holder}: {contents:?}")
            }
            command => format!("{command:?}"),
        }
    }
}
