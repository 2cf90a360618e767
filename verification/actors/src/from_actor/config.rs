//! The configuration of an actor that runs as a machine: its ids, and the length of its timeouts.

use quorate_machine::{NodeId, Ticks};
use stateright::actor::Id;
use std::ops::Range;
use std::time::Duration;

/// The default length of a tick, in nodes and in the simulator.
const TICK: Duration = Duration::from_millis(10);

/// The default replacement for `model_timeout()`.
const MODEL_TIMEOUT: Range<Duration> = Duration::from_millis(150)..Duration::from_millis(300);

/// The configuration of a [`FromActor`](crate::FromActor): the actor, and the stateright id of every node.
#[derive(Clone, Debug)]
pub struct ActorConfig<A> {
    actor: A,
    id: Id,
    nodes: Vec<(Id, NodeId)>,
    tick: Duration,
    model_timeout: Range<Duration>,
    pub(super) is_ordered: bool,
}

impl<A> ActorConfig<A> {
    /// The actor of node `me`. As in an `ActorModel`, `nodes[i]` has the id `i`. All other ids are clients.
    ///
    /// # Panics
    ///
    /// If `me` is not in `nodes`, or if a node is in it twice.
    pub fn new(actor: A, me: NodeId, nodes: &[NodeId]) -> Self {
        let ids = (0..).map(Id::from);
        Self::with_ids(actor, me, ids.zip(nodes.iter().copied()))
    }

    /// Like [`ActorConfig::new`], for an actor that knows the nodes by other ids, such as socket addresses.
    ///
    /// # Panics
    ///
    /// If `me` is not in `nodes`, or if a node or an id is in it twice.
    pub fn with_ids(actor: A, me: NodeId, nodes: impl IntoIterator<Item = (Id, NodeId)>) -> Self {
        let nodes: Vec<(Id, NodeId)> = nodes.into_iter().collect();
        for (place, (id, node)) in nodes.iter().enumerate() {
            let is_new = |(other_id, other): &(Id, NodeId)| other_id != id && other != node;
            assert!(
                nodes[..place].iter().all(is_new),
                "{node} or {id:?} is listed twice"
            );
        }
        let Some(&(id, _)) = nodes.iter().find(|(_, node)| *node == me) else {
            panic!("{me} is not one of the nodes");
        };
        ActorConfig {
            actor,
            id,
            nodes,
            tick: TICK,
            model_timeout: MODEL_TIMEOUT,
            is_ordered: false,
        }
    }

    /// Sets the length of a tick. It must be that of the node, which is 10 ms by default.
    ///
    /// # Panics
    ///
    /// If `tick` is zero.
    #[must_use]
    pub fn tick(self, tick: Duration) -> Self {
        assert!(!tick.is_zero(), "a tick must be longer than zero");
        ActorConfig { tick, ..self }
    }

    /// Sets the duration of timers that the actor sets with stateright's `model_timeout()`; 150 to 300 ms by default. That
    /// function returns zero, with which a repeating timer would keep a node busy.
    #[must_use]
    pub fn model_timeout(self, model_timeout: Range<Duration>) -> Self {
        ActorConfig {
            model_timeout,
            ..self
        }
    }

    /// Makes the actor receive its own messages in the order in which it sent them, as on stateright's ordered network.
    #[must_use]
    pub fn ordered(self) -> Self {
        ActorConfig {
            is_ordered: true,
            ..self
        }
    }

    /// The actor.
    pub fn actor(&self) -> &A {
        &self.actor
    }

    /// The id of this node's actor.
    pub fn id(&self) -> Id {
        self.id
    }

    pub(super) fn node_of(&self, id: Id) -> Option<NodeId> {
        let mut nodes = self.nodes.iter();
        nodes.find_map(|(other, node)| (*other == id).then_some(*node))
    }

    pub(crate) fn id_of(&self, node: NodeId) -> Option<Id> {
        let mut nodes = self.nodes.iter();
        nodes.find_map(|(id, other)| (*other == node).then_some(*id))
    }

    /// Converts a timer's duration into at least one tick. An empty range means its start, as in stateright's `spawn`.
    pub(super) fn ticks(&self, after: &Range<Duration>) -> Ticks {
        let is_model_timeout = after.start.is_zero() && after.end.is_zero();
        let after = if is_model_timeout {
            &self.model_timeout
        } else {
            after
        };
        let ticks = |duration: Duration| {
            let ticks = duration.as_nanos().div_ceil(self.tick.as_nanos());
            u32::try_from(ticks).unwrap_or(u32::MAX).max(1)
        };
        ticks(after.start)..=ticks(after.end.max(after.start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stateright::actor::model_timeout;

    const NODES: [NodeId; 2] = [NodeId(4), NodeId(9)];

    #[test]
    fn durations_are_rounded_up_to_at_least_one_tick() {
        let config = ActorConfig::new((), NodeId(9), &NODES);
        let millis = Duration::from_millis;
        assert_eq!(config.ticks(&(millis(11)..millis(30))), 2..=3);
        assert_eq!(config.ticks(&(millis(0)..millis(1))), 1..=1);
        assert_eq!(config.ticks(&(millis(50)..millis(20))), 5..=5);
        assert_eq!(config.ticks(&(millis(10)..Duration::MAX)), 1..=u32::MAX);
        assert_eq!(config.ticks(&model_timeout()), 15..=30);
        let slow = config
            .tick(millis(100))
            .model_timeout(millis(100)..millis(400));
        assert_eq!(slow.ticks(&model_timeout()), 1..=4);
    }

    #[test]
    fn ids_are_the_positions_of_the_nodes() {
        let config = ActorConfig::new((), NodeId(9), &NODES);
        assert_eq!(config.id(), Id::from(1));
        assert_eq!(config.node_of(Id::from(0)), Some(NodeId(4)));
        assert_eq!(config.node_of(Id::from(2)), None);
    }

    #[test]
    #[should_panic(expected = "n1 is not one of the nodes")]
    fn a_node_must_be_in_its_own_list() {
        ActorConfig::new((), NodeId(1), &NODES);
    }
}
