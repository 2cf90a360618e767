//! Recovery of a member that has lost its disk.
//!
//! The restored member copies the messages that its peers still keep, and skips those that they have discarded. No other
//! member needs the skipped messages, because a message is discarded only after every member has received it.
//!
//! The member also gets back those of its own messages that had reached a peer, and continues its sequence numbers
//! after them. Its messages that had reached no peer are lost, so their numbers can safely be used again.
//!
//! A new member starts in the same way. At a membership change, `quorate-views` also calls this function for the members
//! that stay, which keep their positions.

use crate::{Clock, Config, Ledger, Payload, Record, positions};
use quorate_machine::NodeId;

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<P: Payload>(
    config: &Config,
    durable: &Ledger<P>,
    peer: &Ledger<P>,
) -> Vec<Record<P>> {
    let mut records = Vec::new();
    let mut known = durable.clone();
    let forgotten = peer.discarded();
    let is_first = durable.received().is_empty();
    let position = match is_first {
        true => positions::after_restore(config, peer.received(), &forgotten),
        false => 0,
    };
    let passed = |sender, number| number > known.received().get(sender);
    if position > 0
        || forgotten
            .iter()
            .any(|(sender, number)| passed(sender, number))
    {
        known.skip_to(&forgotten, position);
        // A repair ignores all records before one with timestamps, so only the first record may have them.
        let causes = peer.causes_before_kept().filter(|_| is_first);
        records.push(Record {
            causes: causes.collect(),
            lost: peer.lost().clone(),
            ..Record::without_batches(&forgotten, position)
        });
    }
    let returns = Vec::from_iter(peer.returns().entries().chain(peer.new_returns(config)));
    if !returns.is_empty() {
        records.push(Record {
            causes: returns,
            ..Record::without_batches(known.stable(), 0)
        });
    }
    let mut floor = known.stable().clone();
    let mut senders = Vec::from_iter(peer.causes_before_kept());
    senders.sort_by_key(|(sender, causes)| copy_rank(*sender, causes, known.received()));
    for (sender, _) in senders {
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

/// The rank of `sender` in the order in which a member copies the batches of each sender. `causes` is the timestamp of
/// the last of its messages that the member skips.
///
/// A compressed batch of a release before 0.9 does not repeat these causes, so the ledger would not wait for them. The
/// senders of those that are not `skipped` must come first. Their last skipped messages have smaller timestamps.
pub(crate) fn copy_rank(sender: NodeId, causes: &Clock, skipped: &Clock) -> u64 {
    match causes <= skipped {
        true => 0,
        false => positions::total(causes).saturating_add(skipped.get(sender)),
    }
}
