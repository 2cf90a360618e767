//! Small models of the decisions around the table that can lose data: founding, replacing, repairing and removing.
//!
//! Each [`Scenario`] runs the production decision against the fault that could mislead it. Its faults are counted in its
//! state, so it is finite without a bound that cuts runs off.

mod addresses;
mod founding;
mod repairs;
mod stores;

pub use addresses::Addresses;
pub use founding::Founders;
pub use repairs::{Logs, Repairs};
pub use stores::Stores;

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Property, Protocol, Request, State, ensure};
use std::fmt::Debug;
use std::hash::Hash;

const ALL: NodeId = NodeId(1);

/// A named condition on the states of a scenario.
pub type Condition<S> = (&'static str, fn(&S) -> bool);

/// A whole cluster as one state.
pub trait Scenario: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// Something that a node, the operator or the environment does.
    type Step: Clone + Debug + Eq + Hash + Send + Sync;

    /// The name of the configuration.
    const NAME: &'static str;
    /// The most faults in a run.
    const FAULTS: u8;
    /// The invariants.
    const ALWAYS: &'static [Condition<Self>];
    /// The states that must be reached.
    const SOMETIMES: &'static [Condition<Self>];

    /// The initial state.
    fn initial() -> Self;
    /// The steps that are possible now.
    fn steps(&self) -> Vec<Self::Step>;
    /// Takes a step.
    fn take(&mut self, step: Self::Step);
}

/// A scenario as the model's only machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Run<S>(S);

impl<S: Scenario> Machine for Run<S> {
    type Config = ();
    type Command = S::Step;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Run(S::initial())
    }

    fn step(&mut self, (): &(), event: Event<Self>, _: &mut Effects<Self>) {
        if let Event::Command(step) = event {
            self.0.take(step);
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// The configuration that checks a scenario.
pub struct ScenarioModel<S> {
    bounds: Bounds,
    scenario: std::marker::PhantomData<S>,
}

/// The configurations of a scenario, which are the same in every scope.
pub fn configurations<S: Scenario>() -> Vec<ScenarioModel<S>> {
    let bounds = Bounds {
        crashes: 0,
        own: vec![("faults", S::FAULTS.into())],
        duplications: 0,
        ..Bounds::default()
    };
    let scenario = std::marker::PhantomData;
    vec![ScenarioModel { bounds, scenario }]
}

impl<S: Scenario> Protocol for ScenarioModel<S> {
    type Machine = Run<S>;
    type Clients = ();

    fn name(&self) -> &str {
        S::NAME
    }

    fn nodes(&self) -> &[NodeId] {
        &[ALL]
    }

    fn config(&self, _: NodeId) -> &() {
        &()
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) {}

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Run<S>>>) {
        let steps = state.machines().flat_map(|run| run.0.steps());
        out.extend(steps.map(|command| Request {
            client: 0,
            node: ALL,
            command,
        }));
    }

    fn requested(&self, (): &mut (), _: &Request<Run<S>>) {}

    fn output(&self, (): &mut (), _: NodeId, (): &()) {}

    fn properties(&self) -> Vec<Property<Self>> {
        let always = S::ALWAYS.iter().map(|&(name, holds)| {
            Property::always_because(name, move |state: &State<Self>, _| {
                let check = |run: &Run<S>| ensure(holds(&run.0), || "see the last step".to_owned());
                state.machines().try_for_each(check)
            })
        });
        let sometimes = S::SOMETIMES.iter().map(|&(name, holds)| {
            Property::sometimes(name, move |state: &State<Self>, _| {
                state.machines().any(|run| holds(&run.0))
            })
        });
        always.chain(sometimes).collect()
    }

    fn about(&self) -> String {
        "The single node stands for a whole cluster of collectors. Each request is a fault, or a step of one collector."
            .to_owned()
    }
}
