//! Quorate: the driver with a log and a network in memory, or a whole replica.

use crate::load::{Client, Load};
use crate::{Member, Result};
use bytes::{Bytes, BytesMut};
use quorate::driver::{self, DriverConfig, Handle, Log, LogError, Network};
use quorate::raft::{Command, Config, Output, Raft, Request, Snapshot};
use quorate::transport::Inbound;
use quorate::{
    GroupId, Index, Malformed, Node, NodeId, NodeOptions, Pending, Replica, RoleName, SessionId,
    SnapshotFormat, StateMachine, Tuning, Wire,
};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::sleep;

const GROUP: GroupId = GroupId(1);
const POLL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Count(u64);

impl Wire for Count {
    fn encode(&self, out: &mut BytesMut) {
        self.0.encode(out);
    }

    fn decode(bytes: Bytes) -> std::result::Result<Self, Malformed> {
        u64::decode(bytes).map(Count)
    }
}

impl StateMachine for Count {
    type Command = Bytes;
    type Query = ();
    type Response = u64;

    fn apply(&mut self, _: Index, _: &Bytes) -> u64 {
        self.0 += 1;
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn size_bytes(command: &Bytes) -> usize {
        command.len()
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat::by_wire())
    }
}

impl Client for Replica<Count> {
    async fn write(&mut self, command: Bytes) -> Result {
        self.apply(command).await?;
        Ok(())
    }
}

/// Runs a member. The clients run in the process that is elected.
pub async fn on_disk(load: Load, member: Member) -> Result {
    let addresses = member.addresses.iter().map(ToString::to_string);
    let members = (1..).map(NodeId).zip(addresses);
    let node = Node::open(NodeOptions::new(
        "bench",
        NodeId(member.id),
        members,
        member.data,
    ))
    .await?;
    let replica = Replica::start(&node, GROUP, Tuning::default(), Count(0))?;
    node.connect();
    replica.ready(Duration::from_secs(60)).await?;
    while replica.status().role != RoleName::Leader {
        sleep(10 * POLL).await;
    }
    load.run(vec![replica; load.clients], || node.log().rounds())
        .await
}

/// Discards the encoded records. The machine keeps its entries in memory anyway.
struct NoDisk;

impl Log for NoDisk {
    fn append(
        &self,
        _: GroupId,
        _: Vec<Bytes>,
        done: Box<dyn FnOnce() + Send>,
    ) -> std::result::Result<(), LogError> {
        done();
        Ok(())
    }

    fn replay(
        &self,
        _: GroupId,
        _: &mut dyn FnMut(Bytes) -> std::result::Result<(), Malformed>,
    ) -> std::result::Result<(), LogError> {
        Ok(())
    }
}

/// Delivers a message by calling its receiver.
#[derive(Clone)]
struct Calls {
    me: NodeId,
    members: Arc<[OnceLock<Arc<dyn Inbound>>; 3]>,
}

impl Network for Calls {
    fn me(&self) -> NodeId {
        self.me
    }

    fn send(&self, to: NodeId, _: GroupId, payload: Bytes) {
        if let Some(member) = self.members[to.0 as usize - 1].get() {
            member.receive(self.me, payload).expect("a valid message");
        }
    }

    fn register(&self, _: GroupId, inbound: Arc<dyn Inbound>) {
        self.members[self.me.0 as usize - 1].get_or_init(|| inbound);
    }

    fn unregister(&self, _: GroupId) {}
}

/// A driver with the requests that wait for it. Each is answered with its session.
struct Driven {
    handle: OnceLock<Handle<Raft<Count>>>,
    waiting: Pending<Request, SessionId>,
}

impl Driven {
    fn start(load: Load, network: Calls) -> Result<Arc<Self>> {
        let driven = Arc::new(Driven {
            handle: OnceLock::new(),
            waiting: Pending::new(usize::MAX, usize::MAX),
        });
        let config = Config::new(network.me, [1, 2, 3].map(NodeId), Count(0));
        let (shared, every) = (driven.clone(), load.snapshot_entries());
        let outputs = move |output| shared.take(output, every);
        let handle = driver::spawn(DriverConfig::new(GROUP), config, NoDisk, network, outputs)?;
        driven.handle.get_or_init(|| handle);
        Ok(driven)
    }

    fn take(&self, output: Output<Count>, snapshot_entries: u64) {
        let submit = |command| {
            self.handle
                .wait()
                .try_submit(command)
                .expect("room in the inbox")
        };
        match output {
            Output::Applied {
                index,
                session,
                sequence,
                ..
            } => {
                self.waiting
                    .answer(&Request::Write { session, sequence }, session);
                if index.0 % snapshot_entries == 0 {
                    submit(Command::Snapshot);
                }
            }
            Output::Opened { nonce, session } => {
                self.waiting.answer(&Request::Open { nonce }, session)
            }
            Output::Copied { at, state } => {
                let snapshot = Snapshot {
                    at,
                    parts: state.0.save(1 << 20),
                };
                snapshot
                    .all_parts()
                    .map(Box::new)
                    .map(Command::Save)
                    .for_each(submit);
            }
            Output::Refused { request, .. } => self.waiting.forget(&request),
            _ => {}
        }
    }

    async fn ask(&self, command: Command<Count>) -> Result<SessionId> {
        let entered = self.waiting.enter(command.request(), 0)?;
        self.handle.wait().try_submit(command)?;
        Ok(entered.answer.await?)
    }
}

struct Session {
    leader: Arc<Driven>,
    id: SessionId,
    sequence: u64,
}

impl Client for Session {
    async fn write(&mut self, command: Bytes) -> Result {
        self.sequence += 1;
        let write = Command::Write {
            session: self.id,
            sequence: self.sequence,
            command,
        };
        self.leader.ask(write).await.map(drop)
    }
}

pub async fn in_memory(load: Load) -> Result {
    let (members, mut all) = (Arc::default(), Vec::new());
    for me in [1, 2, 3].map(NodeId) {
        let members = Arc::clone(&members);
        all.push(Driven::start(load, Calls { me, members })?);
    }
    let mut leader = 0;
    while !all[leader].handle.wait().look(Raft::is_leader).await? {
        leader = (leader + 1) % all.len();
        sleep(POLL).await;
    }
    let mut sessions = Vec::new();
    for nonce in 0..load.clients as u64 {
        let leader = all[leader].clone();
        let id = leader.ask(Command::Open { nonce }).await?;
        sessions.push(Session {
            leader,
            id,
            sequence: 0,
        });
    }
    load.run(sessions, || 0).await
}
