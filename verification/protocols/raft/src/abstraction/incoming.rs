//! Maps the snapshot that a machine is writing to the specification's field `incoming`.

use super::{position, term};
use quorate_raft::{Position, Raft, StateMachine, Term};
use quorate_refinement::Value;

/// An incomplete snapshot. The default value means that no snapshot is being written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Incoming {
    /// The term of the leader that sends the snapshot, or 0 if this node is taking a snapshot of its own state.
    leader: Term,
    /// The last entry that the snapshot covers.
    pub(crate) at: Position,
    /// The number of parts that have been written.
    pub(crate) parts: u64,
}

impl Incoming {
    /// Whether a snapshot of the machine's own state is being written.
    #[cfg(feature = "refinement")]
    pub(crate) fn is_own(&self) -> bool {
        self.leader == Term(0) && self.at != Position::default()
    }

    pub(super) fn value(self) -> Value {
        Value::record([
            ("term", term(self.leader)),
            ("at", position(self.at)),
            ("parts", Value::number(self.parts)),
        ])
    }
}

/// The snapshot that this machine is writing.
pub(crate) fn of<S: StateMachine>(raft: &Raft<S>) -> Incoming {
    let incoming = raft.incoming_snapshot().map(|incoming| Incoming {
        leader: incoming.leader.unwrap_or_default(),
        at: incoming.snapshot.at,
        parts: incoming.snapshot.parts.len() as u64,
    });
    incoming.unwrap_or_default()
}
