//! Histories of a whole group with membership changes, restores and repairs.
//!
//! [`BroadcastModel`](crate::BroadcastModel) explores every interleaving of a few messages, so it has fixed members and
//! at most one lost disk. The searches here take larger steps instead. In each step (`steps.rs`), the production machines
//! handle a command and all messages that result from it, with disks that are durable at once. That leaves room for
//! histories in which members leave and return, lose their disks twice, or have several copies of a message damaged.
//!
//! The checker sees one node, whose machine is the whole group (`group.rs`) and whose commands are the steps. The
//! properties judge by commands, outputs, messages and records.

mod application;
mod group;
mod guards;
mod promises;
mod recovery;
mod repair;
mod scopes;
mod steps;

pub use scopes::scope;

use group::Group;
use promises::Failure;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Property, Protocol, Request, State};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use steps::Step;

/// Returns the alternatives at one stage of a history. Each is a sequence of steps.
type Stage = Box<dyn Fn(&Group) -> Vec<Vec<Step>> + Send + Sync>;

/// A model of all histories that take one alternative at each stage.
pub struct Histories {
    name: &'static str,
    founders: u32,
    stages: Vec<Stage>,
    /// The situations that some history must reach.
    situations: Vec<&'static str>,
    bounds: Bounds,
}

/// The steps of one stage.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Steps(Arc<[Step]>);

/// A group, and the steps that have led to its state.
#[derive(Clone)]
pub struct History {
    taken: Vec<Steps>,
    group: Arc<Group>,
    failure: Option<Failure>,
}

/// The steps determine the other fields.
impl PartialEq for History {
    fn eq(&self, other: &Self) -> bool {
        self.taken == other.taken
    }
}

impl Eq for History {}

impl Hash for History {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.taken.hash(state);
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.group.members.iter();
        let delivered = members.map(|(id, member)| (id, &member.application.seen));
        write!(f, "stage {}, delivered ", self.taken.len())?;
        f.debug_map().entries(delivered).finish()
    }
}

impl Machine for History {
    type Config = u32;
    type Command = Steps;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(founders: &u32, (): &(), _: &mut Effects<Self>) -> Self {
        let mut group = Group::default();
        History {
            taken: Vec::new(),
            failure: group.found(*founders).err(),
            group: Arc::new(group),
        }
    }

    fn step(&mut self, _: &u32, event: Event<Self>, _: &mut Effects<Self>) {
        if let Event::Command(steps) = event {
            let group = Arc::make_mut(&mut self.group);
            self.failure = steps.0.iter().try_for_each(|step| group.take(step)).err();
            self.taken.push(steps);
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

const NODE: NodeId = NodeId(1);

impl Protocol for Histories {
    type Machine = History;
    type Clients = ();

    fn name(&self) -> &str {
        self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &[NODE]
    }

    fn config(&self, _: NodeId) -> &u32 {
        &self.founders
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn may_crash(&self, _: NodeId) -> bool {
        false
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) {}

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<History>>) {
        for history in state.machines().filter(|it| it.failure.is_none()) {
            let stage = self.stages.get(history.taken.len());
            let alternatives = stage.into_iter().flat_map(|stage| stage(&history.group));
            out.extend(alternatives.map(|steps| Request {
                client: 0,
                node: NODE,
                command: Steps(steps.into()),
            }));
        }
    }

    fn requested(&self, (): &mut (), _: &Request<History>) {}

    fn output(&self, (): &mut (), _: NodeId, (): &()) {}

    fn properties(&self) -> Vec<Property<Self>> {
        let promises = promises::ALL.iter().map(|&name| {
            Property::always_because(name, move |state: &State<Self>, _| {
                let mut failures = state.machines().flat_map(|history| &history.failure);
                let failure = failures.find(|failure| failure.promise == name);
                failure.map_or(Ok(()), |failure| Err(failure.reason.clone()))
            })
        });
        let situations = self.situations.iter().map(|&name| {
            Property::sometimes(name, move |state: &State<Self>, _| {
                state.machines().any(|it| it.group.reached.contains(name))
            })
        });
        promises.chain(situations).collect()
    }

    fn about(&self) -> String {
        "The node is a whole group. Each request makes its members take a few large steps."
            .to_owned()
    }

    fn display_machine(&self, history: &History) -> String {
        format!("{history:?}")
    }

    fn label(&self, request: &Request<History>) -> String {
        format!("{:?}", request.command.0)
    }
}
