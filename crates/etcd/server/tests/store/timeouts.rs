//! Deadlines of requests, and pings of idle clients. All times are those of the simulation.

use crate::members::{Client, base64, eventually, kill, start, url};
use axum::routing::post;
use futures_util::future::join_all;
use quorate::task;
use quorate::testing::simulate;
use quorate_lockstep::Host;
use quorate_tests::uses_simulation;
use serde_json::{Value, json};
use std::future::pending;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// Sends a request after `delay`, and returns the time until it has failed as unavailable.
async fn fails_after(client: Client<'_>, delay: Duration, path: &str, request: Value) -> Duration {
    sleep(delay).await;
    let began = Instant::now();
    let answer = client.ask(path, request).await;
    assert!(
        answer["code"] == 14 || answer["error"]["code"] == 14,
        "{answer}"
    );
    began.elapsed()
}

#[uses_simulation]
#[test]
fn a_member_that_cannot_commit_fails_its_requests_in_time_to_keep_a_lease() {
    simulate(1, async || {
        let host = |member| Host::named(&format!("m{member}"));
        let mut members = [1, 2, 3].map(|it| host(it).run(|| start(it, 3, &[])));
        let (leader, lease) = (Client(1, "").leader().await, json!({ "ID": 1 }));
        let (stalled, other) = (Client(leader, ""), Client(leader % 3 + 1, ""));
        other
            .call("lease/grant", json!({ "ID": 1, "TTL": 12 }))
            .await;

        host(leader).slow_disk(Duration::MAX);
        let renew = |client, delay| fails_after(client, delay, "lease/keepalive", lease.clone());
        let (first, queued, put, known) = tokio::join!(
            renew(stalled, Duration::ZERO),
            renew(stalled, SECOND),
            fails_after(
                stalled,
                Duration::ZERO,
                "kv/put",
                json!({ "key": base64("key") })
            ),
            renew(stalled, 6 * SECOND),
        );
        assert!(first.max(queued) < 6 * SECOND, "{first:?}, {queued:?}");
        assert!(put < 8 * SECOND && known < SECOND, "{put:?}, {known:?}");
        let renewed = other.ask("lease/keepalive", lease.clone()).await;
        assert_eq!(renewed["result"]["TTL"], "12", "{renewed}");

        host(leader).slow_disk(Duration::ZERO);
        for member in [1, 2, 3].into_iter().filter(|it| *it != other.0) {
            kill(&mut members[member - 1]);
        }
        let leaderless = renew(other, 4 * SECOND).await;
        assert!(leaderless < SECOND, "{leaderless:?}");
        kill(&mut members[other.0 - 1]);
    });
}

#[uses_simulation]
#[test]
fn an_expiry_does_not_overtake_a_keep_alive_that_waits_behind_another_and_opens_a_session() {
    simulate(1, async || {
        let host = |member| Host::named(&format!("m{member}"));
        let mut members = [1, 2, 3].map(|it| host(it).run(|| start(it, 3, &[])));
        let follower = Client(Client(1, "").leader().await % 3 + 1, "");
        for (id, ttl) in [(1, 60), (2, 6)] {
            let lease = json!({ "ID": id, "TTL": ttl });
            follower.call("lease/grant", lease).await;
        }
        sleep(Duration::from_millis(5_600)).await;
        (1..=3).for_each(|it| host(it).slow_disk(SECOND * 7 / 10));
        let renew = async |id, delay| {
            sleep(delay).await;
            follower.ask("lease/keepalive", json!({ "ID": id })).await
        };
        let (_, renewed) = tokio::join!(renew(1, Duration::ZERO), renew(2, SECOND / 10));
        assert_eq!(renewed["result"]["TTL"], "6", "{renewed}");
        members.iter_mut().for_each(kill);
    });
}

/// The member always has a caller that waits for a session, and there are several batches of expiries.
#[uses_simulation]
#[test]
fn a_member_with_a_stuck_disk_does_not_delay_each_batch_of_expiries() {
    simulate(1, async || {
        let host = |member| Host::named(&format!("m{member}"));
        let mut members = [1, 2, 3].map(|it| host(it).run(|| start(it, 3, &[])));
        let leader = Client(Client(1, "").leader().await, "");
        let stuck = Client(leader.0 % 3 + 1, "");
        stuck.put("key", "").await;
        for _ in 0..260 {
            leader.call("lease/grant", json!({ "TTL": 5 })).await;
        }
        host(stuck.0).slow_disk(Duration::MAX);
        let puts = join_all((0..8).map(async |second| {
            sleep(SECOND * second).await;
            loop {
                let put = json!({ "key": base64("key") });
                tokio::join!(stuck.ask("kv/put", put), sleep(SECOND));
            }
        }));
        let _: Result<Vec<()>, _> = timeout(30 * SECOND, puts).await;
        let left = leader.call("lease/leases", json!({})).await;
        assert_eq!(left["leases"].as_array().map_or(0, Vec::len), 0);
        host(stuck.0).slow_disk(Duration::ZERO);
        members.iter_mut().for_each(kill);
    });
}

#[uses_simulation]
#[test]
fn the_gateway_reports_a_timeout_as_an_error() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &[]), Client(1, ""));
        let lock = json!({ "name": base64("job") });
        client.call("lock/lock", lock.clone()).await;
        for (time, expected) in [
            ("2S", (504, 4)),
            ("30m", (504, 4)),
            ("1n", (504, 4)),
            ("2s", (400, 3)),
        ] {
            let header = format!("Grpc-Timeout: {time}\r\n");
            let (status, mut body) = client
                .send("POST", "/v3/lock/lock", &header, lock.clone())
                .await;
            assert_eq!(
                (status, body.json().await["code"].as_i64().unwrap()),
                expected,
                "{time}"
            );
        }
        let contenders = json!({ "key": base64("job/"), "range_end": base64("job0") });
        eventually("the waiters are withdrawn", async || {
            client.call("kv/range", contenders.clone()).await["count"] == "1"
        })
        .await;

        let watch = json!({ "create_request": { "key": base64("key") } });
        let (_, mut lines) = client
            .send("POST", "/v3/watch", "Grpc-Timeout: 1S\r\n", watch)
            .await;
        assert_eq!(lines.json().await["result"]["created"], true);
        assert_eq!(lines.json().await["error"]["code"], 4);
        kill(&mut member);
    });
}

/// Opens an idle connection of HTTP/2, and returns it when it gets its first ping.
async fn pinged(member: usize) -> TcpStream {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const PING: u8 = 6;
    let mut stream = TcpStream::connect(&url(member, 2379)["http://".len()..])
        .await
        .unwrap();
    stream
        .write_all(&[quorate_etcd::internals::PREFACE, &SETTINGS].concat())
        .await
        .unwrap();
    let mut head = [0; 9];
    while head[3] != PING {
        stream.read_exact(&mut head).await.unwrap();
        stream
            .read_exact(&mut vec![0; head[2].into()])
            .await
            .unwrap();
    }
    stream
}

#[uses_simulation]
#[test]
fn idle_clients_are_pinged_as_the_flags_say() {
    simulate(1, async || {
        let mut member = start(1, 1, &[]);
        Client(1, "").get("/livez").await;
        assert!(timeout(25 * SECOND, pinged(1)).await.is_err());
        kill(&mut member);

        member = start(
            1,
            1,
            &[
                "--grpc-keepalive-interval=3s",
                "--grpc-keepalive-timeout=1s",
            ],
        );
        Client(1, "").get("/livez").await;
        let began = Instant::now();
        let mut silent = timeout(4 * SECOND, pinged(1)).await.unwrap();
        assert!(began.elapsed() >= 3 * SECOND);
        let closed = timeout(2 * SECOND, silent.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok());
        kill(&mut member);
    });
}

#[uses_simulation]
#[test]
fn the_client_port_of_the_library_reports_timeouts_of_plain_http_and_pings_rarely() {
    simulate(1, async || {
        let listener = TcpListener::bind(&url(1, 2379)["http://".len()..])
            .await
            .unwrap();
        let routes = axum::Router::new()
            .route("/now", post(async || "done"))
            .route("/never", post(pending::<()>));
        task::spawn_in_test(quorate::node::serve_clients_with(
            routes.into(),
            listener,
            None,
            true,
            Some(quorate::process::Hosts::Local),
            pending(),
        ));
        let from_page = Client(1, "").send("POST", "/now", "origin: null\r\n", json!({}));
        assert_eq!(from_page.await.0, 403);
        for (path, expected) in [("/now", 200), ("/never", 504), ("/unknown", 404)] {
            let sent = Client(1, "").send("POST", path, "grpc-timeout: 1S\r\n", json!({}));
            assert_eq!(sent.await.0, expected, "{path}");
        }
        let began = Instant::now();
        pinged(1).await;
        assert_eq!(began.elapsed().as_secs(), 20);
    });
}
