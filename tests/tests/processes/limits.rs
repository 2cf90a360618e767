//! Limits that members meet: what they refuse, with which words, and the way back.

use crate::levels::define;
use quorate_kv::spaces::{Kind, Settings};
use quorate_kv::{Client, ClientOptions, ErrorKind, Level};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use std::net::TcpStream;
use std::time::Duration;
use tokio::time::sleep;

const MIB: usize = 1 << 20;

/// The exit status of a command at `endpoints`, and all that it prints.
pub(crate) fn run(endpoints: &[String], words: &str) -> (i32, String) {
    let output = Cluster::quorate()
        .args(words.split(' '))
        .env("QUORATE_ENDPOINTS", endpoints.join(","))
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(text).unwrap();
    (output.status.code().unwrap(), text)
}

#[simulated]
async fn full_disks_refuse_writes_with_the_reason_until_there_is_space_again() {
    let mut cluster = Cluster::create(Setup::default());
    let hosts = [1, 2, 3].map(|id| cluster.host(id));
    for id in cluster.ids() {
        // A member's reserve takes space only on a disk with a limit.
        cluster.host(id).limit_disk(Some(96 << 20));
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    client.put("a", "1").await.unwrap();
    let endpoints = cluster.endpoints();
    hosts.iter().for_each(|host| host.limit_disk(Some(0)));
    let writes = [
        "kv put b 2",
        "paxos propose day anna",
        "txn deposit 1/alice 100",
        "broadcast send hello",
    ];
    for words in writes {
        eventually(words, || async {
            let (code, said) = run(&endpoints, &format!("{words} --timeout 1"));
            (code == 3 && said.contains("is nearly full")).then_some(())
        })
        .await;
    }
    assert_eq!(client.get("a").await.unwrap().unwrap().value, "1");
    // A member starts on a full disk, because its reserve survives a power failure.
    for id in cluster.ids() {
        cluster.lose_power(id);
        cluster.start_member(id);
    }
    assert_eq!(client.get("a").await.unwrap().unwrap().value, "1");
    hosts.iter().for_each(|host| host.limit_disk(None));
    for words in writes {
        eventually(words, || async {
            (run(&endpoints, words).0 == 0).then_some(())
        })
        .await;
    }
    cluster.finish().await;
}

#[simulated]
async fn sigterm_stops_a_member_whose_write_waits_for_space() {
    let mut cluster = with_small_disks();
    let client = cluster.retrying_client();
    client.put("a", "1").await.unwrap();
    let [full, _] = cluster
        .others(cluster.leader().await.id)
        .try_into()
        .unwrap();
    cluster.host(full).limit_disk(Some(0));
    // This is more than the member's reserve.
    for _ in 0..3 {
        client.put("a", vec![1; MIB]).await.unwrap();
    }
    cluster.signal(full, rustix::process::Signal::TERM);
    let ended = cluster.ended(full).await;
    assert_eq!(ended.code, Some(74), "{}", cluster.log(full));
}

/// The length of the values with which clients fill a disk.
const VALUE_BYTES: usize = MIB / 8;

/// Members with 32 MiB of free space, of which 10 MiB are spare or in reserve.
fn with_small_disks() -> Cluster {
    let mut cluster = Cluster::create(Setup::default());
    for id in cluster.ids() {
        cluster.host(id).limit_disk(Some(32 << 20));
        cluster.start_member(id);
    }
    cluster
}

/// Puts new keys until they are refused although the members have had time for housekeeping. Returns their number.
async fn fill(client: &Client) -> usize {
    let (mut keys, mut has_waited) = (0, false);
    loop {
        match client.put(format!("k/{keys}"), vec![1; VALUE_BYTES]).await {
            Ok(_) if keys * VALUE_BYTES > 32 * MIB => panic!("the disks have no limit"),
            Ok(_) => (keys, has_waited) = (keys + 1, false),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::NoRoom, "{error}");
                if std::mem::replace(&mut has_waited, true) {
                    return keys;
                }
                sleep(Duration::from_secs(12)).await;
            }
        }
    }
}

#[simulated]
async fn disks_that_clients_have_filled_allow_reads_backups_and_deletes_which_free_them() {
    let cluster = with_small_disks();
    let client = cluster.retrying_client();
    // The record of this transaction must not keep the files of the log.
    for id in cluster.ids() {
        let words = format!("txn deposit {id}/alice 1");
        let deposit = || async { (run(&cluster.endpoints(), &words).0 == 0).then_some(()) };
        eventually(&words, deposit).await;
    }
    let keys = fill(&client).await;
    assert!(keys * VALUE_BYTES > 8 * MIB, "only {keys} keys fit");
    assert!(client.get("k/0").await.unwrap().is_some());
    let save = "backup save saved --without transactions";
    let (code, _, errors) = crate::backups::run(&cluster, &cluster, save);
    assert_eq!(code, 0, "{errors}");
    client.delete_prefix("k/").await.unwrap();
    sleep(Duration::from_secs(20)).await;

    // These values together are longer than the free space, so snapshots must begin in time.
    for _ in 0..200 {
        client.put("a", vec![2; VALUE_BYTES]).await.unwrap();
        sleep(Duration::from_millis(300)).await;
    }
}

#[simulated]
async fn deletes_free_the_disks_that_an_available_key_space_has_filled() {
    let cluster = with_small_disks();
    let client = cluster.retrying_client();
    define(&client, "k/", Kind::Ap, Settings::default()).await;
    let client = client.at(Level::Eventual);
    // A group has a room from its first compaction on.
    for _ in 0..200 {
        let put = || async { client.put("k/0", vec![2; VALUE_BYTES]).await.ok() };
        eventually("a value is overwritten", put).await;
        sleep(Duration::from_millis(100)).await;
    }
    for key in 0..fill(&client).await {
        client.delete(format!("k/{key}")).await.unwrap();
    }
    let put = || async { client.put("k/0", "1").await.ok() };
    eventually("a put is accepted", put).await;
}

#[simulated(or_real_time)]
async fn sessions_expire_after_a_warning_and_their_clients_go_on() {
    let mut cluster = Cluster::create(Setup::default());
    for id in cluster.ids() {
        cluster.write_config(id, |config| config + "max_sessions = 5\n");
        cluster.start_member(id);
    }
    let options = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: DEADLINE,
        ..ClientOptions::default()
    };
    let clients = [(); 7].map(|()| cluster.client(options));
    for client in clients.iter().chain(&clients[..1]) {
        client.put("a", "1").await.unwrap();
    }
    let has_warned = |id| cluster.log(id).contains("nine tenths of 5 sessions");
    assert!(cluster.ids().into_iter().any(has_warned));
    cluster.finish().await;
}

/// Idle connections take all that a leader may have open, but what its log and its peers need.
#[simulated]
async fn a_leader_without_free_connections_says_so_and_stays() {
    let mut cluster = Cluster::create(Setup::default());
    for id in cluster.ids() {
        cluster.start_member_under(id, &programs::with_open_files("40", "40"));
    }
    let client = cluster.retrying_client();
    client.put("a", "1").await.unwrap();
    let leader = cluster.leader().await;
    let address = cluster.client_address(leader.id).to_owned();
    let mut idle = Vec::new();
    let refused = "too many connections to this member";
    eventually("connections are refused", || {
        idle.extend((0..10).map(|_| TcpStream::connect(&address).unwrap()));
        let (_, said) = run(std::slice::from_ref(&address), "kv get a --timeout 1");
        async move { said.contains(refused).then_some(()) }
    })
    .await;
    // Over the connection that it has.
    client.put("a", "2").await.unwrap();
    drop(idle);
    eventually("connections are accepted again", || async {
        let (_, said) = run(std::slice::from_ref(&address), "kv get a --timeout 1");
        (said.trim() == "2").then_some(())
    })
    .await;
    assert_eq!(cluster.leader().await, leader);
    cluster.finish().await;
}

/// The test runs in real time, because members measure their real memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_refused_while_memory_is_short_and_deleting_helps() {
    if !quorate_skip::has_file("/proc/self/status", "the limit on memory") {
        return;
    }
    let mut cluster = Cluster::create(Setup::default());
    for id in cluster.ids() {
        cluster.write_config(id, |config| {
            format!("memory_bytes = {}\n{config}", 256 * MIB)
        });
        cluster.start_member(id);
    }
    let client = cluster.retrying_client();
    let key = |number: usize| format!("key/{number}");
    let mut stored = 0;
    let refused = loop {
        assert!(stored < 2_000, "MiB are stored");
        match client.put(key(stored), vec![7; MIB]).await {
            Ok(_) => stored += 1,
            Err(refused) => break refused.to_string(),
        }
    };
    let reason = "more than half of its limit of 256 MiB: delete something";
    assert!(refused.contains(reason), "{refused}");
    assert!(client.get(key(0)).await.unwrap().is_some());
    for number in 0..stored {
        client.delete(key(number)).await.unwrap();
    }
    eventually("writes are accepted again", || async {
        client.put("key", "value").await.ok()
    })
    .await;
    cluster.finish().await;
}
