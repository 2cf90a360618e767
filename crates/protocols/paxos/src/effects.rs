//! Which records an output waits for.
//!
//! An answer rests on the promises or acceptances of a majority. Those are messages, and so were durable before they were
//! counted, including this node's own. So no output relies on the record of a key. The gate learns this through the methods for
//! logs: all such records count as entries after index 0, and all outputs rely on the entries up to index 0.
//!
//! Properties: *a decided value is on a majority of disks*; *clients see a linearizable history*.

use crate::{Output, Paxos, Record, Refusal};
use quorate_machine::{Effects, Value};

/// Persists a promise, an acceptance or a decision. Later messages wait for it, and outputs do not.
pub(crate) fn persist_for_key<K: Value + Ord, V: Value>(
    fx: &mut Effects<Paxos<K, V>>,
    record: Record<K, V>,
) {
    fx.persist_entries(0, record);
}

/// Outputs an answer or a decision.
pub(crate) fn report<K: Value + Ord, V: Value>(
    fx: &mut Effects<Paxos<K, V>>,
    output: Output<K, V>,
) {
    match output {
        // This refusal is permanent, so it does rely on a record: that of the release.
        Output::Refused {
            refusal: Refusal::Released,
            ..
        } => fx.output(output),
        _ => fx.output_up_to(0, output),
    }
}
