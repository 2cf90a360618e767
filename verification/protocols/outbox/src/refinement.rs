//! The comparison with `specs/outbox/Outbox.tla`.
//!
//! The specification has the model's step size and its clients. A message stays in the network after it has arrived. The
//! abstraction leaves out the length of pauses, and the order and number of promises that wait for the same write.

use crate::clients::applying;
use crate::{Limits, OutboxModel};
use quorate_machine::{Machine, NodeId, Promise};
use quorate_model::{Action, Node, Protocol, State, System, Up};
use quorate_outbox::{Command, Durable, Message, Outbox, Output, Timer};
use quorate_refinement::{BoundsError, Compared, Constants, Move, Subject, Value, constants};
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

pub(crate) static COMPARED: Compared = Compared {
    folder: "outbox",
    ci: &[
        "MCOutboxRefine",
        "MCOutboxRefineReplicas",
        "MCOutboxRefineBoth",
    ],
    compare: |text, graph| {
        let model = OutboxModel::new("the specification's nodes", limits(text)?);
        graph.with(&OutboxSubject(System::new(Arc::new(model))))
    },
};

/// The limits of a configuration file. Links and sizes have the names of their definitions in `MCOutbox.tla`.
fn limits(text: &str) -> Result<Limits, BoundsError> {
    let (values, replaced) = constants(text)?;
    let values = Constants(values);
    if values.flag("Lossy")? {
        return Err(BoundsError::Value("Lossy", "TRUE".to_owned()));
    }
    let mut limits = Limits {
        capacity_bytes: values.number("CapacityBytes")?,
        capacity_items: values.number("CapacityItems")?,
        batch_bytes: values.number("BatchBytes")?,
        failures: values.number("MaxFailures")?,
        crashes: values.number("MaxCrashes")?,
        unsynced: values.number("MaxUnsynced")?,
        duplications: u8::MAX,
        in_flight: usize::MAX,
        promises: usize::MAX,
        drops_dead_messages: false,
        ..Limits::default()
    };
    for (name, definition) in replaced {
        match (name.as_str(), definition.as_str()) {
            ("Links", "OneReplica") => limits.links = vec![(1, 2)],
            ("Links", "TwoReplicas") => limits.links = vec![(1, 2), (1, 3)],
            ("Links", "BothDirections") => limits.links = vec![(1, 2), (2, 1)],
            ("Sizes", "OneItem") => limits.sizes = vec![1],
            ("Sizes", "TwoItems") => limits.sizes = vec![1, 1],
            ("Sizes", "ThreeItems") => limits.sizes = vec![1, 1, 2],
            _ => return Err(BoundsError::Replaced(name, definition)),
        }
    }
    limits.items = limits.sizes.len() as u64;
    Ok(limits)
}

struct OutboxSubject(System<OutboxModel>);

impl OutboxSubject {
    fn by_node(&self, value: impl Fn(NodeId) -> Value) -> Value {
        Value::sequence(self.0.protocol().nodes.iter().copied().map(value))
    }

    fn durable(&self, id: NodeId, disk: &Durable) -> Value {
        let replicas = &self.0.protocol().config(id).replicas;
        let acked = |node| match replicas.contains(&node) {
            true => Value::number(disk.acknowledged(node)),
            false => Value::number(0),
        };
        Value::record([
            ("released", Value::number(disk.progress().released)),
            (
                "sizes",
                Value::sequence(disk.sizes_after(0).map(Value::number)),
            ),
            ("acked", self.by_node(acked)),
            (
                "applied",
                self.by_node(|it| Value::number(disk.applied(it))),
            ),
        ])
    }

    /// The specification's `waiting` is read from the timers, so a timer that is missing or left over is a difference.
    fn memory(&self, state: &State<OutboxModel>, id: NodeId, up: &Up<Outbox>) -> Value {
        let waiting = self.0.protocol().nodes.iter().copied();
        let waiting = waiting.filter(|replica| up.timers.contains(&Timer::Retry(*replica)));
        let batch = |source| {
            let ends = applying(state, (source, id)).into_iter();
            Value::sequence(ends.flat_map(|(after, last)| [after, last].map(Value::number)))
        };
        Value::record([
            ("up", true.into()),
            ("state", self.durable(id, up.machine.state())),
            ("waiting", Value::set(waiting.map(node))),
            ("applying", self.by_node(batch)),
        ])
    }

    /// Each write as the state that it leads to, with the promises that wait for it.
    fn unsynced(&self, id: NodeId, node: &Node<Outbox>) -> Value {
        let Some(up) = node.up() else {
            return Value::sequence([]);
        };
        let mut disk = node.durable().clone();
        Value::sequence((1..).zip(&up.unsynced).map(|(number, records)| {
            for record in records {
                Outbox::apply(&mut disk, record);
            }
            let waiting = up
                .gate()
                .waiting_for_batches(up.unsynced.iter().map(Vec::len));
            let waiting = waiting.filter(|(needs, _)| *needs == number);
            let promised = waiting.map(|(_, promise)| match promise {
                Promise::Send { to, message: sent } => message(id, *to, sent),
                Promise::Output(Output::Accepted(at)) => envelope("Accepted", id, id, 0, *at),
                Promise::Output(Output::Released(at)) => envelope("Released", id, id, 0, *at),
                Promise::Output(_) => envelope("unknown", id, id, 0, 0),
            });
            Value::record([
                ("state", self.durable(id, &disk)),
                ("promised", Value::set(promised)),
            ])
        }))
    }

    fn variables(&self, state: &State<OutboxModel>) -> Value {
        let each = |value: &dyn Fn(NodeId, &Node<Outbox>) -> Value| {
            let nodes = self.0.protocol().nodes.iter().zip(state.nodes());
            Value::sequence(nodes.map(|(id, node)| value(*id, node)))
        };
        let memory = |id, node: &Node<Outbox>| match node.up() {
            Some(up) => self.memory(state, id, up),
            None => Value::record([("up", false.into())]),
        };
        let clients = state.clients();
        let stored = |source| self.by_node(|it| Value::number(clients.stored((source, it))));
        let net = state.network();
        let net = net.map(|sent| message(sent.from, sent.to, &sent.message));
        Value::record([
            ("node", each(&memory)),
            ("disk", each(&|id, node| self.durable(id, node.durable()))),
            ("unsynced", each(&|id, node| self.unsynced(id, node))),
            ("net", Value::set(net)),
            (
                "accepted",
                self.by_node(|it| Value::number(clients.accepted(it))),
            ),
            (
                "deleted",
                self.by_node(|it| Value::number(clients.deleted(it))),
            ),
            ("stored", self.by_node(stored)),
            ("failures", Value::number(clients.failures.into())),
            ("crashes", Value::number(state.spent().crashes.into())),
        ])
    }
}

impl Subject for OutboxSubject {
    type Protocol = OutboxModel;
    type History = ();
    type Error = Infallible;

    fn system(&self) -> &System<OutboxModel> {
        &self.0
    }

    fn history(&self) {}

    fn actions(&self, state: &State<OutboxModel>, (): &(), out: &mut Vec<Move<OutboxModel>>) {
        let mut add = |name, action| out.push(Move { action, name });
        let model = self.0.protocol();
        let mut requests = Vec::new();
        model.requests(state, &mut requests);
        for request in requests {
            let name = match request.command {
                Command::Append { .. } => "Accept",
                Command::Applied { .. } => "Applied",
                _ => "Failed",
            };
            add(name, Action::Request(request));
        }
        for sent in state.hashed_network() {
            let name = match sent.message {
                Message::Batch { .. } => "OnBatch",
                _ => "OnAcknowledge",
            };
            if crate::machine(state, sent.to).is_some() {
                add(name, Action::Duplicate(sent.clone()));
            }
        }
        for (index, node) in state.nodes().enumerate() {
            let Some(up) = node.up() else {
                add("Recover", Action::Recover(index));
                continue;
            };
            for timer in &up.timers {
                add("Retry", Action::Timeout(index, *timer));
            }
            if !up.unsynced.is_empty() {
                add("Sync", Action::Sync(index));
            }
            if state.spent().crashes < model.limits.crashes {
                add("Crash", Action::Crash(index));
            }
        }
    }

    fn identify(&self, state: &State<OutboxModel>, (): &(), hasher: &mut impl Hasher) {
        self.variables(state).hash(hasher);
        state.machines().for_each(|outbox| outbox.hash(hasher));
    }

    fn follow(
        &self,
        _: &State<OutboxModel>,
        (): &(),
        _: &Move<OutboxModel>,
        _: &State<OutboxModel>,
    ) {
    }

    fn abstraction(&self, state: &State<OutboxModel>, (): &()) -> Result<Value, Infallible> {
        Ok(self.variables(state))
    }
}

fn node(id: NodeId) -> Value {
    Value::number(id.0.into())
}

fn message(from: NodeId, to: NodeId, message: &Message) -> Value {
    match *message {
        Message::Batch { after, last } => envelope("Batch", from, to, after, last),
        Message::Acknowledge { last } => envelope("Acknowledge", from, to, 0, last),
        _ => envelope("unknown", from, to, 0, 0),
    }
}

fn envelope(kind: &str, from: NodeId, to: NodeId, after: u64, last: u64) -> Value {
    Value::record([
        ("kind", Value::string(kind)),
        ("from", node(from)),
        ("to", node(to)),
        ("after", Value::number(after)),
        ("last", Value::number(last)),
    ])
}
