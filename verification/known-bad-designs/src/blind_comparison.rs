//! A comparison of vector clocks that says *equal* of concurrent ones.
//!
//! Neither is less than the other, so they are the same: true of numbers, false of clocks. A replica that is sent an
//! update which is concurrent with its own treats it as a duplicate, and drops it. A correct comparison has four
//! results, and concurrent updates are both to be kept until somebody has seen both. [`quorate_clocks::VectorClock`]
//! has all four.

use quorate_clocks::{Causality, VectorClock};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const NOTHING_LOST: &str = "a replica keeps every update until a later one replaces it";

const DESCRIPTION: &str = "Two replicas stamp updates with vector clocks. The mistake: of two concurrent clocks neither is less than \
     the other, so they are taken for equal, and the update that comes second is dropped. It comes with every comparison that has \
     three answers; vector clocks need four (Mattern, 1989). Look at an update at each replica before a message arrives.";

/// When an update was made.
type Version = VectorClock<NodeId>;

/// A replica's name, the other replicas, and how it compares.
#[derive(Clone, Debug)]
pub struct Place {
    me: NodeId,
    others: Vec<NodeId>,
    compare: fn(&Version, &Version) -> Causality,
}

/// A replica of one value. Only the version of the value is modelled, not its content.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    /// Updates that stand side by side.
    kept: Vec<Version>,
    /// All that it made or received.
    known: Vec<Version>,
}

/// An update of the value by a client that has seen the replica's current state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Update;

/// An update at another replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Updated {
    version: Version,
}

impl Machine for Replica {
    type Config = Place;
    type Command = Update;
    type Message = Updated;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Place, (): &(), _: &mut Effects<Self>) -> Self {
        Replica::default()
    }

    fn step(&mut self, place: &Place, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Update) => {
                let mut version = Version::new();
                self.kept.iter().for_each(|seen| version.merge(seen));
                version.increment(place.me);
                self.learn(place, version.clone());
                for other in &place.others {
                    let version = version.clone();
                    fx.send(*other, Updated { version });
                }
            }
            Event::Receive { message, .. } => self.learn(place, message.version),
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Updated, (): &()) -> bool {
        true // replicas are in memory, and nobody crashes here
    }
}

impl Replica {
    fn learn(&mut self, place: &Place, version: Version) {
        if !self.known.contains(&version) {
            self.known.push(version.clone());
            self.known.sort_unstable_by(|a, b| a.iter().cmp(b.iter()));
        }
        let is_known = |kept: &Version| {
            let order = (place.compare)(&version, kept);
            matches!(order, Causality::Before | Causality::Equal)
        };
        if self.kept.iter().any(is_known) {
            return;
        }
        self.kept
            .retain(|kept| (place.compare)(kept, &version) != Causality::Before);
        self.kept.push(version);
    }

    /// Of every update that it knows, whether it keeps that or a later one.
    fn lost_nothing(&self) -> bool {
        let is_covered = |known: &Version| self.kept.iter().any(|kept| known <= kept);
        self.known.iter().all(is_covered)
    }
}

/// The wrong comparison.
fn blind(one: &Version, other: &Version) -> Causality {
    match one.compare(other) {
        Causality::Concurrent => Causality::Equal,
        order => order,
    }
}

/// Two replicas and three updates; with `sighted`, the comparison has four answers.
pub fn scenario(sighted: bool) -> Scenario<Replica> {
    let (name, compare): (_, fn(&Version, &Version) -> Causality) = match sighted {
        true => ("clocks that detect concurrency", Version::compare),
        false => ("concurrent clocks that count as equal", blind),
    };
    let place = move |me: NodeId, nodes: &[NodeId]| Place {
        me,
        others: nodes.iter().copied().filter(|node| *node != me).collect(),
        compare,
    };
    Scenario::new(name, 2, place)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([Update, Update])
        .client([Update])
        .always(NOTHING_LOST, |state| {
            state.machines().all(Replica::lost_nothing)
        })
        .sometimes("two updates are concurrent", |state| {
            let machines: Vec<&Replica> = state.machines().collect();
            machines.iter().all(|replica| !replica.kept.is_empty())
                && machines[0].kept != machines[1].kept
        })
}

/// The design with the wrong comparison.
pub fn design() -> Explained<KnownBadDesign<Scenario<Replica>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false),
            breaks: NOTHING_LOST,
        },
        description: DESCRIPTION,
    }
}
