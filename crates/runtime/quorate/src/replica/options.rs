//! Options of a replica.

use crate::{NodeId, StateMachine};
use quorate_raft::Config;
use std::time::Duration;

/// How long a follower keeps its word to a leader.
pub(crate) const PROMISE: Duration = Duration::from_millis(500);

/// How long a leader counts on its followers' word before it has it anew.
const LEASE: Duration = Duration::from_millis(200);

/// The method by which a leader confirms that it still leads before it answers a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// The leader asks a majority each time: a round trip for all queries that wait at the moment.
    #[default]
    Confirmed,
    /// A majority has promised to vote for nobody else for half a second, and does so again with every heartbeat: the leader
    /// answers at once. A follower that was restarted votes for nobody for as long.
    ///
    /// This rests on clocks: that of the leader must run at four fifths of the speed of any other at least, and must
    /// not stand still. A machine that is suspended is noticed; a virtual machine that is paused together with its
    /// clocks is not, and may give one outdated answer when it goes on. Set it on every member; otherwise leaders fall
    /// back to asking a majority.
    Leased,
}

impl Reads {
    /// Applies this read mode to `config`, whose ticks last `tick`: for a [replay](quorate_driver::replay()).
    pub fn configure<S: StateMachine>(self, tick: Duration, config: &mut Config<S>) {
        if self == Reads::Leased {
            let ticks = |time: Duration| time.as_nanos() / tick.as_nanos().max(1);
            config.promise_ticks = u32::try_from(ticks(PROMISE) + 1).unwrap_or(u32::MAX);
            config.lease_ticks = u32::try_from(ticks(LEASE)).unwrap_or_default();
        }
    }
}

/// The options of a consensus protocol. See [`Config`] for what each means; durations are in ticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// A follower forgets a leader that is silent for the shortest of these, and stands for election
    /// after another random part of the range.
    pub election_ticks: std::ops::RangeInclusive<u32>,
    /// The time between two heartbeats.
    pub heartbeat_ticks: u32,
    /// Entries in one message, at most.
    pub batch_entries: usize,
    /// Bytes of commands in one message, at most. A follower may be sent sixteen times as many before it acknowledges any.
    pub batch_bytes: usize,
    /// Entries that a follower may be sent before it acknowledges any.
    pub window_entries: usize,
    /// Requests that may wait to be answered. Queries, new sessions and the ticks of timers may exceed this by an eighth.
    pub max_waiting: usize,
    /// Bytes of commands that may wait to be answered. All of them may become one record, so it stays
    /// below what the record log takes as one.
    pub max_waiting_bytes: usize,
    /// Open sessions; beyond it the least recently used expire.
    pub max_sessions: u32,
}

impl Default for Tuning {
    fn default() -> Self {
        Tuning {
            election_ticks: 100..=200,
            heartbeat_ticks: 10,
            batch_entries: 1024,
            batch_bytes: 1 << 20,
            window_entries: 16 * 1024,
            max_waiting: 16 * 1024,
            max_waiting_bytes: 8 << 20,
            max_sessions: 64 * 1024,
        }
    }
}

impl Tuning {
    /// [`Tuning::config`] for a member that joined after the founding: the log says who the others are.
    pub fn joining<S: StateMachine>(&self, id: NodeId, genesis: S) -> Config<S> {
        Config {
            joins: true,
            ..self.config(id, [], genesis)
        }
    }

    /// The machine's configuration on member `id` of `members`, with `genesis` as the state before the first
    /// command: what a [replay](quorate_driver::replay()) of this member's event log needs.
    pub fn config<S: StateMachine>(
        &self,
        id: NodeId,
        members: impl IntoIterator<Item = NodeId>,
        genesis: S,
    ) -> Config<S> {
        let Tuning {
            election_ticks,
            heartbeat_ticks,
            batch_entries,
            batch_bytes,
            window_entries,
            max_waiting,
            max_waiting_bytes: _, // the replica's own
            max_sessions,
        } = self.clone();
        Config {
            election_ticks,
            heartbeat_ticks,
            batch_entries,
            batch_bytes,
            window_entries,
            max_waiting,
            max_sessions,
            ..Config::new(id, members, genesis)
        }
    }
}
