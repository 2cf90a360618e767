//! Members that have missed a replacement, return with an older directory, or are copies of running ones.

use crate::members::{Client, eventually, kill, log, start, url};
use quorate::testing::simulate;
use quorate_lockstep::Host;
use quorate_tests::uses_simulation;
use serde_json::json;
use std::fs::{self, File};
use std::process::Child;
use std::time::Duration;
use tokio::time::sleep;

fn secure_url(member: usize) -> String {
    format!("https://127.0.1.{member}:2380")
}

/// Starts a member whose peers use TLS, with the members `listed` in `--initial-cluster`.
fn start_secure(member: usize, listed: &[usize], state: &str) -> Child {
    std::env::set_current_dir(std::env::temp_dir()).unwrap();
    let name = format!("m{member}");
    let peers = Vec::from_iter(listed.iter().map(|it| format!("m{it}={}", secure_url(*it))));
    let mut command = crate::programs::command(env!("CARGO_BIN_EXE_quorate-etcd"));
    command.env("QUORATE_STORE_THREADS", "1");
    command.args(["--name", &name, "--data-dir", &name, "--peer-auto-tls"]);
    command.args(["--listen-client-urls", &url(member, 2379)]);
    command.args(["--listen-peer-urls", &secure_url(member)]);
    command.args(["--initial-cluster", &peers.join(",")]);
    command.args([
        "--initial-cluster-state",
        state,
        "--strict-reconfig-check=false",
    ]);
    command.stderr(File::create(format!("{name}.log")).unwrap());
    command.spawn().unwrap()
}

#[uses_simulation]
#[test]
fn with_tls_a_member_that_has_missed_a_replacement_learns_it_from_a_listed_member() {
    simulate(1, async || {
        let [mut first, mut second, mut third] =
            [1, 2, 3].map(|it| start_secure(it, &[1, 2, 3], "new"));
        for member in 1..=3 {
            Client(member, "").put("key", "first").await;
        }
        kill(&mut first);
        let (client, added) = (Client(2, ""), json!({ "peerURLs": [secure_url(4)] }));
        let succeeds = async |path, request: serde_json::Value| {
            let call = async || client.ask(path, request.clone()).await["code"].is_null();
            eventually(path, call).await;
        };
        succeeds("cluster/member/add", added).await;
        let fourth = start_secure(4, &[2, 3, 4], "existing");
        Client(4, "").put("key", "second").await;
        succeeds("cluster/member/remove", json!({ "ID": "3" })).await;
        Client(4, "").put("key", "third").await;
        third.wait().unwrap();
        kill(&mut second);

        first = start_secure(1, &[1, 2, 4], "new");
        Client(1, "").assert_has("key", "third").await;
        [first, fourth].iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_reverted_directory_is_refused() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start(it, 3, &[]));
        Client(1, "").put("key", "first").await;
        let dir = std::env::temp_dir();
        Host::TEST.copy_files(&dir.join("m1"), &dir.join("copy"), false);
        Client(1, "").put("key", "second").await;
        sleep(Duration::from_secs(8)).await;
        kill(&mut members[0]);
        fs::remove_dir_all("m1").unwrap();
        fs::rename("copy", "m1").unwrap();
        assert!(!start(1, 3, &[]).wait().unwrap().success());
        assert!(log(1).contains("is an older copy: member"), "{}", log(1));
        members[1..].iter_mut().for_each(kill);
    });
}

/// Starts the directory `m4` at a fourth address.
async fn copy_exits_with(words: &str) {
    let mut copy = start(4, 4, &[]);
    eventually(words, async || copy.try_wait().unwrap().is_some()).await;
    assert!(!copy.wait().unwrap().success());
    assert!(log(4).contains(words), "{}", log(4));
}

#[uses_simulation]
#[test]
fn a_copy_of_a_running_member_exits_and_the_cluster_continues() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start(it, 3, &[]));
        Client(1, "").put("key", "first").await;
        sleep(Duration::from_secs(16)).await;
        let dir = std::env::temp_dir();
        Host::TEST.copy_files(&dir.join("m1"), &dir.join("m4"), false);
        copy_exits_with("member 1 runs already").await;

        fs::write("m4/log/accept-older-copy", "").unwrap();
        copy_exits_with("cannot be accepted at").await;

        // With the flags of the original, the copy dials its peers.
        let advertised = format!("--initial-advertise-peer-urls={}", url(1, 2380));
        let mut clone = start(4, 4, &[&advertised]);
        let is_refused = async || log(2).contains("different copies of their cluster");
        eventually("the copy is refused", is_refused).await;
        kill(&mut clone);
        for member in 1..=3 {
            Client(member, "").put("key", "second").await;
        }
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_restarted_founder_without_its_volume_refuses_clients_until_it_is_accepted() {
    simulate(1, async || {
        let (mut first, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "old").await;
        let added = json!({ "peerURLs": [url(2, 2380)] });
        client.call("cluster/member/add", added).await;
        let start_second = || start(2, 2, &["--initial-cluster-state=existing"]);
        let mut second = start_second();
        Client(2, "").assert_has("key", "old").await;
        [&mut first, &mut second].into_iter().for_each(kill);
        fs::remove_dir_all("m1").unwrap();
        first = start(1, 1, &[]);
        client.put("key", "new").await;
        kill(&mut first);
        first = start(1, 1, &[]);
        client.assert_has("key", "new").await;

        second = start_second();
        let is_called = async || log(1).contains("has founded a second cluster");
        eventually("the earlier cluster calls", is_called).await;
        assert!(client.get("/health").await.contains("false"));
        for (path, request) in [
            ("kv/put", json!({ "key": "YQ==" })),
            ("kv/range", json!({ "key": "YQ==", "serializable": true })),
        ] {
            assert_eq!(client.ask(path, request).await["code"], 14, "{path}");
        }
        fs::write("m1/log/accept-older-copy", "").unwrap();
        let is_healthy = async || client.get("/health").await.contains("true");
        eventually("the new cluster serves", is_healthy).await;
        client.assert_has("key", "new").await;
        [first, second].iter_mut().for_each(kill);
    });
}
