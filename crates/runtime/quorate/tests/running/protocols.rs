//! An application's own state machine on each consensus protocol, through `Replica::start_on`.

use super::{GROUP, Sum, tuning};
use quorate::node::NodeError;
use quorate::protocol::driver::DrivenMachine;
use quorate::protocol::raft::Raft;
use quorate::protocol::storage::OpenError;
use quorate::replica::{
    ChangeError, Consensus, ConsensusError, HandOverError, MembersChange, Reads, RoleName,
    SalvageError, Unsupported,
};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, RequestError};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The limit of each wait, in virtual time.
const DEADLINE: Duration = Duration::from_secs(30);

type Start = fn(&Node, GroupId, Reads) -> Result<Replica<Sum>, ConsensusError>;

fn start<M: Consensus<Sum> + DrivenMachine>(
    node: &Node,
    group: GroupId,
    reads: Reads,
) -> Result<Replica<Sum>, ConsensusError> {
    Replica::start_on::<M>(node, group, tuning(), reads, Sum::ZERO)
}

const RAFT: Start = start::<Raft<Sum>>;
const OTHERS: [(&str, Start); 2] = [
    ("multi-paxos", start::<MultiPaxos<Sum>>),
    ("zab", start::<Zab<Sum>>),
];

struct Cluster {
    dir: DataDir,
    peers: BTreeMap<NodeId, String>,
}

impl Cluster {
    fn new(members: u32) -> Self {
        Cluster {
            dir: DataDir::new().unwrap(),
            peers: crate::reserve_peers(members),
        }
    }

    fn options(&self, id: NodeId) -> NodeOptions {
        let data = self.dir.path().join(id.to_string());
        NodeOptions::new("test", id, self.peers.clone(), data)
    }

    /// The directory is in use until the last task of an earlier node has ended.
    async fn open(&self, id: NodeId) -> Node {
        loop {
            match Node::open(self.options(id)).await {
                Err(NodeError::Log(OpenError::InUse { .. })) => {
                    sleep(Duration::from_millis(10)).await;
                }
                opened => return opened.unwrap(),
            }
        }
    }

    async fn start(&self, start: Start) -> Vec<Replica<Sum>> {
        let mut members = Vec::new();
        for id in self.peers.keys() {
            let node = self.open(*id).await;
            members.push(start(&node, GROUP, Reads::Confirmed).unwrap());
            node.connect();
        }
        members
    }
}

async fn stop(members: impl IntoIterator<Item = Replica<Sum>>) {
    for member in members {
        member.node().clone().shutdown().await.unwrap();
    }
}

/// Repeats a request that is harmless to repeat, until it is answered.
async fn answer(request: impl AsyncFn() -> Result<u64, RequestError>) -> u64 {
    loop {
        match request().await {
            Ok(total) => return total,
            Err(_) => sleep(Duration::from_millis(10)).await,
        }
    }
}

/// Adds 1 through each member, and reads the result through the next one. Returns the last total.
async fn add_through_each(members: &[Replica<Sum>], mut total: u64) -> u64 {
    for (writer, reader) in members.iter().zip(members.iter().cycle().skip(1)) {
        let written = answer(async || writer.apply(1).await).await;
        // An attempt with an unknown outcome may have added 1 too.
        assert!(written > total, "{written} after {total}");
        total = answer(async || reader.query(()).await).await;
        assert!(total >= written, "read {total} after {written}");
    }
    total
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn every_member_serves_while_a_majority_runs() {
    let run = async |size: u32, (name, start): (&str, Start)| {
        let cluster = Cluster::new(size);
        let mut members = cluster.start(start).await;
        assert_eq!(members[0].consensus(), name);
        let mut total = add_through_each(&members, 0).await;
        for _ in 0..(size - 1) / 2 {
            let leads = |member: &Replica<Sum>| member.status().role == RoleName::Leader;
            let leader = members.iter().position(leads).unwrap_or_default();
            stop([members.remove(leader)]).await;
            total = add_through_each(&members, total).await;
        }
        stop(members).await;
        let members = cluster.start(start).await;
        add_through_each(&members, total).await;
        stop(members).await;
    };
    for protocol in OTHERS {
        let sizes = async { tokio::join!(run(1, protocol), run(2, protocol), run(5, protocol)) };
        timeout(DEADLINE, sizes).await.expect(protocol.0);
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn features_of_raft_fail_with_unsupported() {
    for (name, start) in OTHERS {
        let lacks = |feature| Unsupported::check(name, feature).unwrap_err();
        let cluster = Cluster::new(1);
        let node = cluster.open(NodeId(1)).await;
        let Err(ConsensusError::Unsupported(error)) = start(&node, GROUP, Reads::Leased) else {
            panic!("{name} has no leases");
        };
        assert_eq!(error, lacks(Unsupported::LEASES));
        let replica = start(&node, GROUP, Reads::Confirmed).unwrap();
        let raft = RAFT(&node, GroupId(2), Reads::Confirmed).unwrap();
        replica.follow_members_of(&raft);
        node.connect();
        replica.ready(DEADLINE).await.unwrap();

        let error = HandOverError::Unsupported(lacks(Unsupported::HAND_OVER));
        assert_eq!(replica.as_leader().hand_over(None).await, Err(error));
        // A replica with fixed members also keeps the replica that it follows from changing.
        for asked in [&replica, &raft] {
            let error = ChangeError::Unsupported(lacks(Unsupported::MEMBERSHIP_CHANGES));
            let changed = asked
                .as_leader()
                .change_members(&MembersChange::default())
                .await;
            assert_eq!(changed, Err(error));
        }
        stop([replica]).await;
        let salvaged = Replica::salvage(&cluster.options(NodeId(1)).data, GROUP, Sum::ZERO);
        assert!(matches!(salvaged, Err(SalvageError::Unsupported(_))));
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn the_records_of_a_group_open_only_with_their_protocol() {
    let all = [("raft", RAFT), OTHERS[0], OTHERS[1]];
    for (name, start) in all {
        let cluster = Cluster::new(1);
        let members = cluster.start(start).await;
        let written = timeout(DEADLINE, add_through_each(&members, 0)).await;
        stop(members).await;

        let node = cluster.open(NodeId(1)).await;
        for (other, start) in all.into_iter().filter(|(other, _)| *other != name) {
            match start(&node, GROUP, Reads::Confirmed).err() {
                Some(ConsensusError::Directory {
                    stored, configured, ..
                }) => assert_eq!((stored.as_str(), configured), (name, other)),
                error => panic!("{other} on the records of {name}: {error:?}"),
            }
        }
        let replica = start(&node, GROUP, Reads::Confirmed).unwrap();
        node.connect();
        let read = timeout(DEADLINE, answer(async || replica.query(()).await)).await;
        assert_eq!(read.unwrap(), written.unwrap());
        stop([replica]).await;
    }
}
