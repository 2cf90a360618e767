//! The effects of releases before 0.9, with which their event logs are replayed. A running member never uses these functions.
//!
//! Those releases compressed the timestamps of batches, and wrote other records in a restore and in a compaction.

use crate::{Broadcast, Clock, Config, Ledger, Payload, Record};
use quorate_machine::{Effects, Event, Machine, NodeId};

impl<P: Payload> Broadcast<P> {
    /// [`Machine::step`], with compressed timestamps.
    #[doc(hidden)]
    pub fn step_before_0_9(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        self.compresses_timestamps = true;
        self.step(config, event, fx);
        self.compresses_timestamps = false;
    }

    /// Removes the entries of `causes` that have not grown since this member's previous batch, during a replay.
    pub(crate) fn compressed_in_replay(&self, mut causes: Clock) -> Clock {
        if self.compresses_timestamps {
            for (member, count) in self.ledger.causes(self.id).iter() {
                if causes.get(member) <= count {
                    causes.set(member, 0);
                }
            }
        }
        causes
    }

    /// [`Machine::compact`], whose first record had the timestamp of each sender's first unconsumed batch.
    #[doc(hidden)]
    pub fn compact_before_0_9(&self, last: Option<&Record<P>>) -> Vec<Record<P>> {
        let causes = |sender: NodeId| {
            let mut unconsumed = self.ledger.unconsumed();
            let first = unconsumed.find(|delivery| delivery.batch.sender == sender);
            let mut causes =
                first.map_or_else(|| self.ledger.causes(sender), |first| first.clock.clone());
            causes.set(sender, 0);
            (sender, causes)
        };
        let mut records = self.ledger.compacted_after(last);
        if let Some(first) = records.first_mut().filter(|first| !first.causes.is_empty()) {
            let senders = self.ledger.received().iter();
            first.causes = senders.map(|(sender, _)| causes(sender)).collect();
        }
        records
    }

    /// [`Machine::restore`], which copied no timestamps, and skipped one window of positions for each sender.
    #[doc(hidden)]
    pub fn restore_before_0_9(
        config: &Config,
        durable: &Ledger<P>,
        peer: &Ledger<P>,
    ) -> Vec<Record<P>> {
        let (mut records, mut known) = (Vec::new(), durable.clone());
        let forgotten = peer.discarded();
        let position = match durable.received().is_empty() {
            true => crate::positions::deliveries_max(config, peer.received()),
            false => 0,
        };
        let is_ahead = |(sender, count)| count > durable.received().get(sender);
        if position > 0 || forgotten.iter().any(is_ahead) {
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
        floor.merge(peer.stable());
        records.push(Record::without_batches(&floor, 0));
        records
    }
}
