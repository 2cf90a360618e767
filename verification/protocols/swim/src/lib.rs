//! The checks of [`quorate_swim`]: safety, liveness, simulation, and the comparison with `specs/swim`.
//!
//! SWIM has no clients, and its timers never stop. The safety configurations therefore limit the phases of probes in a
//! run, and let timers fire at any moment. The liveness configurations run for ever, with timers that are mostly on time.

#[cfg(feature = "entry")]
mod entry;
mod liveness;
mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod scopes;
#[cfg(any(test, feature = "entry"))]
mod simulation;

#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use scopes::{liveness, scope};

use liveness::Timing;
use quorate_machine::NodeId;
use quorate_model::{
    Bound, Bounds, Envelope, Field, Liveness, Property, Protocol, Request, State, Up,
};
use quorate_swim::{Changed, Command, Config, Generation, Status, Swim, Timer, Tuning};
use std::collections::BTreeMap;

/// The ids of the largest configuration.
const IDS: [u32; 5] = [1, 2, 3, 4, 5];

const PHASES: &str = "phases of probes";
const PROBERS: &str = "members that probe";
const CRASHERS: &str = "members that may crash";
const REFUTATIONS: &str = "refutations";
const BUSY: &str = "events during a sync";

/// The members of one configuration, and the bounds of its search.
#[derive(Clone, Debug)]
struct Limits {
    nodes: u32,
    tuning: Tuning,
    /// The members with these ids start probes. The others answer, relay, gossip and time suspicions out.
    probers: &'static [u32],
    /// The direct and indirect phases of all probes in a run; `None` for no limit.
    phases: Option<u8>,
    crashes: u8,
    /// So many members with the highest ids may crash or lose their disks.
    crashers: u32,
    lost_disks: u8,
    /// The generation on the last member's disk at the beginning, as after so many earlier starts.
    last_disk: u64,
    duplications: u8,
    in_flight: usize,
    /// Whether a member takes events while its generation is not durable.
    steps_during_sync: bool,
    /// Whether members compact their logs, which only the simulator makes them do.
    compacts: bool,
    /// Whether the last member may be removed from the roster of the first.
    removes: bool,
    /// The assumptions of the liveness properties; `None` for a configuration without them.
    timing: Option<Timing>,
    /// The `sometimes` properties that the configuration must reach.
    reaches: &'static [&'static str],
}

impl Limits {
    /// Members without faults. Each change travels on one message, there are no gossip messages, and strain ends at 1.
    fn of(nodes: u32) -> Self {
        let mut tuning = Tuning::with_period(100);
        tuning.extra_probes = false;
        tuning.fanout = 0;
        tuning.retransmissions = 1;
        tuning.strain_max = 1;
        Limits {
            nodes,
            tuning,
            probers: &IDS[..nodes as usize],
            phases: None,
            crashes: 0,
            crashers: nodes,
            lost_disks: 0,
            last_disk: 0,
            duplications: 0,
            in_flight: 2,
            steps_during_sync: false,
            compacts: false,
            removes: false,
            timing: None,
            reaches: &[],
        }
    }

    fn has_broken_link(&self) -> bool {
        self.timing.is_some_and(|timing| timing.has_broken_link)
    }

    fn tuned(mut self, change: impl FnOnce(&mut Tuning)) -> Self {
        change(&mut self.tuning);
        self
    }
}

/// The history of a run that the bounds and properties read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Observed {
    /// The phases of probes so far, if they are limited.
    phases: u8,
    /// Whether the first member has been told that the last one is removed.
    has_removed: bool,
    /// Whether any member has reported a suspicion. Recorded only where a link is broken.
    has_suspected: bool,
    /// For each member that has lost a disk or had it damaged, the highest generation on such a disk.
    lost: BTreeMap<NodeId, Generation>,
}

/// A configuration of SWIM for the model checker and the simulator.
pub struct SwimModel {
    name: &'static str,
    limits: Limits,
    nodes: Vec<NodeId>,
    configs: Vec<Config>,
    bounds: Bounds,
}

impl SwimModel {
    /// Each member probes in the order of ids, as in the specification.
    fn new(name: &'static str, limits: Limits) -> Self {
        Self::seeded(name, limits, |config| {
            let peers = || config.members.iter().copied().filter(|it| *it != config.id);
            config.order(peers()).is_sorted()
        })
    }

    /// Each member gets the lowest seed that `accept` allows.
    fn seeded(name: &'static str, limits: Limits, accept: impl Fn(&Config) -> bool) -> Self {
        let nodes: Vec<NodeId> = (1..=limits.nodes).map(NodeId).collect();
        let config = |id: &NodeId| {
            let mut config = Config::new(*id, limits.tuning.clone());
            config.members.extend(&nodes);
            while !accept(&config) {
                config.seed += 1;
            }
            config
        };
        SwimModel {
            name,
            configs: nodes.iter().map(config).collect(),
            bounds: bounds(&limits),
            nodes,
            limits,
        }
    }

    fn last(&self) -> NodeId {
        NodeId(self.limits.nodes)
    }
}

fn bounds(limits: &Limits) -> Bounds {
    let has_faults = limits.crashes > 0 || limits.lost_disks > 0;
    let probers = limits.probers.len() as u64;
    let own = [
        limits.phases.map(|phases| (PHASES, phases.into())),
        (probers < limits.nodes.into()).then_some((PROBERS, probers)),
        (has_faults && limits.crashers < limits.nodes)
            .then_some((CRASHERS, limits.crashers.into())),
        limits.has_broken_link().then_some((REFUTATIONS, 0)),
        (!limits.steps_during_sync).then_some((BUSY, 0)),
    ];
    Bounds {
        crashes: limits.crashes,
        duplications: limits.duplications,
        in_flight: limits.in_flight,
        unsynced: 2,
        own: own.into_iter().flatten().collect(),
    }
}

impl Protocol for SwimModel {
    type Machine = Swim;
    type Clients = Observed;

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

    /// A real member restarts with its latest roster, but the model's configuration is fixed.
    fn may_crash(&self, node: NodeId) -> bool {
        !self.limits.removes || node != NodeId(1)
    }

    fn lost_disks(&self) -> u8 {
        self.limits.lost_disks
    }

    fn disk_lost(&self, state: &State<Self>, node: NodeId) -> Option<Observed> {
        let disk = state.nodes().nth(node.0 as usize - 1)?.durable();
        let mut observed = state.clients().clone();
        let highest = observed.lost.entry(node).or_default();
        *highest = (*highest).max(*disk);
        Some(observed)
    }

    fn disk(&self, node: NodeId) -> Generation {
        Generation(u64::from(node == self.last()) * self.limits.last_disk)
    }

    /// The specification removes every message that it delivers.
    fn is_consumed(&self, _: &State<Self>, _: &Envelope<Swim>) -> bool {
        self.limits.in_flight == usize::MAX
    }

    fn clients(&self) -> Observed {
        Observed::default()
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Swim>>) {
        if self.limits.removes && !state.clients().has_removed {
            let remaining = self.nodes.iter().copied().filter(|it| *it != self.last());
            out.push(Request {
                client: 0,
                node: NodeId(1),
                command: Command::Roster(remaining.collect()),
            });
        }
    }

    fn requested(&self, observed: &mut Observed, _: &Request<Swim>) {
        observed.has_removed = true;
    }

    fn output(&self, observed: &mut Observed, _: NodeId, change: &Changed) {
        observed.has_suspected |= self.limits.has_broken_link() && change.status != Status::Alive;
    }

    fn stepped(
        &self,
        observed: &Observed,
        node: NodeId,
        before: &Swim,
        after: &Swim,
    ) -> Result<Option<Observed>, &'static str> {
        properties::check_step(node, before, after)?;
        let phase = |swim: &Swim| swim.probe().map(|it| (it.target, it.is_indirect));
        let has_begun = phase(after).is_some() && phase(after) != phase(before);
        Ok(
            (has_begun && self.limits.phases.is_some()).then(|| Observed {
                phases: observed.phases + 1,
                ..observed.clone()
            }),
        )
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn fires(&self, state: &State<Self>, node: NodeId, timer: Timer) -> bool {
        let has_phases = (self.limits.phases).is_none_or(|max| state.clients().phases < max);
        timer != Timer::Probe || (self.limits.probers.contains(&node.0) && has_phases)
    }

    fn is_busy(&self, node: &Up<Swim>) -> bool {
        !self.limits.steps_during_sync && !node.unsynced.is_empty()
    }

    fn exceeded(&self, state: &State<Self>) -> Option<&'static str> {
        // Correct members never refute here. Faulty ones would do so without end, and the search would not finish.
        let has_refuted = |swim: &Swim| swim.generation() > Generation(1);
        if self.limits.has_broken_link() && state.machines().any(has_refuted) {
            return Some(REFUTATIONS);
        }
        let reliable = (self.limits.nodes - self.limits.crashers) as usize;
        let mut reliable = state.nodes().take(reliable);
        reliable.any(|node| node.up().is_none()).then_some(CRASHERS)
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let is_set = match (name, &mut self.limits.phases) {
            (PHASES, Some(phases)) => Bound::assign(phases, limit),
            _ => false,
        };
        self.bounds.own = bounds(&self.limits).own;
        is_set
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(&self.limits)
    }

    fn liveness(&self) -> Liveness<Self> {
        let timing = self.limits.timing;
        timing.map_or_else(Liveness::default, |it| liveness::of(&self.limits, it))
    }

    fn display_machine(&self, swim: &Swim) -> String {
        let mut parts = vec![format!("{:?}", swim.generation())];
        parts.extend(swim.peers().iter().map(|(id, peer)| match peer.stages {
            0 => format!("{id} {:?}", peer.belief),
            stages => format!("{id} {:?} after stage {stages}", peer.belief),
        }));
        parts.extend(swim.probe().map(|probe| match probe.is_indirect {
            true => format!("probes {} indirectly", probe.target),
            false => format!("probes {}", probe.target),
        }));
        let relays = swim.relays().iter();
        parts.extend(relays.map(|(origin, target)| format!("pings {target} for {origin}")));
        parts.join(", ")
    }

    fn columns(&self, swim: &Swim) -> Vec<Field> {
        let peers = swim.peers().iter().map(|(id, peer)| {
            let stage = (peer.stages > 0).then(|| format!(" after stage {}", peer.stages));
            Field::new(
                &id.to_string(),
                &format!("{:?}{}", peer.belief, stage.unwrap_or_default()),
            )
        });
        let probe = swim.probe().map(|probe| match probe.is_indirect {
            true => format!("{} indirectly", probe.target),
            false => probe.target.to_string(),
        });
        let relays = swim.relays().iter();
        let relays = relays.map(|(origin, target)| format!("{target} for {origin}"));
        vec![
            Field::new("generation", &format!("{:?}", swim.generation())),
            Field::list("belief about", peers.collect()),
            Field::new("probes", &probe.unwrap_or_default()),
            Field::new("pings", &Vec::from_iter(relays).join(", ")),
        ]
    }

    fn about(&self) -> String {
        "Failure detectors whose timers may fire at any moment. Fire a member's probe timer three times without \
         delivering its pings, and watch the suspect refute."
            .to_owned()
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        &[
            (
                "gen2",
                "the member, or a message's sender, is in its generation 2",
            ),
            ("n3 Suspected@1", "generation 1 of member 3 is suspected"),
            ("n3 Alive@0", "nothing is known of member 3 yet"),
            ("by {n1}", "a probe of member 1 has failed"),
        ]
    }
}
