//! Groups that are created and removed while the cluster runs.

use crate::Sum;
use quorate::node::RemoveError;
use quorate::replica::{GroupSet, GroupSetError, Reads, StartError};
use quorate::testing::Cluster;
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, RequestError, Tuning};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(120);
const IDS: [NodeId; 3] = crate::NODES;

struct Service {
    first: Replica<Sum>,
    tables: GroupSet<Replica<Sum>>,
}

fn start(node: &Node, group: u64) -> Result<Replica<Sum>, StartError> {
    Replica::start(node, GroupId(group), Tuning::default(), Sum::ZERO)
}

async fn cluster(members: u32) -> Cluster<Service> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(members, |node, _| {
        let first = start(node, 1)?;
        let tables = GroupSet::start(&first, 100..200, |group| {
            fs::create_dir_all(group.dir()).unwrap();
            start(group.node(), group.id().0)
        })?;
        Ok(Service { first, tables })
    });
    cluster.await.unwrap()
}

/// Creates a table through `member`, and writes `sum` to it.
async fn create(cluster: &Cluster<Service>, member: NodeId, name: &str, sum: u64) {
    let tables = &cluster[member].tables;
    let answers = async || tables.names().await.is_ok();
    cluster
        .wait_until("the catalog answers", answers)
        .await
        .unwrap();
    let table = tables.create(name).await.unwrap();
    table.ready(DEADLINE).await.unwrap();
    assert_eq!(table.apply(sum).await, Ok(sum));
}

async fn read(cluster: &Cluster<Service>, member: NodeId, name: &str) -> Option<u64> {
    let read = async || match cluster[member].tables.get(name).await.ok()? {
        Some(table) => table.query(()).await.ok().map(Some),
        None => Some(None),
    };
    cluster.wait_for("a table is read", read).await.unwrap()
}

fn has_traces(node: &Node, group: u64) -> bool {
    let files = fs::read_dir(&node.options().data).unwrap();
    let mut names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let has_file = names.any(|name| name.ends_with(&format!("-{group}")));
    has_file || node.log().groups().contains(&GroupId(group))
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_is_created_and_removed_through_any_member() {
    let cluster = cluster(3).await;
    create(&cluster, IDS[1], "a", 5).await;
    assert_eq!(read(&cluster, IDS[2], "a").await, Some(5));
    let tables = &cluster[IDS[0]].tables;
    assert!(matches!(
        tables.create("a").await,
        Err(GroupSetError::Exists(_))
    ));
    assert!(matches!(
        tables.create("").await,
        Err(GroupSetError::InvalidName)
    ));
    assert!(
        start(cluster.node(IDS[0]), 150).is_err(),
        "the number is the set's"
    );

    let old = tables.get("a").await.unwrap().unwrap();
    tables.remove("a").await.unwrap();
    assert_eq!(old.apply(1).await, Err(RequestError::Stopped));
    assert!(matches!(
        tables.remove("a").await,
        Err(GroupSetError::Missing(_))
    ));
    for id in IDS {
        assert_eq!(read(&cluster, id, "a").await, None);
        assert!(cluster.node(id).has_removed(GroupId(101)));
        assert!(!has_traces(cluster.node(id), 101));
    }
    create(&cluster, IDS[2], "a", 7).await;
    assert_eq!(read(&cluster, IDS[0], "a").await, Some(7));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_member_that_was_down_creates_and_removes_what_it_has_missed() {
    let mut cluster = cluster(3).await;
    for name in ["kept", "removed", "replaced"] {
        create(&cluster, IDS[2], name, 1).await;
    }
    cluster.crash(IDS[2]).await.unwrap();
    create(&cluster, IDS[0], "new", 2).await;
    for name in ["removed", "replaced"] {
        cluster[IDS[0]].tables.remove(name).await.unwrap();
    }
    create(&cluster, IDS[0], "replaced", 3).await;

    cluster.restart(IDS[2]).await.unwrap();
    assert_eq!(read(&cluster, IDS[2], "removed").await, None);
    for (name, sum) in [("kept", 1), ("new", 2), ("replaced", 3)] {
        assert_eq!(read(&cluster, IDS[2], name).await, Some(sum));
    }
    assert!(
        ![102, 103]
            .iter()
            .any(|it| has_traces(cluster.node(IDS[2]), *it))
    );
}

#[simulated(flavor = "current_thread")]
async fn groups_follow_the_members_and_a_new_one_needs_no_founder() {
    let mut cluster = cluster(1).await;
    create(&cluster, IDS[0], "old", 1).await;
    for _ in 0..2 {
        cluster.add_member_to(|it| &it.first).await.unwrap();
    }
    create(&cluster, IDS[2], "grown", 2).await;
    assert_eq!(
        cluster[IDS[2]].tables.get_local("grown").unwrap().voters(),
        IDS
    );
    cluster
        .remove_member_from(IDS[0], |it| &it.first)
        .await
        .unwrap();

    create(&cluster, IDS[1], "new", 3).await;
    for (name, sum) in [("old", 1), ("grown", 2), ("new", 3)] {
        assert_eq!(read(&cluster, IDS[2], name).await, Some(sum));
        let table = cluster[IDS[2]].tables.get_local(name).unwrap();
        assert_eq!(table.voters(), IDS[1..]);
    }
}

/// Only the second member has the write besides the one that loses its disk. The test runs in real time, where a restore
/// passes through cuts.
#[tokio::test]
async fn a_restored_member_gets_its_groups_back_with_their_records() {
    let mut cluster = cluster(3).await;
    create(&cluster, IDS[0], "a", 1).await;
    cluster.isolate(IDS[2]);
    let table = cluster[IDS[0]].tables.get_local("a").unwrap();
    assert_eq!(table.apply(10).await, Ok(11));

    cluster.lose_disk(IDS[0]).await.unwrap();
    cluster.partition(&[IDS[1]]);
    cluster.restart(IDS[0]).await.unwrap();
    cluster.crash(IDS[1]).await.unwrap();
    // The records that wait for the group's start must survive a crash.
    cluster.restart(IDS[0]).await.unwrap();
    cluster.heal(IDS[0], IDS[2]);
    assert_eq!(read(&cluster, IDS[2], "a").await, Some(11));
    assert_eq!(cluster.node(IDS[0]).lost_groups(), []);
}

async fn alone(dir: &Path) -> Node {
    let members = [(NodeId(1), "127.0.0.1:0")];
    let options = NodeOptions::new("test", NodeId(1), members, dir);
    Node::open(options).await.unwrap()
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_set_reports_a_failed_start_a_bad_range_and_its_last_number() {
    let dir = DataDir::new().unwrap();
    let node = alone(dir.path()).await;
    let first = start(&node, 1).unwrap();
    let fails = Arc::new(AtomicBool::new(true));
    let set = |numbers| {
        let fails = fails.clone();
        GroupSet::start(&first, numbers, move |group| {
            if fails.load(Ordering::Relaxed) {
                return Err("no store".to_owned());
            }
            let (node, id, tuning) = (group.node(), group.id(), Tuning::default());
            let table =
                Replica::start_on::<Zab<Sum>>(node, id, tuning, Reads::Confirmed, Sum::ZERO);
            table.map_err(|error| error.to_string())
        })
    };
    let tables = set(10..12).unwrap();
    for numbers in [20..21, 0..5, 9..20, 11..30, 20..u64::MAX] {
        assert!(matches!(set(numbers), Err(GroupSetError::Numbers { .. })));
    }
    node.connect();

    let error = tables.create("a").await.err().unwrap().to_string();
    assert_eq!(
        error,
        "the group \"a\" does not run on this member: no store"
    );
    fails.store(false, Ordering::Relaxed);
    while tables.get("a").await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(tables.get_local("a").unwrap().apply(4).await, Ok(4));
    assert!(matches!(
        tables.create("b").await,
        Err(GroupSetError::Exhausted)
    ));

    node.shutdown().await.unwrap();
    drop((first, tables));
    // No task of the set keeps the directory locked.
    alone(dir.path()).await.shutdown().await.unwrap();
}

/// If the records went first, the group would now start without its votes.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_keeps_its_records_until_its_tombstone_is_durable() {
    let dir = DataDir::new().unwrap();
    let obstacle = dir.path().join("copies/removed-groups.new");
    let node = alone(dir.path()).await;
    let replica = start(&node, 2).unwrap();
    node.connect();
    assert_eq!(replica.apply(5).await, Ok(5));
    fs::create_dir(&obstacle).unwrap();
    let failed = node.remove_group(GroupId(2)).await;
    assert!(matches!(failed, Err(RemoveError::Write { .. })));
    drop(replica);
    node.shutdown().await.unwrap();

    let node = alone(dir.path()).await;
    let replica = start(&node, 2).unwrap();
    node.connect();
    assert_eq!(replica.query(()).await, Ok(5), "the records were released");
    fs::remove_dir(obstacle).unwrap();
    for _ in 0..2 {
        node.remove_group(GroupId(2)).await.unwrap();
    }
    drop(replica);
    node.shutdown().await.unwrap();

    let node = alone(dir.path()).await;
    let refused = start(&node, 2).err().unwrap().to_string();
    assert!(refused.contains("was removed from this node"), "{refused}");
    assert!(!has_traces(&node, 2));
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_start_completes_a_removal_that_a_crash_has_interrupted() {
    let dir = DataDir::new().unwrap();
    let node = alone(dir.path()).await;
    let replica = start(&node, 2).unwrap();
    node.connect();
    assert_eq!(replica.apply(5).await, Ok(5));
    assert!(has_traces(&node, 2));
    drop(replica);
    node.shutdown().await.unwrap();

    fs::write(dir.path().join("removed-groups"), "2 2\n").unwrap();
    let node = alone(dir.path()).await;
    assert!(!has_traces(&node, 2));
    node.shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_removed_follower_no_longer_holds_up_membership_changes() {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(1, |node, _| {
        let first = start(node, 1)?;
        if node.id() == IDS[0] {
            start(node, 2)?.follow_members_of(&first);
        }
        Ok(first)
    });
    let mut cluster = cluster.await.unwrap();
    cluster.node(IDS[0]).remove_group(GroupId(2)).await.unwrap();
    assert_eq!(cluster[IDS[0]].following_replicas(), []);
    cluster.add_member().await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_late_group_takes_no_request_until_it_has_the_present_voters() {
    let mut cluster = Cluster::start(1, |node, _| Ok(start(node, 1)?))
        .await
        .unwrap();
    for _ in 0..2 {
        cluster.add_member().await.unwrap();
    }
    let late = start(cluster.node(IDS[0]), 2).unwrap();
    assert!(late.knows_leader().await);
    assert_eq!(late.apply(1).await, Err(RequestError::Busy));

    // The group has records now, and must still count as late.
    drop(late);
    cluster.restart(IDS[0]).await.unwrap();
    let late = start(cluster.node(IDS[0]), 2).unwrap();
    assert!(late.knows_leader().await);
    assert_eq!(late.apply(1).await, Err(RequestError::Busy));
    let (node, tuning) = (cluster.node(IDS[0]), Tuning::default());
    let fixed =
        Replica::start_on::<Zab<Sum>>(node, GroupId(3), tuning, Reads::Confirmed, Sum::ZERO);
    assert!(matches!(
        fixed,
        Err(quorate::replica::ConsensusError::Unsupported(_))
    ));

    let others = [IDS[1], IDS[2]].map(|id| start(cluster.node(id), 2).unwrap());
    late.ready(DEADLINE).await.unwrap();
    assert_eq!(late.voters(), IDS);
    assert_eq!(others[1].apply(1).await, Ok(1));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_that_does_not_run_holds_back_only_its_own_bytes() {
    const OWN: GroupId = GroupId(9);
    let dir = DataDir::new().unwrap();
    let node = alone(dir.path()).await;
    let replica = start(&node, 2).unwrap();
    node.connect();
    assert_eq!(replica.apply(5).await, Ok(5));
    drop(replica);
    node.shutdown().await.unwrap();

    let node = alone(dir.path()).await;
    node.connect();
    let record = quorate::Bytes::from(vec![0; 8 << 20]);
    for _ in 0..12 {
        let (done, durable) = tokio::sync::oneshot::channel();
        let done = Box::new(move || done.send(()).unwrap());
        let batch = node.log().append(OWN, vec![record.clone()], done).unwrap();
        durable.await.unwrap();
        node.log().release(OWN, batch);
    }
    let shrinks = async {
        while node.log().retained_bytes() > 64 << 20 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(DEADLINE, shrinks).await.unwrap();
    assert_eq!(start(&node, 2).unwrap().query(()).await, Ok(5));
    node.shutdown().await.unwrap();
}

/// A restore from a damaged member leaves such a mark for each group that it could not copy whole.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_that_is_damaged_before_its_first_start_may_use_any_protocol() {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, |node, _| {
        let first = start(node, 1)?;
        let tables = GroupSet::start(&first, 100..200, |group| {
            let (node, id, tuning) = (group.node(), group.id(), Tuning::default());
            Replica::start_on::<Zab<Sum>>(node, id, tuning, Reads::Confirmed, Sum::ZERO)
        })?;
        Ok(Service { first, tables })
    });
    let cluster = cluster.await.unwrap();
    let log = cluster.node(IDS[2]).log().clone();
    cluster.isolate(IDS[2]);
    create(&cluster, IDS[0], "a", 5).await;
    log.set_damaged(GroupId(101)).unwrap();
    cluster.heal(IDS[2], IDS[0]);
    cluster.heal(IDS[2], IDS[1]);
    assert_eq!(read(&cluster, IDS[2], "a").await, Some(5));
    assert!(!log.is_damaged(GroupId(101)));
}
