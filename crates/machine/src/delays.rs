//! Slow disks: a node whose disk delays its messages notifies its peers, and their timers wait for it.
//!
//! A promise that waits for a disk looks to its receiver like a node that has stopped. So a node with a slow disk sends
//! notices to all for whom promises wait, and a timer stands still where its machine [waits for](Machine::waits_for) such
//! nodes. Only durations change by this, so whatever a model checker has explored stays true.

use crate::{Host, Machine, NodeId, Promise, Timers};
use std::ops::{Add, Sub};
use std::time::Duration;

/// A disk is slow if records wait and none has become durable for so many ticks.
const SLOW_TICKS: u32 = 25;

/// Ticks between two notices.
const NOTICE_TICKS: u32 = 10;

/// Ticks for which a notice counts: some may be lost, and a node that stops must not pass for a slow one for long.
const VALID_TICKS: u32 = 30;

/// A disk that has stood still for so many ticks may never move again: nobody is asked to wait for it any longer.
const HUNG_TICKS: u32 = 2_000;

/// Tracks how long a node has waited for its disk. `I` is an instant of the node's clock.
#[derive(Clone, Debug)]
pub struct Delays<I> {
    tick: Duration,
    turn: I,
    /// The last moment at which no record waited, or one became durable.
    moved: I,
    /// The next notices are sent at this moment.
    notices: I,
}

impl<I: Copy + Ord + Add<Duration, Output = I> + Sub<I, Output = Duration>> Delays<I> {
    /// The tracker for a node that starts at `now`, with ticks of length `tick`.
    pub fn new(now: I, tick: Duration) -> Self {
        Delays {
            tick,
            turn: now,
            moved: now,
            notices: now,
        }
    }

    /// The time for which a peer's slow-disk notice is valid.
    pub fn valid(&self) -> Duration {
        self.tick * VALID_TICKS
    }

    /// Begins a turn, before anything is stepped in it. `delayed` are the peers whose notices are valid, `synced` is
    /// the number of records that have become durable since the last turn, which `host` does not know yet. Timers that
    /// wait for a delayed node are postponed by the time since the last turn.
    pub fn begin_turn<M: Machine>(
        &mut self,
        now: I,
        mut delayed: Vec<NodeId>,
        synced: u64,
        host: &Host<M>,
        config: &M::Config,
        timers: &mut Timers<M::Timer, I>,
    ) {
        let passed = now - std::mem::replace(&mut self.turn, now);
        if self.is_slow(now, host) {
            delayed.push(host.id());
        }
        if synced > 0 || host.gate().unsynced() == 0 {
            self.moved = now;
        }
        if !delayed.is_empty() {
            let waits = |timer| host.machine.waits_for(config, timer, &delayed);
            timers.delay(passed, waits);
        }
    }

    /// The peers that are due a notice at the end of a turn: messages to them wait for this node's slow disk.
    pub fn notices<M: Machine>(&mut self, now: I, host: &Host<M>) -> Vec<NodeId> {
        if now < self.notices || !self.is_slow(now, host) {
            return Vec::new();
        }
        self.notices = now + self.tick * NOTICE_TICKS;
        if now >= self.moved + self.tick * HUNG_TICKS {
            return Vec::new();
        }
        let promises = host.gate().waiting();
        let receivers = promises.filter_map(|promise| match promise {
            Promise::Send { to, .. } if *to != host.id() => Some(*to),
            _ => None,
        });
        let mut receivers: Vec<NodeId> = receivers.collect();
        receivers.sort_unstable();
        receivers.dedup();
        receivers
    }

    /// When the next notices may be due, if nothing happens before.
    pub fn next_notices<M: Machine>(&self, host: &Host<M>) -> Option<I> {
        let slow = self.moved + self.tick * SLOW_TICKS;
        (host.gate().unsynced() > 0).then(|| slow.max(self.notices))
    }

    fn is_slow<M: Machine>(&self, now: I, host: &Host<M>) -> bool {
        host.gate().unsynced() > 0 && now >= self.moved + self.tick * SLOW_TICKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Effects, Event, ManualEnvironment};

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);

    /// Answers each command to the peer, from its disk; its first timer waits for the peer, the second for itself.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Answering;

    impl Machine for Answering {
        type Config = ();
        type Command = ();
        type Message = ();
        type Timer = u8;
        type Record = ();
        type Durable = ();
        type Output = ();

        fn apply((): &mut (), (): &()) {}

        fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
            Answering
        }

        fn step(&mut self, (): &(), _: Event<Self>, fx: &mut Effects<Self>) {
            fx.persist(());
            fx.send(PEER, ());
            fx.send(ME, ());
        }

        fn backed(_: NodeId, (): &(), (): &()) -> bool {
            true
        }

        fn waits_for(&self, (): &(), timer: u8, delayed: &[NodeId]) -> bool {
            match timer {
                1 => delayed.contains(&PEER),
                2 => delayed.contains(&ME),
                _ => false,
            }
        }
    }

    fn at(ticks: u32) -> Duration {
        Duration::from_millis(10) * ticks
    }

    /// The moments at which the three timers are due.
    fn due(timers: &Timers<u8, Duration>) -> Vec<u128> {
        let mut timers = timers.clone();
        let fired = std::iter::from_fn(|| {
            let earliest = timers.earliest()?;
            let timer = timers.take_due(earliest)?;
            Some((timer, earliest.as_millis() / 10))
        });
        let mut fired: Vec<_> = fired.collect();
        fired.sort_unstable();
        fired.into_iter().map(|(_, due)| due).collect()
    }

    #[test]
    fn timers_stand_still_for_slow_disks_and_for_nothing_else() {
        let mut env = ManualEnvironment::default();
        let mut host = Host::<Answering>::start(ME, &(), &(), &mut env);
        let mut timers = Timers::default();
        (1..=3).for_each(|timer| timers.arm(timer, Some(at(100))));
        let mut delays = Delays::new(at(0), at(1));

        delays.begin_turn(at(50), vec![], 0, &host, &(), &mut timers);
        assert_eq!(due(&timers), [100, 100, 100]);
        assert_eq!(delays.next_notices(&host), None);
        host.step(&(), Event::Command(()), &mut Effects::new(), &mut env);
        assert_eq!(delays.notices(at(50), &host), []);
        assert_eq!(delays.next_notices(&host), Some(at(75)));

        // The peer is late, and this node's own disk is not slow yet.
        delays.begin_turn(at(55), vec![PEER], 0, &host, &(), &mut timers);
        assert_eq!(due(&timers), [105, 100, 100]);
        delays.begin_turn(at(75), vec![], 0, &host, &(), &mut timers);
        assert_eq!(due(&timers), [105, 120, 100]);
        assert_eq!(delays.notices(at(75), &host), [PEER]);
        assert_eq!(delays.notices(at(84), &host), []);
        assert_eq!(delays.next_notices(&host), Some(at(85)));
        assert_eq!(delays.notices(at(85), &host), [PEER]);

        // A disk that hangs is waited for no longer.
        assert_eq!(delays.clone().notices(at(2_000), &host), [PEER]);
        assert_eq!(delays.clone().notices(at(2_050), &host), []);

        // The time until the sync was waited for, the time after it was not.
        delays.begin_turn(at(90), vec![], 1, &host, &(), &mut timers);
        host.synced(1, &mut env);
        delays.begin_turn(at(95), vec![], 0, &host, &(), &mut timers);
        assert_eq!(due(&timers), [105, 135, 100]);
        assert_eq!(delays.notices(at(95), &host), []);
    }
}
