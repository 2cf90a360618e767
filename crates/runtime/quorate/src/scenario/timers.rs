//! The ticks of [`Timers`] in a scenario. They are the commands of one more client, which waits for no answer.

use super::{Callers, FIRST_SESSION, ReplicaScenario};
use crate::replica::SessionId;
use crate::{NodeId, StateMachine, Tick, Timers};
use quorate_model::{Property, Request, State};
use quorate_raft::{Command, Payload, Raft};
use std::sync::Arc;

/// The session of the ticks. No client has it.
const SESSION: SessionId = SessionId(FIRST_SESSION - 1);

/// The name of the bound on the ticks of a run, and its default.
pub(super) const TICKS: &str = "ticks";
const TICKS_DEFAULT: u64 = 2;

/// The timers of a scenario.
#[derive(Clone)]
pub(super) struct Ticking<S: StateMachine> {
    /// One for each call of [`ReplicaScenario::timers`].
    fields: Vec<Field<S>>,
    limit: u64,
}

/// One field of timers in the state.
#[derive(Clone)]
struct Field<S: StateMachine> {
    /// The id of the latest tick.
    latest: OfState<S, u64>,
    /// The commands with the ticks to try. The last one is stale.
    offer: OfState<S, Vec<S::Command>>,
    /// Those of them that end at the earliest deadline, and the stale one.
    punctual: OfState<S, Vec<S::Command>>,
}

type OfState<S, T> = Arc<dyn Fn(&S) -> T + Send + Sync>;

impl<S: StateMachine> Default for Ticking<S> {
    fn default() -> Self {
        Ticking {
            fields: Vec::new(),
            limit: TICKS_DEFAULT,
        }
    }
}

impl<S: StateMachine> Ticking<S> {
    /// The most ticks of a run; `None` in a scenario without timers.
    pub(super) fn limit(&self) -> Option<u64> {
        (!self.fields.is_empty()).then_some(self.limit)
    }
}

impl<S: StateMachine> ReplicaScenario<S> {
    /// Lets the [`Timers`] of the state fire at any point. The arguments are those of
    /// [`Replica::run_timers`](crate::Replica::run_timers).
    ///
    /// Whenever a leader's state has timers, it may submit a tick that is early, on time, late, past several deadlines, or stale.
    /// The leader may not have seen the latest timers yet, so an older one can fire before a shorter new one. A run has at most
    /// [two ticks](ReplicaScenario::ticks). Each multiplies the states, the more so the more timers are set.
    ///
    /// The checker's ticks together return every list of keys that a leader's tick can return.
    ///
    /// The checker does not reach:
    ///
    /// - runs with more ticks than the limit. An early tick counts too, although it fires nothing;
    /// - every value of `remaining`. Of the times that have the same effect on the present timers, it tries only the first
    ///   and the last;
    /// - every order of timers that different ticks start, if that order needs a time in between. The ticks are chosen for
    ///   the timers that are set already, as the verdict says. To check another order, prepare the initial state with
    ///   `tick_after`.
    #[must_use]
    pub fn timers<K: Ord + 'static>(
        mut self,
        timers: fn(&S) -> &Timers<K>,
        command: fn(Tick) -> S::Command,
    ) -> Self {
        self.ticking.fields.push(Field {
            latest: Arc::new(move |state| timers(state).outlook().tick),
            offer: Arc::new(move |state| {
                let ticks = timers(state).ticks_to_check();
                ticks.into_iter().map(command).collect()
            }),
            punctual: Arc::new(move |state| {
                let ticks = timers(state).punctual_ticks();
                ticks.into_iter().map(command).collect()
            }),
        });
        self.configured()
    }

    /// The most ticks of a run, if the scenario has [timers](ReplicaScenario::timers); 2 by default. Each field of timers needs at least one.
    #[must_use]
    pub fn ticks(mut self, ticks: u64) -> Self {
        self.ticking.limit = ticks;
        self.configured()
    }

    pub(super) fn list_ticks(&mut self) {
        let bound = self.ticking.limit().map(|limit| (TICKS, limit));
        self.bounds.own.extend(bound);
    }

    pub(super) fn tick_session(&self) -> Option<SessionId> {
        self.ticking.limit().map(|_| SESSION)
    }

    /// Changes the bound [`TICKS`], if the scenario has it.
    pub(super) fn set_ticks(&mut self, limit: u64) -> bool {
        self.ticking.limit = limit;
        self.list_bounds();
        self.ticking.limit().is_some()
    }

    /// Adds the ticks that the leader `node` may submit.
    pub(super) fn request_ticks(
        &self,
        state: &State<Self>,
        node: NodeId,
        out: &mut Vec<Request<Raft<S>>>,
    ) {
        let submitted = state.clients().ticks;
        let leader = state.nodes().nth(node.0 as usize - 1);
        let leader = leader.and_then(|it| it.machine());
        let Some(leader) = leader.filter(|_| submitted < self.ticking.limit) else {
            return;
        };
        let uncommitted = leader.log().entries().skip(leader.commit().0 as usize);
        let pending = Vec::from_iter(uncommitted.filter_map(|entry| tick_in(&entry.payload)));
        for field in &self.ticking.fields {
            let mut commands = (field.offer)(&leader.replicated().state);
            // If one of the fresh ticks is in the log already, `advance` ignores any other, so a few stand for all. The stale
            // one is not enough: `apply` may drop the first tick, and the counterexample files of 0.7 name punctual ones.
            let fresh = ..commands.len().saturating_sub(1);
            if pending.iter().any(|tick| commands[fresh].contains(tick)) {
                commands = (field.punctual)(&leader.replicated().state);
            }
            out.extend(commands.into_iter().map(|command| Request {
                client: self.scripts.len() as u8,
                node,
                command: Command::Write {
                    session: SESSION,
                    sequence: submitted + 1,
                    command,
                },
            }));
        }
    }

    /// Evidence that the scenario sets a timer, and that `apply` passes the ticks on.
    pub(super) fn tick_property(&self) -> Option<Property<Self>> {
        self.ticking.limit().filter(|limit| *limit > 0)?;
        let has_advanced = |state: &State<Self>, scenario: &Self| {
            scenario.ticking.fields.iter().all(|Field { latest, .. }| {
                let first = latest(&scenario.genesis);
                (state.machines()).any(|raft| latest(&raft.replicated().state) != first)
            })
        };
        Some(Property::sometimes(
            "a tick advances the timers",
            has_advanced,
        ))
    }
}

impl Callers {
    pub(super) fn count_tick<S: StateMachine>(&mut self, command: &Command<S>) {
        self.ticks += u64::from(matches!(
            command,
            Command::Write {
                session: SESSION,
                ..
            }
        ));
    }
}

/// A tick in counterexamples; `None` for any other entry.
pub(super) fn describe<C: std::fmt::Debug>(payload: &Payload<C>) -> Option<String> {
    tick_in(payload).map(|command| format!("{command:?}"))
}

fn tick_in<C>(payload: &Payload<C>) -> Option<&C> {
    match payload {
        Payload::Write {
            session: SESSION,
            command,
            ..
        } => Some(command),
        _ => None,
    }
}
