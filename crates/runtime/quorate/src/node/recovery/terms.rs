//! The terms of a member that has returned to an older copy of its data directory, or whose store begins with a backup.
//!
//! The lost data has used later terms, and jobs have passed them on as fencing tokens. So such a replica continues
//! with the seconds since 1970 as its term. Only the clock also separates two recoveries from the same copy. This assumes that terms
//! grow by less than one per second on average, and that the clock has not gone back since an earlier recovery or restore.

use super::restore::Rewrite;
use crate::node::GroupError;
use crate::protocol::Machine;
use crate::replica::Term;
use crate::{GroupId, Node, Wire};
use quorate_driver::{AdmitRecord, DrivenMachine, StartError};

/// The type of [`Consensus::raise_term`](crate::replica::Consensus::raise_term).
pub(crate) type RaiseTerm<M> = fn(&<M as Machine>::Durable, Term) -> Option<<M as Machine>::Record>;

impl Node {
    /// The lowest term in which this node's replicas start; 0 unless its directory was recovered from a copy.
    pub(crate) fn first_term(&self) -> Term {
        self.0.first_term
    }

    /// Raises the stored term of `group` to `least` and to [`Node::first_term`]. Every start checks the latter, because a group
    /// may first run long after the recovery.
    pub(in crate::node) fn raise_term<M: DrivenMachine>(
        &self,
        group: GroupId,
        (raise, least): (RaiseTerm<M>, Term),
        admit: AdmitRecord<M>,
    ) -> Result<(), GroupError> {
        let least = least.max(self.first_term());
        if least == Term(0) {
            return Ok(());
        }
        let failed = |error| GroupError::Driver(StartError::Replay(error));
        let mut durable = M::Durable::default();
        let replayed = quorate_driver::Log::replay(&self.0.log, group, &mut |bytes| {
            let record = M::Record::decode(bytes)?;
            admit(&record)?;
            M::apply(&mut durable, &record);
            Ok(())
        });
        replayed.map_err(failed)?;
        let mut rewrite = Rewrite::new(&self.0.log, group);
        if let Some(record) = raise(&durable, least) {
            rewrite.push::<M>(record).map_err(failed)?;
        }
        rewrite.finish().map_err(failed)
    }
}
