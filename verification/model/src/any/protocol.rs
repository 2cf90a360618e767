//! A protocol of any type.

use super::machine::{AnyConfig, AnyDurable, AnyMessage};
use super::state::{envelope, node, request, up};
use super::{AnyMachine, AnyTimer, AnyValue, typed};
use crate::{Bounds, Cached, Envelope, Liveness, Node, Property, Protocol, Request};
use crate::{State, Symmetry, Up};
use quorate_machine::{Machine, NodeId};
use std::sync::Arc;

/// A protocol whose types are known only to the code behind its pointer.
pub(crate) struct AnyProtocol {
    typed: Box<dyn Typed>,
    configs: Vec<AnyConfig>,
}

type Any = State<AnyProtocol>;

impl AnyProtocol {
    pub(crate) fn shared<P: Protocol>(protocol: Arc<P>) -> Arc<Self> {
        let nodes = protocol.nodes().iter();
        let configs = nodes.map(|node| AnyConfig::new(Arc::clone(&protocol), *node));
        Arc::new(AnyProtocol {
            configs: configs.collect(),
            typed: Box::new(protocol),
        })
    }
}

/// Writes each method of [`Protocol`] three times: in an object-safe trait, in its implementation for a typed protocol
/// with the given body, and in [`AnyProtocol`], which calls that.
macro_rules! forwarded {
    ($protocol:ident; $(fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty $body:block)*) => {
        trait Typed: Send + Sync {
            $(fn $name(&self, $($argument: $type),*) -> $result;)*
        }

        impl<M: Machine, P: Protocol<Machine = M>> Typed for Arc<P> {
            $(fn $name(&self, $($argument: $type),*) -> $result {
                let $protocol = self;
                $body
            })*
        }

        impl Protocol for AnyProtocol {
            type Machine = AnyMachine;
            type Clients = AnyValue;

            fn config(&self, node: NodeId) -> &AnyConfig {
                let index = crate::step::node_index(self, node);
                &self.configs[index.expect("a node of this protocol")]
            }

            $(fn $name(&self, $($argument: $type),*) -> $result {
                self.typed.$name($($argument),*)
            })*
        }
    };
}

forwarded! {
    p;
    fn name() -> &str { P::name(p) }
    fn nodes() -> &[NodeId] { P::nodes(p) }
    fn bounds() -> &Bounds { P::bounds(p) }
    fn lost_disks() -> u8 { P::lost_disks(p) }
    fn disk_lost(state: &Any, node: NodeId) -> Option<AnyValue> {
        P::disk_lost(p, &typed(state), node).map(AnyValue::new)
    }
    fn disk(node: NodeId) -> AnyDurable { AnyDurable::new(P::disk(p, node)) }
    fn is_up(node: NodeId) -> bool { P::is_up(p, node) }
    fn is_dead(message: &AnyMessage, receiver: &AnyDurable) -> bool {
        receiver.read(|receiver| P::is_dead(p, message.value.get(), receiver))
    }
    fn is_consumed(state: &Any, sent: &Envelope<AnyMachine>) -> bool {
        P::is_consumed(p, &typed(state), &envelope(sent))
    }
    fn is_ordered() -> bool { P::is_ordered(p) }
    fn loses_messages() -> bool { P::loses_messages(p) }
    fn keeps_delivered() -> bool { P::keeps_delivered(p) }
    fn repeats_crashes() -> bool { P::repeats_crashes(p) }
    fn narrowed() -> Option<String> { P::narrowed(p) }
    fn narrowed_liveness() -> Option<String> { P::narrowed_liveness(p) }
    fn original() -> Option<Box<dyn crate::PlainCheck>> { P::original(p) }
    fn shows_output(output: &AnyValue) -> bool { P::shows_output(p, output.get()) }
    fn clients() -> AnyValue { AnyValue::new(P::clients(p)) }
    fn requests(state: &Any, out: &mut Vec<Request<AnyMachine>>) -> () {
        let mut own = Vec::new();
        P::requests(p, &typed(state), &mut own);
        for Request { client, node, command } in own {
            out.push(Request { client, node, command: AnyValue::new(command) });
        }
    }
    fn requested(clients: &mut AnyValue, made: &Request<AnyMachine>) -> () {
        let mut own = clients.cloned();
        P::requested(p, &mut own, &request(made));
        *clients = AnyValue::new(own);
    }
    fn output(clients: &mut AnyValue, from: NodeId, output: &AnyValue) -> () {
        let mut own = clients.cloned();
        P::output(p, &mut own, from, output.get());
        *clients = AnyValue::new(own);
    }
    fn stepped(clients: &AnyValue, node: NodeId, before: &AnyMachine, after: &AnyMachine)
        -> Result<Option<AnyValue>, &'static str>
    {
        Ok(P::stepped(p, clients.get(), node, before.0.get(), after.0.get())?.map(AnyValue::new))
    }
    fn step_properties() -> Vec<&'static str> { P::step_properties(p) }
    fn fires(state: &Any, node: NodeId, timer: AnyTimer) -> bool {
        P::fires(p, &typed(state), node, timer.get())
    }
    fn is_busy(running: &Up<AnyMachine>) -> bool { P::is_busy(p, &up(running)) }
    fn is_node_busy(shared: &Cached<Node<AnyMachine>>) -> bool {
        P::is_node_busy(p, &shared.converted(node))
    }
    fn has_records() -> bool { P::has_records(p) }
    fn copies() -> usize { P::copies(p) }
    fn exceeded(state: &Any) -> Option<&'static str> { P::exceeded(p, &typed(state)) }
    fn within(state: &Any) -> bool { P::within(p, &typed(state)) }
    fn omitted() -> Vec<&'static str> { P::omitted(p) }
    fn symmetry() -> Symmetry<AnyMachine> { P::symmetry(p).erased() }
    fn properties() -> Vec<Property<AnyProtocol>> {
        P::properties(p).into_iter().map(|one| one.erased(p)).collect()
    }
    fn liveness() -> Liveness<AnyProtocol> { P::liveness(p).erased(p) }
    fn display_machine(machine: &AnyMachine) -> String { P::display_machine(p, machine.0.get()) }
    fn application(machine: &AnyMachine) -> Option<String> { P::application(p, machine.0.get()) }
    fn applied(before: &AnyMachine, after: &AnyMachine) -> Vec<String> {
        P::applied(p, before.0.get(), after.0.get())
    }
    fn answer(clients: &AnyValue, output: &AnyValue) -> Option<String> {
        P::answer(p, clients.get(), output.get())
    }
    fn display_clients(clients: &AnyValue) -> String { P::display_clients(p, clients.get()) }
    fn about() -> String { P::about(p) }
    fn notation() -> &'static [(&'static str, &'static str)] { P::notation(p) }
    fn label(made: &Request<AnyMachine>) -> String { P::label(p, &request(made)) }
}
