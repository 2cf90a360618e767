//! Stores that a replica begins with: filled, from a backup, of another cluster, or too old.

use crate::stored::list::List;
use crate::stored::{DEADLINE, GROUP, RAFT, Replica, append, cluster, numbers, outrun, short_log};
use quorate::NodeId;
use quorate::replica::NotReady;
use quorate::stored::{Store, StoreOptions};
use quorate::testing::{Cluster, ClusterError};
use quorate_test_macros::simulated;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

const FIRST: NodeId = NodeId(1);

/// A cluster of one whose first member imports `backup` into its empty store.
async fn from(
    backup: Option<PathBuf>,
    options: StoreOptions,
) -> Result<Cluster<Replica>, ClusterError> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(1, move |node, dir| {
        let mut store = List::open(dir, node.id(), Default::default())?;
        if let Some(backup) = backup.as_ref().filter(|_| node.id() == FIRST)
            && store.notes()?.is_empty()
        {
            store.import(backup)?;
        }
        Ok(RAFT(node, GROUP, options.clone(), store)?)
    });
    cluster.await
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_backup_seeds_a_new_cluster_only_on_request_and_reaches_its_new_members() {
    let (old, _) = cluster(RAFT, StoreOptions::default()).await;
    append(&old, FIRST, 0..5).await;
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    old[NodeId(2)].backup(&backup).await.unwrap();
    let again = old[NodeId(2)].backup(&backup).await.unwrap_err();
    assert!(again.to_string().contains("exists already"), "{again}");

    let refused = from(Some(backup.clone()), StoreOptions::default())
        .await
        .err()
        .unwrap();
    assert!(format!("{refused:?}").contains("Foreign"), "{refused:?}");
    let mut options = StoreOptions::default();
    options.from_backup = true;
    let mut new = from(Some(backup), options).await.unwrap();
    assert_eq!(new[FIRST].apply(5).await, Ok(6));
    new.restart(FIRST).await.unwrap();
    // The log is complete, but lacks the numbers of the backup.
    let second = new.add_member().await.unwrap();
    assert_eq!(numbers(&new, second).await, Vec::from_iter(0..6));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn first_members_never_begin_with_different_data() {
    quorate_test_dir::reserve_descriptors();
    let (old, _) = cluster(RAFT, StoreOptions::default()).await;
    let dir = tempfile::tempdir().unwrap();
    for (name, number) in [("a", 0), ("b", 1)] {
        append(&old, FIRST, number..number + 1).await;
        old[FIRST].backup(dir.path().join(name)).await.unwrap();
    }
    // Each member has a backup, or an empty store with (+) or without (-) `from_backup`.
    for (stores, starts) in [("a++", true), ("aaa", true), ("abb", false), ("a--", false)] {
        let backups = dir.path().to_owned();
        let new = Cluster::start(3, move |node, dir| {
            let mut store = List::open(dir, node.id(), Default::default())?;
            let name = &stores[node.id().0 as usize - 1..][..1];
            if "ab".contains(name) {
                store.import(&backups.join(name))?;
            }
            let mut options = StoreOptions::default();
            options.from_backup = name != "-";
            Ok(RAFT(node, GROUP, options, store)?)
        });
        let new = new.await.unwrap();
        if starts {
            for id in new.ids() {
                assert_eq!(numbers(&new, id).await, [0], "{stores}");
            }
            continue;
        }
        let says_why = async || {
            let ready = new[FIRST].ready(Duration::ZERO).await;
            ready.is_err_and(|why| why.to_string().contains("begins with other data"))
        };
        new.wait_until("the member says why", says_why)
            .await
            .unwrap();
        let files =
            [new.dir(FIRST), dir.path().join("a")].map(|dir| fs::read(dir.join("list")).unwrap());
        assert_eq!(files[0], files[1], "the backup is untouched");
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_backup_may_be_imported_until_the_group_has_data() {
    quorate_test_dir::reserve_descriptors();
    let (old, _) = cluster(RAFT, StoreOptions::default()).await;
    append(&old, FIRST, 7..8).await;
    let backup = old.dir(FIRST).join("backup");
    old[FIRST].backup(&backup).await.unwrap();
    let new = Cluster::start(3, |node, dir| {
        let mut options = StoreOptions::default();
        options.from_backup = true;
        let store = List::open(dir, node.id(), Default::default())?;
        Ok(RAFT(node, GROUP, options, store)?)
    });
    let mut new = new.await.unwrap();
    // The members vote meanwhile, so their logs are no longer empty.
    assert!(new[FIRST].ready(Duration::from_secs(8)).await.is_err());
    for (id, is_accepted) in [(FIRST, true), (NodeId(2), false), (FIRST, false)] {
        new.stop(id).await.unwrap();
        let file = new.dir(id).join("list");
        let own = fs::read(&file);
        fs::copy(backup.join("list"), &file).unwrap();
        assert_eq!(new.restart(id).await.is_ok(), is_accepted, "{id}");
        if !is_accepted {
            fs::write(file, own.unwrap()).unwrap();
            new.restart(id).await.unwrap();
        }
        for id in new.ids() {
            assert_eq!(numbers(&new, id).await, [7]);
        }
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn the_store_of_another_cluster_is_refused_even_without_any_command() {
    let (other, _) = cluster(RAFT, StoreOptions::default()).await;
    let (mut cluster, _) = cluster(RAFT, StoreOptions::default()).await;
    cluster.stop(FIRST).await.unwrap();
    fs::copy(
        other.dir(FIRST).join("list"),
        cluster.dir(FIRST).join("list"),
    )
    .unwrap();
    let refused = cluster.restart(FIRST).await.unwrap_err();
    assert!(format!("{refused:?}").contains("Foreign"), "{refused:?}");
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_store_that_is_older_than_the_log_is_replaced_by_an_image() {
    let (mut cluster, _) = cluster(RAFT, short_log()).await;
    let older = fs::read(cluster.dir(FIRST).join("list")).unwrap();
    let next = outrun(&cluster, 0).await;
    // The image of a store that is behind the leader's log would not be enough.
    for id in cluster.ids() {
        numbers(&cluster, id).await;
    }
    for replacement in [Some(older), None] {
        cluster.stop(FIRST).await.unwrap();
        let file = cluster.dir(FIRST).join("list");
        replacement
            .map_or_else(|| fs::remove_file(&file), |older| fs::write(&file, older))
            .unwrap();
        cluster.restart(FIRST).await.unwrap();
        assert_eq!(numbers(&cluster, FIRST).await, Vec::from_iter(0..next));
        assert_eq!(cluster[FIRST].store_status().imported_images, 1);
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_sole_member_with_an_older_store_stops() {
    let mut cluster = from(None, short_log()).await.unwrap();
    let older = fs::read(cluster.dir(FIRST).join("list")).unwrap();
    outrun(&cluster, 0).await;
    cluster.stop(FIRST).await.unwrap();
    fs::write(cluster.dir(FIRST).join("list"), older).unwrap();
    cluster.restart(FIRST).await.unwrap();
    let ready = cluster[FIRST].ready(DEADLINE).await;
    assert!(
        matches!(&ready, Err(NotReady::StoreFailed(why)) if why.contains("older")),
        "{ready:?}"
    );
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn invalid_options_are_refused() {
    let mut options = StoreOptions::default();
    options.log_bytes_max = 2 * options.log_bytes;
    let refused = from(None, options).await.err().unwrap();
    assert!(
        format!("{refused:?}").contains("three times"),
        "{refused:?}"
    );
}
