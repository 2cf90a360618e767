//! A state machine that is slow, panics or misstates its sizes, on each consensus protocol.

mod callers;
mod queries;
mod sizes;
mod slow;

use super::GROUP;
use quorate::node::NodeError;
use quorate::protocol::driver::{DrivenMachine, event_logs, replay};
use quorate::protocol::raft::Raft;
use quorate::protocol::storage::OpenError;
use quorate::replica::{Consensus, Reads, RoleName, Term};
use quorate::task::SpawnBoxed;
use quorate::{
    Bytes, BytesMut, Index, Malformed, Node, NodeId, NodeOptions, Replica, SnapshotFormat,
    StateMachine, Tuning, Wire,
};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_dir::DataDir;
use quorate_zab::Zab;
use std::hash::{Hash, Hasher};
use std::thread::sleep;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The virtual time within which each test ends.
const DEADLINE: Duration = Duration::from_secs(60);

/// Counts commands. It has no `size_bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Count {
    commands: u64,
    /// The time that loading a snapshot of this state takes.
    load_ms: u64,
}

/// A command or a query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Call {
    Sleep {
        ms: u64,
    },
    Panic,
    Data(Bytes),
    /// Data of which neither `size_bytes` nor a hash shows the length.
    Opaque(Opaque),
    SlowLoad {
        ms: u64,
    },
    /// Logs the thread that evaluates it in [`queries::EVALUATED`].
    Traced(u64),
}

const QUICK: Call = Call::Sleep { ms: 0 };

#[derive(Clone, Debug, PartialEq, Eq)]
struct Opaque(Bytes);

impl Hash for Opaque {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Call {
    fn run(&self) {
        match self {
            Call::Sleep { ms } => sleep(Duration::from_millis(*ms)),
            Call::Panic => panic!("division by zero"),
            Call::Traced(id) => queries::trace(*id),
            Call::Data(_) | Call::Opaque(_) | Call::SlowLoad { .. } => {}
        }
    }
}

impl Wire for Call {
    fn encode(&self, out: &mut BytesMut) {
        let (kind, content): (u8, &[u8]) = match self {
            Call::Sleep { ms } => (0, &ms.to_le_bytes()),
            Call::Panic => (1, &[]),
            Call::Data(data) => (2, data),
            Call::Opaque(Opaque(data)) => (3, data),
            Call::SlowLoad { ms } => (4, &ms.to_le_bytes()),
            Call::Traced(id) => (5, &id.to_le_bytes()),
        };
        out.extend_from_slice(&[kind]);
        out.extend_from_slice(content);
    }

    fn decode(mut content: Bytes) -> Result<Self, Malformed> {
        let kind = content.split_to(1)[0];
        let number = || u64::from_le_bytes(content[..].try_into().unwrap());
        Ok(match kind {
            0 => Call::Sleep { ms: number() },
            1 => Call::Panic,
            2 => Call::Data(content),
            3 => Call::Opaque(Opaque(content)),
            4 => Call::SlowLoad { ms: number() },
            _ => Call::Traced(number()),
        })
    }
}

impl Wire for Count {
    fn encode(&self, out: &mut BytesMut) {
        out.extend_from_slice(&self.commands.to_le_bytes());
        out.extend_from_slice(&self.load_ms.to_le_bytes());
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let number = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        let (commands, load_ms) = (number(0), number(8));
        sleep(Duration::from_millis(load_ms));
        Ok(Count { commands, load_ms })
    }
}

impl StateMachine for Count {
    type Command = Call;
    type Query = Call;
    type Response = u64;

    fn apply(&mut self, _: Index, call: &Call) -> u64 {
        call.run();
        if let Call::SlowLoad { ms } = call {
            self.load_ms = *ms;
        }
        self.commands += 1;
        self.commands
    }

    fn query(&self, call: &Call) -> u64 {
        call.run();
        self.commands
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat::by_wire())
    }
}

/// The functions that depend on the type of a protocol.
#[derive(Clone, Copy)]
struct Protocol {
    start: fn(&Node, Tuning) -> Replica<Count>,
    /// Replays a member's event logs, and panics if they differ.
    replay: fn(&NodeOptions),
}

impl Protocol {
    fn of<M: Consensus<Count> + DrivenMachine>() -> Self {
        Protocol {
            start: |node, tuning| {
                Replica::start_on::<M>(node, GROUP, tuning, Reads::Confirmed, Count::default())
                    .unwrap()
            },
            replay: |options| {
                let members = options.members.keys().copied();
                let config = Tuning::default().config(options.id, members, Count::default());
                let logs = event_logs(options.event_log.as_ref().unwrap(), options.id, GROUP);
                replay::<M>(&config, &logs.unwrap()).unwrap();
            },
        }
    }
}

/// Runs `test` on the three protocols at the same time.
async fn on_each_protocol(test: impl AsyncFn(Protocol)) {
    let all = async {
        tokio::join!(
            test(Protocol::of::<Raft<Count>>()),
            test(Protocol::of::<MultiPaxos<Count>>()),
            test(Protocol::of::<Zab<Count>>()),
        )
    };
    tokio::time::timeout(DEADLINE, all).await.unwrap();
}

/// As [`on_each_protocol`], for a test of code that all protocols share. Only Raft is run by default.
async fn on_any_protocol(test: impl AsyncFn(Protocol)) {
    if crate::is_scaled_up() {
        return on_each_protocol(test).await;
    }
    let raft = test(Protocol::of::<Raft<Count>>());
    tokio::time::timeout(DEADLINE, raft).await.unwrap();
}

/// A member on a runtime of its own, as if it were a process. The runtime's threads have the member's id as their name.
struct Member {
    replica: Replica<Count>,
    runtime: Handle,
    /// The runtime ends when this is dropped.
    _running: oneshot::Sender<()>,
}

struct Cluster {
    protocol: Protocol,
    /// The worker threads of each member; 0 for a current-thread runtime.
    workers: usize,
    tuning: Tuning,
    options: Vec<NodeOptions>,
    members: Vec<Member>,
    _dir: DataDir,
}

impl Cluster {
    fn new(protocol: Protocol, workers: usize) -> Self {
        let (dir, peers) = (DataDir::new().unwrap(), crate::peers());
        let options = |id: &NodeId| {
            NodeOptions::new("test", *id, peers.clone(), dir.path().join(id.to_string()))
        };
        Cluster {
            protocol,
            workers,
            tuning: Tuning::default(),
            options: peers.keys().map(options).collect(),
            members: Vec::new(),
            _dir: dir,
        }
    }

    fn with_event_logs(mut self) -> Self {
        for options in &mut self.options {
            options.event_log = Some(options.data.with_extension("events"));
        }
        self
    }

    /// Starts all members, and waits until they are ready.
    async fn start(mut self) -> Self {
        for options in self.options.clone() {
            self.start_member(options, false).await;
        }
        for member in &self.members {
            member.replica.ready(DEADLINE).await.unwrap();
        }
        self
    }

    async fn start_member(&mut self, options: NodeOptions, restores: bool) -> Replica<Count> {
        let (runtime, _running) = spawn_runtime(options.id, self.workers);
        let (start, tuning) = (self.protocol.start, self.tuning.clone());
        let started = runtime.spawn_boxed(async move {
            let node = match restores {
                true => Node::restore(options).await.unwrap(),
                false => open(options).await,
            };
            let replica = start(&node, tuning);
            node.connect();
            replica
        });
        let replica = started.await.unwrap();
        self.members.push(Member {
            replica: replica.clone(),
            runtime,
            _running,
        });
        replica
    }

    /// Stops a member, and returns the options to start it again.
    async fn stop_member(&mut self, id: NodeId) -> NodeOptions {
        let at = self.members.iter().position(|it| it.replica.id() == id);
        let member = self.members.remove(at.unwrap());
        let node = member.replica.node().clone();
        let options = node.options().clone();
        node.shutdown().await.unwrap();
        options
    }

    async fn stop(&mut self) {
        while let Some(member) = self.members.last() {
            self.stop_member(member.replica.id()).await;
        }
    }

    fn replicas(&self) -> impl Iterator<Item = &Replica<Count>> {
        self.members.iter().map(|member| &member.replica)
    }

    async fn with_role(&self, role: RoleName) -> Replica<Count> {
        loop {
            match self.replicas().find(|it| it.status().role == role) {
                Some(replica) => return replica.clone(),
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    }

    fn term(&self) -> Term {
        self.replicas().map(|it| it.status().term).max().unwrap()
    }
}

/// The directory is in use until the last task of an earlier node has ended.
async fn open(options: NodeOptions) -> Node {
    loop {
        match Node::open(options.clone()).await {
            Err(NodeError::Log(OpenError::InUse { .. })) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            opened => return opened.unwrap(),
        }
    }
}

fn spawn_runtime(id: NodeId, workers: usize) -> (Handle, oneshot::Sender<()>) {
    let mut builder = match workers {
        0 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let builder = builder.worker_threads(workers.max(1));
    let runtime = builder.thread_name(id.to_string()).enable_all();
    let runtime = runtime.build().unwrap();
    let (handle, (running, ended)) = (runtime.handle().clone(), oneshot::channel());
    let thread = std::thread::Builder::new().name(id.to_string());
    thread.spawn(move || runtime.block_on(ended)).unwrap();
    (handle, running)
}

/// Applies `call` through `count` callers at once, spread over `replicas`. Each must succeed.
async fn apply_at_once(replicas: &[Replica<Count>], count: usize, call: &Call) {
    let mut callers = tokio::task::JoinSet::new();
    for replica in replicas.iter().cycle().take(count) {
        let (replica, call) = (replica.clone(), call.clone());
        callers.spawn_boxed(async move { replica.apply(call).await.unwrap() });
    }
    callers.join_all().await;
}
