//! The armed timers of one machine, and the order of a turn.

use crate::{Event, Host, Machine};
use std::ops::Add;
use std::time::Duration;

/// How often a turn fires the timers of zero ticks. A machine that batches needs one round; what a machine does beyond
/// these, it does in the next turn.
const ROUNDS: usize = 8;

/// The number of messages to itself that a node may step in a row. A search reports a machine that needs more.
#[doc(hidden)]
pub const OWN_STEPS_MAX: usize = 256;

/// The armed timers of a machine, each with the moment `I` when it is due.
///
/// A machine has a handful of timers, so a list is the fastest set of them.
#[derive(Clone, Debug)]
pub struct Timers<T, I> {
    /// `None`: due once the events at hand are stepped.
    armed: Vec<(T, Option<I>)>,
}

impl<T, I> Default for Timers<T, I> {
    fn default() -> Self {
        Timers { armed: Vec::new() }
    }
}

impl<T: Copy + Eq, I: Copy + Ord> Timers<T, I> {
    /// Arms `timer`, or arms it anew; without a moment it is one of zero ticks, and due at the end of the turn.
    pub fn arm(&mut self, timer: T, due: Option<I>) {
        match self.armed.iter_mut().find(|(armed, _)| *armed == timer) {
            Some(entry) => entry.1 = due,
            None => self.armed.push((timer, due)),
        }
    }

    /// Disarms `timer` if it is armed.
    pub fn disarm(&mut self, timer: T) {
        self.armed.retain(|(armed, _)| *armed != timer);
    }

    /// Whether `timer` is armed.
    pub fn is_armed(&self, timer: T) -> bool {
        self.armed.iter().any(|(armed, _)| *armed == timer)
    }

    /// Whether `timer` is armed with zero ticks.
    #[doc(hidden)]
    #[inline]
    pub fn is_zero(&self, timer: T) -> bool {
        // Such a timer has usually been added last.
        let mut armed = self.armed.iter().rev();
        armed.any(|(armed, due)| *armed == timer && due.is_none())
    }

    /// The armed timers.
    pub fn armed(&self) -> impl Iterator<Item = T> {
        self.armed.iter().map(|(timer, _)| *timer)
    }

    /// Number of armed timers of zero ticks.
    pub fn zeros(&self) -> usize {
        self.armed.iter().filter(|(_, due)| due.is_none()).count()
    }

    /// When the next timer is due, apart from those of zero ticks.
    pub fn earliest(&self) -> Option<I> {
        self.armed.iter().filter_map(|(_, due)| *due).min()
    }

    /// Moves every deadline, as a clock jump does.
    pub fn shift(&mut self, moved: impl Fn(I) -> I) {
        for due in self.armed.iter_mut().filter_map(|(_, due)| due.as_mut()) {
            *due = moved(*due);
        }
    }

    /// Moves the moments of those timers for which time has stood still.
    pub(crate) fn delay(&mut self, by: Duration, stood_still: impl Fn(T) -> bool)
    where
        I: Add<Duration, Output = I>,
    {
        for (timer, due) in &mut self.armed {
            if let Some(due) = due
                && stood_still(*timer)
            {
                *due = *due + by;
            }
        }
    }

    /// Disarms and returns the timer that has been due the longest, if any is due at `now`.
    pub(crate) fn take_due(&mut self, now: I) -> Option<T> {
        let armed = self.armed.iter().enumerate();
        let due = armed.filter_map(|(at, (_, due))| Some(((*due)?, at)));
        let (_, at) = due.filter(|(due, _)| *due <= now).min()?;
        // `remove`, not `swap_remove`: timers that are due together fire in the order of arming.
        Some(self.armed.remove(at).0)
    }

    /// Disarms and returns a timer of zero ticks.
    fn take_zero(&mut self) -> Option<T> {
        let at = self.armed.iter().position(|(_, due)| due.is_none())?;
        Some(self.armed.remove(at).0)
    }
}

/// The events of a node's turn that do not come from its inbox: its messages to itself, the timers that are due, and timers
/// of zero ticks. Their numbers are limited, so that a machine which never stops cannot keep the turn.
///
/// The inbox goes before the timers: a node that was late must not call an election because the heartbeat that it has
/// already received was still in its inbox.
#[derive(Debug)]
pub struct Turn<I> {
    now: I,
    phase: Phase,
    /// The steps that are left for messages to itself, counted since there were none.
    own_steps: Option<usize>,
}

#[derive(Debug)]
enum Phase {
    /// Timers that may still fire because they are due: each at most once, even if ticks had no length.
    Due(usize),
    /// Rounds that are left after this one, and timers of zero ticks in this one.
    Zero(usize, usize),
}

impl<I: Copy + Ord> Turn<I> {
    /// A turn at `now`, which must be read from the clock after the turn's last event was taken.
    pub fn new<T>(now: I, timers: &Timers<T, I>) -> Self {
        Turn {
            now,
            phase: Phase::Due(timers.armed.len()),
            own_steps: None,
        }
    }

    /// The node's next message to itself. A driver steps all of these before each event of its inbox.
    #[inline]
    pub fn next_own<M: Machine>(&mut self, host: &mut Host<M>) -> Option<Event<M>> {
        let waiting = host.own().len();
        if waiting == 0 {
            self.own_steps = None;
            return None;
        }
        let steps = (self.own_steps).get_or_insert(waiting - 1 + OWN_STEPS_MAX);
        *steps = steps.checked_sub(1)?;
        host.next_own()
    }

    /// The next event after those of the inbox, to be stepped before the one after it is asked for; `None` at the end of
    /// the turn.
    pub fn next<M: Machine>(
        &mut self,
        host: &mut Host<M>,
        timers: &mut Timers<M::Timer, I>,
    ) -> Option<Event<M>> {
        if let Some(own) = self.next_own(host) {
            return Some(own);
        }
        loop {
            match self.phase {
                Phase::Due(left) => {
                    if left > 0
                        && let Some(timer) = timers.take_due(self.now)
                    {
                        self.phase = Phase::Due(left - 1);
                        return Some(Event::Timeout(timer));
                    }
                    self.phase = Phase::Zero(ROUNDS - 1, timers.zeros());
                }
                Phase::Zero(rounds, left) => {
                    if left > 0
                        && let Some(timer) = timers.take_zero()
                    {
                        self.phase = Phase::Zero(rounds, left - 1);
                        return Some(Event::Timeout(timer));
                    }
                    let zeros = Some(timers.zeros()).filter(|zeros| *zeros > 0)?;
                    self.phase = Phase::Zero(rounds.checked_sub(1)?, zeros);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Effects, Environment, NodeId, Ticks};

    #[test]
    fn due_timers_fire_once_and_in_the_order_of_their_moments() {
        let mut timers = Timers::default();
        for (timer, due) in [('b', Some(2)), ('a', Some(1)), ('z', None), ('c', Some(9))] {
            timers.arm(timer, due);
        }
        assert_eq!((timers.earliest(), timers.take_due(0)), (Some(1), None));
        let fired = [5, 5, 5].map(|now| timers.take_due(now));
        assert_eq!(fired, [Some('a'), Some('b'), None]);
        assert_eq!((timers.zeros(), timers.take_zero()), (1, Some('z')));
        assert_eq!(timers.take_zero(), None);
        assert!(timers.is_armed('c') && !timers.is_armed('a'));
    }

    #[test]
    fn arming_again_replaces_and_disarming_removes() {
        let mut timers = Timers::default();
        timers.arm('a', Some(1));
        timers.arm('a', Some(3));
        assert_eq!(timers.earliest(), Some(3));
        timers.shift(|due| due + 4);
        assert_eq!(timers.earliest(), Some(7));
        timers.arm('a', None);
        assert_eq!(timers.earliest(), None);
        timers.disarm('a');
        assert!(!timers.is_armed('a'));
    }

    /// Whatever fires, it tells itself so; at every message it arms a timer of zero ticks. It repeats [`ECHO`] for ever.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Restless;

    impl Machine for Restless {
        type Config = ();
        type Command = ();
        type Message = u8;
        type Timer = u8;
        type Record = ();
        type Durable = ();
        type Output = ();

        fn apply((): &mut (), (): &()) {}

        fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
            Restless
        }

        fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
            match event {
                Event::Timeout(timer) => fx.send(ME, timer),
                Event::Command(()) | Event::Receive { message: ECHO, .. } => fx.send(ME, ECHO),
                Event::Receive { message, .. } => fx.arm(message, 0..=0),
            }
        }

        fn backed(_: NodeId, _: &u8, (): &()) -> bool {
            true
        }
    }

    const ME: NodeId = NodeId(1);
    const ECHO: u8 = 9;

    struct Armed(Timers<u8, u32>);

    impl Environment<Restless> for Armed {
        fn arm(&mut self, timer: u8, _: Ticks) {
            self.0.arm(timer, None);
        }
        fn disarm(&mut self, timer: u8) {
            self.0.disarm(timer);
        }
        fn write(&mut self, _: impl ExactSizeIterator<Item = ()>) {}
        fn send(&mut self, _: NodeId, _: u8) {}
        fn output(&mut self, (): ()) {}
    }

    #[test]
    fn a_turn_fires_what_is_due_and_ends_even_if_the_machine_never_does() {
        let mut armed = Armed(Timers::default());
        let mut host = Host::start(ME, &(), &(), &mut armed);
        armed.0.arm(1, Some(10));
        armed.0.arm(2, Some(20));
        let (mut turn, mut fx) = (Turn::new(10, &armed.0), Effects::new());
        let mut events = Vec::new();
        while let Some(event) = turn.next(&mut host, &mut armed.0) {
            events.push(event.clone());
            host.step(&(), event, &mut fx, &mut armed);
        }
        let told = Event::Receive {
            from: ME,
            message: 1,
        };
        assert_eq!(events[..3], [Event::Timeout(1), told, Event::Timeout(1)]);
        assert_eq!(events.len(), 2 + 2 * ROUNDS);
        assert!(armed.0.is_armed(2), "it is not due yet");
        assert_eq!(armed.0.zeros(), 1, "the next turn goes on");
    }

    #[test]
    fn endless_messages_to_itself_do_not_keep_a_timer_from_firing() {
        let (mut armed, mut fx) = (Armed(Timers::default()), Effects::new());
        let mut host = Host::start(ME, &(), &(), &mut armed);
        armed.0.arm(1, Some(10));
        host.step(&(), Event::Command(()), &mut fx, &mut armed);
        let (mut turn, mut events) = (Turn::new(10, &armed.0), Vec::new());
        while let Some(event) = turn.next(&mut host, &mut armed.0) {
            events.push(event.clone());
            host.step(&(), event, &mut fx, &mut armed);
        }
        assert_eq!(events[OWN_STEPS_MAX..], [Event::Timeout(1)]);
    }
}
