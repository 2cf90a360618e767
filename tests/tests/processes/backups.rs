//! One backup of all services, and commands that name what they leave out or would discard.

use quorate_tests::cluster::{Cluster, Setup, UNREPLICATED_TRANSACTIONS};
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;
use tokio::time::sleep;

/// Runs `quorate` in the directory `dir` against `cluster`. Returns the exit status, standard output and standard error.
pub(super) fn run(cluster: &Cluster, dir: &Cluster, line: &str) -> (i32, String, String) {
    let mut command = Cluster::quorate();
    command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    let output = command
        .current_dir(dir.dir())
        .args(line.split(' '))
        .output();
    let output = output.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    (code, text(output.stdout), text(output.stderr))
}

/// Like [`run`], for a command that must succeed.
fn done(cluster: &Cluster, dir: &Cluster, line: &str) -> (String, String) {
    let (code, out, errors) = run(cluster, dir, &format!("{line} --timeout 60"));
    assert_eq!(code, 0, "{line}: {errors}");
    (out, errors)
}

async fn messages(cluster: &Cluster) -> Vec<String> {
    let feed = quorate_feed::Client::new(cluster.endpoints(), Default::default()).unwrap();
    let retained = feed.retained().await.unwrap().into_iter();
    let texts = retained.map(|one| format!("{}: {}", one.author, one.body.escape_ascii()));
    texts.collect()
}

#[simulated]
async fn all_services_are_restored_from_a_cluster_and_from_a_survivor() {
    let mut old = Cluster::start(Setup::default());
    done(&old, &old, "kv put key value");
    let at_survivor = format!("--endpoints {}", old.client_address(3));
    done(&old, &old, &format!("paxos propose job anna {at_survivor}"));
    // These fill more than one page of a listing.
    let large = "x".repeat(60 << 10);
    let options = quorate_register::ClientOptions {
        timeout: DEADLINE,
        ..Default::default()
    };
    let registers = quorate_register::Client::new([old.client_address(3)], options).unwrap();
    for number in 0..20 {
        registers.propose(number.to_string(), &large).await.unwrap();
    }
    for message in ["anna question", "berta answer"] {
        done(
            &old,
            &old,
            &format!("feed send --as {message} {at_survivor}"),
        );
    }
    old.caught_up(3, old.applied().await).await;
    old.kill(1);
    let (code, _, errors) = run(&old, &old, "backup save running --timeout 60");
    assert!(
        code == 1 && errors.contains("--without 'absent-members'"),
        "{errors}"
    );
    let save = "backup save running --json --without absent-members --without transactions";
    let (saved, _) = done(&old, &old, save);
    let saved: Value = serde_json::from_str(&saved).unwrap();
    let counts = ["keys", "registers", "messages"].map(|name| &saved[name]);
    assert_eq!(counts, [1, 21, 2]);

    old.kill(2);
    old.signal(3, Signal::TERM);
    old.ended(3).await;
    let config = format!("--config {}", old.config(3).display());
    done(&old, &old, &format!("backup save survivor {config}"));
    let (_, errors) = done(&old, &old, &format!("kv snapshot save keys {config}"));
    assert!(errors.contains("registers and the feed too"), "{errors}");
    let (code, _, errors) = run(&old, &old, &format!("kv snapshot save survivor {config}"));
    assert!(code == 2 && errors.contains("would be lost"), "{errors}");

    for file in ["running", "survivor"] {
        let new = Cluster::start(Setup::default());
        new.leader().await;
        // The second restore finds everything there.
        for written in [1, 0] {
            let (out, errors) = done(&new, &old, &format!("backup restore {file} --json"));
            assert!(errors.contains("the stores for transactions"), "{errors}");
            assert_eq!(
                serde_json::from_str::<Value>(&out).unwrap()["written"],
                written
            );
        }
        let item = new.retrying_client().get("key").await.unwrap().unwrap();
        assert_eq!(item.value, "value");
        assert_eq!(run(&new, &old, "paxos propose job berta").0, 1);
        assert_eq!(done(&new, &old, "paxos read 9 --raw").0, large);
        assert_eq!(messages(&new).await, ["anna: question", "berta: answer"]);
    }

    let other = Cluster::start(Setup::default());
    done(&other, &old, "paxos propose job berta");
    let (code, _, errors) = run(&other, &old, "backup restore running");
    assert!(code == 1 && errors.contains("the register job"), "{errors}");
    assert_eq!(other.retrying_client().get("key").await.unwrap(), None);
    let (_, errors) = done(&other, &old, "backup restore running --replace");
    assert!(
        errors.contains("not restored: the register job"),
        "{errors}"
    );
    let (_, errors) = done(&other, &old, "backup restore keys");
    assert!(errors.contains("not in the file: registers"), "{errors}");
}

#[simulated]
async fn keys_of_transactions_fail_a_backup_and_the_removal_of_their_stopped_member() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    done(&cluster, &cluster, "txn deposit 3/alice 100");
    let lacks_keys = |cluster: &Cluster, options: &str| {
        let line = format!("backup save file --timeout 60{options}");
        let (code, _, errors) = run(cluster, cluster, &line);
        assert!(
            code == 1 && errors.contains("--without 'transactions'"),
            "{errors}"
        );
        done(
            cluster,
            cluster,
            &format!("backup save file --without transactions{options}"),
        );
    };
    lacks_keys(&cluster, "");
    cluster.kill(3);
    lacks_keys(&cluster, "");
    lacks_keys(&cluster, " --config member3.toml");
    let (code, _, errors) = run(&cluster, &cluster, "member remove 3");
    let is_explained = errors.contains("may have keys") && errors.contains("--force");
    assert!(code == 3 && is_explained, "{errors}");
    let errors = eventually("the member is removed", || async {
        let (code, _, errors) = run(&cluster, &cluster, "member remove 3 --force");
        (code == 0).then_some(errors)
    });
    assert!(errors.await.contains("are lost"));
}

/// Restarts the members `ids` with the default configuration, and gives them time for their reports on stored keys.
async fn restart_with_defaults(cluster: &mut Cluster, ids: &[u32]) {
    for &id in ids {
        if cluster.runs(id) {
            cluster.kill(id);
        }
        cluster.write_config(id, |config| config.replace(UNREPLICATED_TRANSACTIONS, ""));
        cluster.start_member(id);
    }
    cluster.leader().await;
    sleep(Duration::from_secs(15)).await;
}

#[simulated]
async fn an_absent_member_fails_a_backup_only_while_it_has_keys_of_transactions() {
    let mut cluster = Cluster::start(Setup::default());
    // No other member takes part in this transaction, and none accepts keys afterwards, as after an upgrade from 0.9.
    done(&cluster, &cluster, "txn deposit 3/alice 100");
    restart_with_defaults(&mut cluster, &[1, 2, 3]).await;
    cluster.kill(3);
    restart_with_defaults(&mut cluster, &[1, 2]).await;
    assert_backup_lacks_keys(&cluster);

    restart_with_defaults(&mut cluster, &[3]).await;
    let mut delete = Cluster::quorate();
    delete.args(["txn", "run", "3: delete alice", "--endpoints"]);
    let deleted = delete.arg(cluster.client_address(3)).output().unwrap();
    assert!(deleted.status.success(), "{deleted:?}");
    restart_with_defaults(&mut cluster, &[3]).await;
    cluster.kill(3);
    done(&cluster, &cluster, "backup save file");
}

#[simulated]
async fn a_plain_key_value_cluster_is_saved_while_a_member_is_down() {
    let mut cluster = Cluster::create(Setup::default());
    restart_with_defaults(&mut cluster, &[1, 2, 3]).await;
    done(&cluster, &cluster, "kv put key value");
    assert_eq!(run(&cluster, &cluster, "txn deposit 3/alice 100").0, 2);
    cluster.kill(3);
    done(&cluster, &cluster, "backup save file");
    restart_with_defaults(&mut cluster, &[1, 2]).await;
    done(&cluster, &cluster, "backup save file");
}

#[simulated]
async fn a_new_cluster_is_saved_without_a_founder_that_has_never_reported() {
    for without in [&[][..], &[3]] {
        let mut cluster = Cluster::create(Setup::default());
        cluster.defer_init();
        for id in [1, 2, 3].into_iter().filter(|id| !without.contains(id)) {
            cluster.write_config(id, |config| config.replace(UNREPLICATED_TRANSACTIONS, ""));
            cluster.start_member(id);
        }
        cluster.init(without);
        if cluster.runs(3) {
            cluster.kill(3);
        }
        done(&cluster, &cluster, "backup save file");
    }
}

fn assert_backup_lacks_keys(cluster: &Cluster) {
    let (code, _, errors) = run(cluster, cluster, "backup save file --timeout 60");
    assert!(
        code == 1 && errors.contains("--without 'transactions'"),
        "{code}: {errors}"
    );
}

#[simulated]
async fn a_member_that_is_down_during_the_upgrade_fails_a_backup() {
    let mut cluster = Cluster::start(Setup::default());
    done(&cluster, &cluster, "txn deposit 3/alice 100");
    sleep(Duration::from_secs(10)).await;
    (1..=3).for_each(|id| cluster.kill(id));
    // Release 0.9 has no such files.
    for (id, peer) in [(1, 2), (1, 3), (2, 1), (2, 3)] {
        std::fs::remove_file(cluster.data(id).join(format!("keys-at-{peer}"))).unwrap();
    }
    restart_with_defaults(&mut cluster, &[1, 2]).await;
    assert_backup_lacks_keys(&cluster);
}

#[simulated]
async fn an_outdated_report_does_not_hide_the_keys_of_an_absent_member() {
    let mut cluster = Cluster::create(Setup::default());
    restart_with_defaults(&mut cluster, &[1, 2, 3]).await;
    // Member 2 misses the time in which the others accept keys.
    (1..=3).for_each(|id| cluster.kill(id));
    for id in [1, 3] {
        cluster.write_config(id, |config| config);
        cluster.start_member(id);
    }
    sleep(Duration::from_secs(5)).await;
    done(&cluster, &cluster, "txn deposit 3/alice 100");
    cluster.kill(3);
    restart_with_defaults(&mut cluster, &[1, 2]).await;
    assert_backup_lacks_keys(&cluster);
}

#[simulated]
async fn an_unknown_name_of_an_omission_is_refused() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    cluster.kill(3);
    for (save, name) in [
        ("backup save file", "nonsense"),
        ("backup save file", "feed"),
        ("backup save file --config member3.toml", "group-1"),
        ("kv snapshot save keys", "ap_spaces"),
    ] {
        let (code, _, errors) = run(&cluster, &cluster, &format!("{save} --without {name}"));
        let is_explained = errors.contains(name) && errors.contains("absent-members");
        assert!(code == 2 && is_explained, "{save}: {errors}");
    }
    assert!(cluster.dir().join("file").exists());
    let unneeded = "--without transactions --without group-100 --without expiring-keys";
    done(&cluster, &cluster, &format!("backup save file {unneeded}"));
}
