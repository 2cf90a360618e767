//! A lease in discrete time, across a change of leader, with the production [`LeaseTracker`].
//!
//! Clocks run at the same rate here, and the client leaves no margin. The deposed leader does not notice the election, and its
//! expiry or checkpoint can reach the log at any later time. All parties share one clock, so they are one machine whose timers are its actions.

use quorate_claims::{Answer, Claims, Command, Extension, LeaseId, LeaseTracker};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario};

/// The name of the configuration.
pub const NAME: &str = "a lease and a change of leader";

const LEASE: LeaseId = LeaseId(1);
const TTL_MS: u64 = 1000;
const TICK_MS: u64 = 500;
/// The time from which the client sends no keep-alive.
const SILENT_MS: u64 = 1500;

/// A step of the client, of a leader or of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The second leader is elected.
    Elect,
    /// A leader begins its term, or looks for leases that are due.
    Look(usize),
    /// A leader's expiry reaches the log.
    Commit(usize),
    /// The first leader's checkpoint reaches the log.
    Record,
    /// The keep-alive takes its next step: it is sent, received or confirmed.
    KeepAlive,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Leader {
    tracker: LeaseTracker,
    epoch: Option<u64>,
    proposed: Option<Command>,
    checkpoint: Option<Extension>,
}

/// The log, two successive leaders and a client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Timeline {
    now_ms: u64,
    claims: Claims,
    index: u64,
    leaders: [Leader; 2],
    current: usize,
    /// The client counts on its lease before this time.
    trusted_ms: u64,
    /// The keep-alive in flight: the time of sending, and the leader that has accepted it.
    keep_alive: Option<(u64, Option<usize>)>,
}

impl Timeline {
    fn log(&mut self, command: &Command) {
        self.index += 1;
        self.claims.apply(self.index, command);
    }

    fn log_extension(&mut self, command: &Extension) -> Answer {
        // No extension here uses its index, and counting them would only multiply the states.
        self.claims.apply_extension(self.index, command).answer
    }

    fn look(&mut self, number: usize) {
        let leader = &mut self.leaders[number];
        if let Some(epoch) = leader.epoch {
            leader.tracker.follow(self.now_ms, &self.claims);
            for lease in leader.tracker.take_due(self.now_ms) {
                leader.proposed = Some(Command::Expire {
                    lease,
                    reign: epoch,
                });
            }
            // The second leader has no successor that could read its checkpoints.
            if number == 0 && leader.checkpoint.is_none() {
                leader.checkpoint = leader.tracker.checkpoint(self.now_ms, &self.claims);
            }
        } else if number == self.current {
            self.log(&Command::Reign);
            self.leaders[number].epoch = Some(self.index);
            self.leaders[number].tracker = LeaseTracker::of_epoch(self.index);
        }
    }

    fn keep_alive(&mut self, silent_ms: u64) {
        self.keep_alive = match self.keep_alive {
            None => (self.now_ms < silent_ms).then_some((self.now_ms, None)),
            Some((sent_ms, None)) => {
                let renewed = self.leaders[self.current].tracker.renew(self.now_ms, LEASE);
                renewed.then_some((sent_ms, Some(self.current)))
            }
            Some((sent_ms, Some(leader))) => {
                let renewal = self.leaders[leader].tracker.renewal(LEASE, &self.claims);
                let is_logged = renewal.is_none_or(|it| self.log_extension(&it) == Answer::Done);
                // The leader confirms by a linearizable read.
                if is_logged
                    && leader == self.current
                    && self.claims.has(LEASE)
                    && self.now_ms < self.trusted_ms
                {
                    self.trusted_ms = sent_ms + TTL_MS;
                }
                None
            }
        };
    }

    /// The actions that can have an effect. Any other would cost the search a step that changes nothing.
    fn possible(&self, silent_ms: u64) -> Vec<Action> {
        let [first, second] = &self.leaders;
        let actions = [
            (Action::Tick, true),
            (Action::Elect, self.current == 0),
            (Action::Look(0), first.epoch.is_some() || self.current == 0),
            (Action::Look(1), self.current == 1),
            (Action::Commit(0), first.proposed.is_some()),
            (Action::Commit(1), second.proposed.is_some()),
            (Action::Record, first.checkpoint.is_some()),
            (
                Action::KeepAlive,
                self.keep_alive.is_some() || self.now_ms < silent_ms,
            ),
        ];
        let possible = actions.into_iter().filter(|(_, is_possible)| *is_possible);
        possible.map(|(action, _)| action).collect()
    }

    /// Gives each possible action a timer. It leaves the `armed` ones alone, because a restarted timer need not fire.
    fn arm(&self, armed: &[Action], silent_ms: u64, fx: &mut Effects<Self>) {
        let possible = self.possible(silent_ms);
        for action in armed.iter().filter(|action| !possible.contains(action)) {
            fx.disarm(*action);
        }
        for action in possible.iter().filter(|action| !armed.contains(action)) {
            fx.arm(*action, 1..=1);
        }
    }

    /// Time stops when nothing waits for it, which keeps the model finite.
    fn waits_for_time(&self, silent_ms: u64) -> bool {
        let mut tracker = self.leaders[self.current].tracker.clone();
        tracker.take_due(self.now_ms);
        self.now_ms < silent_ms || !tracker.take_due(self.now_ms + TTL_MS).is_empty()
    }
}

impl Machine for Timeline {
    /// The time from which the client sends no keep-alive.
    type Config = u64;
    type Command = ();
    type Message = ();
    type Timer = Action;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(&silent_ms: &u64, (): &(), fx: &mut Effects<Self>) -> Self {
        let mut timeline = Timeline {
            trusted_ms: TTL_MS,
            ..Timeline::default()
        };
        timeline.log(&Command::Open { ttl_ms: TTL_MS });
        timeline.arm(&[], silent_ms, fx);
        timeline
    }

    fn step(&mut self, &silent_ms: &u64, event: Event<Self>, fx: &mut Effects<Self>) {
        let Event::Timeout(action) = event else {
            return;
        };
        let mut armed = self.possible(silent_ms);
        armed.retain(|other| *other != action);
        match action {
            Action::Tick if self.waits_for_time(silent_ms) => self.now_ms += TICK_MS,
            Action::Tick => {}
            Action::Elect => self.current = 1,
            Action::Look(leader) => self.look(leader),
            Action::Commit(leader) => {
                if let Some(expiry) = self.leaders[leader].proposed.take() {
                    self.log(&expiry);
                }
            }
            Action::Record => {
                if let Some(checkpoint) = self.leaders[0].checkpoint.take() {
                    self.log_extension(&checkpoint);
                }
            }
            Action::KeepAlive => self.keep_alive(silent_ms),
        }
        self.arm(&armed, silent_ms, fx);
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// The configuration, for safety and for liveness.
pub fn scenario() -> Scenario<Timeline> {
    silent_from(SILENT_MS)
}

/// [`scenario`] with a client that sends no keep-alive from this time on. Time passes in steps of 500 ms.
pub fn silent_from(silent_ms: u64) -> Scenario<Timeline> {
    Scenario::<Timeline>::new(NAME, 1, |_, _| silent_ms)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .always(
            "a lease does not expire while its client relies on it",
            |state| {
                state
                    .machines()
                    .all(|all| all.claims.has(LEASE) || all.now_ms >= all.trusted_ms)
            },
        )
        .sometimes(
            "a deposed leader proposes to expire a renewed lease",
            |state| {
                state
                    .machines()
                    .any(|all| all.leaders[0].proposed.is_some() && all.now_ms < all.trusted_ms)
            },
        )
        .sometimes("the second leader continues a recorded deadline", |state| {
            state.machines().any(|all| {
                let mut tracker = all.leaders[1].tracker.clone();
                all.now_ms == TICK_MS
                    && !tracker.take_due(TTL_MS).is_empty()
                    && all.claims.extension_parts().count() > 1
            })
        })
        .eventually("the lease of a silent client expires", |state| {
            state.machines().all(|all| !all.claims.has(LEASE))
        })
}
