//! Two versions of a service in one cluster, in memory and on disk.

#[cfg(feature = "check")]
mod checks;
mod failing;
mod faulty;
mod guide;
#[allow(unreachable_pub)]
mod new;
#[allow(unreachable_pub)]
mod old;
mod on_disk;
mod rolling;
mod stopped;
mod too_old;

use on_disk::OnDisk;
use quorate::protocol::driver::DrivenMachine;
use quorate::protocol::raft::Raft;
use quorate::replica::{
    ChangeError, Comparison, Consensus, MembersChange, NotReady, ObserverAccess, Reads, Status,
};
use quorate::stored::{Ordered, StoreError, StoreOptions, StoredReplica};
use quorate::testing::{ClusterOptions, Group, Program, StartFailure, StateHandle};
use quorate::{GroupId, Index, Node, NodeId, Replica, RequestError, StateMachine, Tuning, Wire};
use quorate_multi_paxos::MultiPaxos;
use quorate_zab::Zab;
use std::path::Path;
use std::time::Duration;

const GROUP: GroupId = GroupId(1);
const IDS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Either version of the queue.
trait Release: StateMachine<Command: Wire, Query = (), Response = u64> + Wire + Default {
    /// The command that both versions have.
    fn push(job: String) -> Self::Command;

    /// Notes the call of a method of the store.
    fn note(_method: &'static str) {}

    /// The error of a store that has this queue after a command, or at the commit of a batch.
    fn check(&self, _is_commit: bool) -> Result<(), StoreError> {
        Ok(())
    }

    /// Whether a store that has this queue undoes a batch after `error`.
    fn undoes(&self, _error: &StoreError) -> bool {
        true
    }

    /// The option `reject` of the store.
    fn reject() -> Option<Index> {
        None
    }
}

impl Release for old::Queue {
    fn push(job: String) -> old::Command {
        old::Command::Push { job }
    }
}

impl Release for new::Queue {
    fn push(job: String) -> new::Command {
        new::Command::Push { job, urgent: false }
    }
}

fn urgent() -> new::Command {
    let job = "urgent".to_owned();
    new::Command::Push { job, urgent: true }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    InMemory,
    OnDisk,
}

const KINDS: [Kind; 2] = [Kind::InMemory, Kind::OnDisk];

#[derive(Clone)]
enum Service<Q: Release> {
    InMemory(Replica<Q>),
    OnDisk(StoredReplica<OnDisk<Q>>),
}

/// Evaluates `$code` with the replica of either kind.
macro_rules! either {
    ($service:expr, $replica:ident => $code:expr) => {
        match $service {
            Service::InMemory($replica) => $code,
            Service::OnDisk($replica) => $code,
        }
    };
}

impl<Q: Release> Service<Q> {
    fn start<M, O>(node: &Node, dir: &Path, kind: Kind) -> Result<Self, StartFailure>
    where
        M: Consensus<Q> + DrivenMachine,
        O: Consensus<Ordered> + DrivenMachine,
    {
        if kind == Kind::InMemory {
            let (tuning, reads) = (Tuning::default(), Reads::Confirmed);
            let replica = Replica::start_on::<M>(node, GROUP, tuning, reads, Q::default())?;
            replica.allow_observers(ObserverAccess::read_write())?;
            return Ok(Service::InMemory(replica));
        }
        // A member that has been down for a few commands needs an image.
        let mut options = StoreOptions::default();
        options.log_bytes = 1024;
        options.reject = Q::reject();
        let replica = StoredReplica::start_on::<O>(node, GROUP, options, OnDisk::open(dir)?)?;
        Ok(Service::OnDisk(replica))
    }

    async fn apply(&self, command: Q::Command) -> Result<u64, RequestError> {
        either!(self, it => it.apply(command).await)
    }

    async fn version(&self) -> Result<u16, RequestError> {
        either!(self, it => it.version().await)
    }

    async fn queue(&self) -> Result<Q, RequestError> {
        match self {
            Service::InMemory(replica) => Ok(replica.latest_state().await?.0),
            Service::OnDisk(replica) => replica.query(|it| it.queue()).await,
        }
    }

    fn comparison(&self) -> Comparison {
        match self {
            Service::InMemory(replica) => replica.comparison(),
            Service::OnDisk(replica) => replica.log().comparison(),
        }
    }
}

impl<Q: Release> Group for Service<Q> {
    fn status(&self) -> Status {
        either!(self, it => it.status())
    }

    fn voters(&self) -> Vec<NodeId> {
        either!(self, it => it.voters())
    }

    async fn change_members(&self, change: &MembersChange) -> Result<Vec<NodeId>, ChangeError> {
        either!(self, it => it.as_leader().change_members(change).await)
    }

    async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        either!(self, it => it.ready(max_wait).await)
    }

    fn state_handle(&self) -> Option<StateHandle> {
        either!(self, it => it.state_handle())
    }
}

type Start<Q> = fn(&Node, &Path, Kind) -> Result<Service<Q>, StartFailure>;
type Protocol = (Start<old::Queue>, Start<new::Queue>);
type Member = Program<Service<old::Queue>, Service<new::Queue>>;
type Cluster = quorate::testing::Cluster<Member>;

macro_rules! protocol {
    ($machine:ident) => {
        (
            Service::start::<$machine<old::Queue>, $machine<Ordered>>,
            Service::start::<$machine<new::Queue>, $machine<Ordered>>,
        )
    };
}

const RAFT: Protocol = protocol!(Raft);
const MULTI_PAXOS: Protocol = protocol!(MultiPaxos);
const ZAB: Protocol = protocol!(Zab);

async fn cluster((old, new): Protocol, kind: Kind) -> Cluster {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start_two_versions(
        ClusterOptions::new(3),
        move |node, dir| old(node, dir, kind),
        move |node, dir| new(node, dir, kind),
    );
    cluster.await.unwrap()
}

async fn push(member: &Member, job: String) -> Result<u64, RequestError> {
    match member {
        Program::Old(service) => service.apply(old::Queue::push(job)).await,
        Program::New(service) => service.apply(new::Queue::push(job)).await,
    }
}

async fn upgrade(cluster: &mut Cluster, ids: &[NodeId]) {
    for id in ids {
        cluster.upgrade(*id).await.unwrap();
        cluster.ready(*id).await.unwrap();
    }
}

/// Waits until a member with the new program answers a read.
async fn queue(cluster: &Cluster, id: NodeId) -> new::Queue {
    let read = async || cluster[id].as_new().queue().await.ok();
    cluster.wait_for("a read is answered", read).await.unwrap()
}

async fn wait_for_version_2(cluster: &Cluster) {
    for id in IDS {
        let has_changed = async || cluster[id].as_new().version().await == Ok(2);
        let changed = cluster.wait_until("version 2 is in effect", has_changed);
        changed.await.unwrap();
    }
}

/// Writes until every running member has replaced its log up to here by a snapshot, or by a marker for its store.
async fn cut_logs(cluster: &Cluster, kind: Kind) {
    let leader = &cluster[cluster.leader().await.unwrap()];
    let (count, bytes) = match kind {
        Kind::InMemory => (9, 1 << 20),
        Kind::OnDisk => (3, 1 << 10),
    };
    let before = leader.status().applied.0;
    for _ in 0..count {
        push(leader, "x".repeat(bytes)).await.unwrap();
    }
    for (_, member) in cluster.running() {
        let is_cut = async || {
            let positions = match member {
                Program::Old(service) => service.positions().await,
                Program::New(service) => service.positions().await,
            };
            positions[0] > before
        };
        cluster.wait_until("the log is cut", is_cut).await.unwrap();
    }
}

impl<Q: Release> Service<Q> {
    async fn positions(&self) -> [u64; 2] {
        match self {
            Service::InMemory(replica) => quorate::internals::positions(replica).await.unwrap(),
            Service::OnDisk(replica) => quorate::internals::positions(replica.log()).await.unwrap(),
        }
    }
}

#[test]
fn manual_quotes_the_current_code() {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &str| std::fs::read_to_string(package.join(path)).unwrap();
    let page = read("../../../docs/library/versions.md")
        + &read("../../../docs/library/version-details.md");
    let blocks = page.split("```rust\n").skip(1);
    let blocks = Vec::from_iter(blocks.filter_map(|block| block.split("```").next()));
    let files = [
        include_str!("versions/new.rs"),
        include_str!("versions/guide.rs"),
        include_str!("versions/guide.rs"),
    ];
    assert_eq!(blocks.len(), files.len());
    for (block, file) in blocks.into_iter().zip(files) {
        assert!(words(file).contains(&words(block)), "{block}");
    }
}
