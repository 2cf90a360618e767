//! The rule by which a leader admits commands to its log while they arrive faster than it can apply them.
//!
//! [`Admission`] keeps three promises, which the model in this crate's tests checks:
//!
//! 1. **Abandoned commands cannot pile up.** A command stays in the log when its caller gives up, so the log gets only about a
//!    second of work (`window.rs`). Other commands wait in one queue, in the order of their arrival, and leave it with their callers.
//! 2. **The leader answers about as many calls as it applies.** A queue alone grows until each command enters the log just before
//!    its caller gives up. So the leader learns how long callers wait (`patience.rs`), and refuses the commands that would end too late.
//! 3. **A timer does not overtake a renewal.** It waits for the callers that are in the queue, on their way there, or about to
//!    retry (`hold.rs`). Refusals can last for ever, so this delay has a limit. They pause just before it, so that each retry gets in.
//!
//! The type is pure. Each `now` is the time since any fixed instant, and never decreases.
//!
//! The second promise needs callers that wait for at least half a second, and for the time of six commands. A leader that is not
//! behind yet accepts a whole burst.

mod hold;
mod patience;
mod window;

pub use hold::{Hold, RETRY_TIME, grace};

use hold::Outside;
use patience::Patience;
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;
use window::Window;

/// A follower repeats a forwarded command or a reservation while its caller waits. Either counts as abandoned after this many
/// repetitions are missing, because its withdrawal may be lost.
pub const MISSED_REPETITIONS: u32 = 3;

/// So many other commands must have entered the log too, because one long command can keep a member from sending or receiving.
const MISSED_COMMANDS: u64 = 8;

/// The queue of one replica, for commands of type `C` that are identified by a `K`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Admission<K, C> {
    me: NodeId,
    /// The keys by the number of their arrival.
    order: BTreeMap<u64, K>,
    commands: BTreeMap<K, Queued<C>>,
    arrived: u64,
    admitted: u64,
    is_closed: bool,
    window: Window,
    patience: Patience,
    /// Of this member's callers that pause between attempts.
    pausing: Patience,
    outside: Outside,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Queued<C> {
    command: C,
    arrival: u64,
    since: Duration,
    /// The member of the latest caller.
    from: NodeId,
    /// The time and [`Admission::admitted`] when that caller last asked.
    asked: (Duration, u64),
}

/// The decision on a new command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The command enters the log now.
    Enter,
    /// The command must [wait](Admission::push).
    Wait,
    /// The command would be applied after its caller has given up.
    Refuse,
}

/// A command that has left the front of the queue.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<C> {
    /// The command enters the log now.
    Enter(C),
    /// The member of its caller no longer repeats it.
    Abandoned,
}

impl<K: Ord + Copy, C> Admission<K, C> {
    /// The rule of the member `me`, which is not behind.
    pub fn new(me: NodeId) -> Self {
        Admission {
            me,
            order: BTreeMap::new(),
            commands: BTreeMap::new(),
            arrived: 0,
            admitted: 0,
            is_closed: false,
            window: Window::new(),
            patience: Patience::default(),
            pausing: Patience::default(),
            outside: Outside::default(),
        }
    }

    /// While this is false, the queue is empty, and neither new commands nor quick batches need to be reported.
    pub fn is_behind(&self) -> bool {
        self.is_closed || self.window.is_behind()
    }

    /// The number of commands in the queue.
    pub fn queued(&self) -> usize {
        self.order.len()
    }

    /// Notes that a caller at the member `from` has repeated a command, which keeps its place. Returns false if it is not queued.
    pub fn repeat(&mut self, key: K, from: NodeId, now: Duration) -> bool {
        let Some(earlier) = self.commands.get_mut(&key) else {
            return false;
        };
        (earlier.from, earlier.asked) = (from, (now, self.admitted));
        true
    }

    /// Decides on a new command. One that `is_essential` is never refused.
    pub fn offer(&mut self, is_essential: bool, now: Duration) -> Verdict {
        // The caller of `pop` leaves no room while a command waits.
        if self.has_room() {
            self.window.enter();
            return Verdict::Enter;
        }
        let wait = self.window.time_for(self.order.len());
        let may_refuse = !is_essential && !self.outside.pauses_refusals(now);
        let is_refused = may_refuse && self.patience.refuses(wait, now);
        if !is_refused {
            return Verdict::Wait;
        }
        self.note_refusal(now);
        Verdict::Refuse
    }

    /// Notes that another limit has refused a command, so that timers wait for its retry.
    pub fn note_refusal(&mut self, now: Duration) {
        self.outside.expect_retry(now);
    }

    /// Queues the command of a caller at the member `from`, after [`Verdict::Wait`].
    pub fn push(&mut self, key: K, command: C, from: NodeId, now: Duration) {
        self.arrived += 1;
        self.order.insert(self.arrived, key);
        let queued = Queued {
            command,
            arrival: self.arrived,
            since: now,
            from,
            asked: (now, self.admitted),
        };
        self.commands.insert(key, queued);
    }

    /// Removes a command whose caller at the member `from` has given up. Returns `None` if it is not queued, or if a caller at
    /// another member has repeated it.
    pub fn withdraw(&mut self, key: K, from: NodeId, now: Duration) -> Option<C> {
        self.commands.get(&key).filter(|it| it.from == from)?;
        let oldest = self.commands.get(self.order.values().next()?)?.since;
        let queued = self.commands.remove(&key)?;
        self.order.remove(&queued.arrival);
        let [waited, longest] = [queued.since, oldest].map(|it| now.saturating_sub(it));
        if waited >= patience::TIMEOUT_MIN {
            (self.patience).note_timeout(waited, longest, self.admitted, now);
            self.outside.expect_retry(now);
        }
        Some(queued.command)
    }

    /// Empties the queue, and returns its keys in their order.
    pub fn clear(&mut self) -> impl Iterator<Item = K> + use<K, C> {
        self.commands.clear();
        std::mem::take(&mut self.order).into_values()
    }

    /// Takes the first command if the log has room. Call it until it returns `None` after each [batch](Admission::note_batch), and
    /// after [reopening](Admission::set_closed). `repetition` is the time between two repetitions of a forwarded command.
    pub fn pop(&mut self, now: Duration, repetition: Duration) -> Option<(K, Next<C>)> {
        if !self.has_room() {
            return None;
        }
        let (_, key) = self.order.pop_first()?;
        let queued = self.commands.remove(&key)?;
        if queued.from != self.me
            && now.saturating_sub(queued.asked.0) > repetition * MISSED_REPETITIONS
            && self.admitted - queued.asked.1 >= MISSED_COMMANDS
        {
            return Some((key, Next::Abandoned));
        }
        self.window.enter();
        self.admitted += 1;
        Some((key, Next::Enter(queued.command)))
    }

    /// Notes that a batch has `applied` some commands, and that the log has others `left`. `overrun` is the duration of the batch
    /// if it has run out of time, and zero otherwise.
    pub fn note_batch(&mut self, applied: u64, left: u64, overrun: Duration, now: Duration) {
        let (log_time, is_idle) = (self.patience.log_time(now), self.order.is_empty());
        (self.window).resize(applied, left, overrun, log_time, is_idle);
    }

    /// While `is_closed`, no command enters the log.
    pub fn set_closed(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    fn has_room(&self) -> bool {
        !self.is_closed && self.window.has_room()
    }
}

/// A store's caller that finds too many bytes pending pauses and tries again, at any member. Such callers enter in no order, so
/// their wait needs a limit of its own.
impl<K, C> Admission<K, C> {
    /// Notes that such a caller has given up after it has `waited`.
    pub fn note_pausing_timeout(&mut self, waited: Duration, now: Duration) {
        if waited >= patience::TIMEOUT_MIN {
            // These callers are not counted when they enter, so tenths of a second measure the gaps between their timeouts.
            let tenths = u64::try_from(now.as_millis() / 100).unwrap_or(u64::MAX);
            self.pausing.note_timeout(waited, waited, tenths, now);
        }
    }

    /// Whether a caller that has `waited` may pause again. It may use a sixth of its patience, because the queue and the log follow.
    pub fn may_pause(&mut self, waited: Duration, now: Duration) -> bool {
        !self.pausing.refuses(waited.saturating_mul(4), now)
    }
}

/// A follower forwards its commands at once, because the leader can order only the commands that it knows. The exception is a
/// follower that is far behind while its callers give up: the leader does not slow down for it, so it delays them itself.
impl<K, C> Admission<K, C> {
    /// Notes that a caller at this follower has given up a command that may be in the log. If that log has much more work than
    /// a leader would put there, further commands wait until the excess is applied.
    pub fn note_abandoned(&mut self) {
        self.window.delay_forwarding();
    }

    /// The turn of a caller that arrives now. Callers that give up later do not delay it further.
    pub fn forwarding_turn(&self) -> u64 {
        self.window.forwarding_turn
    }

    /// Whether the command of a caller with this `turn` may go to the leader.
    pub fn may_forward(&self, turn: u64) -> bool {
        self.window.applied >= turn.min(self.window.forwarding_turn)
    }
}
