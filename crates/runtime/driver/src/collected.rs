//! The environment in which a driver steps its machine.

use crate::deadlines::Deadlines;
use crate::edge::DrivenMachine;
use crate::event_log::Recorder;
use crate::handle::DriverConfig;
use crate::long_records::encode_or_split;
use crate::slow_links::Arming;
use bytes::{Bytes, BytesMut};
use quorate_machine::{Checkpoint, Effects, Environment, NodeId, Retransmissions, Ticks};
use quorate_transport::Wire;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::time::Duration;
use tokio::time::Instant;

/// Approximate memory of a record besides its bytes.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// The effects collected in a turn, which leave the node at its end, and the timers, which fire in later turns.
pub(crate) struct Collected<M: DrivenMachine> {
    /// The time of the current turn.
    pub(crate) now: Instant,
    pub(crate) tick: Duration,
    random: StdRng,
    pub(crate) timers: Deadlines<M::Timer>,
    /// The sender of the message that is being stepped, if the event is a message.
    pub(crate) sender: Option<NodeId>,
    pub(crate) recorder: Option<Recorder>,
    /// The bytes of the peer's message that is being stepped, from which its records may copy.
    pub(crate) received: Bytes,
    pub(crate) records: Vec<Bytes>,
    pub(crate) record_bytes: u64,
    /// Where in `records` the step begins that begins a checkpoint, and whether one is completed before and after it.
    pub(crate) begins: Option<usize>,
    pub(crate) completes: [bool; 2],
    /// Each message with its receiver, and its key if copies of it are limited.
    pub(crate) messages: Vec<(NodeId, Bytes, Option<u64>)>,
    /// The last of them before it was encoded.
    pub(crate) last_message: Option<M::Message>,
    message_bytes_max: usize,
    pub(crate) told: Vec<M::Output>,
    pub(crate) block: BytesMut,
}

impl<M: DrivenMachine> Collected<M> {
    pub(crate) fn new(
        config: &DriverConfig,
        recorder: Option<Recorder>,
        message_bytes_max: usize,
    ) -> Self {
        let random = config
            .seed
            .map_or_else(StdRng::from_os_rng, StdRng::seed_from_u64);
        Collected {
            now: Instant::now(),
            // A timer must not be due in the turn that arms it, or that turn might never end.
            tick: config.tick.max(Duration::from_nanos(1)),
            random,
            timers: Deadlines::new(),
            sender: None,
            recorder,
            received: Bytes::new(),
            records: Vec::new(),
            record_bytes: 0,
            begins: None,
            completes: [false; 2],
            messages: Vec::new(),
            last_message: None,
            message_bytes_max,
            told: Vec::new(),
            block: BytesMut::new(),
        }
    }
}

impl<M: DrivenMachine> Environment<M> for Collected<M> {
    fn prepare(&mut self, record: &M::Record) -> Option<[M::Record; 2]> {
        let encoded = encode_or_split::<M>(record, &self.received, &mut self.block).map(|bytes| {
            self.record_bytes += bytes.len() as u64 + RECORD_OVERHEAD_BYTES;
            self.records.push(bytes);
        });
        encoded.err()
    }

    fn effects(&mut self, effects: &Effects<M>) {
        if let Some(recorder) = &mut self.recorder {
            recorder.effects(effects);
        }
    }

    fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        // A leader arms the same timer of zero ticks for each command.
        if *ticks.end() == 0 && *ticks.start() == 0 && self.timers.is_zero(timer) {
            return;
        }
        let drawn = draw(&mut self.random, &ticks);
        if drawn == 0 {
            return self.timers.arm_zero(timer);
        }
        let (at, duration, sender) = (self.now, self.tick * drawn, self.sender);
        let arming = Arming {
            at,
            duration,
            sender,
        };
        self.timers.arm(timer, at, at + duration, arming);
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.timers.disarm(timer);
    }

    /// The log writes all records of a turn together.
    fn separates_writes(&self) -> bool {
        false
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        // `prepare` has already added their bytes.
        let first = self.records.len() - records.len();
        let was_completed = self.completes[0];
        for record in records {
            match M::checkpoint(&record) {
                // A completion that will share its batch with this beginning belongs to an earlier checkpoint, and
                // releases nothing.
                Some(Checkpoint::Begins) => {
                    (self.begins, self.completes) = (Some(first), [was_completed, false]);
                }
                Some(Checkpoint::Completes) => {
                    self.completes[usize::from(self.begins.is_some())] = true;
                }
                None => {}
            }
        }
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        if self
            .last_message
            .as_ref()
            .is_some_and(|last| message.repeats(last))
            && let Some((_, payload, key)) = self.messages.last()
        {
            return self.messages.push((to, payload.clone(), *key));
        }
        match self.records.last() {
            Some(record) => message.encode_from(record, &mut self.block),
            None => message.encode(&mut self.block),
        }
        if self.block.len() > self.message_bytes_max
            && let Some(parts) = M::split(&message)
        {
            self.block.clear();
            return parts.into_iter().for_each(|part| self.send(to, part));
        }
        let key = Retransmissions::key::<M>(&message, self.block.len());
        self.messages.push((to, self.block.split().freeze(), key));
        self.last_message = Some(message);
    }

    #[inline]
    fn output(&mut self, output: M::Output) {
        self.told.push(output);
    }
}

/// One of `ticks`. An empty range would be the machine's mistake; its start is as good an answer as any.
fn draw(random: &mut StdRng, ticks: &Ticks) -> u32 {
    let (least, most) = (*ticks.start(), *ticks.end());
    random.random_range(least..=most.max(least))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    #[allow(clippy::reversed_empty_ranges)]
    fn draws_cover_the_range_and_nothing_else() {
        let mut random = StdRng::seed_from_u64(1);
        let mut of =
            |ticks| -> BTreeSet<u32> { (0..200).map(|_| draw(&mut random, &ticks)).collect() };
        assert_eq!(of(3..=5), [3, 4, 5].into());
        assert_eq!(of(4..=2), [4].into());
    }
}
