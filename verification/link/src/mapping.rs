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
pub(crate) type Record<P> = <<P as Mapping>::Machine as Machine>::Record;
pub(crate) type Durable<P> = <<P as Mapping>::Machine as Machine>::Durable;
pub(crate) type Message<P> = <<P as Mapping>::Machine as Machine>::Message;
pub(crate) type Output<P> = <<P as Mapping>::Machine as Machine>::Output;

/// Translates the events of a protocol's machines into steps of its rules.
///
/// Every method returns the [`Departure`] of the event from the rules, if there is one.
pub trait Mapping: Clone + Hash {
    /// The production machine.
    type Machine: Machine;

    /// Whether the rules describe changes of members.
    const CHANGES_MEMBERS: bool = false;

    /// The initial state of a group of `founders`. The rest of `nodes` may join it if the mapping
    /// [changes members](Mapping::CHANGES_MEMBERS).
    fn new(founders: &[NodeId], nodes: &[NodeId]) -> Self;

    /// The records of one step have become durable, and `disk` includes them.
    fn synced(&mut self, node: NodeId, records: &[Record<Self>], disk: &Durable<Self>) -> Mapped;

    /// A machine has started, or has handled an event.
    fn stepped(&mut self, _node: NodeId, _machine: &Self::Machine) -> Mapped {
        Ok(())
    }

    /// A message has left a node.
    fn sent(&mut self, _node: NodeId, _message: &Message<Self>) -> Mapped {
        Ok(())
    }

    /// An output has left a node.
    fn output(&mut self, _node: NodeId, _output: &Output<Self>) -> Mapped {
        Ok(())
    }

    /// The instances of the rules: one, or one for each key or transaction.
    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)>;
}

/// A run that is followed by a mapping, up to its first departure from the rules.
#[derive(Clone, Hash)]
pub struct Link<P: Mapping> {
    mapping: P,
    disks: Vec<(NodeId, Durable<P>)>,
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
            mapping: P::new(founders, nodes),
            disks: nodes.iter().map(|id| (*id, Default::default())).collect(),
            has_departed: false,
        }
    }

    /// Passes an event to the mapping, unless the run has departed from the rules.
    ///
    /// # Errors
    ///
    /// The departure, if it happens now.
    pub fn follow(&mut self, event: impl FnOnce(&mut P) -> Mapped) -> Mapped {
        if self.has_departed {
            return Ok(());
        }
        event(&mut self.mapping).inspect_err(|_| self.has_departed = true)
    }

    /// The records of one step have become durable. Fails like [`Link::follow`].
    pub fn synced(&mut self, node: NodeId, records: &[Record<P>]) -> Mapped {
        let place = self.disks.iter().position(|(id, _)| *id == node);
        let place =
            place.ok_or_else(|| Departure::Unmapped(format!("{node} is not in the run")))?;
        let mut disk = std::mem::take(&mut self.disks[place].1);
        for record in records {
            P::Machine::apply(&mut disk, record);
        }
        let followed = self.follow(|mapping| mapping.synced(node, records, &disk));
        self.disks[place].1 = disk;
        followed
    }

    /// Evaluates the axioms on the values of the last instance. Fails like [`Link::follow`].
    pub fn check_axioms(&mut self) -> Mapped {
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

    pub(crate) fn mapping(&self) -> &P {
        &self.mapping
    }

    /// The disk of the node at this place in the list of nodes.
    pub(crate) fn disk(&self, place: usize) -> &Durable<P> {
        &self.disks[place].1
    }
}

/// The value of a register at a node.
pub(crate) fn register(execution: &Execution<'_>, name: &str, node: u64) -> u64 {
    let fact = execution.facts(name, &[node]).next();
    fact.map_or(0, |fact| fact[1])
}
