//! Members by hand, whose logs are read again.

use super::*;
use bytes::Bytes;
use quorate::protocol::driver::{Fingerprint, Recorder, event_logs};
use quorate::protocol::machine::{GroupId, Host};
use quorate_commit::{Config, Record, Vote};
use std::path::Path as File;

type Member = Commit<Bytes>;

const GROUP: GroupId = GroupId(4);

/// A member that records what it does. Its disk syncs when it is told to.
struct Node {
    config: Config,
    host: Host<Member>,
    env: NodeEnvironment,
    durable: u64,
}

struct NodeEnvironment {
    id: NodeId,
    recorder: Recorder,
    written: u64,
    left: Left,
}

/// What has left: messages with their senders, and outputs.
#[derive(Default)]
struct Left {
    messages: Vec<(NodeId, NodeId, Message<Bytes>)>,
    outputs: Vec<(NodeId, Output<Bytes>)>,
}

impl Environment<Member> for NodeEnvironment {
    fn effects(&mut self, effects: &Effects<Member>) {
        self.recorder.effects(effects);
    }

    fn arm(&mut self, _: Timer, _: Ticks) {}

    fn disarm(&mut self, _: Timer) {}

    fn write(&mut self, records: impl ExactSizeIterator<Item = Record>) {
        self.written += records.len() as u64;
    }

    fn send(&mut self, to: NodeId, message: Message<Bytes>) {
        self.left.messages.push((self.id, to, message));
    }

    fn output(&mut self, output: Output<Bytes>) {
        self.left.outputs.push((self.id, output));
    }
}

impl Node {
    fn new(folder: &File, id: u32, left: &mut Left) -> Self {
        let id = NodeId(id);
        let config = Config::new(id, (1..=3).map(NodeId));
        let recorder = Recorder::create(folder, id, GROUP, Fingerprint::default());
        let mut env = NodeEnvironment {
            id,
            recorder: recorder.expect("a folder"),
            written: 0,
            left: Left::default(),
        };
        let mut node = Node {
            host: Host::start(id, &config, &Default::default(), &mut env),
            config,
            env,
            durable: 0,
        };
        node.leave(left);
        node
    }

    fn step(&mut self, event: Event<Member>, left: &mut Left) {
        self.env.recorder.event(&event);
        let mut fx = Effects::new();
        self.host.step(&self.config, event, &mut fx, &mut self.env);
        self.leave(left);
    }

    fn sync(&mut self, left: &mut Left) {
        let written = self.env.written;
        if written > self.durable {
            let records = written - self.durable;
            self.durable = written;
            self.env.recorder.durable(written);
            self.host.synced(records, &mut self.env);
            self.leave(left);
        }
    }

    /// What a member tells itself is delivered like any other message.
    fn leave(&mut self, left: &mut Left) {
        self.env.recorder.flush();
        left.messages.append(&mut self.env.left.messages);
        left.outputs.append(&mut self.env.left.outputs);
        while let Some(Event::Receive { from, message }) = self.host.next_own() {
            left.messages.push((from, from, message));
        }
    }
}

/// Three members.
struct Group {
    folder: tempfile::TempDir,
    nodes: Vec<Node>,
    left: Left,
}

impl Group {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut left = Left::default();
        let nodes = (1..=3).map(|id| Node::new(folder.path(), id, &mut left));
        Group {
            nodes: nodes.collect(),
            folder,
            left,
        }
    }

    fn step(&mut self, id: u32, event: Event<Member>) {
        self.nodes[id as usize - 1].step(event, &mut self.left);
    }

    fn sync(&mut self, id: u32) {
        self.nodes[id as usize - 1].sync(&mut self.left);
    }

    /// Member 1 coordinates what 2 and 3 are to do.
    fn begin(&mut self, request: u64) {
        let work = [2, 3].map(|id| (NodeId(id), Bytes::from_static(b"work")));
        let begin = Command::Begin {
            request: RequestId(request),
            mode: Mode::Blocking,
            work: work.into(),
        };
        self.step(1, Event::Command(begin));
    }

    /// Delivers all that is under way to a member.
    fn deliver(&mut self, id: u32) {
        let all = std::mem::take(&mut self.left.messages);
        let (here, elsewhere) = all.into_iter().partition(|(_, to, _)| to.0 == id);
        self.left.messages = elsewhere;
        let here: Vec<(NodeId, NodeId, Message<Bytes>)> = here;
        for (from, _, message) in here {
            self.step(id, Event::Receive { from, message });
        }
    }

    /// The resource of a member prepares what it was asked to.
    fn prepare(&mut self, id: u32) {
        for (at, output) in std::mem::take(&mut self.left.outputs) {
            match output {
                Output::Prepare { txn, .. } if at.0 == id => {
                    let vote = Vote::Yes;
                    self.step(id, Event::Command(Command::Prepared { txn, vote }));
                }
                other => self.left.outputs.push((at, other)),
            }
        }
    }

    /// One transaction to its end; the vote of member 3 comes last.
    fn run(&mut self, request: u64) {
        self.begin(request);
        self.sync(1);
        for id in [2, 3] {
            self.deliver(id);
            self.prepare(id);
            self.sync(id);
            self.deliver(1);
        }
        self.sync(1);
        for id in [2, 3] {
            self.deliver(id);
            self.sync(id);
        }
    }

    fn paths(&self) -> Vec<TransactionPath> {
        self.read().expect("logs of a machine")
    }

    fn read(&self) -> Result<Vec<TransactionPath>, Divergence> {
        let recordings = self.recordings();
        transactions(recordings.iter().map(|(config, logs)| (config, &logs[..])))
    }

    /// Until the members change, a log is that of the protocol alone.
    fn recordings(&self) -> Vec<(views::Config<Member>, Vec<PathBuf>)> {
        let recordings = self.nodes.iter().map(|node| {
            (
                {
                    let config = node.config.clone();
                    let members = config.members.clone();
                    views::Config::new(config.id, members, move |_| config.clone())
                },
                event_logs(self.folder.path(), node.config.id, GROUP).expect("logs"),
            )
        });
        recordings.collect()
    }
}

fn step(member: u32, what: &str) -> Hop {
    let what = what.to_owned();
    Hop::Step { member, what }
}

fn message(from: u32, to: u32, what: &str) -> Hop {
    let what = what.to_owned();
    Hop::Message { from, to, what }
}

fn sync(member: u32) -> Hop {
    Hop::Sync { member, own: true }
}

#[test]
fn a_transaction_alone_takes_two_messages_and_two_syncs_and_the_last_vote_counts() {
    let mut group = Group::new();
    group.run(1);
    group.run(2);
    let [first, second] = &group.paths()[..] else {
        panic!("two transactions");
    };
    let told = second.told.as_ref().expect("it has ended");
    let hops = [
        step(1, "a caller begins it"),
        message(1, 3, "Prepare"),
        step(3, "the resource has prepared: Yes"),
        sync(3),
        message(3, 1, "Voted Yes"),
        sync(1),
        step(1, "the caller is told: committed"),
    ];
    assert_eq!(told.hops, hops);
    assert_eq!((told.messages(), told.syncs(), told.waits()), (2, 2, 0));
    let last = second.carried_out.as_ref().expect("it has committed");
    assert_eq!((last.messages(), last.syncs(), last.waits()), (3, 2, 0));
    // Prepare, Voted and Decided, to and from two participants each.
    assert_eq!((second.request, second.messages), (2, 6));
    assert_eq!(second.committed, Some(true));

    // The first of a coordinator's life makes its epoch durable.
    let told = first.told.as_ref().expect("it has ended");
    assert_eq!((told.messages(), told.syncs(), told.waits()), (2, 3, 0));
    assert!(!told.has_timers());
}

#[test]
fn what_waits_for_records_of_another_transaction_is_told_apart() {
    let mut group = Group::new();
    group.begin(1);
    group.begin(2);
    assert!(group.left.messages.is_empty(), "both wait for the epoch");
    group.sync(1);
    for id in [2, 3] {
        group.deliver(id);
        group.prepare(id);
        group.sync(id);
    }
    group.deliver(1);
    group.sync(1);
    let paths = group.paths();
    let told = paths[1].told.as_ref().expect("it has ended");
    assert_eq!((told.messages(), told.syncs(), told.waits()), (2, 2, 1));
    // The first's step wrote the epoch.
    let others = Hop::Sync {
        member: 1,
        own: false,
    };
    assert_eq!(told.hops[1], others);
}

/// Concurrent transactions share syncs, and none waits for a sync more because of the others.
#[test]
fn a_question_waits_for_no_records_of_another_transaction() {
    let mut group = Group::new();
    group.run(1);
    group.begin(2);
    for id in [2, 3] {
        group.deliver(id);
        group.prepare(id);
        group.sync(id);
        group.deliver(1);
    }
    // The second has its votes and is being committed while the third begins, and is prepared.
    group.begin(3);
    assert!(!group.left.messages.is_empty(), "it has left");
    for id in [2, 3] {
        group.deliver(id);
        group.prepare(id);
    }
    for id in [1, 2, 3] {
        group.sync(id);
    }
    group.deliver(1);
    group.sync(1);
    let paths = group.paths();
    let told = paths[2].told.as_ref().expect("it has ended");
    assert_eq!((told.messages(), told.syncs(), told.waits()), (2, 2, 0));
}

#[test]
fn an_outcome_by_a_timer_says_so() {
    let mut group = Group::new();
    group.begin(1);
    group.sync(1);
    let txn = group.nodes[0].host.machine.coordinator().open().next();
    let txn = txn.expect("it is open").0;
    group.step(1, Event::Timeout(Timer::Votes(txn)));
    let paths = group.paths();
    assert_eq!(paths[0].committed, Some(false));
    let told = paths[0].told.as_ref().expect("it has ended");
    assert!(told.has_timers());
    assert_eq!(told.messages(), 0);
    assert_eq!(paths[0].carried_out, None);
}

#[test]
fn a_log_that_is_not_the_machines_is_refused() {
    let mut group = Group::new();
    group.run(1);
    let log = group.recordings()[1].1[0].clone();
    let text = std::fs::read_to_string(&log).expect("a log");
    let altered = text.replace("send 1 ", "send 3 ");
    assert_ne!(text, altered, "a vote goes to the coordinator");
    std::fs::write(&log, altered).expect("a file");
    let refused = group.read();
    assert!(matches!(refused, Err(Divergence::Effects { .. })));
}

/// Member 2 runs once for each of `is_earlier`, and receives an abort while it prepares.
fn with_aborts(is_earlier: [bool; 2]) -> Group {
    let mut group = Group::new();
    for (request, is_earlier) in (1..).zip(is_earlier) {
        let mut node = Node::new(group.folder.path(), 2, &mut group.left);
        if is_earlier {
            let (disk, fx) = (Default::default(), &mut Effects::new());
            node.host.machine = Member::start_aborting_at_once(&node.config, &disk, fx);
        }
        group.nodes[1] = node;
        group.begin(request);
        let coordinator = group.nodes[0].host.machine.coordinator();
        let txn = coordinator.last(NodeId(1)).expect("it has begun");
        group.step(1, Event::Timeout(Timer::Votes(txn)));
        group.sync(1);
        group.deliver(2);
    }
    group
}

#[test]
fn aborts_of_an_earlier_release_are_accepted_only_before_those_of_this_one() {
    for is_earlier in [[false, false], [true, true], [true, false], [false, true]] {
        let group = with_aborts(is_earlier);
        let (config, logs) = &group.recordings()[1];
        let replayed = crate::replay(config.id, config.founders.clone(), logs);
        let is_downgrade = is_earlier == [false, true];
        assert_eq!(replayed.is_err(), is_downgrade, "{is_earlier:?}");
        let found = group.read().ok().map(|paths| paths.len());
        assert_eq!(found, (!is_downgrade).then_some(2), "{is_earlier:?}");
    }
}
