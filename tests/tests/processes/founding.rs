//! A member takes part with its own data directory, or not at all.

use crate::moves::{run, succeeds};
use quorate_register::{self as register, Held};
use quorate_tests::cluster::{Cluster, Ended, Setup};
use quorate_tests::load::{Load, all_there};
use quorate_tests::process::move_data;
use quorate_tests::programs;
use quorate_tests::simulated;
use std::fs;
use std::path::Path;
use std::time::Duration;
use tokio::time::sleep;

const NO_PART: Ended = Ended { code: Some(4) };
const REFUSED: Ended = Ended { code: Some(2) };

fn registers(cluster: &Cluster) -> register::Client {
    let options = register::ClientOptions {
        timeout: quorate_tests::wait::DEADLINE,
        ..register::ClientOptions::default()
    };
    register::Client::new(cluster.endpoints(), options).unwrap()
}

/// Member 3 has nothing of what was acknowledged while it was away, member 2 nothing of what it has acknowledged.
#[simulated]
async fn two_members_without_memory_of_a_write_do_not_replace_it() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("before", "1").await.unwrap();
    cluster.kill(3);
    client.put("key", "value").await.unwrap();
    let decided = registers(&cluster).propose("winner", "anna").await.unwrap();
    assert_eq!(decided, Held::Proposed);
    cluster.kill(1);
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).unwrap();
    cluster.start_member(3);
    cluster.start_member(2);

    assert_eq!(cluster.ended(2).await, NO_PART);
    let log = cluster.log(2);
    assert!(
        log.contains("the data directory of member 2 is new"),
        "{log}"
    );
    assert!(log.contains("member 3 knows it with incarnation"), "{log}");
    let status = cluster.status(3).await.unwrap();
    assert_eq!(status.leader, 0, "one member is no majority");

    cluster.start_member(1);
    let held = client.get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    let decided = registers(&cluster)
        .propose("winner", "berta")
        .await
        .unwrap();
    assert_eq!(decided, Held::Other("anna".into()));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_follower_that_lost_its_directory_ends_and_the_others_serve() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let leader = cluster.leader().await;
    let follower = cluster.others(leader.id)[0];
    let load = Load::start(&client, "load", 4);
    load.more(40).await;
    cluster.kill(follower);
    fs::remove_dir_all(cluster.data(follower)).unwrap();
    cluster.start_member(follower);
    assert_eq!(cluster.ended(follower).await, NO_PART);
    load.more(40).await;
    all_there(&client, &load.stop().await).await;
    cluster.finish().await;
}

#[simulated]
async fn the_first_start_needs_all_members_and_names_those_that_are_missing() {
    let mut cluster = Cluster::create(Setup::default());
    cluster.start_member(1);
    cluster.start_member(2);
    for id in [1, 2] {
        let waiting =
            format!("quorate: member {id}: the cluster is not founded yet: waiting for member 3");
        cluster.says(id, &waiting).await;
        assert_eq!(cluster.status(id).await.unwrap().leader, 0);
    }
    cluster.start_member(3);
    cluster
        .says(1, "quorate: member 1: the cluster is founded")
        .await;
    cluster.retrying_client().put("key", "value").await.unwrap();
    // From now on a majority is enough.
    for id in cluster.ids() {
        cluster.kill(id);
    }
    cluster.start_member(1);
    cluster.start_member(2);
    let held = cluster.retrying_client().get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    cluster.finish().await;
}

#[simulated]
async fn members_without_their_volumes_serve_nobody_and_a_failed_init_has_no_effect() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();
    let (endpoints, dir) = (cluster.endpoints(), cluster.dir().to_owned());
    let volume = |id| dir.join(format!("volume{id}"));
    for id in cluster.ids() {
        cluster.kill(id);
        move_data(&cluster.data(id), &volume(id));
        // A backup job that finds the empty mount point must not leave files that pass for a member's data.
        fs::create_dir_all(cluster.data(id)).unwrap();
        let (file, config) = (dir.join("backup"), cluster.config(id));
        let save = format!(
            "backup save {} --config {}",
            file.display(),
            config.display()
        );
        let (_, said) = run(&endpoints, &save).await;
        assert!(said.contains("has no records"), "{said}");
        assert_eq!(fs::read_dir(cluster.data(id)).unwrap().count(), 0);
    }
    [1, 2].into_iter().for_each(|id| cluster.start_member(id));
    for (option, reason) in [("", "for member 3"), (" --without 4", "no member 4")] {
        let (_, said) = run(&endpoints, &format!("cluster init --timeout 2{option}")).await;
        assert!(said.contains(reason), "{said}");
    }
    cluster.start_member(3);
    for command in ["cluster status", "kv get key", "kv put key lost"] {
        let (_, said) = run(&endpoints, &format!("{command} --timeout 3")).await;
        assert!(said.contains("mount its volume"), "{command}: {said}");
    }

    for id in cluster.ids() {
        cluster.kill(id);
        fs::remove_dir_all(cluster.data(id)).unwrap();
        move_data(&volume(id), &cluster.data(id));
    }
    (1..=3).for_each(|id| cluster.start_member(id));
    let (_, said) = run(&endpoints, "cluster init").await;
    assert_eq!(said.trim(), "the cluster exists already");
    assert_eq!(client.get("key").await.unwrap().unwrap().value, "value");
    cluster.finish().await;
}

/// Members 1 and 2 lose their volumes, and found a cluster while member 3 is down. The first cluster has left a backup.
async fn founded_without_the_member_that_has_data() -> Cluster {
    let mut cluster = Cluster::start(Setup::default());
    let endpoints = cluster.endpoints();
    succeeds(&endpoints, "kv put key old").await;
    let save = format!("backup save {}", cluster.dir().join("backup").display());
    succeeds(&endpoints, &save).await;
    (1..=3).for_each(|id| cluster.kill(id));
    for id in [1, 2] {
        fs::remove_dir_all(cluster.data(id)).unwrap();
        cluster.start_member(id);
    }
    succeeds(&endpoints[..2], "cluster init --without 3").await;
    cluster
}

#[simulated]
async fn a_cluster_that_was_founded_without_a_member_stops_when_that_returns_with_data() {
    let mut cluster = founded_without_the_member_that_has_data().await;
    let new = cluster.endpoints()[..2].to_vec();
    succeeds(&new, "kv put key new").await;
    cluster.start_member(3);
    sleep(Duration::from_secs(5)).await;
    for is_restarted in [false, true] {
        if is_restarted {
            (1..=3).for_each(|id| cluster.kill(id));
            (1..=2).for_each(|id| cluster.start_member(id));
            sleep(Duration::from_secs(30)).await;
        }
        for command in ["kv get key", "kv put key lost", "broadcast send lost"] {
            let (is_served, said) = run(&new, &format!("{command} --timeout 3")).await;
            assert!(!is_served, "{command}: {said}");
        }
        cluster.says(1, "founded without member 3").await;
    }

    fs::write(cluster.data(2).join("accept-older-copy"), "").unwrap();
    succeeds(&new, "kv get key").await;
    cluster.start_member(3);
    cluster.kill(1);
    cluster.start_member(1);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(run(&new, "kv get key").await.1.trim(), "new");

    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    let restored = cluster.restore(3);
    assert!(restored.status.success(), "{restored:?}");
    cluster.start_member(3);
    cluster.kill(1);
    succeeds(&cluster.endpoints(), "kv put key newer").await;
}

#[simulated]
async fn a_cluster_that_has_received_a_backup_ignores_the_member_that_it_was_founded_without() {
    let mut cluster = founded_without_the_member_that_has_data().await;
    let new = cluster.endpoints()[..2].to_vec();
    let restore = format!("backup restore {}", cluster.dir().join("backup").display());
    let (is_restored, said) = run(&new, &format!("{restore} --timeout 120")).await;
    assert!(is_restored, "{said}");
    cluster.start_member(3);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(run(&new, "kv get key").await.1.trim(), "old");
    assert!(!cluster.log(1).contains("refuses clients"));
}

#[simulated]
async fn clients_learn_whom_a_new_cluster_waits_for() {
    let mut cluster = Cluster::create(Setup::default());
    cluster.start_member(1);
    cluster.start_member(2);
    let missing = "the cluster is not founded yet: waiting for member 3 (it cannot be reached)";
    cluster.says(1, missing).await;
    cluster.says(2, missing).await;
    let commands = [
        "kv get a",
        "kv put a 1",
        "kv range",
        "kv watch",
        "paxos propose a 1",
        "paxos read a",
        "txn deposit 1/a 1",
        "txn get 1/a",
        "txn list 1",
        "txn status 1-1.0-1",
        "broadcast send a",
        "broadcast follow",
        "cluster status",
        "cluster hand-over",
        "member remove 2",
        "backup save -",
    ];
    let running = commands.map(|words| {
        let mut command = Cluster::quorate();
        command
            .args(words.split(' '))
            .args(["--timeout", "4"])
            .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
        (words, std::thread::spawn(move || command.output().unwrap()))
    });
    for (words, command) in running {
        let output = command.join().unwrap();
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8(said).unwrap();
        assert_eq!(output.status.code(), Some(3), "{words}: {said}");
        assert!(said.contains(missing), "{words}: {said}");
        assert!(!said.contains("may or may not"), "{words}: {said}");
    }
    // Nothing of it is there later.
    cluster.start_member(3);
    let held = cluster.retrying_client().get("a").await.unwrap();
    assert_eq!(held, None);
    assert_eq!(registers(&cluster).read("a").await.unwrap(), None);
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_member_with_another_list_of_members_is_named() {
    let mut cluster = Cluster::create(Setup::default());
    cluster.write_config(3, |config| {
        let (second, third) = (config.find("[members.2]"), config.find("[members.3]"));
        [&config[..second.unwrap()], &config[third.unwrap()..]].concat()
    });
    cluster.defer_init();
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let why = "waiting for member 3 (its configuration lists members 1 and 3)";
    cluster.says(1, why).await;
    cluster.kill(3);
    cluster.write_config(3, |config| config);
    cluster.start_member(3);
    cluster.init(&[]);
    cluster.retrying_client().put("key", "value").await.unwrap();
    cluster.finish().await;
}

/// A copy has forgotten what the member has acknowledged since.
#[simulated(or_real_time)]
async fn an_older_copy_of_a_directory_is_refused() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("before", "1").await.unwrap();
    cluster.kill(2);
    let copy = cluster.dir().join("copy");
    let copied = programs::command("cp")
        .arg("-r")
        .arg(cluster.data(2))
        .arg(&copy)
        .status();
    assert!(copied.unwrap().success());
    cluster.start_member(2);
    let last = client.put("key", "value").await.unwrap().revision;
    cluster.caught_up(2, last).await;
    cluster.kill(2);
    let latest = cluster.dir().join("latest");
    move_data(&cluster.data(2), &latest);
    move_data(&copy, &cluster.data(2));
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await, NO_PART);
    let log = cluster.log(2);
    assert!(
        log.contains("the data directory of member 2 is an older copy"),
        "{log}"
    );
    // Nor does it pass for a later one when it is started again.
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await, REFUSED);
    assert!(cluster.log(2).contains("data2 is an older copy"));

    fs::remove_dir_all(cluster.data(2)).unwrap();
    move_data(&latest, &cluster.data(2));
    cluster.start_member(2);
    cluster.kill(1);
    let held = client.get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_directory_without_its_own_log_is_refused() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("key", "value").await.unwrap();
    cluster.kill(2);
    let aside = cluster.dir().join("aside");
    fs::create_dir(&aside).unwrap();
    let parts = ["log-id", "segments"];
    let move_parts = |from: &Path, to: &Path| {
        for part in parts {
            move_data(&from.join(part), &to.join(part));
        }
    };
    move_parts(&cluster.data(2), &aside);
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await, NO_PART);
    assert!(cluster.log(2).contains("the log is missing"));

    cluster.kill(1);
    move_parts(&cluster.data(1), &cluster.data(2));
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await, NO_PART);
    let log = cluster.log(2);
    assert!(
        log.contains("the log is that of another data directory"),
        "{log}"
    );

    move_parts(&cluster.data(2), &cluster.data(1));
    move_parts(&aside, &cluster.data(2));
    cluster.start_member(2);
    let held = client.get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    cluster.start_member(1);
    cluster.caught_up(1, cluster.applied().await).await;
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn directories_of_other_members_and_clusters_are_refused() {
    let mut cluster = Cluster::create(Setup::default());
    let whole = fs::read_to_string(cluster.config(1)).unwrap();
    let (members, raft) = (whole.find("[members.2]"), whole.find("[raft]"));
    let alone = [&whole[..members.unwrap()], &whole[raft.unwrap()..]].concat();
    cluster.write_config(1, |_| alone);
    cluster.start_member(1);
    cluster.says(1, "is ready").await;
    cluster.kill(1);
    cluster.write_config(1, |config| config);
    cluster.start_member(1);
    let unknown = "lists members that the cluster does not have: 2, 3.";
    cluster.says(1, unknown).await;
    cluster.start_member(2);
    assert_eq!(cluster.ended(2).await, NO_PART);
    let log = cluster.log(2);
    let why = "the cluster exists already, and member 2 has not been added to it";
    assert!(log.contains(why), "{log}");

    cluster.kill(1);
    fs::remove_dir_all(cluster.data(1)).unwrap();
    fs::remove_dir_all(cluster.data(2)).unwrap();
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster.init(&[]);
    cluster.retrying_client().put("key", "value").await.unwrap();
    cluster.kill(1);
    cluster.kill(2);
    let aside = cluster.dir().join("aside");
    move_data(&cluster.data(1), &aside);
    move_data(&cluster.data(2), &cluster.data(1));
    move_data(&aside, &cluster.data(2));
    for (id, other) in [(1, 2), (2, 1)] {
        cluster.start_member(id);
        assert_eq!(cluster.ended(id).await, REFUSED);
        let why = format!("belongs to member {other} of cluster test, not to member {id}");
        assert!(cluster.log(id).contains(&why), "{}", cluster.log(id));
    }
    cluster.finish().await;
}

/// Returns a stopped cluster with one key. Without their identities, its data directories are those of release 0.1.
async fn cluster_without_identities() -> Cluster {
    let mut cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("key", "value").await.unwrap();
    for id in cluster.ids() {
        cluster.kill(id);
        fs::remove_file(cluster.data(id).join("identity")).unwrap();
        fs::remove_dir_all(cluster.data(id).join("copies")).unwrap();
    }
    cluster
}

#[simulated]
async fn directories_of_release_0_1_serve_once_all_members_have_started() {
    let mut cluster = cluster_without_identities().await;
    cluster.start_member(1);
    cluster.start_member(2);
    cluster
        .says(1, "not founded yet: waiting for member 3")
        .await;
    // The third member must not come with an empty directory.
    let aside = cluster.dir().join("aside");
    move_data(&cluster.data(3), &aside);
    cluster.start_member(3);
    assert_eq!(cluster.ended(3).await, NO_PART);
    assert_eq!(cluster.status(1).await.unwrap().leader, 0);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    move_data(&aside, &cluster.data(3));
    cluster.start_member(3);
    let held = cluster.retrying_client().get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn directories_of_release_0_1_serve_without_a_member_that_the_operator_gives_up() {
    let mut cluster = cluster_without_identities().await;
    for id in [1, 2] {
        cluster.start_member(id);
    }
    cluster.init(&[3]);
    let held = cluster.retrying_client().get("key").await.unwrap();
    assert_eq!(held.unwrap().value, "value");
}
