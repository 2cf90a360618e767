//! Stores as the groups of a `GroupSet`.

use crate::stored::list::{Controls, List};
use crate::stored::{DEADLINE, GROUP, Replica, short_log};
use quorate::testing::{Cluster, StartFailure};
use quorate::{GroupSet, NewGroup, Tuning};
use quorate_test_macros::simulated;
use std::sync::Arc;

#[simulated(flavor = "current_thread")]
async fn removing_a_group_ends_its_thread_and_deletes_its_store() {
    let controls = Arc::new(Controls::default());
    let shared = controls.clone();
    let start_list = Arc::new(move |group: &NewGroup| {
        std::fs::create_dir_all(group.dir())?;
        let store = List::open(&group.dir(), group.node().id(), shared.clone())?;
        let list = Replica::start(group.node(), group.id(), short_log(), store)?;
        Ok::<_, StartFailure>(list)
    });
    let cluster = Cluster::start(3, move |node, _| {
        let genesis = quorate::stored::Ordered::default();
        let first = quorate::Replica::start(node, GROUP, Tuning::default(), genesis)?;
        let start_list = start_list.clone();
        Ok(GroupSet::start(&first, 10..20, move |it| start_list(it))?)
    });
    let cluster = cluster.await.unwrap();
    let lists = &cluster[cluster.ids()[0]];
    let answers = async || lists.names().await.is_ok();
    cluster
        .wait_until("the catalog answers", answers)
        .await
        .unwrap();
    let without_stores = Arc::strong_count(&controls);
    let list = lists.create("a").await.unwrap();
    list.ready(DEADLINE).await.unwrap();
    list.apply(7).await.unwrap();
    assert!(Arc::strong_count(&controls) > without_stores);

    lists.remove("a").await.unwrap();
    assert!(list.apply(8).await.is_err());
    drop(list);
    for (id, lists) in cluster.running() {
        assert!(lists.get("a").await.unwrap().is_none());
        assert!(!cluster.node(id).options().data.join("group-11").exists());
    }
    let are_dropped = async || Arc::strong_count(&controls) == without_stores;
    cluster
        .wait_until("all stores are dropped", are_dropped)
        .await
        .unwrap();
}
