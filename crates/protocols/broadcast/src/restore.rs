//! Recovery of a member that has lost its disk.
//!
//! The restored member copies the messages that its peers still keep, and skips those that they have discarded. No other
//! member needs the skipped messages, because a message is discarded only after every member has received it.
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

/// Returns an upper bound for the delivery positions that this member used before it lost its disk.
///
/// The bound is a sum over all senders. Each sender contributes the number of its messages that `peer` has received, plus
/// `window_messages`. Flow control prevents a sender from being further ahead of `peer`.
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
