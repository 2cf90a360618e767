//! Recovery of the application's state from the disk of a single node. This is a last resort for a group that has lost
//! too many members to determine which entries are committed.

use crate::{Durable, Index, Position, Replicated, StateMachine};
use quorate_machine::Value;

impl<C: Value> Durable<C> {
    /// Applies the whole log, committed or not, and returns the resulting state and the last index. Returns `None` if
    /// the snapshot cannot be read, or if the data needs a newer version of this program.
    ///
    /// The state includes every command on this node's disk. It may include commands that were never acknowledged to a
    /// client, and may lack some that were.
    pub fn last_state<S: StateMachine<Command = C>>(&self, genesis: S) -> Option<(S, Index)> {
        let at = self.log.base();
        let mut replicated = match at == Position::default() {
            true => Replicated::new(genesis),
            false => {
                let mut snapshots = self.saved.snapshot.iter();
                let snapshot = snapshots.find(|snapshot| snapshot.at == at)?;
                Replicated::load(&snapshot.parts)?
            }
        };
        let mut index = at.index;
        for entry in self.log.entries() {
            index = index.next();
            replicated.execute(index, &entry.payload);
        }
        (!replicated.is_too_new()).then_some((replicated.state, index))
    }
}
