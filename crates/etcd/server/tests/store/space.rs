//! A disk that clients have filled.

use crate::faults::{host, start_on_host};
use crate::grpc::call;
use crate::members::{Client, base64, eventually, kill, log, url};
use prost::Message;
use quorate::testing::simulate;
use quorate_etcd_core::pb;
use quorate_tests::uses_simulation;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;
use tonic::{Code, Status};

const VALUE_BYTES: usize = 1 << 20;

async fn put(key: usize) -> Result<(), Status> {
    put_with_lease(key, 0).await
}

async fn put_with_lease(key: usize, lease: i64) -> Result<(), Status> {
    let put = pb::PutRequest {
        lease,
        key: key.to_string().into(),
        value: vec![1; VALUE_BYTES].into(),
        ..Default::default()
    };
    let url = url(1, 2379);
    let put = call(&url, "/etcdserverpb.KV/Put", put.encode_to_vec());
    put.await.map(drop)
}

/// Puts keys from `first` on, and returns the first one that is refused.
async fn fill(first: usize) -> usize {
    let mut key = first;
    loop {
        if let Err(refusal) = put(key).await {
            assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
            return key;
        }
        key += 1;
        sleep(Duration::from_millis(200)).await;
    }
}

#[uses_simulation]
#[test]
fn a_full_disk_allows_a_snapshot_and_is_freed_by_deleting_every_other_key() {
    simulate(1, async || {
        host(1).limit_disk(Some(160 << 20));
        let (mut member, client) = (start_on_host(1, 1), Client(1, ""));
        client.put("small", "1").await;
        let keys = fill(0).await;
        assert!(keys > 16, "only {keys} keys fit");
        for key in (0..keys).step_by(2) {
            let key = base64(key.to_string());
            client.call("kv/deleterange", json!({ "key": key })).await;
        }
        // A deletion is swept only if the compaction is beyond it.
        let last = json!({ "key": base64("small") });
        let last = client.call("kv/deleterange", last).await;
        let compaction = json!({ "revision": last["header"]["revision"] });
        client.call("kv/compaction", compaction).await;
        for key in keys..keys + keys / 4 {
            eventually("a put is accepted", async || put(key).await.is_ok()).await;
        }

        // This comes last, because the simulation does not return the space of a file without a name.
        fill(2 * keys).await;
        let first = client.ask("maintenance/snapshot", json!({})).await;
        assert!(first["result"]["blob"].is_string(), "{first}");
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn a_leader_that_is_short_of_space_hands_over() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let leader = Client(1, "").leader().await;
        let follower = Client(leader % 3 + 1, "");
        host(leader).limit_disk(Some(40 << 20));
        let has_moved = async || ![0, leader].contains(&follower.leader().await);
        eventually("another member leads", has_moved).await;
        follower.put("key", "1").await;
        Client(leader, "").put("key", "2").await;
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn every_member_accepts_puts_while_a_majority_has_room_and_no_longer() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let leader = Client(1, "").leader().await;
        let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
        let key = json!({ "key": base64("key") });
        host(followers[0]).limit_disk(Some(40 << 20));
        sleep(Duration::from_secs(3)).await;
        let short = Client(followers[0], "");
        short.put("key", "1").await;
        assert!(short.get("/health").await.contains("NOSPACE"));

        host(followers[1]).limit_disk(Some(40 << 20));
        sleep(Duration::from_secs(3)).await;
        for client in [1, 2, 3].map(|it| Client(it, "")) {
            let refusal = client.ask("kv/put", key.clone()).await;
            assert_eq!(refusal["code"], Code::ResourceExhausted as i32, "{refusal}");
            client.assert_has("key", "1").await;
        }
        short.call("kv/deleterange", key).await;
        // A load balancer still sends reads and deletions to the member that has room.
        assert!(Client(leader, "").get("/health").await.contains("true"));
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_follower_gives_up_its_log_before_the_majority_fills_its_disk() {
    simulate(1, async || {
        // A member adapts its margins and the length of its files to its volume when it starts.
        let hosts = [1, 2, 3].map(host);
        hosts.iter().for_each(|it| it.limit_disk(Some(64 << 20)));
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let small = [2, 3][usize::from(Client(1, "").leader().await == 2)];
        hosts.iter().for_each(|it| it.limit_disk(None));
        // A put for a lease that does not exist takes room in the log only.
        for _ in 0..20 {
            let refusal = put_with_lease(0, 1).await.unwrap_err();
            assert_eq!(refusal.code(), Code::NotFound, "{refusal}");
        }
        host(small).limit_disk(Some(16 << 20));
        sleep(Duration::from_millis(1500)).await;
        for key in 0..10 {
            put(key).await.unwrap();
            sleep(Duration::from_millis(100)).await;
        }
        let has_exited = members[small - 1].try_wait().unwrap().is_some();
        assert!(!has_exited, "{}", log(small));
        Client(small, "").put("small", "1").await;
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn a_follower_that_the_majority_has_filled_exits_and_returns_once_it_has_space() {
    simulate(1, async || {
        let mut members = [1, 2, 3].map(|it| start_on_host(it, 3));
        let full = [2, 3][usize::from(Client(1, "").leader().await == 2)];
        host(full).limit_disk(Some(40 << 20));
        Client(full, "").put("small", "1").await;
        sleep(Duration::from_secs(2)).await;
        // This is enough for the log's copy of the value, but not for that of the store.
        host(full).limit_disk(Some(VALUE_BYTES as u64 * 3 / 2));
        put(0).await.unwrap();
        let has_exited = async || members[full - 1].try_wait().unwrap().is_some();
        eventually("the follower exits", has_exited).await;
        let said = log(full);
        assert!(said.contains("the cause: it has 0 MiB free"), "{said}");

        let key = json!({ "key": base64("0") });
        Client(1, "").call("kv/deleterange", key).await;
        Client(1, "").put("small", "2").await;
        host(full).limit_disk(None);
        members[full - 1] = start_on_host(full, 3);
        Client(full, "").assert_has("small", "2").await;
        members.iter_mut().for_each(kill);
    });
}
