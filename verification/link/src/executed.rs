//! Checks what the state machine of a replicated log receives.
//!
//! The rules end at a node's commit index. This mapping executes the entries that the rules have let a node apply on a
//! state of its own, and compares each node's state with the result after every event. An entry that is executed too
//! early, twice, out of order or not at all therefore fails at once, and so does a snapshot with the wrong contents.
//!
//! The comparison uses the production code for sessions, so it does not check that code.

use crate::mapping::{Durable, Mapped, Message, Output, Record};
use crate::{Departure, Mapping};
use bytes::BufMut;
use quorate_machine::NodeId;
use quorate_proof::{Execution, Interpretation};
use quorate_replicated::{
    Consensus, Index, Replicated, RoleName, SessionId, SnapshotFormat, StateMachine,
};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The session of all writes. Without an open session, no command would reach the state machine.
pub(crate) const SESSION: SessionId = SessionId(0);

/// A state machine whose state is a hash of all commands that it has received, with their indices and their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Digest(u64);

impl StateMachine for Digest {
    type Command = u64;
    type Query = ();
    type Response = ();

    fn apply(&mut self, index: Index, command: &u64) {
        let mut hasher = DefaultHasher::new();
        (self.0, index, command).hash(&mut hasher);
        self.0 = hasher.finish();
    }

    fn query(&self, (): &()) {}

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |digest, out| out.put_u64_le(digest.0),
            load: |bytes| bytes.try_get_u64_le().ok().map(Digest),
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

/// The state before the first entry, in which [`SESSION`] is open.
pub(crate) fn genesis() -> Replicated<Digest> {
    let mut state = Replicated::new(Digest::default());
    state.open(Index(SESSION.0), 1);
    state
}

/// The mapping `P`, followed by the comparison of states.
#[derive(Clone)]
pub(crate) struct Executed<P> {
    mapping: P,
    /// The state at each index from 0 on. One list serves all nodes, because the rules prove that they apply one log.
    states: Vec<Rc<Replicated<Digest>>>,
    /// The nodes that were the first to apply an entry while they led.
    pub(crate) leaders: BTreeSet<NodeId>,
}

/// The states follow from the committed log, and the leaders only describe the run.
impl<P: Hash> Hash for Executed<P> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.mapping, self.states.len()).hash(hasher);
    }
}

impl<P: Mapping<Machine: Consensus<Digest>>> Executed<P> {
    /// The state that a node must have. The rules must have accepted its log up to its commit index.
    fn expected(
        &mut self,
        node: NodeId,
        machine: &P::Machine,
    ) -> Result<&Replicated<Digest>, Departure> {
        let commit = machine.commit().0 as usize;
        for place in self.states.len()..=commit {
            let index = Index(place as u64);
            let payload = machine.payload(index).ok_or_else(|| {
                Departure::Unmapped(format!("{node} is past {index}, which no node has applied"))
            })?;
            let mut state = Replicated::clone(&self.states[place - 1]);
            state.execute(index, payload);
            self.states.push(Rc::new(state));
            self.leaders
                .extend((machine.role_name() == RoleName::Leader).then_some(node));
        }
        Ok(&self.states[commit])
    }
}

impl<P: Mapping<Machine: Consensus<Digest>>> Mapping for Executed<P> {
    type Machine = P::Machine;

    const CHANGES_MEMBERS: bool = P::CHANGES_MEMBERS;

    fn new(founders: &[NodeId], nodes: &[NodeId]) -> Self {
        Executed {
            mapping: P::new(founders, nodes),
            states: vec![Rc::new(genesis())],
            leaders: BTreeSet::new(),
        }
    }

    fn synced(&mut self, node: NodeId, records: &[Record<P>], disk: &Durable<P>) -> Mapped {
        self.mapping.synced(node, records, disk)
    }

    fn stepped(&mut self, node: NodeId, machine: &P::Machine) -> Mapped {
        self.mapping.stepped(node, machine)?;
        let (found, expected) = (machine.replicated(), self.expected(node, machine)?);
        if found == expected {
            return Ok(());
        }
        Err(Departure::Unmapped(format!(
            "the state machine of {node} has not received the committed entries up to {}: it has {found:?} instead of \
             {expected:?}",
            machine.commit()
        )))
    }

    fn sent(&mut self, node: NodeId, message: &Message<P>) -> Mapped {
        self.mapping.sent(node, message)
    }

    fn output(&mut self, node: NodeId, output: &Output<P>) -> Mapped {
        self.mapping.output(node, output)
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        self.mapping.instances()
    }
}
