//! The conversion of a state back to the types of its protocol.
//!
//! States share their parts, and each part keeps its converted form, so only the first use of a part copies it.

use super::machine::{AnyDurable, AnyRecord};
use super::{AnyMachine, AnyProtocol, AnyValue};
use crate::system::monitor::Observed;
use crate::{Cached, Envelope, Node, Protocol, Request, State, Up};
use quorate_machine::Machine;
use std::any::Any;
use std::cell::Cell;
use std::hash::Hash;
use std::rc::Rc;

thread_local! {
    /// The latest result of [`typed`]. An engine calls many functions of a protocol for one state.
    static LATEST: Cell<Option<Rc<dyn Any>>> = const { Cell::new(None) };
}

/// The same state as a state of `P`, the protocol that the [`AnyProtocol`] was made of.
pub(crate) fn typed<P: Protocol>(state: &State<AnyProtocol>) -> Rc<State<P>> {
    let latest = LATEST.take().and_then(|latest| latest.downcast().ok());
    let mut typed: Rc<State<P>> = latest.unwrap_or_else(|| {
        Rc::new(State {
            nodes: Box::default(),
            network: Vec::new(),
            clients: state.clients.converted(AnyValue::cloned),
            spent: state.spent,
        })
    });
    if !is_converted(state, &typed) {
        // This copies the state only if an outer call still reads it.
        update(Rc::make_mut(&mut typed), state);
    }
    LATEST.set(Some(Rc::<State<P>>::clone(&typed)));
    typed
}

/// Converts the parts in which `typed` differs. Successive states have most parts in common.
fn update<P: Protocol>(typed: &mut State<P>, state: &State<AnyProtocol>) {
    fn all<T, U: Hash + Send + Sync + 'static>(
        typed: &mut Vec<Cached<U>>,
        parts: &[Cached<T>],
        convert: fn(&T) -> U,
    ) {
        typed.truncate(parts.len());
        for (at, part) in parts.iter().enumerate() {
            match typed.get_mut(at) {
                Some(typed) if part.is_converted_to(typed) => {}
                Some(typed) => *typed = part.converted(convert),
                None => typed.push(part.converted(convert)),
            }
        }
    }
    let mut nodes = std::mem::take(&mut typed.nodes).into_vec();
    all(&mut nodes, &state.nodes, node);
    all(&mut typed.network, &state.network, envelope);
    if !state.clients.is_converted_to(&typed.clients) {
        typed.clients = state.clients.converted(AnyValue::cloned);
    }
    (typed.nodes, typed.spent) = (nodes.into(), state.spent);
}

fn is_converted<P: Protocol>(state: &State<AnyProtocol>, typed: &State<P>) -> bool {
    fn all<T, U>(parts: &[Cached<T>], typed: &[Cached<U>]) -> bool {
        let mut pairs = parts.iter().zip(typed);
        parts.len() == typed.len() && pairs.all(|(part, typed)| part.is_converted_to(typed))
    }
    all(&state.nodes, &typed.nodes)
        && all(&state.network, &typed.network)
        && state.clients.is_converted_to(&typed.clients)
        && state.spent == typed.spent
}

pub(super) fn envelope<M: Machine>(envelope: &Envelope<AnyMachine>) -> Envelope<M> {
    Envelope {
        from: envelope.from,
        to: envelope.to,
        message: envelope.message.value.cloned(),
    }
}

pub(super) fn request<M: Machine>(request: &Request<AnyMachine>) -> Request<M> {
    Request {
        client: request.client,
        node: request.node,
        command: request.command.cloned(),
    }
}

/// Passes the event to `take`, in the types of its machine.
pub(super) fn observed<M: Machine>(
    event: Observed<'_, AnyMachine>,
    take: impl FnOnce(Observed<'_, M>),
) {
    match event {
        Observed::Synced { before, records } => {
            let records = &Vec::from_iter(records.iter().map(|record| record.value.cloned()));
            before.read(|before| take(Observed::Synced { before, records }));
        }
        Observed::Stepped(machine) => take(Observed::Stepped(machine.0.get())),
        Observed::Sent(to, message) => take(Observed::Sent(to, message.value.get())),
        Observed::Output(output) => take(Observed::Output(output.get())),
    }
}

fn durable<M: Machine>(durable: &Cached<AnyDurable>) -> Cached<M::Durable> {
    durable.converted(|durable| durable.read(M::Durable::clone))
}

pub(super) fn node<M: Machine>(node: &Node<AnyMachine>) -> Node<M> {
    let durable = durable::<M>(&node.durable_handle());
    match node {
        Node::Up(running) if running.machine.is_stopped() => Node::Down { durable },
        Node::Up(running) => Node::Up(up(running)),
        Node::Down { .. } => Node::Down { durable },
        Node::Lost {
            learns, answered, ..
        } => Node::Lost {
            durable,
            learns: *learns,
            answered: answered.clone(),
        },
        Node::Failed { reason, .. } => Node::Failed {
            durable,
            reason: reason.clone(),
        },
    }
}

pub(super) fn up<M: Machine>(up: &Up<AnyMachine>) -> Up<M> {
    let batches = up.unsynced.iter();
    // The record that ends a step in a run with damage is not the protocol's.
    let typed = |record: &AnyRecord| record.value.try_get().cloned();
    let batches = batches.map(|batch| batch.iter().filter_map(typed).collect());
    Up {
        host: up.host.convert(
            up.machine.0.cloned(),
            |message| message.value.cloned(),
            AnyValue::cloned,
        ),
        unsynced: batches.collect(),
        timers: up.timers.iter().map(|timer| timer.get()).collect(),
        durable: durable::<M>(&up.durable),
    }
}
