//! Tests of a follower that is far behind its leader. The leader must limit the number of entries and bytes in flight
//! to the follower, so that each step stays short. The leader must also send the missing data only once.

use bytes::{BufMut, Bytes};
use quorate_machine::{Effects, Event, Host, Machine, ManualEnvironment, NodeId, Promise};
use quorate_raft::{
    Config, Durable, Entry, Index, Message, Part, Payload, Position, Raft, Record, Replicated,
    SessionId, SnapshotFormat, StateMachine, Term, Timer,
};
use std::collections::VecDeque;

/// A state machine whose state never changes. A command is just a number, which stands for the command's size in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Stored(Bytes);

impl StateMachine for Stored {
    type Command = usize;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, _: &usize) {}

    fn query(&self, (): &()) {}

    fn size_bytes(command: &usize) -> usize {
        *command
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |state, out| out.put_slice(&state.0),
            load: |bytes| Some(Stored(bytes.copy_to_bytes(bytes.remaining()))),
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

type Node = Raft<Stored>;

struct Member {
    config: Config<Stored>,
    disk: Durable<usize>,
    host: Host<Node>,
    env: ManualEnvironment<Node>,
}

impl Member {
    fn start(id: u32, disk: Durable<usize>) -> Self {
        let config = Config::new(NodeId(id), [1, 2].map(NodeId), Stored::default());
        let mut env = ManualEnvironment::default();
        let host = Host::start(config.id, &config, &disk, &mut env);
        Member {
            config,
            disk,
            host,
            env,
        }
    }

    /// Handles `event` and everything that it triggers at this member: syncs, the `Replicate` timer and messages to
    /// itself. Returns the messages that the member sends to its peer.
    fn step(&mut self, event: Event<Node>) -> Vec<Message<usize>> {
        let mut fx = Effects::new();
        let (config, host, env) = (&self.config, &mut self.host, &mut self.env);
        let mut next = Some(event);
        while let Some(event) = next {
            host.step(config, event, &mut fx, env);
            while let Some(records) = env.write_oldest(&mut self.disk) {
                host.synced(records.len() as u64, env);
            }
            let replicate = || Event::Timeout(Timer::Replicate);
            let own = host.next_own();
            next = own.or_else(|| env.take_timer(Timer::Replicate).then(replicate));
        }
        let left = std::mem::take(&mut env.left).into_iter();
        let sent = left.filter_map(|promise| match promise {
            Promise::Send { message, .. } => Some(message),
            Promise::Output(_) => None,
        });
        sent.collect()
    }

    fn receive(&mut self, from: u32, message: Message<usize>) -> Vec<Message<usize>> {
        let from = NodeId(from);
        self.step(Event::Receive { from, message })
    }
}

/// The amount of data that a leader has sent.
#[derive(Debug, Default)]
struct Sent {
    entries: usize,
    bytes: usize,
}

impl Sent {
    fn add(&mut self, message: &Message<usize>) {
        match message {
            Message::Append { entries, .. } => {
                self.entries += entries.len();
                let sizes = entries.iter().map(|entry| match entry.payload {
                    Payload::Write { command, .. } => command,
                    _ => 0,
                });
                self.bytes += sizes.sum::<usize>();
            }
            Message::Install { part, .. } => self.bytes += part.data.len(),
            _ => {}
        }
    }
}

/// Lets a follower with an empty log catch up with a leader that starts from `disk`. Returns the total amount of data
/// that the leader sent, and the largest amount that was in flight at one time.
fn catch_up(disk: Durable<usize>) -> (Sent, Sent) {
    let mut leader = Member::start(1, disk);
    let mut follower = Member::start(2, Durable::default());
    let mut to_follower = VecDeque::from(leader.step(Event::Timeout(Timer::Election)));
    let mut to_leader = VecDeque::new();
    let (mut all, mut most) = (Sent::default(), Sent::default());
    loop {
        // Deliver the follower's replies before the leader's requests. Requests then pile up as they would at a slow
        // follower, so the leader reaches its limit of unacknowledged data.
        if let Some(message) = to_leader.pop_front() {
            let sent = leader.receive(2, message);
            sent.iter().for_each(|message| all.add(message));
            to_follower.extend(sent);
            let mut in_flight = Sent::default();
            to_follower
                .iter()
                .for_each(|message| in_flight.add(message));
            most.entries = most.entries.max(in_flight.entries);
            most.bytes = most.bytes.max(in_flight.bytes);
        } else if let Some(message) = to_follower.pop_front() {
            to_leader.extend(follower.receive(1, message));
        } else {
            break;
        }
    }
    assert!(leader.host.machine.is_leader());
    assert_eq!(follower.disk.log, leader.disk.log);
    assert_eq!(follower.disk.saved, leader.disk.saved);
    (all, most)
}

fn append(after: u64, count: u64, bytes: usize) -> Record<usize> {
    let entry = |sequence| Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1),
            sequence,
            command: bytes,
        },
    };
    Record::Append {
        after: Index(after),
        entries: (1..=count).map(entry).collect(),
    }
}

fn disk(records: impl IntoIterator<Item = Record<usize>>) -> Durable<usize> {
    let mut disk = Durable {
        term: Term(1),
        ..Durable::default()
    };
    for record in records {
        Node::apply(&mut disk, &record);
    }
    disk
}

#[test]
fn small_entries_in_flight_are_limited_in_number() {
    let (all, most) = catch_up(disk([append(0, 100_000, 10)]));
    assert_eq!(most.entries, 16 * 1024);
    assert!(all.entries <= 100_000 + 1024, "{all:?}");
}

#[test]
fn large_entries_in_flight_are_limited_in_bytes() {
    let (all, most) = catch_up(disk([append(0, 10_000, 100_000)]));
    assert!(most.bytes <= 16 << 20, "{most:?}");
    assert!(most.bytes > 14 << 20, "{most:?}");
    assert!(all.entries <= 10_000 + 1024, "{all:?}");
}

/// The data in flight stays small although the follower lacks a million entries. The leader sends the snapshot one part
/// at a time, and does not send the entries that the snapshot covers.
#[test]
fn one_part_of_a_snapshot_is_in_flight() {
    let at = Position {
        term: Term(1),
        index: Index(1_000_000),
    };
    let state = Replicated::new(Stored(vec![7; 50_000].into()));
    let parts = state.save(1_000);
    let last = parts.len() - 1;
    let begun = Record::SnapshotBegun {
        at,
        own: true,
        term: Term(1),
        vote: None,
    };
    let parts = parts.into_iter().enumerate().map(|(number, data)| {
        Record::SnapshotPart(Box::new(Part {
            at,
            number: number as u64,
            last: number == last,
            data,
        }))
    });
    let records = [begun].into_iter().chain(parts);
    let records = records.chain([Record::SnapshotComplete, append(1_000_000, 500, 10)]);
    let (all, most) = catch_up(disk(records));
    assert!(most.bytes <= 500 * 10, "{most:?}");
    assert!(all.bytes <= 50_100 + 2 * 500 * 10, "{all:?}");
}

/// The first probe may still be in transit on a slow link, so repeating it in full would congest that link.
#[test]
fn a_large_probe_is_repeated_without_its_entries() {
    let mut leader = Member::start(1, disk([append(0, 1, 100_000)]));
    let mut follower = Member::start(2, Durable::default());
    let bytes = |messages: &[Message<usize>]| {
        let mut sent = Sent::default();
        messages.iter().for_each(|message| sent.add(message));
        sent.bytes
    };
    let mut sent = leader.step(Event::Timeout(Timer::Election));
    while bytes(&sent) == 0 {
        let reply = follower.receive(1, sent.remove(0)).remove(0);
        sent = leader.receive(2, reply);
    }
    let repeated = leader.step(Event::Timeout(Timer::Heartbeat));
    assert_eq!((repeated.len(), bytes(&repeated)), (1, 0));
}
