//! What members record under kills, stops and broken networks is what was specified.

use quorate::NodeId;
use quorate::protocol::driver::event_logs;
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::programs;
use quorate_tests::progress::Progress;
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

/// A directory that outlasts the simulation. The check runs outside, because it starts Java.
const RECORDING: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/conform");

/// Starts a writer that takes its time, because each of its requests is replayed in a specification.
fn start_writer(cluster: &Cluster) -> Arc<Progress> {
    let (client, progress) = (cluster.retrying_client(), Arc::<Progress>::default());
    let counted = progress.clone();
    task::spawn_in_test(async move {
        while counted.proceed().await {
            let number = counted.count();
            let key = format!("key {}", number % 5);
            let done = match number % 4 {
                0 => client.get(key).await.is_ok(),
                _ => client.put(key, number.to_string()).await.is_ok(),
            };
            if done {
                counted.record();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    progress
}

fn conform(options: &[&str]) -> Output {
    let mut command = Cluster::quorate();
    command.args(["conform", RECORDING]).args(options);
    command.output().expect("quorate can be run")
}

fn result(output: &Output) -> Value {
    let said = String::from_utf8_lossy(&output.stderr);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {said}"))
}

async fn crashes_and_stops(cluster: &mut Cluster, writer: &Progress) {
    let first = cluster.leader().await;
    writer.more(20).await;
    cluster.kill(first.id);
    let second = cluster.leader_after(first.term).await;
    writer.more(20).await;
    cluster.start_member(first.id);
    writer.more(20).await;

    cluster.signal(second.id, Signal::STOP);
    cluster.leader_after(second.term).await;
    writer.more(20).await;
    cluster.signal(second.id, Signal::CONT);
    writer.more(20).await;
}

async fn network_faults(cluster: &Cluster, writer: &Progress) {
    let leader = cluster.leader().await;
    cluster.partition(leader.id, true);
    let next = cluster.leader_after(leader.term).await;
    writer.more(20).await;
    cluster.partition(leader.id, false);
    writer.more(20).await;

    let follower = cluster.others(next.id)[0];
    cluster.host(next.id).cut(cluster.host(follower), true);
    writer.more(40).await;
    cluster.host(next.id).cut(cluster.host(follower), false);

    let links = cluster.links(follower, &cluster.others(follower));
    links.limit(Some(300));
    writer.more(20).await;
    links.reset();
    writer.more(20).await;
    links.limit(None);
    writer.more(20).await;
}

#[tokio::main(worker_threads = 2)]
async fn record() {
    let mut cluster = Cluster::start(Setup {
        event_log: true,
        ..Setup::default()
    });
    let writer = start_writer(&cluster);
    crashes_and_stops(&mut cluster, &writer).await;
    network_faults(&cluster, &writer).await;
    for id in cluster.ids() {
        cluster.kill(id);
    }
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    writer.more(20).await;
    for id in cluster.ids() {
        cluster.kill(id);
    }
    copy_recording(&cluster);
}

/// Copies the event logs and the configurations to [`RECORDING`].
fn copy_recording(cluster: &Cluster) {
    if Path::new(RECORDING).exists() {
        fs::remove_dir_all(RECORDING).unwrap();
    }
    fs::create_dir_all(RECORDING).unwrap();
    for id in cluster.ids() {
        let mut copy = programs::command("cp");
        copy.arg("-r").arg(cluster.events(id)).arg(RECORDING);
        assert!(copy.status().unwrap().success());
        let config = fs::read_to_string(cluster.config(id)).unwrap();
        let config = config.replace(cluster.dir().to_str().unwrap(), RECORDING);
        fs::write(format!("{RECORDING}/member{id}.toml"), config).unwrap();
    }
}

#[quorate_tests::uses_simulation]
#[test]
fn what_members_record_under_faults_conforms_to_the_specification() {
    quorate_lockstep::simulate(1, record);
    let checked = conform(&["--json"]);
    let report = result(&checked);
    println!("{report:#}");
    assert_eq!(report["findings"].as_array().map(Vec::len), Some(0));
    for member in report["members"].as_array().expect("members") {
        assert_eq!(member["identical"], true);
        assert!(member["incarnations"].as_u64() >= Some(2));
    }
    let specification = &report["specification"];
    if let Some(why) = specification["skipped"].as_str() {
        assert!(!why.contains("postponed calls"), "{why}");
        quorate_skip::skip("the check against the specification", why);
        assert_eq!(checked.status.code(), Some(1), "undecided is not well");
    } else {
        let checked_steps = &specification["checked"];
        assert_eq!(checked_steps["steps"], checked_steps["validated"]);
        assert_eq!(checked.status.code(), Some(0));
    }
    assert!(report["matched"].as_u64() > Some(500) && report["committed"].as_u64() > Some(100));

    altered_logs_do_not();
}

/// Each of these is one line of one log.
fn altered_logs_do_not() {
    let logs = event_logs(
        &Path::new(RECORDING).join("events2"),
        NodeId(2),
        quorate_server::KV,
    );
    let log = logs.unwrap().remove(0);
    let text = fs::read_to_string(&log).unwrap();
    let lines: Vec<&str> = text.lines().collect();
    let at = lines.iter().position(|line| line.contains("persist "));
    let at = at.expect("a member that wrote something");
    let altered = lines[at].replacen("persist ", "persist 00", 1);
    let change = |with: &[&str]| [&lines[..at], with, &lines[at + 1..]].concat().join("\n") + "\n";
    for changed in [change(&[&altered]), change(&[])] {
        fs::write(&log, changed).unwrap();
        let refuted = conform(&["--json", "--no-spec"]);
        assert_eq!(refuted.status.code(), Some(1));
        let report = result(&refuted);
        assert_eq!(report["findings"][0]["part"], "replay", "{report:#}");
        assert_eq!(report["findings"][0]["member"], 2);
    }
    fs::write(&log, text).unwrap();
    let restored = conform(&["--no-spec"]);
    assert_eq!(restored.status.code(), Some(0));
}
