//! A restore that succeeds has restored everything, and one that cannot do so is refused.

use crate::backups::run;
use quorate::node::{Network, RestoreError};
use quorate::protocol::View;
use quorate::replica::{ChangeError, MembersChange, MembersListener};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_coordination::saga;
use quorate_kv::backup::RESTORING;
use quorate_kv::{Level, Map};
use quorate_process::task::{self, SpawnBoxed};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::free_addresses;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};
use std::fs;
use std::os::unix::fs::{FileTypeExt, symlink};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Runs a command that must succeed, and returns its standard output and standard error together.
fn done(cluster: &Cluster, line: &str) -> String {
    let (code, out, errors) = run(cluster, cluster, &format!("{line} --timeout 120"));
    assert_eq!(code, 0, "{line}: {errors}");
    out + &errors
}

const POLICIES: [&str; 3] = ["last-writer-wins", "merge-fields", "siblings"];

/// The keys and values of all AP spaces at member `id`.
fn available(cluster: &Cluster, id: u32) -> String {
    let at = cluster.client_address(id);
    let line = |policy| format!("kv range --prefix {policy}/ --level eventual --endpoints {at}");
    POLICIES
        .map(|it| run(cluster, cluster, &line(it)).1)
        .concat()
}

#[simulated]
async fn deleted_keys_of_ap_spaces_stay_restored_when_an_absent_member_returns() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    eventually("all members are connected", || async {
        client.delete_prefix("none").await.ok()
    })
    .await;
    for policy in POLICIES {
        done(
            &cluster,
            &format!("kv space define {policy}/ --kind ap --conflicts {policy}"),
        );
        for key in ["a", "b"] {
            done(
                &cluster,
                &format!("kv put {policy}/{key} {{\"n\":1}} --level eventual"),
            );
        }
    }
    until("a backup reaches all members", || {
        run(&cluster, &cluster, "backup save file --timeout 120").0 == 0
    })
    .await;
    until("member 1 has all keys", || {
        available(&cluster, 1).lines().count() == 6
    })
    .await;
    let saved = available(&cluster, 1);
    until("member 3 has all keys", || available(&cluster, 3) == saved).await;

    // Only member 3 has these writes, and only the others have the later deletions.
    cluster.kill(1);
    cluster.kill(2);
    let eventual = client.at(Level::Eventual);
    for policy in POLICIES {
        eventual.delete(format!("{policy}/a")).await.unwrap();
        eventual.put(format!("{policy}/c"), "{}").await.unwrap();
    }
    cluster.kill(3);
    cluster.start_member(1);
    cluster.start_member(2);
    cluster.leader().await;
    for policy in POLICIES {
        done(&cluster, &format!("kv delete {policy}/b --level eventual"));
    }
    let (code, _, errors) = run(&cluster, &cluster, "backup restore file --timeout 120");
    assert!(code == 1 && errors.contains("/: member 3"), "{errors}");
    let said = done(&cluster, "backup restore file --replace");
    assert!(said.contains("not reached: member 3 at"), "{said}");
    assert_eq!([1, 2].map(|id| available(&cluster, id)), [&saved[..]; 2]);

    cluster.start_member(3);
    until("member 3 has the restored keys", || {
        available(&cluster, 3) == saved
    })
    .await;
    // With all members running, a restore also undoes a deletion that may not be purged yet.
    done(&cluster, "kv delete last-writer-wins/a --level eventual");
    done(&cluster, "backup restore file");
    assert_eq!([1, 2, 3].map(|id| available(&cluster, id)), [&saved[..]; 3]);
}

#[simulated]
async fn sagas_wait_until_an_interrupted_restore_is_complete() {
    let calls = Arc::new(AtomicU32::new(0));
    let participant = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", participant.local_addr().unwrap());
    let counted = calls.clone();
    let agrees = async move || counted.fetch_add(1, Ordering::SeqCst).to_string();
    task::spawn_in_test(async {
        axum::serve(participant, axum::Router::new().fallback(agrees)).await
    });

    let old = Cluster::start(Setup::default());
    let steps = saga::parse_steps(&format!("[[step]]\ndo = '{url}/do'\nundo = '{url}/undo'"));
    saga::begin(&old.retrying_client(), "order", steps.unwrap())
        .await
        .unwrap();
    // More keys than a restore has in flight lie between the saga and the last key.
    let client = old.retrying_client();
    let mut puts = tokio::task::JoinSet::new();
    for number in 0..300 {
        let client = client.clone();
        puts.spawn_boxed(async move { client.put(format!("user/{number}"), "").await.unwrap() });
    }
    puts.join_all().await;
    done(&old, "kv put zone/last 1");
    done(&old, "kv snapshot save file");
    let restore = format!("backup restore {}", old.dir().join("file").display());

    let mut new = Cluster::create(Setup::default());
    for id in new.ids() {
        new.write_config(id, |config| {
            format!("{config}[sagas]\nparticipants = ['{url}']\n")
        });
        new.start_member(id);
    }
    let client = new.retrying_client();
    eventually("all members are connected", || async {
        client.delete_prefix("none").await.ok()
    })
    .await;
    // The last key cannot be written into this space, which interrupts the restore.
    done(&new, "kv space define zone/ --kind ap");
    let (code, _, errors) = run(&new, &new, &format!("{restore} --timeout 120"));
    assert!(code != 0 && errors.contains("not complete"), "{errors}");
    until("a worker has seen the saga", || {
        let waits = |id| new.log(id).contains("saga order waits until the restore");
        new.ids().into_iter().any(waits)
    })
    .await;
    until("the status names the restore", || {
        let (code, out, _) = run(&new, &new, "cluster status");
        code == 3 && out.contains("a restore of a backup is running or was interrupted")
    })
    .await;
    let (code, _, errors) = run(&new, &new, "backup save half --timeout 120");
    assert!(code == 3 && errors.contains("nothing is saved"), "{errors}");
    assert_eq!(calls.load(Ordering::SeqCst), 0);

    done(&new, "kv space remove zone/ --delete-keys");
    done(&new, &restore);
    assert_eq!(client.get(RESTORING).await.unwrap(), None);
    until("the saga runs", || calls.load(Ordering::SeqCst) > 0).await;
}

#[simulated(or_real_time)]
async fn a_backup_is_restored_into_a_cluster_of_which_a_member_has_never_connected() {
    let old = Cluster::start(Setup::default());
    done(&old, "kv space define carts/ --kind ap");
    done(&old, "kv put key value");
    done(&old, "backup save file");

    let mut new = Cluster::create(Setup::default());
    for id in [1, 2] {
        new.start_member(id);
    }
    done(&new, "cluster init --without 3");
    new.leader().await;
    let (code, _, errors) = run(&new, &old, "backup restore file --timeout 120");
    assert_eq!(code, 0, "{errors}");
    assert!(done(&new, "kv get key").contains("value"));
    assert!(done(&new, "kv space list").contains("carts/"));
}

#[simulated]
async fn keys_are_restored_with_the_time_to_live_that_they_had_in_the_backup() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    client.put("kept", "1").await.unwrap();
    done(&cluster, "backup save first");
    done(&cluster, "kv put kept 1 --ttl 40");
    done(&cluster, "kv put brief 1 --ttl 10");
    done(&cluster, "backup save all");
    done(&cluster, "kv snapshot save keys");
    cluster.caught_up(3, cluster.applied().await).await;
    cluster.kill_process(3);
    done(&cluster, "backup save stopped --config member3.toml");
    cluster.start_member(3);
    // The file has the same value without a lease.
    done(&cluster, "backup restore first --replace");
    sleep(Duration::from_secs(15)).await;

    let new = Cluster::start(Setup::default());
    for file in ["all", "keys", "stopped"] {
        let file = cluster.dir().join(file);
        let said = done(&new, &format!("backup restore {}", file.display()));
        assert!(said.contains("time to live has passed: 1"), "{said}");
        assert_eq!(run(&new, &new, "kv get brief").0, 1);
        assert_eq!(run(&new, &new, "kv get kept").0, 0);
        if !file.ends_with("stopped") {
            done(&new, "kv delete kept");
        }
    }
    sleep(Duration::from_secs(30)).await;
    assert_eq!(run(&new, &new, "kv get kept").0, 1);
    assert_eq!(run(&cluster, &cluster, "kv get kept").0, 0);
}

/// The test runs in real time, because named pipes are not simulated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_go_through_pipes_links_and_standard_output() {
    if !quorate_skip::has_file("/proc/self/fd", "a backup to Linux's /dev/stdout") {
        return;
    }
    let cluster = Cluster::start(Setup::default());
    done(&cluster, "kv put key value");
    let path = |name: &str| cluster.dir().join(name);
    fs::create_dir(path("volume")).unwrap();
    symlink("volume/target", path("link")).unwrap();
    assert!(
        programs::command("mkfifo")
            .arg(path("pipe"))
            .status()
            .unwrap()
            .success()
    );
    let check = |file: &str| {
        let said = done(&cluster, &format!("backup status {file}"));
        assert!(said.contains("keys: 1,"), "{said}");
        fs::remove_file(path(file)).unwrap();
    };
    for save in ["backup save", "kv snapshot save"] {
        done(&cluster, &format!("{save} link"));
        check("volume/target");

        let (pipe, copy) = (path("pipe"), path("copy"));
        let reader = std::thread::spawn(move || fs::write(copy, fs::read(pipe)?));
        done(&cluster, &format!("{save} pipe"));
        assert!(path("pipe").metadata().unwrap().file_type().is_fifo());
        reader.join().unwrap().unwrap();
        check("copy");

        for name in ["-", "/dev/stdout"] {
            let mut command = Cluster::quorate();
            command.current_dir(cluster.dir()).args(save.split(' '));
            command.args([name, "--timeout", "120", "--endpoints"]);
            let output = command.arg(cluster.endpoints().join(",")).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            fs::write(path("copy"), output.stdout).unwrap();
            let mut status = Cluster::quorate();
            status.stdin(fs::File::open(path("copy")).unwrap());
            assert!(
                status
                    .args(["backup", "status", "-"])
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
            check("copy");
        }
    }
    assert!(path("link").is_symlink() && !path("-").exists());
    for name in ["-", "pipe"] {
        let (code, _, errors) = run(&cluster, &cluster, &format!("backup restore {name}"));
        assert!(
            code == 2 && errors.contains("copy it to a file"),
            "{errors}"
        );
    }
}

#[simulated(or_real_time)]
fn the_refusal_to_restore_one_of_two_lost_members_names_the_way_out() {
    for (consensus, way_out) in [
        ("raft", "quorate member replace"),
        ("multi-paxos", "quorate backup save"),
        ("zab", "quorate backup save"),
    ] {
        let cluster = Cluster::create(Setup {
            consensus: Some(consensus),
            ..Setup::default()
        });
        let output = cluster.restore(1);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(3) && said.contains(way_out),
            "{said}"
        );
    }
}

/// A group whose views settle when the test says so.
struct Follower(watch::Receiver<u64>);

impl MembersListener for Follower {
    fn enter(&self, _: View) {}

    fn settled(&self) -> watch::Receiver<u64> {
        self.0.clone()
    }
}

/// The view never settles, so it is a finding, and a further change is refused too.
#[simulated]
async fn a_member_is_not_restored_while_the_membership_changes() {
    let (dir, addresses) = (tempfile::tempdir().unwrap(), free_addresses::<4>());
    let options = |id: u32, data: &str| {
        let members = (1..)
            .map(NodeId)
            .zip(addresses.iter().map(|[peer, _]| &peer[..]));
        NodeOptions::new("test", NodeId(id), members, dir.path().join(data))
    };
    let (settle, settled) = watch::channel(0);
    let mut replicas = Vec::new();
    for id in 1..=4 {
        let node = Node::open(options(id, &id.to_string())).await.unwrap();
        let replica = Replica::start(&node, GroupId(1), Tuning::default(), Map::new()).unwrap();
        replica.share_members_with(Follower(settled.clone()));
        node.connect();
        replicas.push(replica);
    }
    let mut change = MembersChange::default();
    change.remove.insert(NodeId(4));
    eventually("the log has the change", || async {
        for replica in &replicas {
            // The call ends only when the follower has settled.
            let _ =
                tokio::time::timeout(DEADLINE / 500, replica.as_leader().change_members(&change))
                    .await;
        }
        let has_changed = |it: &Replica<Map>| it.node().members().len() == 3;
        replicas[..3].iter().all(has_changed).then_some(())
    })
    .await;
    for replica in replicas.drain(2..) {
        replica.node().clone().shutdown().await.unwrap();
    }
    let read = quorate_kv::Query::Get { key: "key".into() };
    eventually("the others have a leader", || async {
        replicas[0].query(read.clone()).await.ok()
    })
    .await;

    let is_stopped = |it: &Replica<Map>| it.findings().iter().any(|it| it.kind == "view_stopped");
    until("the view is reported", || replicas.iter().all(is_stopped)).await;
    change.remove.insert(NodeId(3));
    let mut results = Vec::new();
    for replica in &replicas {
        results.push(replica.as_leader().change_members(&change).await);
    }
    let refusal = Err(ChangeError::ViewStopped(NodeId(3)));
    assert!(results.contains(&refusal), "{results:?}");

    let restore = || Node::restore_in(options(3, "new"), Network::new());
    let refused = restore().await.err().unwrap();
    assert!(
        matches!(refused, RestoreError::MembershipChanging),
        "{refused}"
    );
    settle.send_replace(1);
    let restored = restore().await.unwrap();
    assert!(!replicas.iter().any(is_stopped));
    for node in replicas.iter().map(Replica::node).chain([&restored]) {
        node.clone().shutdown().await.unwrap();
    }
}
