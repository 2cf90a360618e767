//! Commands that an operator's script runs before the members have started.

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use rustix::process::Signal;
use std::process::Stdio;
use std::time::Duration;

use super::backups::run;

/// Runs `quorate` while all members are down, and then starts them. Returns its exit status and its standard error.
async fn run_before_start(cluster: &mut Cluster, line: &str) -> (Option<i32>, String) {
    for id in cluster.ids() {
        if cluster.runs(id) {
            cluster.kill_process(id);
        }
    }
    let mut command = Cluster::quorate();
    command.env("QUORATE_ENDPOINTS", cluster.endpoints().join(","));
    command.args(line.split(' ')).args(["--timeout", "60"]);
    command.current_dir(cluster.dir()).stdout(Stdio::null());
    let command = std::thread::spawn(move || command.output().unwrap());
    // This is longer than a member may take to report its status.
    tokio::time::sleep(Duration::from_secs(5)).await;
    for id in cluster.ids() {
        match id {
            1..=3 => cluster.start_member(id),
            _ => cluster.start_joining(id),
        }
    }
    let output = command.join().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    (output.status.code(), errors)
}

#[simulated]
async fn backups_and_hand_overs_wait_for_the_members() {
    let mut old = Cluster::start(Setup::default());
    old.retrying_client().put("key", "value").await.unwrap();
    let mut new = Cluster::create(Setup::default());
    let save = format!("backup save {}", new.dir().join("saved").display());
    for line in ["cluster hand-over", &save] {
        let (status, errors) = run_before_start(&mut old, line).await;
        assert_eq!(status, Some(0), "{line}: {errors}");
    }
    old.finish().await;

    let (status, errors) = run_before_start(&mut new, "backup restore saved").await;
    assert_eq!(status, Some(0), "{errors}");
    let restored = new.retrying_client().get("key").await.unwrap();
    assert_eq!(restored.unwrap().value, "value");
    new.finish().await;
}

#[simulated]
async fn a_removal_that_has_waited_still_protects_the_members_data() {
    let mut cluster = Cluster::start(Setup::default());
    let (status, _, errors) = run(&cluster, &cluster, "txn deposit 3/anna 5 --timeout 60");
    assert_eq!(status, 0, "{errors}");

    let (status, errors) = run_before_start(&mut cluster, "member remove 3").await;
    assert_eq!(status, Some(3), "{errors}");
    assert!(errors.contains("nowhere else"), "{errors}");
    let (_, balance, errors) = run(&cluster, &cluster, "txn get 3/anna --timeout 60");
    assert_eq!(balance.trim(), "5", "{errors}");
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn an_addition_waits_for_the_members() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.retrying_client().put("key", "value").await.unwrap();
    let written = cluster.applied().await;
    let new = cluster.join_member(&[1, 2, 3]);

    let (status, errors) = run_before_start(&mut cluster, "member add 4").await;
    assert_eq!(status, Some(0), "{errors}");
    cluster.caught_up(new, written).await;
    cluster.finish().await;
}

#[simulated]
async fn a_command_that_gives_up_names_only_the_members_that_hang() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    for id in [2, 3] {
        cluster.signal(id, Signal::STOP);
    }
    // The timeout passes during the second survey.
    let (status, _, errors) = run(&cluster, &cluster, "backup save saved --timeout 3");
    assert_eq!(status, 3, "{errors}");
    let named = [1, 2, 3].map(|id| errors.contains(cluster.client_address(id)));
    assert_eq!(named, [false, true, true], "{errors}");
    for id in [2, 3] {
        cluster.signal(id, Signal::CONT);
    }
    cluster.finish().await;
}
