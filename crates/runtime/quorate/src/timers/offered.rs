//! The ticks that the checker tries.
//!
//! A leader's tick reports any time, and its leader may have missed any number of the latest timers. The *result* of a tick is the
//! timers that it fires, the timers that it starts, and the order of the deadlines that remain. The result changes only at a few
//! times, so a few ticks have the results of all.
//!
//! Most of these ticks also count their time for the timers that they start. Each stands for two ticks of a leader, of which the
//! first fires nothing, and so keeps the runs short.
//!
//! If a tick leaves timers for a later one to start, their deadlines can fall between those of the others. That depends on the
//! times that are left, and not only on their order. So each result of such a tick is offered at its first and its last time.

#[cfg(test)]
mod tests;

use super::{Tick, Timers};
use std::collections::BTreeSet;

/// The numbers of the fired timers, and of the running ones grouped by deadline, each in order.
type TickResult = (Vec<u64>, Vec<Vec<u64>>);

impl<K: Ord> Timers<K> {
    /// A tick at each deadline, one just before it, one for each other result, those that precede unseen timers, and last a stale tick.
    pub(crate) fn ticks_to_check(&self) -> Vec<Tick> {
        let views = self.views();
        let mut ticks = Vec::from_iter(views.iter().flat_map(|sets| self.at_deadlines(*sets)));

        let idle = self.tick_for(0, 0);
        let known = ticks.iter().chain([&idle]);
        let mut results = BTreeSet::from_iter(known.map(|tick| self.result_of(tick)));
        let starting = views.iter().flat_map(|sets| self.starting_late(*sets));
        ticks.extend(starting.filter(|tick| results.insert(self.result_of(tick))));

        let known = ticks.iter().chain([&idle]);
        let mut deadlines = BTreeSet::from_iter(known.map(|tick| self.times_left(tick)));
        let lagging = &views[..views.len().saturating_sub(1)];
        let extremes = lagging.iter().flat_map(|sets| self.extremes(*sets));
        ticks.extend(extremes.filter(|tick| deadlines.insert(self.times_left(tick))));

        let known = ticks.iter().chain([&idle]);
        let mut orders = BTreeSet::from_iter(known.map(|tick| self.order_with_unseen(tick)));
        let early = lagging.iter().flat_map(|sets| self.before_unseen(*sets));
        ticks.extend(early.filter(|tick| orders.insert(self.order_with_unseen(tick))));

        ticks.extend(self.punctual_ticks().pop());
        ticks
    }

    /// Those of the ticks to check that end at the earliest deadline that their leader has seen, and last the stale tick.
    pub(crate) fn punctual_ticks(&self) -> Vec<Tick> {
        let punctual = |sets: u64| Some(self.tick_for(sets, *self.deadlines(sets).first()?));
        let mut ticks = Vec::from_iter(self.views().into_iter().filter_map(punctual));
        let stale = ticks.last().map(|tick| Tick {
            after: tick.after.wrapping_sub(1),
            id: tick.after,
            ..*tick
        });
        ticks.extend(stale);
        ticks
    }

    /// A leader has seen all running timers, and the new ones up to one of these numbers.
    fn views(&self) -> Vec<u64> {
        let running = (!self.running.is_empty()).then_some(0).into_iter();
        Vec::from_iter(running.chain(self.new.keys().map(|(number, _)| *number)))
    }

    /// The time left of each running timer, and the duration of each new one up to the number `sets`.
    fn deadlines(&self, sets: u64) -> BTreeSet<u64> {
        let now = self.clock.now_nanos;
        let running = self.running.keys().map(|(at, _)| at.saturating_sub(now));
        running.chain(self.durations(sets)).collect()
    }

    fn durations(&self, sets: u64) -> impl Iterator<Item = u64> {
        let seen = self
            .new
            .keys()
            .take_while(move |(number, _)| *number <= sets);
        seen.map(|(_, duration)| *duration)
    }

    /// The shortest and the longest tick that fire each set of timers. Their time also counts for the new timers.
    fn at_deadlines(&self, sets: u64) -> impl Iterator<Item = Tick> {
        let mut times = self.deadlines(sets);
        if times.contains(&0) {
            // A timer without a duration fires in the tick that starts it, so no time can have passed for the other new ones.
            times = BTreeSet::from([0]);
        }
        let just_before = times.iter().filter(|at| **at > 1).map(|at| at - 1);
        times.extend(Vec::from_iter(just_before));
        (times.into_iter()).map(move |nanos| self.tick_for(sets, nanos))
    }

    /// Ticks that start the new timers at their end, as a leader's do. A result changes when a running timer fires, or when a new
    /// timer's deadline passes that of a running one. There is a tick just before each such time, and one after all of them.
    fn starting_late(&self, sets: u64) -> impl Iterator<Item = Tick> {
        let running = self.deadlines(0);
        let mut times = BTreeSet::from([running.last().copied().unwrap_or(0)]);
        for duration in self.durations(sets).chain([0]) {
            let changes = running.iter().map(|left| left.saturating_sub(duration));
            times.extend(changes.filter_map(|at| at.checked_sub(1)));
        }
        (times.into_iter()).map(move |nanos| self.leader_tick(sets, nanos))
    }

    /// The first and the last tick with each result, of those that start the new timers at their end.
    fn extremes(&self, sets: u64) -> Vec<Tick> {
        let running = self.deadlines(0);
        let mut times = BTreeSet::from([0]);
        for duration in self.durations(sets).chain([0]) {
            for at in running.iter().filter_map(|left| left.checked_sub(duration)) {
                times.extend([at.saturating_sub(1), at, at.saturating_add(1)]);
            }
        }
        let times = times.range(..=running.last().copied().unwrap_or(0));
        let ticks = times.map(|nanos| self.leader_tick(sets, *nanos));
        let ticks = Vec::from_iter(ticks.map(|tick| (self.result_of(&tick), tick)));
        let alike = ticks.chunk_by(|one, other| one.0 == other.0);
        let ends = alike.flat_map(|ticks| [ticks.first(), ticks.last()]);
        ends.flatten().map(|(_, tick)| *tick).collect()
    }

    /// The ticks just before a timer has as much time left as an unseen one lasts. They keep the runs short.
    fn before_unseen(&self, sets: u64) -> Vec<Tick> {
        let (deadlines, mut times) = (self.deadlines(sets), BTreeSet::new());
        if !deadlines.contains(&0) {
            for (duration, _) in self.unseen(sets) {
                let changes = deadlines.iter().map(|left| left.saturating_sub(duration));
                times.extend(changes.filter_map(|at| at.checked_sub(1)));
            }
        }
        Vec::from_iter(times.into_iter().map(|nanos| self.tick_for(sets, nanos)))
    }

    /// The duration and the number of each new timer after the number `sets`.
    fn unseen(&self, sets: u64) -> impl Iterator<Item = (u64, u64)> {
        let unseen = self.new.keys().filter(move |(number, _)| *number > sets);
        unseen.map(|&(number, duration)| (duration, number))
    }

    /// The view of `tick`, and the numbers of all timers by their deadlines if the unseen ones start right after it.
    fn order_with_unseen(&self, tick: &Tick) -> (u64, Vec<u64>) {
        let mut all = self.times_left(tick);
        all.extend(self.unseen(tick.sets));
        all.sort_by_key(|(left, _)| *left);
        (tick.sets, all.into_iter().map(|it| it.1).collect())
    }

    /// A tick that starts the new timers at its end, as a leader's does.
    fn leader_tick(&self, sets: u64, nanos: u64) -> Tick {
        Tick {
            includes_new: false,
            ..self.tick_for(sets, nanos)
        }
    }

    fn result_of(&self, tick: &Tick) -> TickResult {
        let all = self.times_left(tick);
        let (fired, left) = all.split_at(all.partition_point(|it| it.0 == 0));
        let numbers = |timers: &[(u64, u64)]| Vec::from_iter(timers.iter().map(|it| it.1));
        let groups = left.chunk_by(|one, other| one.0 == other.0);
        (numbers(fired), groups.map(numbers).collect())
    }

    /// The time left and the number of each timer that has started after `tick`, in the order of their deadlines. The checker
    /// calls this in every state, so it does not copy the timers.
    fn times_left(&self, tick: &Tick) -> Vec<(u64, u64)> {
        let now = self.clock.now_nanos;
        let start = if tick.includes_new {
            0
        } else {
            tick.elapsed_nanos
        };
        let running = self.running.keys();
        let running = running.map(|&(at, number)| (at.saturating_sub(now), number));
        let started = self.new.keys().filter(|(number, _)| *number <= tick.sets);
        let started = started.map(|&(number, duration)| (start.saturating_add(duration), number));
        let mut all = Vec::from_iter(running.chain(started));
        all.sort_unstable();
        for (at, _) in &mut all {
            *at = at.saturating_sub(tick.elapsed_nanos);
        }
        all
    }
}
