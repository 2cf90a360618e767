//! The interface of a mapping, and the state of a run that is followed by one.

use quorate_machine::{Machine, NodeId};
use quorate_proof::{Execution, Interpretation, Refusal};
use std::collections::BTreeMap;
use std::hash::Hash;

/// The reason why a run cannot be followed further.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Departure {
    /// The rules forbid a step.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The machine did something that corresponds to no step of the rules.
    #[error("{0}")]
    Unmapped(String),
    /// The run leaves the part of the protocol that the rules describe. That is no violation.
    #[error("{0}")]
    Unproved(&'static str),
}

pub(crate) type Mapped = Result<(), Departure>;

/// The events that the rules do not describe.
pub(crate) const LOST_DISK: &str = "a lost disk";
pub(crate) const UNKNOWN_VOTER: &str = "a new voter whose steps are not known";

/// Translates the events of a protocol's machines into steps of its rules.
///
/// Every method returns the [`Departure`] of the event from the rules, if there is one.
pub trait Mapping: Clone + Hash {
    /// The production machine.
    type Machine: Machine;

    /// Whether the rules describe changes of members.
    const CHANGES_MEMBERS: bool = false;

    /// The initial state of a group.
    fn new(members: &[NodeId]) -> Self;

    /// The initial state of a group of `founders`, which the rest of `nodes` may join. A mapping that
    /// [changes members](Mapping::CHANGES_MEMBERS) must implement this.
    fn with_joiners(founders: &[NodeId], _nodes: &[NodeId]) -> Self {
        Self::new(founders)
    }

    /// The records of one step have become durable, and `disk` includes them.
    fn synced(
        &mut self,
        node: NodeId,
        records: &[<Self::Machine as Machine>::Record],
        disk: &<Self::Machine as Machine>::Durable,
    ) -> Result<(), Departure>;

    /// A machine has started, or has handled an event.
    fn stepped(&mut self, _node: NodeId, _machine: &Self::Machine) -> Result<(), Departure> {
        Ok(())
    }

    /// A message has left a node.
    fn sent(
        &mut self,
        _node: NodeId,
        _message: &<Self::Machine as Machine>::Message,
    ) -> Result<(), Departure> {
        Ok(())
    }

    /// An output has left a node.
    fn output(
        &mut self,
        _node: NodeId,
        _output: &<Self::Machine as Machine>::Output,
    ) -> Result<(), Departure> {
        Ok(())
    }

    /// The instances of the rules: one, or one for each key or transaction.
    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)>;
}

/// A run that is followed by a mapping, up to its first departure from the rules.
#[derive(Clone, Hash)]
pub struct Link<P: Mapping> {
    mapping: P,
    disks: BTreeMap<NodeId, <P::Machine as Machine>::Durable>,
    has_departed: bool,
}

impl<P: Mapping> Link<P> {
    /// The start of a run, with empty disks.
    pub fn new(members: &[NodeId]) -> Self {
        Self::with_joiners(members, members)
    }

    /// The start of a run in which only the `founders` among the `nodes` are members.
    pub fn with_joiners(founders: &[NodeId], nodes: &[NodeId]) -> Self {
        Link {
            mapping: P::with_joiners(founders, nodes),
            disks: nodes.iter().map(|id| (*id, Default::default())).collect(),
            has_departed: false,
        }
    }

    /// Passes an event to the mapping, unless the run has departed from the rules.
    ///
    /// # Errors
    ///
    /// The departure, if it happens now.
    pub fn follow(&mut self, event: impl FnOnce(&mut P) -> Mapped) -> Result<(), Departure> {
        if self.has_departed {
            return Ok(());
        }
        event(&mut self.mapping).inspect_err(|_| self.has_departed = true)
    }

    /// The records of one step have become durable. Fails like [`Link::follow`].
    pub fn synced(
        &mut self,
        node: NodeId,
        records: &[<P::Machine as Machine>::Record],
    ) -> Result<(), Departure> {
        let mut disk = self.disks.remove(&node).unwrap_or_default();
        for record in records {
            P::Machine::apply(&mut disk, record);
        }
        let followed = self.follow(|mapping| mapping.synced(node, records, &disk));
        self.disks.insert(node, disk);
        followed
    }

    /// Evaluates the axioms on the values of the last instance. Fails like [`Link::follow`].
    pub fn check_axioms(&mut self) -> Result<(), Departure> {
        self.follow(|mapping| match mapping.instances().last() {
            Some((execution, world)) => Ok(execution.check_axioms(world)?),
            None => Ok(()),
        })
    }

    /// The number of steps of each action so far.
    pub fn taken(&self) -> BTreeMap<&'static str, u64> {
        let mut taken = BTreeMap::new();
        for (action, steps) in self.mapping.instances().flat_map(|(one, _)| one.taken()) {
            *taken.entry(action).or_default() += steps;
        }
        taken
    }

    pub(crate) fn steps(&self) -> u64 {
        let taken = self.mapping.instances().flat_map(|(one, _)| one.taken());
        taken.map(|(_, steps)| steps).sum()
    }

    pub(crate) fn mapping(&self) -> &P {
        &self.mapping
    }

    pub(crate) fn disk(&self, node: NodeId) -> &<P::Machine as Machine>::Durable {
        &self.disks[&node]
    }
}

/// The value of a register at a node.
pub(crate) fn register(execution: &Execution<'_>, name: &str, node: u64) -> u64 {
    let fact = execution.facts(name, &[node]).next();
    fact.map_or(0, |fact| fact[1])
}
