//! One run of a [`Scenario`] as a [`Protocol`], so that its failure can be shortened and explored.

use super::Scenario;
use crate::node::{Collected, Node, Up};
use crate::run::{Plan, run_subject};
use crate::{Time, View};
use quorate_machine::{Effects, Machine, NodeId};
use quorate_model::{Bounds, Property, Protocol, Request, State};
use std::sync::Arc;

/// The nodes and invariants of a scenario. Clients may make each request of the run once, in any order.
pub(super) struct Modelled<M: Machine> {
    /// A scenario's conditions cannot be shared between threads, so each evaluation makes its own.
    make: Arc<dyn Fn() -> Scenario<M> + Send + Sync>,
    ids: Vec<NodeId>,
    configs: Vec<M::Config>,
    invariants: Vec<&'static str>,
    requests: Vec<Request<M>>,
    bounds: Bounds,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Clients<M: Machine> {
    /// The indices of the requests that were made, sorted.
    made: Vec<usize>,
    outputs: Vec<(usize, M::Output)>,
}

impl<M: Machine> Modelled<M> {
    pub(super) fn new(make: Arc<dyn Fn() -> Scenario<M> + Send + Sync>, plan: &Plan) -> Self {
        let mut scenario = make();
        scenario.requests = Some(Vec::new());
        let (_, scenario) = run_subject(plan, scenario, None);
        Modelled {
            make,
            ids: scenario.ids,
            configs: scenario.configs,
            invariants: scenario.always.iter().map(|(name, _)| *name).collect(),
            requests: scenario.requests.unwrap_or_default(),
            bounds: Bounds::default(),
        }
    }

    fn index(&self, node: NodeId) -> usize {
        node.0 as usize - 1
    }

    /// The requests that have not been made, with their indices.
    fn open(&self, made: &[usize]) -> impl Iterator<Item = (usize, &Request<M>)> {
        let all = self.requests.iter().enumerate();
        all.filter(|(index, _)| made.binary_search(index).is_err())
    }

    /// Evaluates the invariants of this name.
    fn evaluate(&self, name: &str, state: &State<Self>) -> Result<(), String> {
        let mut nodes = Vec::new();
        for (id, node) in self.ids.iter().zip(state.nodes()) {
            nodes.push(simulated(*id, node));
        }
        for (_, condition) in (self.make)().always.iter().filter(|one| one.0 == name) {
            condition(View(&nodes), &state.clients().outputs).map_err(Option::unwrap_or_default)?;
        }
        Ok(())
    }
}

/// A node of the model in the form that a [`View`] shows.
fn simulated<M: Machine>(id: NodeId, modelled: &quorate_model::Node<M>) -> Node<M> {
    let mut node = Node::new(id);
    node.disk.durable = modelled.durable().clone();
    if let Some(up) = modelled.up() {
        let mut turn = Collected::default();
        for timer in &up.timers {
            turn.timers.arm(*timer, Some(crate::time::Moment(Time(0))));
        }
        for records in &up.unsynced {
            node.disk.write(records.clone());
        }
        node.up = Some(Up::new(
            (**up).clone(),
            turn,
            Effects::new(),
            Time(0),
            Time(0),
        ));
    }
    node
}

impl<M: Machine> Protocol for Modelled<M> {
    type Machine = M;
    type Clients = Clients<M>;

    fn name(&self) -> &str {
        "a simulated run"
    }

    fn nodes(&self) -> &[NodeId] {
        &self.ids
    }

    fn config(&self, node: NodeId) -> &M::Config {
        &self.configs[self.index(node)]
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// A run does not limit equal messages.
    fn copies(&self) -> usize {
        usize::MAX
    }

    fn clients(&self) -> Clients<M> {
        Clients {
            made: Vec::new(),
            outputs: Vec::new(),
        }
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<M>>) {
        for (_, request) in self.open(&state.clients().made) {
            out.push(request.clone());
        }
    }

    fn requested(&self, clients: &mut Clients<M>, request: &Request<M>) {
        let found = self.open(&clients.made).find(|(_, open)| *open == request);
        if let Some((index, _)) = found {
            let place = clients.made.partition_point(|made| *made < index);
            clients.made.insert(place, index);
        }
    }

    fn output(&self, clients: &mut Clients<M>, from: NodeId, output: &M::Output) {
        clients.outputs.push((self.index(from), output.clone()));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties: Vec<Property<Self>> = Vec::new();
        for &name in &self.invariants {
            if properties.iter().all(|other| other.name() != name) {
                let holds = move |state: &State<Self>, run: &Self| run.evaluate(name, state);
                properties.push(Property::always_because(name, holds));
            }
        }
        properties
    }
}
