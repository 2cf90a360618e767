//! Requests that a web page can make through a browser.

use crate::members::{Client, kill, start};
use quorate::testing::simulate;
use quorate_lockstep::Host;
use quorate_tests::uses_simulation;
use serde_json::json;

/// The statuses of a gRPC call and of a request for metrics from a page whose name resolves to the member.
async fn statuses(flags: &[&str]) -> [u16; 2] {
    let mut member = Host::named("m1").run(|| start(1, 1, flags));
    let client = Client(1, "");
    let host = "host: page.example\r\n";
    let grpc = format!("{host}origin: http://page.example\r\ncontent-type: application/grpc\r\n");
    let call = client.send("POST", "/etcdserverpb.KV/Range", &grpc, json!({}));
    let call = call.await.0;
    let metrics = client.send("GET", "/metrics", host, json!({})).await.0;
    kill(&mut member);
    [call, metrics]
}

#[uses_simulation]
#[test]
fn a_page_is_refused_by_default_and_the_flags_keep_their_meaning() {
    simulate(1, async || {
        assert_eq!(statuses(&[]).await, [403, 403]);
        assert_eq!(statuses(&["--host-whitelist=*"]).await, [403, 200]);
        assert_eq!(statuses(&["--host-whitelist=other"]).await, [421, 421]);
    });
}
