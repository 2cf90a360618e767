//! The answers that clients must get in the tests of etcd that need its failpoints or files.
//!
//! `tests/etcd/suites/README.md` names those tests.

use crate::members::{Client, base64, eventually, kill, log, start, url};
use quorate::testing::simulate;
use quorate_etcd::internals::Tree;
use quorate_etcd_core::{Table, TableMut};
use quorate_lockstep::Host;
use quorate_tests::uses_simulation;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Child;
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn host(member: usize) -> Host {
    Host::named(&format!("m{member}"))
}

pub(crate) fn start_on_host(member: usize, size: usize) -> Child {
    host(member).run(|| start(member, size, &[]))
}

async fn status_of(client: Client<'_>, path: &str) -> u16 {
    client.send("GET", path, "", json!({})).await.0
}

async fn until_without_power(member: usize) {
    eventually("the power fails", async || !host(member).has_power()).await;
}

fn revision_of(response: &Value) -> i64 {
    let revision = response["header"]["revision"].as_str().unwrap();
    revision.parse().unwrap()
}

/// The hash of a member's keys and history, once it has all acknowledged writes.
async fn hash(member: usize) -> Value {
    let client = Client(member, "");
    client.call("kv/range", json!({ "key": base64("a") })).await;
    client.call("maintenance/hashkv", json!({})).await["hash"].take()
}

#[uses_simulation]
#[test]
fn a_stalled_leader_revokes_no_lease_and_a_member_that_is_cut_off_is_alive_but_not_ready() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let leader = Client(1, "").leader().await;
        let (follower, lease) = (Client(leader % 3 + 1, ""), json!({ "ID": 1 }));
        let grant = json!({ "ID": 1, "TTL": 5 });
        follower.call("lease/grant", grant).await;
        // The lease ends by the old leader's clock during the first part, and that member works again in the second.
        for (delay, seconds) in [(Duration::MAX, 7), (Duration::ZERO, 3)] {
            host(leader).slow_disk(delay);
            for _ in 0..seconds {
                follower.ask("lease/keepalive", lease.clone()).await;
                sleep(SECOND).await;
            }
        }
        let renewed = Client(leader, "").ask("lease/keepalive", lease).await;
        assert_eq!(renewed["result"]["TTL"], "5", "{renewed}");

        let leader = follower.leader().await;
        for other in [1, 2, 3].into_iter().filter(|it| *it != leader) {
            host(leader).cut(host(other), true);
            host(other).cut(host(leader), true);
        }
        for (path, expected) in [
            ("/health", 503),
            ("/readyz", 503),
            ("/health?serializable=true", 200),
            ("/livez", 200),
        ] {
            let status = status_of(Client(leader, ""), path).await;
            assert_eq!(status, expected, "{path}");
        }
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_keep_alive_does_not_confirm_a_lease_that_is_being_revoked() {
    simulate(1, async || {
        let (mut member, client) = (start_on_host(1, 1), Client(1, ""));
        let (grant, lease) = (json!({ "ID": 1, "TTL": 60 }), json!({ "ID": 1 }));
        client.call("lease/grant", grant).await;
        host(1).slow_disk(SECOND / 2);
        let renew = async {
            sleep(SECOND / 10).await;
            client.ask("lease/keepalive", lease.clone()).await
        };
        let (_, renewed) = tokio::join!(client.call("lease/revoke", lease.clone()), renew);
        let result = &renewed["result"];
        assert!(result["ID"] == "1" && result["TTL"].is_null(), "{renewed}");
        kill(&mut member);
    });
}

/// Compacts at a deletion, with a power failure before the next of `calls` writes and syncs, or else after the answer.
async fn interrupt_compactions(calls: &[u32]) {
    let (mut member, client) = (start_on_host(1, 1), Client(1, ""));
    let put = |key| json!({ "request_put": { "key": base64(format!("key{key}")) } });
    let (puts, key) = (Vec::from_iter((0..110).map(put)), base64("key0"));
    for &calls in calls {
        // The history is deleted in slices of 500 changes.
        for _ in 0..5 {
            client.call("kv/txn", json!({ "success": puts })).await;
        }
        let deletion = revision_of(&client.call("kv/deleterange", json!({ "key": key })).await);
        let compaction = json!({ "revision": deletion, "physical": true });
        host(1).lose_power_after(Some(calls));
        tokio::select! {
            _ = client.call("kv/compaction", compaction.clone()) => host(1).lose_power(),
            () = until_without_power(1) => {}
        }
        host(1).lose_power_after(None);
        member.wait().unwrap();
        member = start_on_host(1, 1);

        let all = json!({ "key": key, "range_end": base64("l"), "count_only": true });
        let found = client.call("kv/range", all).await;
        assert_eq!(revision_of(&found), deletion, "{calls}");
        assert_eq!(found["count"], "109", "{calls}");
        let event = &client.watch("key0", deletion).await.json().await["result"]["events"][0];
        assert_eq!(event["type"], "DELETE", "{calls}");
    }
    kill(&mut member);
}

#[uses_simulation]
#[test]
fn an_interrupted_compaction_keeps_the_revision_and_its_deletion() {
    simulate(1, async || interrupt_compactions(&[5]).await);
}

#[uses_simulation]
#[test]
#[ignore = "repeats a test with a power failure at each step"]
fn matrix_of_interrupted_compactions() {
    let calls = Vec::from_iter(0..14);
    simulate(1, async || interrupt_compactions(&calls).await);
}

/// Stops member 2 and damages its store, so that its next start needs an image.
fn discard_store(member: &mut Child) {
    kill(member);
    fs::remove_file("m2/store/version").unwrap();
}

#[uses_simulation]
#[test]
#[ignore = "restarts a member many times"]
fn matrix_of_faults_during_the_import_of_an_image() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let is_importing = async || Path::new("m2/store.partial").exists();
        // `None` is a failed sync. An import has about 70 writes and syncs.
        for calls in [None].into_iter().chain((0..90).step_by(11).map(Some)) {
            Client(2, "").put("before", format!("{calls:?}")).await;
            discard_store(&mut members[1]);
            host(2).slow_disk(SECOND / 20);
            members[1] = start_on_host(2, 3);
            eventually("the import begins", is_importing).await;
            host(2).slow_disk(Duration::ZERO);
            host(2).fail_next_sync(calls.is_none());
            host(2).lose_power_after(calls);
            sleep(SECOND).await;
            host(2).lose_power_after(None);
            host(2).fail_next_sync(false);
            kill(&mut members[1]);

            members[1] = start_on_host(2, 3);
            Client(2, "").put("after", format!("{calls:?}")).await;
            assert_eq!(hash(2).await, hash(1).await, "{calls:?}");
        }
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_store_that_differs_raises_the_alarm_and_its_member_is_alive_but_not_ready() {
    simulate(1, async || {
        // A third member would outvote the store, and it would be replaced at once.
        let (mut members, client) = ([1, 2].map(|it| start(it, 2, &[])), Client(2, ""));
        client.put("key", "right").await;
        kill(&mut members[1]);
        let reader = Tree::open("m2/store".as_ref()).unwrap().reader();
        let mut transaction = reader.begin();
        let changed = reader.scan(b"c", b"d", &mut |key, value| {
            let rest = value.strip_suffix(b"right").unwrap();
            transaction.put(key.to_vec(), &[rest, b"wrong"].concat());
            Ok(true)
        });
        changed.and_then(|()| transaction.commit()).unwrap();
        drop((reader, transaction));

        members[1] = start(2, 2, &[]);
        let alarm = json!({ "memberID": "2", "alarm": "CORRUPT" });
        eventually("the other member lists the alarm", async || {
            let listed = Client(1, "").ask("maintenance/alarm", json!({})).await;
            (listed["alarms"].as_array()).is_some_and(|it| it.contains(&alarm))
        })
        .await;
        eventually("the member is not ready", async || {
            client.get("/readyz").await == "[-]data_corruption failed: alarm activated: CORRUPT\n"
        })
        .await;
        assert_eq!(status_of(client, "/livez").await, 200);
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn members_connect_only_if_their_certificates_have_an_allowed_name() {
    simulate(1, async || {
        let peer = |member| url(member, 2380).replace("http", "https");
        let start = |member, rule: &str| {
            let listen = format!("--listen-peer-urls={}", peer(member));
            let cluster = format!("--initial-cluster=m1={},m2={}", peer(1), peer(2));
            start(member, 2, &["--peer-auto-tls", &listen, &cluster, rule])
        };
        let mut second = start(2, "--peer-cert-allowed-hostname=localhost");
        for (rule, refusal) in [
            ("--peer-cert-allowed-cn=other", "is not allowed"),
            ("--peer-cert-allowed-hostname=other", "allowed hosts"),
        ] {
            let mut first = start(1, rule);
            eventually(refusal, async || log(1).contains(refusal)).await;
            assert!(!log(1).contains("ready to serve"), "{}", log(1));
            kill(&mut first);
        }
        let mut first = start(1, "--peer-cert-allowed-cn=quorate-etcd");
        Client(2, "").put("key", "value").await;
        kill(&mut first);
        kill(&mut second);
    });
}

#[uses_simulation]
#[test]
fn members_with_a_full_log_volume_elect_a_new_leader() {
    if !quorate_skip::has_file("/dev/full", "a full log volume") {
        return;
    }
    simulate(1, async || {
        let mut members = Vec::from_iter((1..=3).map(|member| {
            let log = std::env::temp_dir().join(format!("m{member}.log"));
            std::os::unix::fs::symlink("/dev/full", log).unwrap();
            start_on_host(member, 3)
        }));
        Client(1, "").put("a", "1").await;
        let leader = Client(1, "").leader().await;
        kill(&mut members[leader - 1]);
        for member in (1..=3).filter(|member| *member != leader) {
            let client = Client(member, "");
            let is_ready = async || status_of(client, "/readyz").await == 200;
            eventually("the member has a leader", is_ready).await;
            client.put("a", "2").await;
        }
        members.remove(leader - 1).wait().unwrap();
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_member_with_a_hung_disk_ends_its_watches_and_refuses_new_ones() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let leader = Client(1, "").leader().await;
        let (hung, leader) = (Client(leader % 3 + 1, ""), Client(leader, ""));
        let mut watch = hung.watch("key", 0).await;
        host(hung.0).slow_disk(Duration::MAX);
        leader.put("other", "1").await;
        let end = watch.line().await;
        assert!(end.contains("request timed out"), "{end}");

        let create = json!({ "create_request": { "key": base64("key") } });
        let header = "grpc-metadata-hasleader: true\r\n";
        let (_, mut refused) = hung.send("POST", "/v3/watch", header, create).await;
        let refusal = refused.line().await;
        assert!(refusal.contains("no leader"), "{refusal}");
        let finding = "quorate_member_findings{kind=\"disk_stalled\",level=\"unready\"} 1";
        assert!(page(hung, "/metrics").await.contains(finding));

        host(hung.0).slow_disk(Duration::ZERO);
        let is_ready = async || status_of(hung, "/readyz").await == 200;
        eventually("the member is ready", is_ready).await;
        sleep(SECOND).await;
        hung.watch("key", 0).await;
        members.iter_mut().for_each(kill);
    });
}

async fn page(client: Client<'_>, path: &str) -> String {
    let (mut lines, mut page) = (client.open("GET", path, json!({})).await, String::new());
    loop {
        match lines.line().await {
            line if line.is_empty() => return page,
            line => page += &line,
        }
    }
}

#[uses_simulation]
#[test]
fn a_member_whose_directory_was_emptied_is_not_healthy_and_says_why() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        client.put("key", "value").await;
        assert_eq!(status_of(client, "/health").await, 200);
        fs::remove_dir_all("m1").unwrap();
        fs::create_dir("m1").unwrap();
        let is_unhealthy = async || status_of(client, "/health").await == 503;
        eventually("the member is not healthy", is_unhealthy).await;
        let status = client.call("maintenance/status", json!({})).await;
        let ready = page(client, "/readyz?verbose").await;
        for said in [status["errors"].to_string(), ready] {
            assert!(
                said.contains("CORRUPT") && said.contains("is gone"),
                "{said}"
            );
        }
        for write in ["/v3/kv/put", "/v3/kv/deleterange"] {
            let (_, mut answer) = client.send("POST", write, "", json!({"key": "a2V5"})).await;
            let refusal = answer.line().await;
            assert!(refusal.contains("is gone"), "{write}: {refusal}");
        }
        client.assert_has("key", "value").await;
        kill(&mut member);
    });
}
