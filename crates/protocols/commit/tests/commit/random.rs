//! Property tests with arbitrary messages, commands and timeouts in any order. A node must not panic or violate an
//! invariant, and its memory must match its disk.

use proptest::prelude::*;
use quorate_commit::{
    Command, Commit, Config, Decision, Durable, Message, Mode, RequestId, Timer, TxnId, Vote,
    invariants,
};
use quorate_machine::{Effects, Event, Host, Machine, ManualEnvironment, ManualLog, NodeId};
use quorate_machine::{Piece, Remains, Repair};

type Node = Commit<()>;

fn nodes() -> impl Strategy<Value = NodeId> {
    prop_oneof![8 => (1..=3_u32).prop_map(NodeId), 1 => any::<u32>().prop_map(NodeId)]
}

fn numbers() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..=3_u64, 1 => any::<u64>()]
}

fn txns() -> impl Strategy<Value = TxnId> {
    (nodes(), numbers(), numbers()).prop_map(|(coordinator, epoch, number)| TxnId {
        coordinator,
        epoch,
        number,
    })
}

fn votes() -> impl Strategy<Value = Vote> {
    prop_oneof![3 => Just(Vote::Yes), 1 => Just(Vote::No)]
}

fn decisions() -> impl Strategy<Value = Decision> {
    prop_oneof![Just(Decision::Commit), Just(Decision::Abort)]
}

fn modes() -> impl Strategy<Value = Mode> {
    prop_oneof![Just(Mode::Blocking), Just(Mode::NonBlocking)]
}

fn messages() -> impl Strategy<Value = Message<()>> {
    let participants = proptest::collection::vec(nodes(), 0..4);
    prop_oneof![
        4 => (txns(), modes(), participants).prop_map(|(txn, mode, participants)| {
            Message::Prepare {
                txn,
                mode,
                participants,
                work: (),
            }
        }),
        4 => (txns(), votes()).prop_map(|(txn, vote)| Message::Voted { txn, vote }),
        3 => (txns(), decisions()).prop_map(|(txn, decision)| Message::Decided { txn, decision }),
        2 => txns().prop_map(|txn| Message::Acknowledged { txn }),
        1 => txns().prop_map(|txn| Message::Forget { txn }),
        2 => txns().prop_map(|txn| Message::Inquire { txn }),
        1 => (txns(), decisions()).prop_map(|(txn, decision)| Message::Answered { txn, decision }),
        1 => txns().prop_map(|below| Message::Release { below }),
        1 => (txns(), decisions()).prop_map(|(key, value)| {
            Message::Consensus(quorate_paxos::Message::Decided { key, value })
        }),
        1 => txns().prop_map(|key| Message::Consensus(quorate_paxos::Message::Released { key })),
    ]
}

fn commands() -> impl Strategy<Value = Command<()>> {
    let work = proptest::collection::vec(nodes().prop_map(|node| (node, ())), 0..4);
    prop_oneof![
        2 => (numbers(), modes(), work).prop_map(|(request, mode, work)| Command::Begin {
            request: RequestId(request),
            mode,
            work,
        }),
        1 => (numbers(), txns()).prop_map(|(request, txn)| Command::Ask {
            request: RequestId(request),
            txn,
        }),
        3 => (txns(), votes()).prop_map(|(txn, vote)| Command::Prepared { txn, vote }),
        2 => txns().prop_map(|txn| Command::Done { txn }),
    ]
}

fn events() -> impl Strategy<Value = Event<Node>> {
    prop_oneof![
        2 => commands().prop_map(Event::Command),
        4 => (nodes(), messages()).prop_map(|(from, message)| Event::Receive { from, message }),
        1 => txns().prop_map(|txn| Event::Timeout(Timer::Votes(txn))),
        1 => txns().prop_map(|txn| Event::Timeout(Timer::Waiting(txn))),
    ]
}

/// A node whose records become durable immediately after each step.
struct SyncedNode {
    config: Config,
    disk: Durable,
    host: Host<Node>,
    env: ManualEnvironment<Node>,
}

impl SyncedNode {
    fn start(config: Config, disk: Durable) -> Self {
        let mut env = ManualEnvironment::default();
        let host = Host::start(config.id, &config, &disk, &mut env);
        let mut node = SyncedNode {
            config,
            disk,
            host,
            env,
        };
        node.sync();
        while let Some(event) = node.host.next_own() {
            assert_eq!(node.step(event), Ok(()));
        }
        node
    }

    /// Steps the node with `event`, and then with every message that it sends to itself.
    fn step(&mut self, event: Event<Node>) -> Result<(), &'static str> {
        let mut next = Some(event);
        while let Some(event) = next {
            let before = self.host.machine.clone();
            let (config, fx) = (&self.config, &mut Effects::new());
            self.host.step(config, event, fx, &mut self.env);
            invariants::step(&before, &self.host.machine)?;
            self.sync();
            next = self.host.next_own();
        }
        match invariants::memory_is_disk(&self.host.machine, &self.disk) {
            true => Ok(()),
            false => Err("memory and disk differ"),
        }
    }

    fn sync(&mut self) {
        while let Some(records) = self.env.write_oldest(&mut self.disk) {
            self.host.synced(records.len() as u64, &mut self.env);
        }
        self.env.left.clear();
    }
}

/// Returns `full` if the environment variable `QUORATE_TEST_SCALE` is above 1, and `default` otherwise. The script
/// `.ci/release` sets the variable.
fn scaled<T>(default: T, full: T) -> T {
    let scale = std::env::var("QUORATE_TEST_SCALE").ok();
    match scale.and_then(|it| it.parse::<u64>().ok()) {
        Some(2..) => full,
        _ => default,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(scaled(64, 256)))]

    /// The state recovered from the log must match the node's memory, even if the node handles events during a log
    /// compaction. In `events`, each `Some` is an event for the node, and each `None` advances the compaction.
    #[test]
    fn compacted_records_replace_all_earlier_records(
        events in proptest::collection::vec(proptest::option::weighted(0.6, events().boxed()), 0..120),
    ) {
        let config = Config {
            remembered: 2,
            ..Config::new(NodeId(1), (1..=3).map(NodeId))
        };
        let mut fx = Effects::new();
        let mut node = Node::start(&config, &Durable::default(), &mut fx);
        let mut log = ManualLog::default();
        for event in events {
            if let Some(event) = event {
                node.step(&config, event, &mut fx);
                log.append(fx.records().iter().cloned());
                fx = Effects::new();
            } else {
                log.compact(&config, &node);
            }
            for durable in log.found() {
                prop_assert!(durable == Durable::default() || !node.compact(&config, None).is_empty());
                prop_assert!(invariants::memory_is_disk(&node, &durable), "{:?}, {:?}", node, durable);
            }
        }
    }

    #[test]
    fn arbitrary_events_preserve_the_invariants(
        events in proptest::collection::vec(events(), 0..120),
        is_removable: bool,
    ) {
        let config = Config {
            is_removable,
            max_coordinated: 3,
            max_joined: 3,
            remembered: 1,
            ..Config::new(NodeId(1), (1..=3).map(NodeId))
        };
        let mut node = SyncedNode::start(config, Durable::default());
        for (at, event) in events.into_iter().enumerate() {
            prop_assert_eq!(node.step(event), Ok(()));
            prop_assert!(node.host.machine.coordinator().open().len() <= 3);
            prop_assert!(node.host.machine.participant().joined().len() <= 3);
            if at % 40 == 39 {
                node = SyncedNode::start(node.config, node.disk);
            }
        }
    }
}

#[test]
fn only_a_group_without_any_record_is_repaired() {
    let config = Config::new(NodeId(1), (1..=2).map(NodeId));
    let repair = |own, peer| Node::repair(&config, Remains::of(NodeId(1), own), vec![peer]);
    let unused = || vec![Piece::Gap];
    let used = || vec![Piece::Gap, Piece::Record(quorate_commit::Record::Epoch(1))];
    let (peer, absent) = (
        |log| Remains::of(NodeId(2), log),
        || Remains::absent(NodeId(2)),
    );
    assert_eq!(repair(used(), absent()), Repair::Unsupported);
    assert_eq!(repair(unused(), peer(used())), Repair::Unsupported);
    assert_eq!(repair(unused(), absent()), Repair::NeedsAll);
    assert_eq!(
        repair(unused(), peer(unused())),
        Repair::Complete(Vec::new())
    );
}

/// Fails to compile if a field that holds work takes these traits away.
#[test]
fn the_machine_is_unwind_safe_with_any_work() {
    fn require<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    require::<Commit<&'static std::cell::Cell<u8>>>();
}
