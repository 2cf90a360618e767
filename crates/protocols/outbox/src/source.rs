//! The source: accepting items, sending them until they are acknowledged, and releasing them.

use crate::{Config, Message, Outbox, Output, Position, Progress, Record, Timer};
use quorate_machine::{Effects, NodeId};

impl Outbox {
    /// Whether an item of this size would be accepted now.
    pub fn has_room(&self, config: &Config, bytes: u32) -> bool {
        let items = self.state.sizes.len();
        let fits = self.bytes.saturating_add(bytes.into()) <= config.capacity_bytes;
        items == 0 || (fits && items < config.capacity_items)
    }

    pub(crate) fn append(&mut self, config: &Config, bytes: u32, fx: &mut Effects<Self>) {
        let position = self.state.last().checked_add(1);
        let Some(position) = position.filter(|_| self.has_room(config, bytes)) else {
            return fx.output_before_sync(Output::Full);
        };
        self.bytes += u64::from(bytes);
        self.persist(Record::Appended { position, bytes }, fx);
        fx.output(Output::Accepted(position));
        self.send_to_idle(config, fx);
    }

    /// Sends a batch to each replica that lacks items and has none in flight.
    pub(crate) fn send_to_idle(&mut self, config: &Config, fx: &mut Effects<Self>) {
        for replica in &config.replicas {
            if !self.in_flight.contains_key(replica) {
                self.send(config, *replica, config.first_pause, fx);
            }
        }
    }

    pub(crate) fn retry(&mut self, config: &Config, replica: NodeId, fx: &mut Effects<Self>) {
        if let Some(pause) = self.in_flight.remove(&replica) {
            let pause = pause.saturating_mul(2).min(config.longest_pause);
            self.send(config, replica, pause, fx);
        }
    }

    fn send(&mut self, config: &Config, replica: NodeId, pause: u32, fx: &mut Effects<Self>) {
        let after = self.state.acknowledged(replica);
        let (mut last, mut bytes) = (after, 0);
        for size in self.state.sizes_after(after) {
            bytes += size;
            if last > after && bytes > config.batch_bytes {
                break;
            }
            last += 1;
        }
        if last > after {
            // The batch is sent only after the sync. Otherwise a crash could lose an item that a replica already has,
            // and the source would reuse its position for a different item.
            fx.send(replica, Message::Batch { after, last });
            let pause = pause.max(1);
            fx.arm(Timer::Retry(replica), pause.div_ceil(2)..=pause);
            self.in_flight.insert(replica, pause);
        }
    }

    pub(crate) fn acknowledged(
        &mut self,
        config: &Config,
        replica: NodeId,
        last: Position,
        fx: &mut Effects<Self>,
    ) {
        let is_new = self.state.acknowledged(replica) < last && last <= self.state.last();
        if !is_new || !config.replicas.contains(&replica) {
            return;
        }
        let mut progress = self.state.progress.clone();
        progress.acknowledged.insert(replica, last);
        self.advance(config, progress, fx);
        self.in_flight.remove(&replica);
        fx.disarm(Timer::Retry(replica));
        self.send_to_idle(config, fx);
    }

    /// Releases the items that all replicas have acknowledged in `progress`, and persists the progress if it has
    /// changed.
    pub(crate) fn advance(
        &mut self,
        config: &Config,
        mut progress: Progress,
        fx: &mut Effects<Self>,
    ) {
        let before = progress.released;
        let position = |replica| {
            progress
                .acknowledged
                .get(replica)
                .copied()
                .unwrap_or(before)
        };
        let released = config.replicas.iter().map(position).min().unwrap_or(before);
        let released = released.clamp(before, self.state.last().max(before));
        progress.released = released;
        let is_ahead = |replica: &NodeId, last: &mut Position| {
            *last > released && config.replicas.contains(replica)
        };
        progress.acknowledged.retain(is_ahead);
        if progress == self.state.progress {
            return;
        }
        let freed = self
            .state
            .sizes_after(before)
            .take((released - before) as usize);
        self.bytes -= freed.sum::<u64>();
        self.persist(Record::Progress(progress), fx);
        if released > before {
            fx.output(Output::Released(released));
        }
    }
}
