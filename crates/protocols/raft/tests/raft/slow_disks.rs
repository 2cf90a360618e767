//! Tests of three members in virtual time, with syncs that take longer than the election timeout. If all disks are
//! slow, the group keeps one leader. If only the leader's disk is slow, another member takes over.

use crate::nothing::Nothing;
use quorate_machine::{Delays, Effects, Environment, Event, Host, NodeId, Ticks, Timers, Turn};
use quorate_raft::{Command, Config, Durable, Message, Output, Raft, Record, Timer};
use std::collections::VecDeque;
use std::time::Duration;

/// A time or a duration, in milliseconds.
type Time = u64;

const TICK: Time = 10;
const LATENCY: Time = 1;

/// The environment of one member.
struct NodeEnvironment {
    now: Time,
    random: u64,
    timers: Timers<Timer, Duration>,
    /// The number of written records that wait for the next sync to begin.
    written: u64,
    sent: Vec<(NodeId, Message<()>)>,
    answered: u64,
}

impl Environment<Raft<Nothing>> for NodeEnvironment {
    fn arm(&mut self, timer: Timer, ticks: Ticks) {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005) + 1;
        let span = u64::from(ticks.end() - ticks.start()) + 1;
        let drawn = u64::from(*ticks.start()) + (self.random >> 33) % span;
        let due = (drawn > 0).then_some(Duration::from_millis(self.now + drawn * TICK));
        self.timers.arm(timer, due);
    }

    fn disarm(&mut self, timer: Timer) {
        self.timers.disarm(timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = Record<()>>) {
        self.written += records.len() as u64;
    }

    fn send(&mut self, to: NodeId, message: Message<()>) {
        self.sent.push((to, message));
    }

    fn output(&mut self, output: Output<Nothing>) {
        self.answered += u64::from(matches!(output, Output::Opened { .. }));
    }
}

struct Member {
    config: Config<Nothing>,
    host: Host<Raft<Nothing>>,
    env: NodeEnvironment,
    inbox: VecDeque<(Time, Event<Raft<Nothing>>)>,
    /// The duration of a sync.
    sync: Time,
    /// The end time of the sync in progress, and the number of records that it covers.
    syncing: Option<(Time, u64)>,
    delays: Delays<Duration>,
    /// The notices of the form "my disk is slow" that this member has received, as pairs of arrival time and sender.
    notices: Vec<(Duration, NodeId)>,
}

impl Member {
    fn new(id: NodeId, seed: u64, sync: Time) -> Self {
        let config = Config::new(id, (1..=3).map(NodeId), Nothing);
        // Scramble the seed, so that two members sometimes draw the same election timeout. With consecutive seeds,
        // their random numbers would be correlated, and such ties would never be tested.
        let random = (seed * 1_000 + u64::from(id.0)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut env = NodeEnvironment {
            now: 0,
            random: random ^ (random >> 29),
            timers: Timers::default(),
            written: 0,
            sent: Vec::new(),
            answered: 0,
        };
        Member {
            host: Host::start(id, &config, &Durable::default(), &mut env),
            config,
            env,
            inbox: VecDeque::new(),
            sync,
            syncing: None,
            delays: Delays::new(Duration::ZERO, Duration::from_millis(TICK)),
            notices: Vec::new(),
        }
    }

    /// The next time at which the member has work to do.
    fn next(&self, now: Time) -> Time {
        if self.host.own().len() > 0 || self.env.timers.zeros() > 0 {
            return now;
        }
        let event = self.inbox.front().map(|(at, _)| *at);
        let synced = self.syncing.map(|(end, _)| end);
        let timer = self.env.timers.earliest();
        let moments = [timer, self.delays.next_notices(&self.host)];
        let moments = moments.into_iter().flatten();
        let moments = moments.map(|at| at.as_millis() as Time);
        let next = moments.chain(event).chain(synced).min();
        next.unwrap_or(Time::MAX).max(now)
    }

    /// Handles this member's events and timers that are due at `now`. Returns the peers that must be notified that this
    /// member's disk is slow.
    fn turn(&mut self, now: Time) -> Vec<NodeId> {
        self.env.now = now;
        let synced = self.syncing.take_if(|(end, _)| *end <= now);
        let synced = synced.map_or(0, |(_, records)| records);
        let time = Duration::from_millis(now);
        let valid = self.delays.valid();
        self.notices.retain(|(at, _)| *at + valid >= time);
        let delayed = self.notices.iter().map(|(_, from)| *from).collect();
        let (config, timers) = (&self.config, &mut self.env.timers);
        self.delays
            .begin_turn(time, delayed, synced, &self.host, config, timers);
        self.host.synced(synced, &mut self.env);
        let mut fx = Effects::new();
        let (host, env) = (&mut self.host, &mut self.env);
        let mut turn = Turn::new(time, &env.timers);
        while let Some(event) = (turn.next_own(host))
            .or_else(|| Some(self.inbox.pop_front_if(|(at, _)| *at <= now)?.1))
            .or_else(|| turn.next(host, &mut env.timers))
        {
            host.step(&self.config, event, &mut fx, env);
        }
        if self.syncing.is_none() && env.written > 0 {
            self.syncing = Some((now + self.sync, std::mem::take(&mut env.written)));
        }
        self.delays.notices(time, &self.host)
    }
}

struct Group {
    now: Time,
    members: Vec<Member>,
    /// The member that has stopped permanently, if any.
    stopped: Option<NodeId>,
}

impl Group {
    fn new(seed: u64, syncs: [Time; 3]) -> Self {
        let members = (1..=3).zip(syncs);
        let members = members.map(|(id, sync)| Member::new(NodeId(id), seed, sync));
        Group {
            now: 0,
            members: members.collect(),
            stopped: None,
        }
    }

    fn leader(&mut self) -> Option<&mut Member> {
        let stopped = self.stopped;
        let up = |member: &&mut Member| Some(member.config.id) != stopped;
        let mut up = self.members.iter_mut().filter(up);
        up.find(|member| member.host.machine.is_leader())
    }

    /// Advances the clock to the next time at which a member has work, and lets the members do that work. The leader
    /// gets ten client requests per second.
    fn step(&mut self) {
        let members = self.members.iter();
        let up = members.filter(|member| Some(member.config.id) != self.stopped);
        let next = up.map(|member| member.next(self.now));
        let now = next.fold(self.now.next_multiple_of(100), Time::min);
        self.now = now + 1;
        if now.is_multiple_of(100)
            && let Some(leader) = self.leader()
        {
            let command = Command::Open { nonce: now };
            leader.inbox.push_back((now, Event::Command(command)));
        }
        for at in 0..self.members.len() {
            let from = self.members[at].config.id;
            if self.stopped == Some(from) || self.members[at].next(now) > now {
                continue;
            }
            for to in self.members[at].turn(now) {
                let arrival = Duration::from_millis(now + LATENCY);
                self.members[to.0 as usize - 1]
                    .notices
                    .push((arrival, from));
            }
            for (to, message) in std::mem::take(&mut self.members[at].env.sent) {
                let event = Event::Receive { from, message };
                let inbox = &mut self.members[to.0 as usize - 1].inbox;
                inbox.push_back((now + LATENCY, event));
            }
        }
    }

    /// Runs until a leader has answered a request, and returns the time and that leader.
    fn run_until_answer(&mut self) -> (Time, NodeId) {
        let before: Vec<u64> = self.answered();
        while self.now < 600_000 {
            self.step();
            let answered = self.answered();
            if let Some(leader) = self.leader() {
                let id = leader.config.id;
                let at = id.0 as usize - 1;
                if answered[at] > before[at] && Some(id) != self.stopped {
                    return (self.now, id);
                }
            }
        }
        panic!("nobody serves");
    }

    /// Simulates the group for `duration`, and asserts that `leader` stays the leader. Also asserts that the leader
    /// answers all client requests except the latest ones, which may still wait for a sync.
    fn assert_leader_stays(&mut self, leader: NodeId, duration: Time) {
        let at = leader.0 as usize - 1;
        let (begin, before) = (self.now, self.answered()[at]);
        while self.now < begin + duration {
            self.step();
            let leads = self.leader().map(|leader| leader.config.id);
            assert_eq!(leads, Some(leader), "at {}", self.now);
        }
        let slowest = self.members.iter().map(|member| member.sync).max();
        let waits = 4 * slowest.unwrap_or(0).min(duration / 4);
        let least = (duration - waits) / 100;
        let answered = self.answered()[at] - before;
        assert!(answered + 5 > least, "{answered} answers, not {least}");
    }

    fn answered(&self) -> Vec<u64> {
        let members = self.members.iter();
        members.map(|member| member.env.answered).collect()
    }
}

/// The sync durations to test, in milliseconds. The longest is ten times the election timeout, which is one second.
const SLOW: [Time; 7] = [5, 900, 1_100, 1_500, 2_500, 5_000, 10_000];

/// Asserts that a group whose members have these sync durations begins to answer requests, and keeps its first leader.
fn serves_under_one_leader(syncs: [Time; 3]) {
    let sync = syncs.into_iter().fold(0, Time::max);
    for seed in 0..crate::scaled(1, 5) {
        let mut group = Group::new(seed, syncs);
        let (begin, first) = group.run_until_answer();
        // The first answer needs four syncs: two for the election, and two to commit the first entry. The deadline
        // allows six syncs and five more seconds.
        assert!(
            begin < 5_000 + 6 * sync,
            "{sync} ms: nothing before {begin}"
        );
        group.assert_leader_stays(first, 30_000 + 6 * sync);
    }
}

#[test]
fn slow_disks_give_slow_service_under_one_leader() {
    for sync in SLOW {
        serves_under_one_leader([sync; 3]);
    }
}

#[test]
fn a_leader_stays_when_all_disks_become_slow() {
    for sync in SLOW {
        for seed in 0..crate::scaled(1, 5) {
            let mut group = Group::new(seed, [5; 3]);
            let (_, first) = group.run_until_answer();
            group
                .members
                .iter_mut()
                .for_each(|member| member.sync = sync);
            group.assert_leader_stays(first, 30_000 + 6 * sync);
        }
    }
}

#[test]
fn a_leader_stays_when_a_followers_disk_becomes_slow() {
    for sync in SLOW {
        for seed in 0..crate::scaled(1, 5) {
            let mut group = Group::new(seed, [5; 3]);
            let (_, first) = group.run_until_answer();
            let followers = group.members.iter_mut();
            let mut followers = followers.filter(|member| member.config.id != first);
            followers.next().unwrap().sync = sync;
            group.assert_leader_stays(first, 30_000);
        }
    }
}

#[test]
fn the_leader_is_replaced_when_only_its_disk_becomes_slow() {
    for sync in [2_500, 5_000, 10_000, 600_000] {
        for seed in 0..crate::scaled(4, 20) {
            let mut group = Group::new(seed, [5; 3]);
            let (begin, first) = group.run_until_answer();
            group.members[first.0 as usize - 1].sync = sync;
            let (end, second) = loop {
                match group.run_until_answer() {
                    (_, leader) if leader == first => {}
                    other => break other,
                }
            };
            let taken = end - begin;
            assert!(taken < 10_000, "{sync} ms, seed {seed}: after {taken}");
            group.assert_leader_stays(second, 30_000);
        }
    }
}

/// The limit of 30 seconds allows for the worst case: both followers become candidates, and each waits for the vote of
/// the old leader, whose disk hangs.
#[test]
fn a_leader_whose_disk_hangs_is_replaced_within_30_seconds() {
    for seed in 0..crate::scaled(60, 200) {
        let mut group = Group::new(seed, [5; 3]);
        let (begin, first) = group.run_until_answer();
        group.members[first.0 as usize - 1].sync = 3_600_000;
        let end = loop {
            match group.run_until_answer() {
                (_, leader) if leader == first => {}
                (end, _) => break end,
            }
        };
        let taken = end - begin;
        assert!(taken < 30_000, "seed {seed}: after {taken}");
    }
}

#[test]
fn a_leader_that_stops_is_replaced_on_slow_disks_too() {
    for (sync, limit) in [
        (5, 3_000),
        (900, 10_000),
        (1_100, 12_000),
        (1_500, 20_000),
        (5_000, 40_000),
    ] {
        for seed in 0..crate::scaled(4, 20) {
            let mut group = Group::new(seed, [sync; 3]);
            let (begin, first) = group.run_until_answer();
            group.stopped = Some(first);
            let (end, _) = group.run_until_answer();
            let taken = end - begin;
            assert!(taken < limit, "{sync} ms, seed {seed}: after {taken}");
        }
    }
}

#[test]
fn a_majority_of_slow_disks_gives_slow_service_under_one_leader() {
    for sync in SLOW {
        serves_under_one_leader([5, sync, sync]);
    }
}

#[test]
fn a_member_with_a_slow_disk_is_not_elected_beside_fast_ones() {
    for seed in 0..crate::scaled(4, 20) {
        let mut group = Group::new(seed, [3_000, 5, 5]);
        let (_, leader) = group.run_until_answer();
        assert_ne!(leader, NodeId(1));
    }
}
