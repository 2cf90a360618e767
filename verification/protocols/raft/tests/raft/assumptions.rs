//! Simulations of Raft under conditions that the model omits: a link with limited bandwidth, and a disk that loses
//! acknowledged entries.

use bytes::{Buf, BufMut};
use quorate_machine::NodeId;
use quorate_raft::{
    Command, Committed, Config, Index, Message, Output, Part, Payload, Raft, RoleName, SessionId,
    Snapshot, SnapshotFormat, StateMachine,
};
use quorate_simulator::fault::Fault;
use quorate_simulator::{Happened, Plan, Random, Subject, Time, View, Violation, Wake, run};
use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::ops::Range;

const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const SESSION: SessionId = SessionId(1_000_000);
const WRITES: u64 = 40;
const VALUE_BYTES: usize = 100_000;
/// The bandwidth of the slow link, 1 Mbit/s.
const SLOW_BYTES_PER_SECOND: u64 = 125_000;

/// A state machine that counts the bytes written. Each command is just a number: the size of the written value in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Stored(usize);

impl StateMachine for Stored {
    type Command = usize;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, bytes: &usize) {
        self.0 += bytes;
    }

    fn query(&self, (): &()) {}

    fn size_bytes(command: &usize) -> usize {
        *command
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |state, out| out.put_bytes(0, state.0),
            load: |bytes| {
                let state = Stored(Buf::remaining(bytes));
                bytes.advance(state.0);
                Some(state)
            },
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

type Node = Raft<Stored>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    FallenBack(NodeId),
    Diverged(NodeId),
}

/// Three nodes and one client. The first node wins the first election, and the client writes between 2 s and 4 s of
/// simulated time.
#[derive(Default)]
struct Group {
    configs: Vec<Config<Stored>>,
    /// The faults to inject, or `None` to draw them from the seed.
    script: Option<Vec<(Range<Time>, Fault)>>,
    /// The node whose disk is rolled back to an older copy, and the age of that copy.
    rollback: Option<(usize, Time)>,
    /// Whether the links to the third node are slow.
    is_slow: bool,
    takes_snapshot: bool,
    /// The report of lost entries (`Alarm`) that the test expects. If `None`, the test expects no report, and all nodes
    /// must commit the same log.
    expected: Option<Alarm>,
    alarms: BTreeSet<Alarm>,
    /// For each node, the last entry that it has recorded as committed. This value survives the node's restarts.
    committed: [Committed; 3],
    leader: usize,
    written: u64,
    unsaved: VecDeque<Part>,
}

impl Group {
    fn new() -> Self {
        let config = |id| {
            let mut config = Config::new(id, IDS, Stored::default());
            config.genesis.open(Index(SESSION.0), u32::MAX);
            if id == IDS[0] {
                config.election_ticks = 16..=19;
            }
            config
        };
        Group {
            configs: IDS.map(config).into(),
            ..Group::default()
        }
    }

    /// Returns a group with scripted crashes. Each item of `down` is a node and the range of seconds in which it is down.
    fn with_crashes(down: &[(usize, Range<u64>)]) -> Self {
        let crash = |(node, seconds): &(usize, Range<u64>)| {
            let time = Time::seconds(seconds.start)..Time::seconds(seconds.end);
            (time, Fault::Crash(*node, 100))
        };
        Group {
            script: Some(down.iter().map(crash).collect()),
            ..Group::new()
        }
    }

    fn passes(self, seed: u64, seconds: u64) {
        let report = run(&Plan::new(seed, seconds), |_| self);
        assert!(report.failure.is_none(), "{}", report.outcome());
    }

    fn next_command(&mut self, now: Time) -> Option<Command<Stored>> {
        if now >= Time::seconds(2) && self.written < WRITES {
            self.written += 1;
            return Some(Command::Write {
                session: SESSION,
                sequence: self.written,
                command: VALUE_BYTES,
            });
        }
        if now >= Time::seconds(5) && std::mem::take(&mut self.takes_snapshot) {
            return Some(Command::Snapshot);
        }
        let part = self.unsaved.pop_front()?;
        Some(Command::Save(Box::new(part)))
    }
}

impl Subject for Group {
    type Machine = Node;

    fn nodes(&self) -> &[NodeId] {
        &IDS
    }

    fn config(&self, node: usize) -> &Config<Stored> {
        &self.configs[node]
    }

    fn scripted_faults(&self) -> Option<Vec<(Range<Time>, Fault)>> {
        self.script.clone()
    }

    fn loses_disks(&self) -> bool {
        true
    }

    fn rollback(&self, node: usize) -> Option<Time> {
        let (copied, age) = self.rollback?;
        (node == copied).then_some(age)
    }

    fn bytes_per_second(&self, _: usize, to: usize) -> Option<NonZeroU64> {
        NonZeroU64::new(SLOW_BYTES_PER_SECOND).filter(|_| self.is_slow && to == 2)
    }

    fn message_bytes(&self, message: &Message<usize>) -> usize {
        let content = match message {
            Message::Append { entries, .. } => {
                let writes = entries.iter();
                let writes = writes.filter(|entry| matches!(entry.payload, Payload::Write { .. }));
                writes.count() * VALUE_BYTES
            }
            Message::Install { part, .. } => part.data.len(),
            _ => 0,
        };
        100 + content
    }

    fn admits(
        &mut self,
        view: View<'_, Node>,
        node: usize,
        from: NodeId,
        message: &Message<usize>,
    ) -> bool {
        let Some(raft) = view.machine(node) else {
            return true;
        };
        if let Some(acknowledged) = raft.disputed(from, message)
            && let Some(follower) = view.machine(from.0 as usize - 1)
            && follower.has_lost(acknowledged)
        {
            self.alarms.insert(Alarm::FallenBack(from));
        }
        let diverges = raft.contradiction(self.committed[node], message).is_some();
        self.alarms
            .extend(diverges.then_some(Alarm::Diverged(IDS[node])));
        !diverges
    }

    fn clients(&self) -> usize {
        1
    }

    fn wake(&mut self, _: usize, now: Time, _: &mut Random) -> Wake<Node> {
        Wake {
            ask: self.next_command(now).map(|command| (self.leader, command)),
            again: Some(Time::millis(50)),
        }
    }

    fn told(&mut self, node: usize, _: Time, output: &Output<Stored>) -> Result<(), Violation> {
        match output {
            Output::Became {
                role: RoleName::Leader,
                ..
            } => self.leader = node,
            Output::Copied { at, state } => {
                let (at, parts) = (*at, state.0.save(1 << 20));
                let snapshot = Snapshot { at, parts };
                self.unsaved = (0..).map_while(|number| snapshot.part(number)).collect();
            }
            _ => {}
        }
        Ok(())
    }

    fn check(
        &mut self,
        view: View<'_, Node>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        let known = &mut self.committed[node];
        let is_copied = self.rollback.is_some_and(|(copied, _)| copied == node);
        match view.machine(node).map(Raft::committed) {
            Some(now) if now.entry.index > known.entry.index => *known = now,
            None if is_copied || what == Happened::LostDisk => *known = Committed::default(),
            _ => {}
        }
        let is_expected = |alarm: &Alarm| self.expected == Some(*alarm);
        Violation::unless(
            self.alarms.iter().all(is_expected),
            "no false alarm",
            || format!("{:?}", self.alarms),
        )
    }

    fn calm(&mut self, _: Time) {}

    /// The time allowed for catching up: how long all writes take to cross the slow link at 70 % of its bandwidth.
    fn liveness_timeout(&self) -> Time {
        Time::seconds(WRITES * VALUE_BYTES as u64 * 10 / 7 / SLOW_BYTES_PER_SECOND)
    }

    fn settled(&self, view: View<'_, Node>) -> Result<(), String> {
        let commits: Vec<Index> = view.machines().map(|(_, raft)| raft.commit()).collect();
        let has_writes = |index: Index| self.script.is_none() || index.0 > WRITES;
        let is_done = match self.expected {
            Some(alarm) => {
                let first = view.machine(0).map(|raft| raft.log().last().index);
                self.alarms.contains(&alarm) && first.is_some_and(has_writes)
            }
            None => commits == [commits[0]; 3] && has_writes(commits[0]),
        };
        is_done
            .then_some(())
            .ok_or_else(|| format!("committed {commits:?}, alarms {:?}", self.alarms))
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}

fn behind_a_slow_link() -> Group {
    Group {
        is_slow: true,
        ..Group::with_crashes(&[(2, 1..10)])
    }
}

#[test]
fn follower_gets_entries_at_the_rate_of_a_slow_link() {
    behind_a_slow_link().passes(1, 10);
}

#[test]
fn follower_gets_a_snapshot_at_the_rate_of_a_slow_link() {
    let group = Group {
        takes_snapshot: true,
        ..behind_a_slow_link()
    };
    group.passes(1, 10);
}

#[test]
fn leader_proves_that_a_follower_has_lost_entries() {
    let group = Group {
        rollback: Some((2, Time::seconds(3))),
        expected: Some(Alarm::FallenBack(IDS[2])),
        ..Group::with_crashes(&[(2, 6..7)])
    };
    group.passes(1, 8);
}

#[test]
fn committed_entries_are_kept_from_a_leader_that_lacks_them() {
    let group = Group {
        rollback: Some((1, Time::seconds(5))),
        expected: Some(Alarm::Diverged(IDS[0])),
        ..Group::with_crashes(&[(2, 1..7), (1, 6..7), (0, 6..20)])
    };
    group.passes(1, 20);
}

#[test]
fn tolerated_faults_raise_no_alarm() {
    for seed in 0..20 {
        Group::new().passes(seed, 15);
    }
}

#[test]
#[ignore = "repeats a test with further seeds"]
fn tolerated_faults_raise_no_alarm_at_length() {
    for seed in 20..100 {
        Group::new().passes(seed, 15);
    }
}
