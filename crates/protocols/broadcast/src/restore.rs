//! Recovery of a member that has lost its disk.
//!
//! The restored member copies the messages that its peers still keep, and skips those that they have discarded. No other
//! member needs the skipped messages, because a message is discarded only after every member has received it.
//!
//! The member also gets back those of its own messages that had reached a peer, and continues its sequence numbers
//! after them. Its messages that had reached no peer are lost, and their numbers are used again. No peer
//! has them, but a local reader may have counted them.
//!
//! A new member starts in the same way. At a membership change, `quorate-views` also calls this function for the members
//! that stay. They keep their positions, unless they have received no message yet.

use crate::{Clock, Config, Ledger, Payload, Record, positions};
use quorate_machine::NodeId;

/// See [`Machine::restore`](quorate_machine::Machine::restore).
pub(crate) fn records<P: Payload>(
    config: &Config,
    durable: &Ledger<P>,
    peer: &Ledger<P>,
) -> Vec<Record<P>> {
    let mut records = Vec::new();
    let forgotten = peer.discarded();
    let is_first = durable.received().is_empty();
    let position = match is_first {
        true => positions::after_restore(config, peer.received(), &forgotten),
        false => 0,
    };
    let passed = |sender, number| number > durable.received().get(sender);
    if position > 0
        || forgotten
            .iter()
            .any(|(sender, number)| passed(sender, number))
    {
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
            ..Record::without_batches(durable.stable(), 0)
        });
    }
    let mut floor = durable.stable().clone();
    let mut skipped = durable.received().clone();
    skipped.merge(&forgotten);
    let senders = copy_order(peer.skipped_causes().collect(), &skipped);
    for sender in senders {
        let lacking = peer.kept_after(sender, skipped.get(sender));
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

/// The causes of the last message of a sender that a recovering member skips.
pub(crate) struct SkippedCauses {
    pub(crate) sender: NodeId,
    /// See [`Ledger::causes_before_kept`].
    pub(crate) certain: Clock,
    /// `certain`, and the entries that may stem from a kept batch instead.
    pub(crate) possible: Clock,
}

/// Returns the order in which a member copies the batches of `senders`. `skipped` counts the messages that it does not copy.
///
/// A compressed batch of a release before 0.9 does not repeat the causes of the sender's skipped messages, so the ledger
/// would not wait for them. The senders of these causes must come first. The possible causes can form a cycle, because
/// some may be false. The certain ones then decide.
pub(crate) fn copy_order(mut senders: Vec<SkippedCauses>, skipped: &Clock) -> Vec<NodeId> {
    let mut order = Vec::new();
    while !senders.is_empty() {
        let are_copied = |causes: &Clock| {
            let mut remaining = senders.iter().map(|it| it.sender);
            remaining.all(|sender| causes.get(sender) <= skipped.get(sender))
        };
        let next = senders.iter().position(|it| are_copied(&it.possible));
        let next = next.or_else(|| senders.iter().position(|it| are_copied(&it.certain)));
        order.push(senders.remove(next.unwrap_or(0)).sender);
    }
    order
}

impl<P: Payload> Ledger<P> {
    /// The causes of each sender's last discarded message.
    pub(crate) fn skipped_causes(&self) -> impl Iterator<Item = SkippedCauses> {
        let both = self.causes_before_kept().zip(self.discarded_causes());
        both.map(|((sender, certain), (_, possible))| SkippedCauses {
            sender,
            certain,
            possible,
        })
    }
}
