//! etcd's flags for distributed tracing. The backend is a mock that keeps the bodies of the export's requests.

use crate::members::{Client, base64, eventually, kill, start};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::task;
use quorate::testing::simulate;
use quorate_tests::uses_simulation;
use serde_json::json;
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
        let mut members = [1, 2, 3].map(|it| start(it, 3, &flags));
        let leader = Client(1, "").leader().await;
        let follower = Client(leader % 3 + 1, "");
        // By default, a request without a parent is not sampled.
        follower.put("secret", "secret").await;
        // The bytes of this trace id are sixteen times the letter T.
        let header = format!(
            "traceparent: 00-{}-00f067aa0ba902b7-01\r\n",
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
        assert_eq!(names.map(occurrences), [1; 4]);
        assert!(occurrences(&"T".repeat(16)) >= 10 && occurrences("our-store") >= 2);
        assert_eq!(occurrences("secret"), 0);
        members.iter_mut().for_each(kill);
    });
}
