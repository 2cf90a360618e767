//! Recovery of a node that has lost its disk.
//!
//! A promise that its acceptor made was asked for by a proposer that had made the ballot durable, and a proposal that
//! it accepted was accepted by the rest of a majority if it was decided. So the highest ballot that the others know of
//! bounds what was promised, and what they accepted under the highest ballot is what may have been decided.

use crate::{Durable, Instance, Record};
use quorate_machine::Value;

/// See [`Machine::restore`](quorate_machine::Machine::restore).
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
                // To accept is to promise the same ballot only, so the highest promise comes last.
                records.push(Record::Promised {
                    key: key.clone(),
                    ballot: ours.promised.max(theirs.promised),
                });
            }
        }
    }
    records
}
