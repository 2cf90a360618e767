//! Copies and former members that run beside a cluster do not end it.

use crate::moves::{succeeds, works};
use crate::reverts::NOTICED_AFTER;
use quorate_tests::cluster::{Cluster, Ended, Setup};
use quorate_tests::simulated;
use std::fs;
use tokio::time::sleep;

const NO_PART: Ended = Ended { code: Some(4) };

/// The contents of the file `accept-older-copy`.
const RECOVERY: Option<&str> = Some("");
const REHEARSAL: Option<&str> = Some("rehearsal\n");

/// Three members that have a key, and have raised their starts for it.
async fn original() -> Cluster {
    let cluster = Cluster::start(Setup::default());
    put(&cluster, "early").await;
    sleep(2 * NOTICED_AFTER).await;
    cluster
}

async fn put(cluster: &Cluster, value: &'static str) {
    cluster.retrying_client().put("key", value).await.unwrap();
}

async fn assert_has(cluster: &Cluster, value: &str) {
    let held = cluster.retrying_client().get("key").await.unwrap();
    assert_eq!(held.unwrap().value, value);
}

/// Stopped members on other hosts, with snapshots of the volumes of `original`. Their files have only the new addresses.
fn copy_of(original: &Cluster, accept_file: Option<&str>) -> Cluster {
    let mut copy = Cluster::create(Setup::default());
    while copy.ids() != original.ids() {
        copy.add_founder();
    }
    for id in original.ids() {
        let host = original.host(id);
        host.copy_files(&original.data(id), &copy.data(id), false);
        if let Some(content) = accept_file {
            fs::write(copy.data(id).join("accept-older-copy"), content).unwrap();
        }
    }
    copy
}

/// Gives member `id` of `copy` the addresses of the originals of `members`.
fn list_originals(copy: &Cluster, id: u32, original: &Cluster, members: &[u32]) {
    let replace = |config: String, member: &u32| {
        let [new, old] = [copy, original].map(|it| format!("{:?}", it.peer_address(*member)));
        config.replace(&new, &old)
    };
    copy.write_config(id, |config| members.iter().fold(config, replace));
}

/// All members still run, and start again.
async fn assert_unharmed(mut cluster: Cluster, value: &str) {
    for id in cluster.ids() {
        assert!(cluster.runs(id), "member {id} has ended");
    }
    for id in cluster.ids() {
        cluster.kill(id);
        cluster.start_member(id);
        works(&cluster.endpoints()).await;
    }
    assert_has(&cluster, value).await;
    cluster.finish().await;
}

/// The steps of "Rehearsing a recovery". The original has a later member, whose address is in the log too.
#[simulated]
async fn a_recovery_is_rehearsed_beside_the_running_original() {
    let mut original = original().await;
    original.join_member(&[1, 2, 3]);
    succeeds(&original.endpoints(), "member add 4").await;
    sleep(NOTICED_AFTER).await;
    let mut copy = copy_of(&original, REHEARSAL);
    put(&original, "late").await;
    for id in copy.ids() {
        copy.start_member(id);
        sleep(NOTICED_AFTER / 4).await;
    }
    works(&copy.endpoints()[..1]).await;
    assert_has(&copy, "early").await;
    copy.says(1, "part of a REHEARSAL").await;

    put(&copy, "rehearsed").await;
    copy.kill(3);
    succeeds(&copy.endpoints(), "member remove 3 --force").await;
    copy.kill(2);
    fs::remove_dir_all(copy.data(2)).unwrap();
    let restored = copy.restore(2);
    assert!(restored.status.success(), "{restored:?}");
    copy.start_member(2);
    works(&copy.endpoints()[..1]).await;
    for id in original.ids() {
        let log = original.log(id);
        assert!(!log.contains("accept-older-copy"), "a copy has called");
    }
    copy.finish().await;
    assert_unharmed(original, "late").await;
}

#[simulated]
async fn accepted_copies_with_addresses_of_originals_are_refused_even_while_one_is_down() {
    let mut original = original().await;
    let mut copy = copy_of(&original, REHEARSAL);
    put(&original, "late").await;
    original.kill(1);
    list_originals(&copy, 1, &original, &[3]);
    list_originals(&copy, 3, &original, &[1, 2]);
    (1..=3).for_each(|id| copy.start_member(id));
    put(&copy, "rehearsed").await;
    for id in [2, 3] {
        original.says(id, "different copies of their cluster").await;
    }
    original.start_member(1);
    sleep(NOTICED_AFTER).await;
    assert_unharmed(original, "late").await;
}

/// The original is idle, so the copies lack nothing.
#[simulated]
async fn a_copy_of_a_running_member_exits_and_may_start_once_that_has_stopped() {
    let mut original = original().await;
    let mut copy = copy_of(&original, None);
    for id in [1, 3] {
        list_originals(&copy, id, &original, &original.others(id));
        copy.start_member(id);
        assert_eq!(copy.ended(id).await, NO_PART);
        assert!(copy.log(id).contains(&format!("member {id} runs already")));
    }
    works(&original.endpoints()).await;

    original.lose_power(3);
    copy.start_member(3);
    let mut moved = original.endpoints();
    moved[2] = copy.client_address(3).to_owned();
    works(&moved).await;
    copy.finish().await;
    original.finish().await;
}

#[simulated]
async fn a_copied_cluster_that_was_not_accepted_exits() {
    let original = original().await;
    let mut copy = copy_of(&original, None);
    (1..=3).for_each(|id| copy.start_member(id));
    for id in copy.ids() {
        assert_eq!(copy.ended(id).await, NO_PART);
    }
    assert_unharmed(original, "early").await;
}

#[simulated]
async fn an_original_that_returns_after_a_recovery_does_not_remove_a_member() {
    let mut original = original().await;
    let mut recovered = copy_of(&original, RECOVERY);
    succeeds(&original.endpoints(), "member remove 1").await;
    original.ended(1).await;
    [2, 3].into_iter().for_each(|id| original.kill(id));
    (1..=3).for_each(|id| recovered.start_member(id));
    works(&recovered.endpoints()).await;
    sleep(NOTICED_AFTER).await;

    list_originals(&original, 2, &recovered, &[1, 3]);
    original.start_member(2);
    assert_eq!(original.ended(2).await, NO_PART);
    sleep(NOTICED_AFTER).await;
    assert_unharmed(recovered, "early").await;
}

/// Leaves member 1 alone in its file.
fn list_only_first(cluster: &Cluster) {
    cluster.write_config(1, |config| {
        let (others, rest) = (config.find("[members.2]"), config.find("[raft]"));
        [&config[..others.unwrap()], &config[rest.unwrap()..]].concat()
    });
}

/// Stops all members, and starts member 1 as a new cluster of one.
async fn rebuild_alone(cluster: &mut Cluster) {
    for id in cluster.ids() {
        if cluster.runs(id) {
            cluster.kill(id);
        }
    }
    fs::remove_dir_all(cluster.data(1)).unwrap();
    list_only_first(cluster);
    cluster.start_member(1);
    works(&cluster.endpoints()[..1]).await;
}

#[simulated]
async fn a_cluster_of_one_that_was_restored_or_restarted_only_logs_a_former_member() {
    let mut cluster = original().await;
    let file = cluster.dir().join("backup").display().to_string();
    succeeds(&cluster.endpoints(), &format!("backup save {file}")).await;
    for is_restored in [true, false] {
        rebuild_alone(&mut cluster).await;
        if is_restored {
            succeeds(&cluster.endpoints()[..1], &format!("backup restore {file}")).await;
        } else {
            cluster.kill(1);
            cluster.start_member(1);
        }
        put(&cluster, "new").await;
        let before = cluster.log(1).len();
        cluster.start_member(2);
        sleep(NOTICED_AFTER).await;
        assert!(cluster.runs(1));
        let warnings = cluster.log(1)[before..]
            .matches("of another cluster")
            .count();
        assert_eq!(warnings, 1);
    }
    cluster.finish().await;
}

#[simulated]
async fn a_new_cluster_of_one_that_a_former_member_has_stopped_is_kept_as_advised() {
    let mut cluster = original().await;
    rebuild_alone(&mut cluster).await;
    put(&cluster, "new").await;
    cluster.start_member(2);
    cluster.ended(1).await;
    cluster.start_member(1);
    cluster.ended(1).await;
    let advice = "create the file accept-older-copy";
    assert_eq!(cluster.log(1).matches(advice).count(), 2);
    fs::write(cluster.data(1).join("accept-older-copy"), "").unwrap();
    cluster.start_member(1);
    cluster.says(1, "of another cluster").await;
    cluster.kill(2);
    assert_has(&cluster, "new").await;
    cluster.finish().await;
}

#[simulated]
async fn a_founder_that_lists_only_itself_is_a_finding_once_its_cluster_has_grown() {
    let mut cluster = Cluster::create(Setup::default());
    let has_finding = async |cluster: &Cluster| {
        let first = &cluster.endpoints()[..1];
        works(first).await;
        let (_, status) = crate::moves::run(first, "cluster status --json").await;
        status.matches("lists_only_itself").count()
    };
    list_only_first(&cluster);
    cluster.start_member(1);
    assert_eq!(has_finding(&cluster).await, 0);
    cluster.start_joining(2);
    succeeds(&cluster.endpoints()[..1], "member add 2").await;
    assert_eq!(has_finding(&cluster).await, 1);
    cluster.kill(1);
    cluster.write_config(1, |config| config);
    cluster.start_member(1);
    assert_eq!(has_finding(&cluster).await, 0);
    cluster.finish().await;
}
