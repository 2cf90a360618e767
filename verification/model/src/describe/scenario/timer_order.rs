//! The order of timers that follows from their durations and a bound on the drift of clocks.
//!
//! A search has no clocks. But a timer that is armed no later than another, and is shorter by a margin for the drift, is
//! certainly due once that other fires. A due timer need not fire at once, because its process may be paused. So the
//! order holds back only the timers that a driver would: those of the same node.
//!
//! Each rule removes only runs that no clocks allow. The order relates two timers at a time, so it does not add up
//! durations that a machine counts in several timeouts.

use crate::hash::fixed_hash;
use crate::system::protocol::TimerTurn;
use quorate_machine::{Machine, NodeId, Ticks};
use std::hash::Hash;

type Key<T> = (NodeId, T);

/// The armed timers of all nodes, sorted by node and hash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct TimerOrder<T>(Vec<Armed<T>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Armed<T> {
    key: Key<T>,
    deadline: Deadline,
    /// The timers whose deadlines are no later than this one's, in the order of the list.
    after: Vec<Key<T>>,
}

/// The latest moment at which a timer is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Deadline {
    /// The timer has zero ticks, and fires at the end of a turn.
    EndOfTurn,
    /// This many ticks after the timer was armed.
    Within(u32),
    Passed,
    /// The timer can be postponed, or can be drawn as one of zero ticks, which has no place among the deadlines.
    Unknown,
}

impl<T: Copy + Eq + Hash> TimerOrder<T> {
    pub(super) fn new() -> Self {
        TimerOrder(Vec::new())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether no other timer of `node` has to fire before `timer`.
    pub(super) fn may_fire(&self, node: NodeId, timer: T) -> bool {
        let mut own = self.0.iter().filter(|armed| armed.key.0 == node);
        match self.get((node, timer)) {
            Some(armed) if armed.deadline == Deadline::EndOfTurn => {
                !own.any(|other| other.deadline == Deadline::Passed)
            }
            Some(armed) => !own.any(|other| armed.after.contains(&other.key)),
            None => true,
        }
    }

    /// Follows a turn. `is_postponed` returns whether a timer of its node may fire later than its ticks say.
    pub(super) fn follow<M: Machine<Timer = T>>(
        &mut self,
        turn: &TimerTurn<'_, M>,
        drift_percent: u32,
        is_postponed: &dyn Fn(T) -> bool,
    ) {
        if let Some(timer) = turn.fired {
            self.pass((turn.node, timer));
        }
        let remaining = turn.after.map_or(&[][..], |up| &up.timers);
        // Only the last arming of a timer counts.
        let latest = |timer: &T| turn.armed.iter().rfind(|(armed, _)| armed == timer);
        self.0.retain(|armed| {
            let (node, timer) = armed.key;
            node != turn.node || remaining.contains(&timer) && latest(&timer).is_none()
        });
        self.forget_obsolete();
        let added = Vec::from_iter(remaining.iter().filter_map(latest));
        for (timer, ticks) in &added {
            self.insert((turn.node, *timer), ticks);
        }
        for armed in self.0.iter_mut().filter(|armed| armed.key.0 == turn.node) {
            if armed.deadline != Deadline::EndOfTurn && is_postponed(armed.key.1) {
                armed.deadline = Deadline::Unknown;
            }
        }
        // All timers of a turn count from the same moment, so they are compared only once all are in the list.
        for (timer, ticks) in added {
            let (key, shortest) = ((turn.node, *timer), u64::from(*ticks.start()));
            let drift = u64::from(drift_percent);
            let precedes = |other: &&Armed<T>| match other.deadline {
                Deadline::Within(longest) if other.key.0 == turn.node => {
                    u64::from(longest) < shortest
                }
                Deadline::Within(longest) => {
                    !turn.is_initial
                        && u64::from(longest) * (100 + drift) <= shortest * (100 - drift)
                }
                Deadline::Passed => other.key.0 == turn.node && shortest > 0,
                Deadline::EndOfTurn | Deadline::Unknown => false,
            };
            let after = Vec::from_iter(self.0.iter().filter(precedes).map(|other| other.key));
            if let Some(armed) = self.0.iter_mut().find(|armed| armed.key == key) {
                armed.after = after;
            }
        }
        self.forget_obsolete();
    }

    fn get(&self, key: Key<T>) -> Option<&Armed<T>> {
        self.0.iter().find(|armed| armed.key == key)
    }

    fn insert(&mut self, key: Key<T>, ticks: &Ticks) {
        let deadline = match (*ticks.start(), *ticks.end()) {
            (0, 0) => Deadline::EndOfTurn,
            (0, _) => Deadline::Unknown,
            (_, longest) => Deadline::Within(longest),
        };
        let rank = |(node, timer): Key<T>| (node, fixed_hash(&timer));
        let place = self.0.partition_point(|armed| rank(armed.key) < rank(key));
        let after = Vec::new();
        self.0.insert(
            place,
            Armed {
                key,
                deadline,
                after,
            },
        );
    }

    /// Records that the deadline of a timer has passed, and with it those of the timers that precede it.
    fn pass(&mut self, key: Key<T>) {
        let mut open = vec![key];
        while let Some(key) = open.pop() {
            let mut all = self.0.iter_mut();
            if let Some(armed) = all.find(|it| it.key == key && it.deadline != Deadline::Passed) {
                armed.deadline = Deadline::Passed;
                open.extend(&armed.after);
            }
        }
    }

    /// Removes the relations that do not hold or matter any more, so that more states are equal.
    fn forget_obsolete(&mut self) {
        let deadlines = Vec::from_iter(self.0.iter().map(|armed| (armed.key, armed.deadline)));
        for armed in &mut self.0 {
            armed.after.retain(
                |earlier| match deadlines.iter().find(|(key, _)| key == earlier) {
                    Some((_, Deadline::Within(_))) => true,
                    Some((_, Deadline::Passed)) => earlier.0 == armed.key.0,
                    _ => false,
                },
            );
        }
    }
}
