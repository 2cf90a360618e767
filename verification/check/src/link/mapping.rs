//! A mapping, and the view of the rules that its functions get.

use quorate_machine::{Machine, NodeId};
use quorate_model::monitor::{Observed, Place};
use quorate_proof::concrete::{Concrete, Definition, Departure, Followed, Value};
use std::cell::OnceCell;
use std::sync::Arc;

type Handler<M> = Arc<dyn Fn(&mut Link<'_, M>, NodeId, &Observed<'_, M>) + Send + Sync>;

/// Translates what a machine does into steps of its rules. See the [module](crate::link).
///
/// Each `on_` method adds a function that is called for one kind of event, with the node at which it happens. The
/// records of a step come first when they become durable, then the messages that this releases, and then the outputs.
/// A crash is no event, because the rules describe what survives it.
///
/// Nodes, majorities, total orders and logs have their usual meaning. The other methods give a meaning to the constants,
/// functions and fixed relations that the rules declare themselves, or replace a usual one.
#[derive(Clone)]
#[must_use]
pub struct Mapping<M: Machine> {
    pub(super) definitions: Vec<(&'static str, Definition)>,
    pub(super) handlers: Vec<Handler<M>>,
}

impl<M: Machine> Default for Mapping<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Machine> Mapping<M> {
    /// A mapping that ignores every event.
    pub fn new() -> Self {
        Mapping {
            definitions: Vec::new(),
            handlers: Vec::new(),
        }
    }

    /// Calls `map` for each record that has become durable.
    pub fn on_record(
        self,
        map: impl Fn(&mut Link<'_, M>, NodeId, &M::Record) + Send + Sync + 'static,
    ) -> Self {
        self.on(move |link, node, event| {
            if let Observed::Synced { records, .. } = event {
                records.iter().for_each(|record| map(link, node, record));
            }
        })
    }

    /// Calls `map` when the records of one step have become durable, with the disk before and after them.
    pub fn on_sync(
        self,
        map: impl Fn(&mut Link<'_, M>, NodeId, &M::Durable, &M::Durable) + Send + Sync + 'static,
    ) -> Self {
        self.on(move |link, node, event| {
            if let Observed::Synced { before, .. } = event {
                map(link, node, before, link.disk());
            }
        })
    }

    /// Calls `map` with the sender and the receiver of each message that a node releases, also to itself.
    pub fn on_send(
        self,
        map: impl Fn(&mut Link<'_, M>, NodeId, NodeId, &M::Message) + Send + Sync + 'static,
    ) -> Self {
        self.on(move |link, node, event| {
            if let Observed::Sent(to, message) = event {
                map(link, node, *to, message);
            }
        })
    }

    /// Calls `map` for each output that reaches the application.
    pub fn on_output(
        self,
        map: impl Fn(&mut Link<'_, M>, NodeId, &M::Output) + Send + Sync + 'static,
    ) -> Self {
        self.on(move |link, node, event| {
            if let Observed::Output(output) = event {
                map(link, node, output);
            }
        })
    }

    /// Calls `map` with the machine after its start and after each of its steps, before anything that the step has sent.
    /// Use this only for state that takes effect before it is durable, because a crash can take that state back.
    pub fn on_step(
        self,
        map: impl Fn(&mut Link<'_, M>, NodeId, &M) + Send + Sync + 'static,
    ) -> Self {
        self.on(move |link, node, event| {
            if let Observed::Stepped(machine) = event {
                map(link, node, machine);
            }
        })
    }

    fn on(
        mut self,
        handler: impl Fn(&mut Link<'_, M>, NodeId, &Observed<'_, M>) + Send + Sync + 'static,
    ) -> Self {
        self.handlers.push(Arc::new(handler));
        self
    }

    /// Gives a constant its value.
    pub fn constant(self, name: &'static str, value: impl Into<Value>) -> Self {
        self.define(name, Definition::Constant(value.into()))
    }

    /// Defines a function. `function` gets the argument and all nodes.
    pub fn function<T: Into<Value>>(
        self,
        name: &'static str,
        function: impl Fn(&Value, &[NodeId]) -> T + Send + Sync + 'static,
    ) -> Self {
        let function = move |argument: &Value, nodes: &[NodeId]| function(argument, nodes).into();
        self.define(name, Definition::Function(Arc::new(function)))
    }

    /// Defines a fixed relation. `holds` gets the arguments and all nodes.
    pub fn fixed<const N: usize>(
        self,
        name: &'static str,
        holds: impl Fn([&Value; N], &[NodeId]) -> bool + Send + Sync + 'static,
    ) -> Self {
        let holds = move |arguments: &[&Value], nodes: &[NodeId]| {
            holds(std::array::from_fn(|at| arguments[at]), nodes)
        };
        self.define(name, Definition::Relation(N, Arc::new(holds)))
    }

    /// Defines a sort of quorums, which has the majorities by default. `is_quorum` gets a set of nodes and all nodes.
    pub fn quorums(
        self,
        sort: &'static str,
        is_quorum: impl Fn(&[NodeId], &[NodeId]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.define(sort, Definition::Quorums(Arc::new(is_quorum)))
    }

    /// Lists all values of a sort of nodes or of quorums. Any other sort has these values from the start, and gains
    /// those that steps mention.
    pub fn values(self, sort: &'static str, values: impl IntoIterator<Item: Into<Value>>) -> Self {
        let values = values.into_iter().map(Into::into).collect();
        self.define(sort, Definition::Values(values))
    }

    fn define(mut self, name: &'static str, definition: Definition) -> Self {
        self.definitions.push((name, definition));
        self
    }
}

/// The rules during one event of a node.
///
/// The first step or requirement that fails breaks the link, and later calls have no effect. So does a name or a number
/// of arguments that the rules do not have.
pub struct Link<'a, M: Machine> {
    pub(super) rules: &'a Concrete,
    pub(super) state: &'a mut Followed,
    pub(super) place: Place<'a, M>,
    pub(super) departure: OnceCell<Departure>,
}

impl<'a, M: Machine> Link<'a, M> {
    /// Takes a step of an action, with a tuple of its parameters. The link breaks if a guard is false.
    ///
    /// For a parameter that is [`Any`], the link chooses a value for which all guards are true.
    pub fn take(&mut self, action: &str, arguments: impl Arguments) {
        if self.departure.get().is_none() {
            let taken = self.rules.take(self.state, action, &arguments.values());
            self.note(taken);
        }
    }

    /// Breaks the link unless the rules [have](Link::has) this fact. Use it for a message or an output that only
    /// reports an earlier step, and to compare a register with the node's real state.
    pub fn require(&mut self, relation: &str, arguments: impl Arguments) {
        self.note(
            self.rules
                .require(self.state, relation, &arguments.values()),
        );
    }

    /// Breaks the link, because the rules have no counterpart of what the machine has done.
    pub fn refuse(&mut self, reason: impl Into<String>) {
        self.note::<()>(Err(Departure::Step(reason.into())));
    }

    /// Whether a fact of a message, a register or a local relation is true. An argument may be [`Any`].
    pub fn has(&self, relation: &str, arguments: impl Arguments) -> bool {
        !self.facts(relation, arguments).is_empty()
    }

    /// All arguments of each fact that [`Link::has`] would accept, in ascending order.
    pub fn facts(&self, relation: &str, arguments: impl Arguments) -> Vec<Vec<Value>> {
        let facts = self.rules.facts(self.state, relation, &arguments.values());
        self.note(facts).unwrap_or_default()
    }

    /// The node's durable state. For a message or an output, it ends with the records that had to be durable first.
    pub fn disk(&self) -> &'a M::Durable {
        self.place.disk
    }

    /// The node's configuration.
    pub fn config(&self) -> &'a M::Config {
        self.place.config
    }

    fn note<T>(&self, result: Result<T, Departure>) -> Option<T> {
        let keep_first = |departure| self.departure.get_or_init(|| departure);
        result.map_err(keep_first).ok()
    }
}

/// An argument that the mapping leaves open, such as the quorum of a step.
///
/// Give every argument that the machine itself states in a record, a message or an output. The link cannot notice a
/// wrong value that the mapping leaves open.
#[derive(Clone, Copy, Debug)]
pub struct Any;

/// One argument: [`Any`], or a type that converts into a [`Value`].
pub trait Argument {
    /// The value; `None` if it is left open.
    fn value(self) -> Option<Value>;
}

impl Argument for Any {
    fn value(self) -> Option<Value> {
        None
    }
}

impl<T: Into<Value>> Argument for T {
    fn value(self) -> Option<Value> {
        Some(self.into())
    }
}

/// The arguments of a step or a fact: a tuple of up to twelve, or one `NodeId`.
pub trait Arguments {
    /// The values, with `None` for those that are left open.
    fn values(self) -> Vec<Option<Value>>;
}

impl Arguments for NodeId {
    fn values(self) -> Vec<Option<Value>> {
        vec![self.value()]
    }
}

impl Arguments for () {
    fn values(self) -> Vec<Option<Value>> {
        Vec::new()
    }
}

/// Implements [`Arguments`] for the tuple of these types and for all shorter ones.
macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: Argument, $($rest: Argument),*> Arguments for ($first, $($rest),*) {
            #[allow(non_snake_case, reason = "each part has the name of its type")]
            fn values(self) -> Vec<Option<Value>> {
                let ($first, $($rest),*) = self;
                vec![$first.value(), $($rest.value()),*]
            }
        }
        tuples!($($rest)*);
    };
}

tuples!(A B C D E F G H I J K L);
