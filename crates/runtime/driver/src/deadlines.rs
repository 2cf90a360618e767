//! The armed timers of a driver. The cost of one depends neither on earlier timers nor on the number of open ones.
//!
//! Most machines have a handful of timers, for which a list is fastest. A machine with a timer for each request may have
//! many thousands, so those beyond [`LISTED_MAX`] go to an index. Timers of zero ticks stay in the list, because they
//! last for one turn.

use crate::slow_links::Arming;
use quorate_machine::{Delays, Event, Host, Machine, NodeId, Timers, Turn};
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::time::Duration;
use tokio::time::Instant;

const LISTED_MAX: usize = 32;

/// Each armed timer is either listed or indexed.
pub(crate) struct Deadlines<T> {
    listed: Timers<T, Instant>,
    /// One entry for each listed timer that has a deadline.
    armings: Vec<(T, Arming)>,
    /// Never empty, so its memory is freed after a burst.
    index: Option<Box<Index<T>>>,
}

impl<T: Copy + Eq + Hash> Deadlines<T> {
    pub(crate) fn new() -> Self {
        Deadlines {
            listed: Timers::default(),
            armings: Vec::new(),
            index: None,
        }
    }

    /// Arms `timer` at the time `now`, or arms it again.
    pub(crate) fn arm(&mut self, timer: T, now: Instant, due: Instant, arming: Arming) {
        if let Some(entry) = self.armings.iter_mut().find(|(armed, _)| *armed == timer) {
            entry.1 = arming;
        } else if self.index.is_none() && self.armings.len() < LISTED_MAX {
            // The listed timers are thus older than the indexed ones, and equal deadlines fire in the order of arming.
            self.armings.push((timer, arming));
        } else {
            self.listed.disarm(timer);
            let index = self.index.get_or_insert_with(|| Box::new(Index::new(now)));
            return index.insert(timer, due, arming);
        }
        self.listed.arm(timer, Some(due));
    }

    /// Arms `timer` with zero ticks.
    #[inline]
    pub(crate) fn arm_zero(&mut self, timer: T) {
        self.take(timer);
        self.listed.arm(timer, None);
    }

    pub(crate) fn disarm(&mut self, timer: T) {
        self.take(timer);
        self.listed.disarm(timer);
    }

    /// Makes `timer` fire in the turn at `now`, if it is armed.
    pub(crate) fn hasten(&mut self, timer: T, now: Instant) {
        let is_indexed = |index: &Index<T>| index.entries.contains_key(&timer);
        if self.listed.is_armed(timer) || self.index.as_deref().is_some_and(is_indexed) {
            self.arm(timer, now, now, Arming::without_restart(now));
        }
    }

    /// Removes what is left of a timer that [`Deadlines::next`] has returned. `None` for a timer of zero ticks.
    #[inline]
    pub(crate) fn take(&mut self, timer: T) -> Option<Arming> {
        if let Some(at) = self.armings.iter().position(|(armed, _)| *armed == timer) {
            return Some(self.armings.swap_remove(at).1);
        }
        let arming = self.index.as_mut()?.remove(timer);
        self.index.take_if(|index| index.entries.is_empty());
        arming
    }

    #[inline]
    pub(crate) fn is_zero(&self, timer: T) -> bool {
        self.listed.is_zero(timer)
    }

    pub(crate) fn has_zeros(&self) -> bool {
        self.listed.zeros() > 0
    }

    /// When the next timer is due, apart from those of zero ticks.
    pub(crate) fn earliest(&self) -> Option<Instant> {
        let listed = self.listed.earliest();
        match self.index.as_deref().and_then(Index::first) {
            None => listed,
            Some((due, _)) => Some(listed.map_or(due, |listed| listed.min(due))),
        }
    }

    /// Moves every deadline, as a clock jump does.
    pub(crate) fn shift(&mut self, moved: impl Fn(Instant) -> Instant) {
        self.listed.shift(&moved);
        if let Some(index) = &mut self.index {
            index.order.clear();
            for (timer, entry) in &mut index.entries {
                entry.place.0 = moved(entry.place.0);
                index.order.insert(entry.place, *timer);
            }
        }
    }

    /// Calls [`Delays::begin_turn`], with the same effect on the indexed timers as on the listed ones.
    #[inline]
    pub(crate) fn count_delays<M: Machine<Timer = T>>(
        &mut self,
        delays: &mut Delays<Instant>,
        now: Instant,
        delayed: Vec<NodeId>,
        synced: u64,
        host: &Host<M>,
        config: &M::Config,
    ) {
        if let Some(index) = &mut self.index {
            // The first notices are due when the disk becomes slow, and it stays slow until a record is durable.
            let was_slow = index.is_disk_slow;
            let notices = delays.next_notices(host);
            let is_slow = notices.is_some_and(|due| was_slow || due <= now);
            index.is_disk_slow = is_slow && synced == 0;
            let own = is_slow.then(|| host.id());
            index.count_delay(now, delayed.iter().copied().chain(own));
        }
        delays.begin_turn(now, delayed, synced, host, config, &mut self.listed);
    }

    pub(crate) fn turn(&self, now: Instant) -> Turn<Instant> {
        Turn::new(now, &self.listed)
    }

    /// As [`Turn::next`]. The caller must [take](Deadlines::take) a timer that this returns.
    #[inline]
    pub(crate) fn next<M: Machine<Timer = T>>(
        &mut self,
        turn: &mut Turn<Instant>,
        now: Instant,
        host: &mut Host<M>,
        config: &M::Config,
    ) -> Option<Event<M>> {
        while let Some(index) = &mut self.index
            && let Some((due, timer)) = index.first()
            && due <= now
            && self.listed.earliest().is_none_or(|listed| due < listed)
        {
            if let Some(own) = turn.next_own(host) {
                return Some(own);
            }
            let waits_for = |delayed: &[NodeId]| host.machine.waits_for(config, timer, delayed);
            if !index.postpone(timer, waits_for) {
                return Some(Event::Timeout(timer));
            }
        }
        turn.next(host, &mut self.listed)
    }
}

/// A deadline, and a serial number that orders equal ones.
type Place = (Instant, u64);

/// Timers by name and by deadline.
///
/// While a node is delayed, each turn postpones the listed timers that wait for it. That would be a walk over all timers
/// here. So the index only adds up such time, and postpones a timer by its share once it is due.
struct Index<T> {
    entries: HashMap<T, Entry>,
    order: BTreeMap<Place, T>,
    serial: u64,
    /// The total time in which some node was delayed, up to `counted_until`.
    delay: Duration,
    counted_until: Instant,
    /// The value of `delay` when each node was last delayed.
    delayed: BTreeMap<NodeId, Duration>,
    is_disk_slow: bool,
}

struct Entry {
    place: Place,
    arming: Arming,
    /// The value of [`Index::delay`] when the deadline was set.
    delay: Duration,
}

impl<T: Copy + Eq + Hash> Index<T> {
    fn new(now: Instant) -> Self {
        Index {
            entries: HashMap::new(),
            order: BTreeMap::new(),
            serial: 0,
            delay: Duration::ZERO,
            counted_until: now,
            delayed: BTreeMap::new(),
            is_disk_slow: false,
        }
    }

    fn first(&self) -> Option<(Instant, T)> {
        let ((due, _), timer) = self.order.first_key_value()?;
        Some((*due, *timer))
    }

    #[inline(never)]
    fn insert(&mut self, timer: T, due: Instant, arming: Arming) {
        self.serial += 1;
        let (place, delay) = ((due, self.serial), self.delay);
        let entry = Entry {
            place,
            arming,
            delay,
        };
        if let Some(replaced) = self.entries.insert(timer, entry) {
            self.order.remove(&replaced.place);
        }
        self.order.insert(place, timer);
    }

    #[inline(never)]
    fn remove(&mut self, timer: T) -> Option<Arming> {
        let entry = self.entries.remove(&timer)?;
        self.order.remove(&entry.place);
        Some(entry.arming)
    }

    /// Records that `nodes` have been delayed since the last call.
    fn count_delay(&mut self, now: Instant, nodes: impl Iterator<Item = NodeId>) {
        let total = self.delay + (now - std::mem::replace(&mut self.counted_until, now));
        for node in nodes {
            self.delay = total;
            self.delayed.insert(node, total);
        }
    }

    /// Postpones `timer` if it waits for the nodes that were delayed since its deadline was set. Returns whether it does.
    fn postpone(&mut self, timer: T, waits_for: impl FnOnce(&[NodeId]) -> bool) -> bool {
        let entry = &self.entries[&timer];
        let since = self.delayed.iter().filter(|(_, at)| **at > entry.delay);
        let nodes: Vec<NodeId> = since.map(|(node, _)| *node).collect();
        let waits = !nodes.is_empty() && waits_for(&nodes);
        if waits {
            let (due, arming) = (entry.place.0 + (self.delay - entry.delay), entry.arming);
            self.insert(timer, due, arming);
        }
        waits
    }
}
