//! Stores as the groups of a `GroupSet`.

use crate::stored::list::{Controls, List};
use crate::stored::{DEADLINE, GROUP, Replica, short_log};
use quorate::replica::{ChangeError, GroupSet, MembersChange, NewGroup};
use quorate::stored::Ordered;
use quorate::task;
use quorate::testing::{Cluster, StartFailure};
use quorate::{NodeId, Tuning};
use quorate_test_macros::simulated;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The controls of all stores, and the members at which the start of the group "slow" waits and that of "broken" fails.
#[derive(Default)]
pub(super) struct Faults {
    stores: Arc<Controls>,
    slow_start: AtomicU64,
    failing_start: AtomicU64,
}

type Member = (quorate::Replica<Ordered>, GroupSet<Replica>);

pub(super) async fn tenants() -> (Cluster<Member>, Arc<Faults>) {
    quorate_test_dir::reserve_descriptors();
    let faults = Arc::new(Faults::default());
    let shared = faults.clone();
    let start_list = Arc::new(move |group: &NewGroup| {
        let (me, name) = (group.node().id(), group.name());
        while name == "slow" && shared.slow_start.load(Relaxed) == u64::from(me.0) {
            std::thread::sleep(Duration::from_millis(50));
        }
        if name == "broken" && shared.failing_start.load(Relaxed) == u64::from(me.0) {
            return Err("the database is damaged".into());
        }
        std::fs::create_dir_all(group.dir())?;
        let store = List::open(&group.dir(), me, shared.stores.clone())?;
        let list = Replica::start(group.node(), group.id(), short_log(), store)?;
        Ok::<_, StartFailure>(list)
    });
    let cluster = Cluster::start(3, move |node, _| {
        let first = quorate::Replica::start(node, GROUP, Tuning::default(), Ordered::default())?;
        let start_list = start_list.clone();
        let set = GroupSet::start(&first, 10..20, move |it| start_list(it))?;
        Ok((first, set))
    });
    let cluster = cluster.await.unwrap();
    let answers = async || cluster[NodeId(1)].1.names().await.is_ok();
    cluster
        .wait_until("the catalog answers", answers)
        .await
        .unwrap();
    (cluster, faults)
}

#[simulated(flavor = "current_thread")]
async fn no_group_waits_for_the_start_or_the_removal_of_another() {
    let (cluster, faults) = tenants().await;
    let (busy, lists) = (NodeId(2), &cluster[NodeId(2)].1);
    let exported = lists.create("exported").await.unwrap();
    exported.ready(DEADLINE).await.unwrap();
    lists.create("idle").await.unwrap();
    faults.stores.blocked_exports.lock().insert(busy);
    let dir = cluster.dir(busy).join("backup");
    let backup = task::spawn(async move { exported.backup(dir).await.is_ok() });
    let has_begun = async || !faults.stores.exports.lock().is_empty();
    cluster
        .wait_until("the export has begun", has_begun)
        .await
        .unwrap();
    faults.slow_start.store(busy.0.into(), Relaxed);
    cluster[NodeId(1)].1.remove("exported").await.unwrap();
    cluster[NodeId(1)].1.create("slow").await.unwrap();

    // The node's upkeep becomes due meanwhile.
    tokio::time::sleep(Duration::from_secs(15)).await;
    let others = async {
        assert!(lists.get("idle").await.unwrap().is_some());
        let new = lists.create("new").await.unwrap();
        new.ready(DEADLINE).await.unwrap();
        lists.remove("idle").await.unwrap();
    };
    tokio::time::timeout(DEADLINE, others).await.unwrap();
    assert!(lists.get_local("slow").is_none() && !backup.is_finished());

    faults.stores.blocked_exports.lock().clear();
    faults.slow_start.store(0, Relaxed);
    assert_eq!(lists.names().await.unwrap(), ["new", "slow"]);
    assert!(lists.get_local("slow").is_some() && backup.await.unwrap());
}

#[simulated(flavor = "current_thread")]
async fn a_change_of_members_names_the_group_that_has_failed_at_the_leader() {
    for fails_to_start in [false, true] {
        let (cluster, faults) = tenants().await;
        let leader = cluster.leader_of(|it| &it.0).await.unwrap();
        let (first, lists) = &cluster[leader];
        let fault = if fails_to_start {
            &faults.failing_start
        } else {
            &faults.stores.failing
        };
        fault.store(leader.0.into(), Relaxed);
        let created = lists.create("broken").await;
        assert_eq!(created.is_err(), fails_to_start);
        if let Ok(list) = created {
            list.stopped().await;
        }
        let mut change = MembersChange::default();
        change.remove.insert(NodeId(leader.0 % 3 + 1));
        let changed =
            tokio::time::timeout(DEADLINE, first.as_leader().change_members(&change)).await;
        assert_eq!(
            changed,
            Ok(Err(ChangeError::GroupFailed(quorate::GroupId(11))))
        );
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn removing_a_group_ends_its_thread_and_deletes_its_store() {
    let (cluster, faults) = tenants().await;
    let (lists, controls) = (&cluster[NodeId(1)].1, faults.stores.clone());
    let without_stores = Arc::strong_count(&controls);
    let list = lists.create("a").await.unwrap();
    list.ready(DEADLINE).await.unwrap();
    list.apply(7).await.unwrap();
    assert!(Arc::strong_count(&controls) > without_stores);

    lists.remove("a").await.unwrap();
    assert!(list.apply(8).await.is_err());
    drop(list);
    for (id, (_, lists)) in cluster.running() {
        assert!(lists.get("a").await.unwrap().is_none());
        assert!(!cluster.node(id).options().data.join("group-11").exists());
    }
    let are_dropped = async || Arc::strong_count(&controls) == without_stores;
    cluster
        .wait_until("all stores are dropped", are_dropped)
        .await
        .unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_failed_group_is_restarted_and_then_follows_a_change_of_members() {
    let (mut cluster, faults) = tenants().await;
    let id = cluster.leader_of(|it| &it.0).await.unwrap();
    let lists = cluster[id].1.clone();
    let failed = lists.create("a").await.unwrap();
    failed.ready(DEADLINE).await.unwrap();
    failed.apply(1).await.unwrap();
    faults.stores.failing.store(id.0.into(), Relaxed);
    assert!(failed.apply(2).await.is_err());
    failed.stopped().await;
    let running = |it: &Member| {
        it.1.get_local("a")
            .filter(|it| it.store_status().fault.is_none())
    };
    assert_ne!(cluster.leader_among(running).await.unwrap(), id);

    faults.stores.failing.store(0, Relaxed);
    assert!(lists.restart("b").await.is_err());
    let (again, too) = tokio::join!(lists.restart("a"), lists.restart("a"));
    for list in [again.unwrap(), too.unwrap(), lists.get_local("a").unwrap()] {
        list.ready(DEADLINE).await.unwrap();
        assert_eq!(
            list.query(|it| it.state.numbers.clone()).await.unwrap(),
            [1, 2]
        );
    }
    let gone = NodeId(id.0 % 3 + 1);
    cluster.remove_member_from(gone, |it| &it.0).await.unwrap();
    assert!(!lists.get_local("a").unwrap().log().voters().contains(&gone));
}

#[simulated(flavor = "current_thread")]
async fn a_member_exports_one_image_at_a_time() {
    let (mut cluster, faults) = tenants().await;
    for name in ["a", "b", "c", "d"] {
        let list = cluster[NodeId(1)].1.create(name).await.unwrap();
        list.ready(DEADLINE).await.unwrap();
    }
    faults.stores.blocked_exports.lock().extend(cluster.ids());
    cluster.lose_disk(NodeId(3)).await.unwrap();
    cluster.restart(NodeId(3)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let mut sources = faults.stores.exports.lock().clone();
    sources.sort();
    assert!(
        !sources.is_empty() && sources.is_sorted_by(|a, b| a < b),
        "{sources:?}"
    );

    faults.stores.blocked_exports.lock().clear();
    for name in ["a", "b", "c", "d"] {
        let list = cluster[NodeId(3)].1.get(name).await.unwrap().unwrap();
        list.ready(DEADLINE).await.unwrap();
    }
}
