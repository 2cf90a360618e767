//! Recovery of a member that has lost its disk.
//!
//! Each message that the member had acknowledged is either still kept by its sender, or was discarded because every
//! member had it. So the peers together can supply every message that some member may still lack. The restored member
//! skips the discarded messages.
//!
//! The member also gets back those of its own messages that had reached a peer, and continues its sequence numbers
//! after them. Its messages that had reached no peer are lost, so their numbers can safely be used again.

use crate::{Config, Ledger, Payload, Record};

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<P: Payload>(
    config: &Config,
    durable: &Ledger<P>,
    peer: &Ledger<P>,
) -> Vec<Record<P>> {
    let mut records = Vec::new();
    let mut known = durable.clone();
    let forgotten = peer.discarded();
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
        known.skip_to(&forgotten, position);
        records.push(Record {
            lost: peer.lost().clone(),
            ..Record::without_batches(&forgotten, position)
        });
    }
    let mut floor = known.stable().clone();
    for (sender, _) in peer.received().iter() {
        let lacking = peer.kept_after(sender, known.received().get(sender));
        records.extend(lacking.map(|batch| Record {
            batches: vec![batch.clone()],
            ..Record::without_batches(&floor, 0)
        }));
    }
    // After the records above, this member has every message that the peer keeps. So it can adopt the peer's counts of
    // stable messages.
    floor.merge(peer.stable());
    records.push(Record::without_batches(&floor, 0));
    records
}

/// Returns an upper bound for the delivery positions that this member used before it lost its disk. Flow control keeps
/// each sender at most one window ahead of `peer`. So from each sender, this member can have delivered at most the
/// messages that `peer` has received plus one window. The result is the sum of these counts.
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
