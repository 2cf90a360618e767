//! Compaction of the log: spans that stay open for long are appended again, so that the log before them can be released.
//!
//! The log is released from its front. Without compaction, one trace that waits a minute for its root keeps a minute of
//! all traffic on the disk, and a restart has to read all of it. With it, the log that is needed is at most about
//! [`GAIN`] times the requests in memory.
//!
//! After a crash both records of a span may be replayed. They are deduplicated like a request that a client has sent
//! twice.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::held::Held;
use crate::lane::SpanLog;
use crate::positions::Positions;

/// Bytes that must be released for each byte that is appended again.
const GAIN: u64 = 4;

/// The smallest net gain that is worth a compaction.
const GAIN_BYTES_MIN: u64 = 8 << 20;

/// The most that one compaction appends. More would congest the log.
const ROUND_BYTES: u64 = 16 << 20;

/// All requests and copies that keep a part of the log.
#[derive(Debug, Default)]
pub(crate) struct Compactor(Mutex<Vec<Weak<Held>>>);

impl Compactor {
    pub(crate) fn register(&self, held: &Arc<Held>) {
        self.0.lock().push(Arc::downgrade(held));
    }

    /// Appends the oldest spans again, if that releases enough. Not to be called during recovery.
    pub(crate) fn compact(&self, log: &SpanLog, positions: &Arc<Positions>, is_congested: bool) {
        let mut registered = std::mem::take(&mut *self.0.lock());
        registered.retain(|held| held.strong_count() > 0);
        let alive = registered.iter().filter_map(Weak::upgrade);
        let mut alive: Vec<_> = alive.map(|held| (held.log_offset(), held)).collect();
        self.0.lock().append(&mut registered);
        if is_congested {
            return;
        }
        alive.sort_unstable_by_key(|(offset, _)| *offset);
        let place = |(offset, held): &(u64, Arc<Held>)| (*offset, held.body().len() as u64);
        let places: Vec<_> = alive.iter().map(place).collect();
        for (_, held) in &alive[..count_to_move(&places, positions.end_offset())] {
            // The old records are needed until the new one is durable, which in a cluster means committed.
            let old = held.tickets();
            let done = Box::new(move || drop(old));
            match log.append(held.body().clone(), done) {
                Some(number) => held.set_ticket(positions.ticket(number, held.body().len())),
                // The spans keep their old records until they are sealed.
                None => return,
            }
        }
    }
}

/// The number of leading `places` (offset in the log, bytes) to move for the greatest net gain.
pub fn count_to_move(places: &[(u64, u64)], end_offset: u64) -> usize {
    let (mut count, mut best, mut moved) = (0, GAIN_BYTES_MIN, 0);
    for (at, (_, bytes)) in places.iter().enumerate() {
        moved += bytes;
        if moved > ROUND_BYTES {
            break;
        }
        let front = places.get(at + 1).map_or(end_offset, |next| next.0);
        let gain = (front - places[0].0).saturating_sub(GAIN * moved);
        if gain > best {
            (count, best) = (at + 1, gain);
        }
    }
    count
}
