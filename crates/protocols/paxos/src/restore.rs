//! Recovery of a node that has lost its disk.
//!
//! The node merges the state of all other nodes. For each key, the merge recovers:
//!
//! - **The promise.** The node adopts the highest ballot stored on the other nodes. That ballot is at least as high as
//!   any lost promise to them, because a proposer stores its ballot before it sends `Prepare`.
//! - **The accepted value.** The node adopts the accepted proposal with the highest ballot among the other nodes. If a
//!   value was decided, this proposal has that value, because the rest of the deciding majority has accepted it too.
//!
//! Property: *a restore keeps the highest promise, proposal and release of both disks*.

use crate::{Durable, Instance, Record};
use quorate_machine::Value;

/// Returns the records that merge the state of `peer` into `durable`. See
/// [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<K: Value + Ord, V: Value>(
    durable: &Durable<K, V>,
    peer: &Durable<K, V>,
) -> Vec<Record<K, V>> {
    let mut records = Vec::new();
    if peer.released > durable.released
        && let Some(below) = peer.released.clone()
    {
        records.push(Record::Released { below });
    }
    let kept = peer.instances.iter();
    let kept = kept.filter(|(key, _)| !durable.is_released(key));
    for (key, theirs) in kept {
        let ours = durable.instances.get(key).cloned().unwrap_or_default();
        let Instance::Open(ours) = ours else { continue };
        match theirs {
            Instance::Decided(value) => records.push(Record::Decided {
                key: key.clone(),
                value: value.clone(),
            }),
            Instance::Open(theirs) => {
                let ballot = |accepted: &Option<crate::Proposal<V>>| {
                    accepted.as_ref().map(|proposal| proposal.ballot)
                };
                if ballot(&theirs.accepted) > ballot(&ours.accepted)
                    && let Some(proposal) = theirs.accepted.clone()
                {
                    let key = key.clone();
                    records.push(Record::Accepted { key, proposal });
                }
                // Applying an `Accepted` record overwrites the promised ballot, so write the highest promise after it.
                records.push(Record::Promised {
                    key: key.clone(),
                    ballot: ours.promised.max(theirs.promised),
                });
            }
        }
    }
    records
}
