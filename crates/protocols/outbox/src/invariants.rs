//! The properties of the outbox, for the model checker, the simulator and tests.

use crate::{Config, Durable, Message, Outbox, Position};
use quorate_machine::NodeId;

/// Checks the bookkeeping of one node.
///
/// # Errors
///
/// Returns a description of the first violated invariant.
pub fn node(config: &Config, outbox: &Outbox) -> Result<(), &'static str> {
    let state = &outbox.state;
    if outbox.bytes != state.sizes_after(0).sum::<u64>() {
        return Err("the count of bytes is the sum of the unreleased items");
    }
    for replica in &config.replicas {
        let acknowledged = state.acknowledged(*replica);
        if !(state.progress.released..=state.last()).contains(&acknowledged) {
            return Err("a replica's position is between the released and the newest item");
        }
        if outbox.is_waiting_for(*replica) != (acknowledged < state.last()) {
            return Err("a batch is in flight to exactly the replicas that lack items");
        }
    }
    Ok(())
}

/// Checks one step of a node.
///
/// # Errors
///
/// Returns a description of the first violated invariant.
pub fn step(config: &Config, before: &Outbox, after: &Outbox) -> Result<(), &'static str> {
    let (was, is) = (&before.state, &after.state);
    let released = is.progress.released;
    if is.last() < was.last() || released < was.progress.released {
        return Err("a source's positions never decrease");
    }
    let mut kept = was.sizes_after(released).zip(is.sizes_after(released));
    if kept.any(|(was, is)| was != is) {
        return Err("an item keeps its position");
    }
    let mut replicas = config.replicas.iter();
    if replicas.any(|replica| is.acknowledged(*replica) < was.acknowledged(*replica)) {
        return Err("an acknowledgement is never taken back");
    }
    let mut applying = before.applying.iter();
    if applying.any(|(source, last)| after.applying(*source).is_some_and(|now| now != *last)) {
        return Err("a replica applies one batch of a source at a time");
    }
    let mut applied = was.progress.applied.iter();
    let is_at_limit = applied.len() >= config.sources_max;
    let is_forgotten = |source| is_at_limit && !is.progress.applied.contains_key(source);
    if applied.any(|(source, last)| is.applied(*source) < *last && !is_forgotten(source)) {
        return Err("a replica's applied position never decreases");
    }
    Ok(())
}

/// Whether the unreleased items are within the capacity. This holds as long as the capacity is not reduced.
pub fn is_bounded(config: &Config, disk: &Durable) -> bool {
    let (items, bytes) = (disk.sizes.len(), disk.sizes_after(0).sum::<u64>());
    items <= 1 || (items <= config.capacity_items && bytes <= config.capacity_bytes)
}

/// Whether `message` respects `config.batch_bytes`. Only batches of several items are limited, and only the items that
/// `sender` has not released are counted.
pub fn is_batch_bounded(config: &Config, message: &Message, sender: &Durable) -> bool {
    let Message::Batch { after, last } = *message else {
        return true;
    };
    let items = last.saturating_sub(after.max(sender.progress.released));
    let sizes = sender.sizes_after(after).take(items as usize);
    items <= 1 || sizes.sum::<u64>() <= config.batch_bytes
}

/// Returns the first lost item up to position `accepted`: one that `replica` lacks and that `source` will never send.
/// `stored` is the last position that the replica's application has stored.
pub fn lost_item(
    source: &Durable,
    accepted: Position,
    replica: NodeId,
    stored: Position,
) -> Option<Position> {
    let is_skipped = source.acknowledged(replica).max(source.progress.released) > stored;
    let first = if is_skipped {
        stored
    } else {
        stored.max(source.last())
    };
    (first < accepted).then(|| first + 1)
}
