//! The leader's rule for when to tick, and what a tick reports. It is pure: each time is an argument, counted from the start of
//! the leader's job.

use super::{Tick, Timers, to_nanos};
use std::time::Duration;

/// The shortest time between two ticks, which limits their share of the log.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// While no timer is new or due, a tick only records the time that has passed, because the next leader cannot know it. The
/// interval is this fraction of the time to the first deadline, or of the time for which this member has led if that is shorter. So timers
/// make progress even if the leader changes every few seconds, and a weekly job costs one entry a minute.
const RECORD_DIVISOR: u32 = 8;
const RECORD_MIN: Duration = Duration::from_millis(250);
const RECORD_MAX: Duration = Duration::from_secs(60);

/// All that a leader needs to know of the timers. Reading it visits none but the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outlook {
    /// The id of the latest accepted tick.
    pub(crate) tick: u64,
    sets: u64,
    has_new: bool,
    /// The time from that tick to the first deadline.
    first_due: Option<Duration>,
}

impl<K: Ord> Timers<K> {
    pub(crate) fn outlook(&self) -> Outlook {
        Outlook {
            tick: self.clock.tick,
            sets: self.clock.sets,
            has_new: !self.new.is_empty(),
            first_due: self.first_due_nanos().map(Duration::from_nanos),
        }
    }
}

/// The measurements of one leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Ticker {
    /// The id of this leader's latest tick.
    id: u64,
    /// When it has created that tick.
    created_at: Option<Duration>,
    pub(super) seen: Option<Seen>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Seen {
    outlook: Outlook,
    /// A time at which the outlook's tick had been created.
    pub(super) tick_at: Duration,
}

impl Ticker {
    /// The ids of the ticks follow `seed`, which must be random.
    pub(crate) fn new(seed: u64) -> Self {
        Ticker {
            id: seed,
            created_at: None,
            seen: None,
        }
    }

    /// Notes the state of the timers. `now` must have been read after that state.
    pub(crate) fn observe(&mut self, outlook: Outlook, now: Duration) {
        let tick_at = match (self.seen, self.created_at) {
            (Some(seen), _) if seen.outlook.tick == outlook.tick => seen.tick_at,
            // Counting from `now` would lose the time of each commit, which is most of the time if ticks are frequent.
            (_, Some(created_at)) if outlook.tick == self.id => created_at,
            _ => now,
        };
        self.seen = Some(Seen { outlook, tick_at });
    }

    /// The time of the next tick; `None` if there are no timers.
    pub(crate) fn due_at(&self) -> Option<Duration> {
        let seen = self.seen?;
        let wanted = match seen.outlook.has_new {
            true => seen.tick_at,
            false => {
                let first_due = seen.outlook.first_due?;
                let interval = first_due.min(seen.tick_at) / RECORD_DIVISOR;
                seen.tick_at + first_due.min(interval.clamp(RECORD_MIN, RECORD_MAX))
            }
        };
        Some(
            self.created_at
                .map_or(wanted, |at| wanted.max(at + PAUSE_MIN)),
        )
    }

    /// Whether `tick`, which was just created, reaches the deadline of a running timer.
    pub(crate) fn fires(&self, tick: &Tick) -> bool {
        let first_due = self.seen.and_then(|seen| seen.outlook.first_due);
        first_due.is_some_and(|due| to_nanos(due) <= tick.elapsed_nanos)
    }

    /// Creates a tick, if one is due.
    pub(crate) fn tick(&mut self, now: Duration) -> Option<Tick> {
        self.due_at().filter(|due_at| *due_at <= now)?;
        let seen = self.seen?;
        (self.id, self.created_at) = (self.id.wrapping_add(1), Some(now));
        Some(Tick {
            after: seen.outlook.tick,
            id: self.id,
            elapsed_nanos: to_nanos(now.saturating_sub(seen.tick_at)),
            sets: seen.outlook.sets,
            includes_new: false,
        })
    }
}
