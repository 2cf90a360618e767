//! Deadlock: a state that is not final, and in which only a fault can still happen.
//!
//! The test reads the state and not the steps that a search offers, so that a bound never causes a deadlock.

use crate::system::pool::Parts;
use crate::system::protocol::restores;
use crate::system::step::{self, node_index};
use crate::{Action, Node, Property, Protocol, State};

/// The name of the property that [`Property::no_deadlock`] and [`ModelScenario::no_deadlock`](crate::ModelScenario::no_deadlock) add.
pub const NO_DEADLOCK: &str = "no deadlock";
/// The name of the property that [`Property::no_deadlock_without_losses`] adds.
pub const NO_DEADLOCK_WITHOUT_LOSSES: &str = "no deadlock if no message is lost";

const STUCK: &str = "the last state is not final, but no timer is armed, no disk is busy and no client has a request";

impl<P: Protocol> Property<P> {
    /// Every state in which the protocol has stopped must satisfy `is_final`.
    ///
    /// A protocol has stopped if no timer is armed, no record waits for its sync, no node can restart and no client has a
    /// request to make. Messages in flight do not count, because the network may lose them all: a node that waits for an
    /// answer needs a timer. They do count on [links that lose nothing](Protocol::loses_messages).
    ///
    /// A fault is no way out of a deadlock. A step that only a bound prevents counts as possible, so reaching a bound is no
    /// deadlock. A simulation evaluates this property after its last fault, if the run has had no more crashes and
    /// duplicates than the bounds allow.
    pub fn no_deadlock(is_final: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static) -> Self {
        let loses = |protocol: &P| !protocol.is_ordered() || protocol.loses_messages();
        Self::deadlock(NO_DEADLOCK, loses, is_final)
    }

    /// [`Property::no_deadlock`] for a protocol that relies on its messages: the protocol has not stopped while the
    /// delivery of a message would change anything.
    ///
    /// A search still loses the messages that exceed [`Bounds::in_flight`](crate::Bounds::in_flight) or
    /// [`Protocol::copies`], and any message of a lossy ordered link. Raise these bounds if a counterexample needs a loss,
    /// or use links without losses. The engine `actors` decides this property only on the model's own network.
    pub fn no_deadlock_without_losses(
        is_final: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self::deadlock(NO_DEADLOCK_WITHOUT_LOSSES, |_| false, is_final)
    }

    /// `loses` returns whether the messages in flight may never arrive.
    pub(crate) fn deadlock(
        name: &'static str,
        loses: fn(&P) -> bool,
        is_final: impl Fn(&State<P>, &P) -> bool + Send + Sync + 'static,
    ) -> Self {
        let mut property = Property::always_because(name, move |state, protocol| {
            if has_own_step(state, protocol)
                || is_final(state, protocol)
                || has_request(state, protocol)
            {
                return Ok(());
            }
            match state.network().len() {
                0 => Err(STUCK.to_owned()),
                _ if loses(protocol) => Err(format!("{STUCK}; the messages in flight may be lost")),
                _ if has_delivery(state, protocol) => Ok(()),
                _ => Err(format!("{STUCK}; no message in flight has any effect")),
            }
        });
        property.needs_network = true;
        property
    }
}

/// Whether a node can take a step without a message or a request. A failed node violates another property.
fn has_own_step<P: Protocol>(state: &State<P>, protocol: &P) -> bool {
    let down = || {
        state
            .nodes()
            .filter(|node| matches!(node, Node::Down { .. }))
    };
    state.nodes().any(|node| match node {
        Node::Up(up) => !up.timers.is_empty() || !up.unsynced.is_empty(),
        Node::Down { .. } => down().count() > protocol.nodes_staying_down(),
        Node::Failed { .. } => true,
        Node::Lost { .. } => restores(protocol),
    })
}

fn has_request<P: Protocol>(state: &State<P>, protocol: &P) -> bool {
    let mut requests = Vec::new();
    protocol.requests(state, &mut requests);
    requests.into_iter().any(|request| {
        let node = node_index(protocol, request.node);
        // The initial messages of a duplicating network are requests that stay possible for ever.
        node.is_some_and(|node| state.nodes[node].up().is_some())
            && (!protocol.keeps_delivered()
                || has_effect(state, protocol, &Action::Request(request)))
    })
}

fn has_delivery<P: Protocol>(state: &State<P>, protocol: &P) -> bool {
    let mut deliveries = state.deliverable(protocol).cloned().map(Action::Deliver);
    deliveries.any(|delivery| has_effect(state, protocol, &delivery))
}

/// Whether `action` is possible and leads to another state. Values are compared, because their hashes come from two pools.
fn has_effect<P: Protocol>(state: &State<P>, protocol: &P, action: &Action<P::Machine>) -> bool {
    // The step reads private fields. A search must learn from the accessors that the result depends on these parts.
    let (clients, mut network) = (state.clients(), Vec::from_iter(state.network()));
    network.retain(|_| protocol.keeps_delivered());
    let outcome = step::take_turn(protocol, &Parts::unshared(), state, action, &mut ());
    outcome.is_some_and(|outcome| {
        // On an ordered link, even a message that is ignored makes way for the next one.
        protocol.is_ordered()
            || *outcome.after.0 != *outcome.before.0
            || *outcome.after.1 != *clients
            || outcome.sent.iter().any(|sent| !network.contains(&&**sent))
    })
}
