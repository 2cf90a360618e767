//! Recovery of a member that has lost its disk.
//!
//! Whatever it had acknowledged is still held by its sender, or was forgotten because every member had it. So from all
//! others together it gets everything that somebody may lack; what is forgotten it passes over.
//!
//! Its own messages that reached another member come back to it, and it numbers new ones after them. Nobody has those that
//! reached nobody: their numbers are free.

use crate::{Config, Ledger, Payload, Record};

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<P: Payload>(
    config: &Config,
    durable: &Ledger<P>,
    peer: &Ledger<P>,
) -> Vec<Record<P>> {
    let mut records = Vec::new();
    let mut known = durable.clone();
    let forgotten = peer.forgotten();
    let position = match durable.received().iter().next() {
        None => beyond_all_positions(config, peer),
        Some(_) => 0,
    };
    let passed = |sender, number| number > known.received().get(sender);
    if position > 0
        || forgotten
            .iter()
            .any(|(sender, number)| passed(sender, number))
    {
        known.begin(&forgotten, position);
        records.push(Record {
            lost: peer.lost().clone(),
            ..Record::about(&forgotten, position)
        });
    }
    let mut floor = known.stable().clone();
    for (sender, _) in peer.received().iter() {
        let lacking = peer.kept_after(sender, known.received().get(sender));
        records.extend(lacking.map(|batch| Record {
            batches: vec![batch.clone()],
            ..Record::about(&floor, 0)
        }));
    }
    // Now this member holds all that the peer does, and so what the peer knows to be everywhere.
    floor.merge(peer.stable());
    records.push(Record::about(&floor, 0));
    records
}

/// A position that the member has not given to any delivery: it had delivered no more of each sender than a window beyond
/// what any other member holds.
fn beyond_all_positions<P: Payload>(config: &Config, peer: &Ledger<P>) -> u64 {
    let window = config.window_messages as u64;
    let held = peer.received().iter();
    let former = held.filter(|(sender, _)| config.slot(*sender).is_none());
    let senders = config.members.iter().copied();
    let delivered = senders
        .chain(former.map(|(sender, _)| sender))
        .map(|sender| {
            let held = peer.received().get(sender);
            held.saturating_add(window)
        });
    delivered.fold(0, u64::saturating_add)
}
