//! Members that begin without the keys of an AP space: restored ones, new ones, and ones that missed its definition.

use super::operations::{done, run};
use super::{client_at, define};
use crate::monitoring::scrape;
use quorate_kv::Level;
use quorate_kv::spaces::{Kind, Settings};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};

const KEYS: usize = 12;

/// Writes enough at member `id` for a transfer in several parts.
async fn fill(cluster: &Cluster, id: u32) {
    let client = client_at(cluster, id, DEADLINE).at(Level::Eventual);
    for key in 0..KEYS {
        let value = vec![b'v'; 100 << 10];
        client.put(format!("cart/{key}"), value).await.unwrap();
    }
}

/// The number of keys in the first answer of member `id`.
async fn keys_at(cluster: &Cluster, id: u32) -> usize {
    let client = client_at(cluster, id, DEADLINE).at(Level::Eventual);
    client.range("cart/", "cart0", 0).await.unwrap().items.len()
}

async fn works(cluster: &Cluster) {
    until("all members work", || {
        let (code, said, _) = run(cluster, "cluster status");
        code == 0 && said.trim_end().ends_with("3 of 3 members answer")
    })
    .await;
}

fn renew_disk(cluster: &mut Cluster, id: u32) {
    cluster.kill(id);
    std::fs::remove_dir_all(cluster.data(id)).unwrap();
    let restored = cluster.restore(id);
    assert!(restored.status.success(), "{restored:?}");
}

#[simulated]
async fn a_restore_copies_the_keys_so_all_disks_can_be_renewed() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    fill(&cluster, 2).await;

    renew_disk(&mut cluster, 1);
    cluster.kill(2);
    cluster.kill(3);
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(1, |config| format!("metrics = \"{metrics}\"\n{config}"));
    cluster.start_member(1);
    eventually("member 1 answers", || cluster.status(1)).await;
    // No other member has run since the restore.
    let has_keys = format!("quorate_kv_ap_keys {KEYS}\n");
    until("member 1 has the keys", || {
        scrape(&metrics, "*/*").1.contains(&has_keys)
    })
    .await;
    let incomplete = "quorate_data_complete{data=\"AP key spaces\"} 0";
    assert!(scrape(&metrics, "*/*").1.contains(incomplete));

    cluster.start_member(2);
    cluster.start_member(3);
    for id in [2, 3] {
        works(&cluster).await;
        renew_disk(&mut cluster, id);
        cluster.start_member(id);
    }
    for id in cluster.ids() {
        assert_eq!(keys_at(&cluster, id).await, KEYS);
    }
    cluster.finish().await;
}

#[simulated]
async fn a_member_that_missed_a_definition_answers_only_with_the_keys() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "first/", Kind::Ap, Settings::default()).await;
    cluster.partition(3, true);
    until("the space is defined", || {
        run(&cluster, "kv space define cart/ --kind ap").0 == 0
    })
    .await;
    fill(&cluster, 1).await;
    let defined = client.put("after the definition", "").await.unwrap();

    // The log arrives long before the keys.
    cluster.links(3, &[1, 2]).limit(Some(3_000));
    cluster.all_links().cut(false);
    cluster.caught_up(3, defined.revision).await;
    // The member still waits for the keys after a restart.
    cluster.kill(3);
    cluster.start_member(3);
    assert_eq!(keys_at(&cluster, 3).await, KEYS);
    works(&cluster).await;
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn an_added_member_has_the_keys_when_the_command_ends() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    fill(&cluster, 1).await;
    let new = cluster.join_member(&[1]);
    done(&cluster, "member add 4");
    assert_eq!(keys_at(&cluster, new).await, KEYS);
    cluster.finish().await;
}
