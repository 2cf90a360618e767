//! Recovery of a member that has lost its disk, from the disks of all other members.
//!
//! - **History.** A leader counts only acknowledgements of transactions that it has itself. So every transaction whose
//!   majority included the lost disk is also on another disk, and therefore in the history with the highest credentials.
//!   The member copies that history together with its current epoch.
//! - **Promise.** A prospective leader stores its epoch before it asks for promises. So the lost disk cannot have
//!   promised an epoch above the highest that the others have accepted. The member accepts that epoch, and refuses to
//!   promise it to any prospective leader.

use crate::storage::{part_records, tail_records};
use crate::{Config, Durable, Epochs, Record, StateMachine};

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<S: StateMachine>(
    config: &Config<S>,
    durable: &Durable<S::Command>,
    peer: &Durable<S::Command>,
) -> Vec<Record<S::Command>> {
    let mut records = Vec::new();
    let mut epochs = Epochs {
        accepted: durable.epochs.accepted.max(peer.epochs.accepted),
        promised: None,
        current: durable.epochs.current,
    };
    if peer.credentials() > durable.credentials() {
        let at = peer.log.base();
        let mut after = at.index.max(durable.log.base().index);
        if let Some(snapshot) = peer.saved.snapshot.as_deref()
            && !durable.log.contains(at)
        {
            records.push(Record::SnapshotBegun { at, is_own: false });
            records.push(Record::Epochs(epochs));
            records.extend(part_records(snapshot));
            after = at.index;
        } else {
            let both = durable.log.after(after).zip(peer.log.after(after));
            let shared = both.take_while(|(ours, theirs)| ours.term == theirs.term);
            after = after.plus(shared.count());
        }
        records.extend(tail_records(config, &peer.log, after));
        epochs.current = peer.epochs.current;
    }
    if epochs != durable.epochs {
        records.push(Record::Epochs(epochs));
    }
    records
}
