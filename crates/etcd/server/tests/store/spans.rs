//! etcd's flags for distributed tracing. The backend is a mock that keeps the bodies of the export's requests.

use crate::members::{Client, base64, command, eventually, kill};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::task;
use quorate::testing::simulate;
use quorate_tests::uses_simulation;
use serde_json::json;
use std::process::Stdio;
use std::time::Duration;
use tokio::net::TcpListener;

static RECEIVED: Mutex<Vec<u8>> = Mutex::new(Vec::new());

fn occurrences(text: &str) -> usize {
    let received = RECEIVED.lock();
    let windows = received.windows(text.len());
    windows.filter(|it| *it == text.as_bytes()).count()
}

#[uses_simulation]
#[test]
fn a_put_at_a_follower_continues_its_callers_trace_at_the_leader() {
    simulate(1, async || {
        let listener = TcpListener::bind("127.0.0.1:4400").await.unwrap();
        let keep = async |body: Bytes| RECEIVED.lock().extend(body);
        task::spawn_in_test(
            axum::serve(listener, axum::Router::new().fallback(keep)).into_future(),
        );
        let flags = [
            "--enable-distributed-tracing",
            "--distributed-tracing-address=127.0.0.1:4400",
            "--distributed-tracing-service-name=our-store",
        ];
        let mut members = [1, 2, 3].map(|it| {
            let mut command = command(it, 3, &flags);
            command.env("OTEL_RESOURCE_ATTRIBUTES", "service.instance.id=our-pod");
            command.stderr(Stdio::null()).spawn().unwrap()
        });
        let leader = Client(1, "").leader().await;
        let follower = Client(leader % 3 + 1, "");
        // By default, a request without a parent is not sampled.
        follower.put("secret", "secret").await;
        // The bytes of this trace id are sixteen times the letter T.
        let header = format!(
            "traceparent: 00-{}-00f067aa0ba902b7-01\r\ntracestate: a=1\r\ntracestate: b=2\r\n",
            "54".repeat(16)
        );
        let put = json!({ "key": base64("secret"), "value": base64("secret") });
        assert_eq!(
            follower.send("POST", "/v3/kv/put", &header, put).await.0,
            200
        );

        let names = [
            "etcdserverpb.KV/Put",
            "forward",
            "majority",
            "apply in store",
        ];
        let have_arrived = async || names.iter().all(|name| occurrences(name) > 0);
        eventually("both members export their spans", have_arrived).await;
        // The method is both the name of the server's span and its `rpc.method`.
        assert_eq!(names.map(occurrences), [2, 1, 1, 1]);
        assert!(occurrences("election") > 0, "elections are kept by default");
        assert!(occurrences(&"T".repeat(16)) >= 10 && occurrences("our-store") >= 2);
        assert!(occurrences("our-pod") >= 2 && occurrences("a=1,b=2") >= 10);

        // A task of its own writes the key of a lock.
        follower
            .call("lease/grant", json!({ "ID": 1, "TTL": 60 }))
            .await;
        let lock = json!({ "name": base64("secret"), "lease": 1 });
        follower.send("POST", "/v3/lock/lock", &header, lock).await;
        let has_write = async || occurrences("Lock/Lock") == 2 && occurrences("majority") == 2;
        eventually("the write of the lock is exported", has_write).await;

        // A second contender waits until the lease of the holder is revoked.
        follower
            .call("lease/grant", json!({ "ID": 2, "TTL": 60 }))
            .await;
        let lock = json!({ "name": base64("secret"), "lease": 2 });
        let revoke = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            follower.call("lease/revoke", json!({ "ID": 1 })).await;
        };
        tokio::join!(
            follower.send("POST", "/v3/lock/lock", &header, lock),
            revoke
        );
        eventually("the wait is exported", async || {
            occurrences("wait for lock") == 1
        })
        .await;

        let before = occurrences("local");
        let range = json!({ "key": base64("secret"), "serializable": true });
        follower.send("POST", "/v3/kv/range", &header, range).await;
        eventually("a read shows its level", async || {
            occurrences("local") > before
        })
        .await;

        let user = json!({ "name": "user", "password": "secret" });
        let added = follower.send("POST", "/v3/auth/user/add", &header, user);
        assert_eq!(added.await.0, 200);
        eventually("the hashing of the password is exported", async || {
            occurrences("hash password") == 1
        })
        .await;
        assert_eq!(occurrences("secret"), 0);
        members.iter_mut().for_each(kill);
    });
}
