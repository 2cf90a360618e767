//! Lost messages of former members, and the return of such a member under its old id.
//!
//! A member *marks* the first message of a former member as lost if a pending batch needs it and no current member has
//! it. No batch then waits for that message, or for a later one of the same sender.
//!
//! If the former member returns, it uses the sequence numbers of its lost messages again. The same number then means a
//! lost message in an old batch's timestamp, and a new message in a new batch's. So each member replaces the mark with a
//! *return*, which lists the batches that it has at that moment. Only these batches ignore the reused numbers. The member
//! keeps the return, because a compaction, a restore and a repair deliver the old batches again.

use crate::{Batch, Broadcast, Clock, Config, Ledger, Output, Payload, Record};
use quorate_machine::{Effects, NodeId};
use std::collections::BTreeMap;

/// The returns of members whose messages were lost. The key is the member and the number of its first lost message. The
/// value counts the messages of the other members that were broadcast before the return.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Returns(BTreeMap<(NodeId, u64), Clock>);

/// Whether an entry of [`Record::causes`] is a return. Only a return has a count for its own member.
pub(crate) fn is_return((member, clock): &(NodeId, Clock)) -> bool {
    clock.get(*member) > 0
}

impl Returns {
    /// Adds the return that an entry of [`Record::causes`] describes.
    pub(crate) fn insert(&mut self, member: NodeId, clock: &Clock) {
        let known = self.0.entry((member, clock.get(member))).or_default();
        known.merge(clock);
    }

    /// The returns as entries of [`Record::causes`].
    pub(crate) fn entries(&self) -> impl Iterator<Item = (NodeId, Clock)> {
        let all = self.0.iter();
        all.map(|((member, _), clock)| (*member, clock.clone()))
    }

    /// Returns `number`, the count of `member` in the timestamp of `batch`, without the messages whose numbers were reused
    /// after `batch` was broadcast.
    pub(crate) fn without_reused<P>(&self, batch: &Batch<P>, member: NodeId, number: u64) -> u64 {
        let mut returns = self.0.range((member, 0)..=(member, number));
        let later = returns.find(|(_, earlier)| batch.first <= earlier.get(batch.sender));
        later.map_or(number, |((_, first), _)| first.saturating_sub(1))
    }
}

impl<P: Payload> Ledger<P> {
    /// The returns that must replace this ledger's marks on current members, as entries of [`Record::causes`].
    pub(crate) fn new_returns(&self, config: &Config) -> Vec<(NodeId, Clock)> {
        let marks = self.lost().iter();
        let returned = marks.filter(|(member, _)| config.slot(*member).is_some());
        let entries = returned.map(|(member, first)| {
            let mut earlier = self.received().clone();
            earlier.set(member, first);
            (member, earlier)
        });
        entries.collect()
    }
}

impl<P: Payload> Broadcast<P> {
    /// Records the return of each current member whose messages are marked as lost. This must precede the first batch
    /// that this member accepts or creates after a membership change.
    pub(crate) fn record_returns(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let causes = self.ledger.new_returns(config);
        if !causes.is_empty() {
            self.ledger.restore_causes(&causes);
            fx.persist(Record {
                causes,
                ..Record::without_batches(self.ledger.stable(), self.ledger.consumed())
            });
        }
    }

    /// Marks messages of former members as lost if no current member has them, so that pending batches stop waiting for
    /// them.
    ///
    /// A former member sends nothing, so its messages can only come from current members. The function waits until every
    /// peer has reported which messages it has. It also waits until this member has all of the former member's messages
    /// that any peer has. Otherwise the loss of that peer would make an earlier message the first lost one.
    pub(crate) fn detect_lost_messages(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let rows = || {
            let rows = config.members.iter().zip(&self.rows);
            rows.filter(|(member, _)| **member != config.id)
        };
        if !config.has_former || rows().any(|(_, row)| row.is_empty()) {
            return;
        }
        let mut lost = Clock::new();
        for (sender, number) in self.ledger.missing_causes() {
            let last = self.ledger.received().get(sender);
            let has_all = rows().all(|(_, row)| row.get(sender) <= last);
            if config.slot(sender).is_none() && has_all && number > last {
                lost.set(sender, last.saturating_add(1));
            }
        }
        if lost.is_empty() {
            return;
        }
        let position = self.ledger.position();
        self.ledger.mark_lost(&lost);
        fx.persist(Record {
            lost: lost.clone(),
            ..Record::without_batches(self.ledger.stable(), self.ledger.consumed())
        });
        for (sender, first) in lost.iter() {
            fx.output(Output::Lost { sender, first });
        }
        self.output_deliveries(position, fx);
    }
}
