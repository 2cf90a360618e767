//! A leader that applies one command in each step of time, callers at a fixed rate or in a closed loop, and the holder of one lease.
//!
//! The checker chooses the load, the step at which the lease's deadline comes, the kind of its holder, and whether each attempt of
//! that holder precedes the other calls of its step. A message between a follower and the leader takes one step.

use quorate_admission::{Admission, Hold, Next, Verdict, grace};
use quorate_machine::NodeId;
use stateright::{Model, Property};
use std::collections::VecDeque;
use std::time::Duration;

pub(crate) const ANSWERS: &str =
    "after a while, only a timer at its limit causes timeouts, and the leader stays busy";
pub(crate) const PILE: &str = "abandoned commands do not pile up";
pub(crate) const RENEWAL: &str =
    "a timer overtakes only a renewal whose caller gives up, and only after its limit";
pub(crate) const DELAY: &str = "a timer waits for at most its limit, the log and a second";
const NEEDLESS: &str = "no call is refused below the capacity, or while nobody gives up";

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);
const STEP: Duration = Duration::from_millis(250);

// The following times are in steps.
const SECOND: u32 = 4;
const TIMEOUT: u32 = 3 * SECOND;
const LIMIT: u32 = 5 * SECOND;
/// The work in the log: a second and four commands.
const LOG: u32 = SECOND + 4;
/// The leader has learned the timeout, and has worked off the queue of that time.
const SETTLED: u32 = 22 * SECOND;
/// Longer than the leader remembers a timeout by itself.
const END: u32 = SETTLED + 12 * SECOND;

/// The production rule, or a variant. The model changes the inputs of the production code, as the variant would behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    Present,
    /// There is no queue. Commands beyond two seconds of work are refused, but ticks always enter.
    Release0_8,
    /// Nothing is learned from a withdrawal, so nothing is refused.
    Release0_9,
    TimerOnlyQueues,
    /// The timer waits for retries, but the refusals continue meanwhile. Only callers in a closed loop overload the leader.
    NoPause,
    TimerWithoutLimit,
    NoWindow,
}

pub(crate) struct Overload(pub(crate) Rule);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Load {
    /// The calls in two steps. The leader can apply two.
    rate: u32,
    gives_up: bool,
    /// Whether every second caller is at the follower.
    uses_follower: bool,
    /// The number of further callers, which never give up. Each calls again as soon as it is answered, and a step after a refusal.
    looping: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Command {
    /// The number of the call.
    Work(u32),
    /// The number of the caller in a closed loop.
    Looped(u32),
    Renew,
    Tick,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Holder {
    Dead,
    /// It waits at the leader for as long as it takes, and retries a second after a refusal.
    Patient,
    /// It first opens a session at the follower, and also retries after a timeout.
    Hurried,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Lease {
    holder: Holder,
    deadline: u32,
    /// The step at which the latest or the next attempt reaches the leader.
    attempt: u32,
    /// The step at which the holder has its session.
    opened_at: Option<u32>,
    hold: Option<Hold>,
    ticked_at: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    load: Load,
    step: u32,
    admission: Admission<Command, ()>,
    log: VecDeque<Command>,
    /// The callers in a closed loop that have no command at the leader.
    pausing: Vec<u32>,
    lease: Option<Lease>,
    /// The renewal or the tick, whichever was applied first. That ends the run.
    first: Option<Command>,
    has_refused: bool,
    /// The latest step at which a caller has timed out, or an overloaded leader was idle.
    wasted_at: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The holder begins its renewal, a step before the deadline.
    Renew(Holder),
    Step {
        is_holder_first: bool,
    },
}

impl Load {
    fn is_overload(self) -> bool {
        self.rate > 2 || self.looping > 0
    }

    /// The calls that begin at `step`.
    fn calls(self, step: Option<u32>) -> std::ops::Range<u32> {
        step.map_or(0..0, |it| it * self.rate / 2..(it + 1) * self.rate / 2)
    }

    /// The calls that have begun at `step` at the leader, and those that have reached it from the follower then.
    fn arrivals(self, step: Option<u32>) -> impl Iterator<Item = (Command, NodeId)> {
        let is_far = move |call: &u32| self.uses_follower && call % 2 == 1;
        let far = self.calls(step.and_then(|it| it.checked_sub(1)));
        let far = far.filter(is_far).map(|it| (Command::Work(it), FOLLOWER));
        let near = self.calls(step).filter(move |it| !is_far(it));
        far.chain(near.map(|it| (Command::Work(it), LEADER)))
    }

    /// Whether an answer that is sent at `step` comes too late for the caller of `command`.
    fn is_late(self, command: Command, step: u32) -> bool {
        let sent = (step + u32::from(self.uses_follower)).checked_sub(TIMEOUT);
        self.gives_up && matches!(command, Command::Work(call) if call < self.calls(sent).end)
    }
}

impl State {
    fn now(&self) -> Duration {
        STEP * self.step
    }

    fn apply(&mut self, rule: Rule) {
        let applied = self.log.pop_front();
        match applied {
            Some(Command::Renew | Command::Tick) => self.first = applied,
            Some(work) if self.load.is_late(work, self.step) => self.wasted_at = self.step,
            None if self.load.is_overload() => self.wasted_at = self.step,
            _ => {}
        }
        let count = u32::from(applied.is_some());
        let overrun = STEP * count * u32::from(rule != Rule::NoWindow);
        let (left, now) = (self.log.len() as u64, self.now());
        self.admission.note_batch(count.into(), left, overrun, now);
        // No message is lost, so the repetitions of forwarded commands are left out.
        while let Some((command, next)) = self.admission.pop(now, STEP * END) {
            assert_eq!(next, Next::Enter(()));
            self.log.push_back(command);
        }
        if let Some(Command::Looped(caller)) = applied {
            self.call_again(rule, caller);
        }
    }

    fn call_again(&mut self, rule: Rule, caller: u32) {
        if !self.submit(rule, Command::Looped(caller), LEADER) {
            self.pausing.push(caller);
        }
    }

    /// Returns false if the command is refused.
    fn submit(&mut self, rule: Rule, command: Command, from: NodeId) -> bool {
        let (is_tick, now) = (command == Command::Tick, self.now());
        let verdict = match rule {
            Rule::Release0_8 if is_tick || self.log.len() < 2 * SECOND as usize => Verdict::Enter,
            Rule::Release0_8 => Verdict::Refuse,
            _ => self.admission.offer(is_tick, now),
        };
        match verdict {
            Verdict::Enter => self.log.push_back(command),
            Verdict::Wait => self.admission.push(command, (), from, now),
            Verdict::Refuse => self.has_refused = true,
        }
        verdict != Verdict::Refuse
    }

    fn withdraw(&mut self, rule: Rule, command: Command, from: NodeId) -> bool {
        let now = self.now() * u32::from(rule != Rule::Release0_9);
        self.admission.withdraw(command, from, now).is_some()
    }

    fn call(&mut self, rule: Rule) {
        let load = self.load;
        let timed_out = self.step.checked_sub(TIMEOUT).filter(|_| load.gives_up);
        for (command, from) in load.arrivals(timed_out) {
            if self.withdraw(rule, command, from) {
                self.wasted_at = self.step;
            }
        }
        for (command, from) in load.arrivals(Some(self.step)) {
            self.submit(rule, command, from);
        }
        // These callers begin one after the other, because a leader that is not behind yet accepts a whole burst.
        if self.step <= load.looping {
            self.pausing.push(self.step);
        }
        for caller in std::mem::take(&mut self.pausing) {
            self.call_again(rule, caller);
        }
    }

    fn renew(&mut self, rule: Rule, lease: &mut Lease) {
        let (from, gives_up) = match lease.holder {
            Holder::Dead => return,
            Holder::Patient => (LEADER, false),
            Holder::Hurried => (FOLLOWER, self.step == lease.attempt + TIMEOUT),
        };
        if lease.opened_at == Some(self.step) {
            let waited = STEP * (self.step + 1 - lease.deadline);
            self.admission.reserve(0, grace(waited), self.now());
        }
        let has_failed = match self.step == lease.attempt {
            true => !self.submit(rule, Command::Renew, from),
            false => gives_up && self.withdraw(rule, Command::Renew, from),
        };
        if has_failed {
            lease.attempt = self.step + SECOND;
        }
    }

    fn tick(&mut self, rule: Rule, lease: &mut Lease) {
        if lease.ticked_at.is_some() {
            return;
        }
        let now = self.now();
        let hold = lease.hold.get_or_insert_with(|| self.admission.hold(now));
        let is_held = match rule {
            Rule::Release0_8 | Rule::TimerOnlyQueues => None,
            // The pause is planned in a copy, and so never begins.
            Rule::NoPause => self.admission.clone().held_until(hold, STEP * LIMIT, now),
            Rule::TimerWithoutLimit => self.admission.held_until(hold, STEP * END, now),
            _ => self.admission.held_until(hold, STEP * LIMIT, now),
        };
        if is_held.is_none() {
            self.submit(rule, Command::Tick, LEADER);
            lease.ticked_at = Some(self.step);
        }
    }

    /// The time for which the timer has waited before its tick.
    fn delay(&self) -> u32 {
        let delay = |it: &Lease| {
            it.ticked_at
                .unwrap_or(self.step)
                .saturating_sub(it.deadline)
        };
        self.lease.as_ref().map_or(0, delay)
    }

    /// The holder of the lease, if the timer has fired first.
    fn overtaken(&self) -> Option<Holder> {
        let holder = self.lease.as_ref().map(|it| it.holder);
        holder.filter(|_| self.first == Some(Command::Tick))
    }
}

impl Model for Overload {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let loads = [
            (1, true, true, 0),
            (3, false, true, 0),
            (3, true, false, 0),
            (3, true, true, 0),
            (6, true, true, 0),
            (1, true, true, 18),
        ];
        let state = |(rate, gives_up, uses_follower, looping)| State {
            load: Load {
                rate,
                gives_up,
                uses_follower,
                looping,
            },
            step: 0,
            admission: Admission::new(LEADER),
            log: VecDeque::new(),
            pausing: Vec::new(),
            lease: None,
            first: None,
            has_refused: false,
            wasted_at: 0,
        };
        let mut states = Vec::from(loads.map(state));
        states.retain(|it| self.0 != Rule::NoPause || it.load.looping > 0);
        states
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let step = |is_holder_first| Action::Step { is_holder_first };
        match &state.lease {
            _ if state.first.is_some() => {}
            Some(lease) if lease.holder != Holder::Dead && lease.attempt == state.step + 1 => {
                actions.extend([true, false].map(step));
            }
            Some(_) => actions.push(step(false)),
            // The interval is prime, so that the deadlines meet each phase of the load.
            None if state.step % 11 == 5 && state.step < SETTLED + 2 * SECOND => {
                actions.push(step(false));
                actions.extend([Holder::Dead, Holder::Patient, Holder::Hurried].map(Action::Renew));
            }
            None => actions.extend((state.step < END).then(|| step(false))),
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let (rule, mut state) = (self.0, state.clone());
        match action {
            Action::Renew(holder) => {
                let mut attempt = state.step + 1;
                if holder == Holder::Hurried {
                    // The opening of the session waits behind the log.
                    attempt += state.log.len() as u32 + 2;
                    state.admission.reserve(0, STEP * END, state.now());
                }
                state.lease = Some(Lease {
                    holder,
                    deadline: state.step + 1,
                    attempt,
                    opened_at: (holder == Holder::Hurried).then(|| attempt - 1),
                    hold: None,
                    ticked_at: None,
                });
            }
            Action::Step { is_holder_first } => {
                state.step += 1;
                state.apply(rule);
                let mut lease = state.lease.take();
                if !is_holder_first {
                    state.call(rule);
                }
                if let Some(lease) = &mut lease {
                    state.renew(rule, lease);
                    state.tick(rule, lease);
                }
                if is_holder_first {
                    state.call(rule);
                }
                state.lease = lease;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let answers = Property::always(ANSWERS, |_, it: &State| {
            let is_at_limit = |lease: &Lease| it.wasted_at >= lease.deadline + LIMIT;
            it.wasted_at < SETTLED || it.lease.as_ref().is_some_and(is_at_limit)
        });
        let pile = Property::always(PILE, |_, it: &State| {
            let abandoned = it
                .log
                .iter()
                .filter(|work| it.load.is_late(**work, it.step));
            let callers = (TIMEOUT + 1) * it.load.rate / 2 + 2 + it.load.looping;
            abandoned.count() <= LOG as usize
                && (!it.load.gives_up || it.admission.queued() <= callers as usize)
        });
        let renewal = Property::always(RENEWAL, |_, it: &State| match it.overtaken() {
            Some(Holder::Patient) => false,
            Some(Holder::Hurried) => it.delay() >= LIMIT,
            Some(Holder::Dead) | None => true,
        });
        let delay = Property::always(DELAY, |_, it: &State| it.delay() <= LOG + SECOND + LIMIT);
        // A variant is checked only for the promise that it is known to break.
        match self.0 {
            Rule::Release0_8 | Rule::TimerOnlyQueues | Rule::NoPause => vec![renewal],
            Rule::Release0_9 => vec![answers],
            Rule::TimerWithoutLimit => vec![delay],
            Rule::NoWindow => vec![pile],
            Rule::Present => vec![
                answers,
                pile,
                renewal,
                delay,
                Property::always(NEEDLESS, |_, it: &State| {
                    !it.has_refused || (it.load.gives_up && it.load.is_overload())
                }),
                Property::sometimes("a retried renewal precedes the timer", |_, it: &State| {
                    let is_retry =
                        |it: &Lease| it.holder == Holder::Patient && it.attempt > it.deadline;
                    it.first == Some(Command::Renew) && it.lease.as_ref().is_some_and(is_retry)
                }),
                Property::sometimes("a timer waits for its whole limit", |_, it: &State| {
                    it.first == Some(Command::Tick) && it.delay() >= LIMIT
                }),
            ],
        }
    }
}
