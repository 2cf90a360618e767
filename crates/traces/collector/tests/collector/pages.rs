//! Requests that a web page can make through a browser.

use crate::support::{Running, request, start_with, trace};

/// The statuses of a query and of spans from a page whose name resolves to loopback, of spans from a page of another origin, and
/// of an SDK's spans under a public name.
fn statuses(collector: &Running) -> [u16; 4] {
    let addresses = collector.collector.addresses();
    let query = (collector.agent).get(format!("http://{}/api/services", addresses.query));
    let query = query.header("host", "page.example").call();
    let send = |headers: &[(&str, &str)]| {
        let mut post = (collector.agent).post(format!("http://{}/v1/traces", addresses.http));
        for (name, value) in headers {
            post = post.header(*name, *value);
        }
        let post = post.content_type("application/x-protobuf");
        post.send(&request(vec![trace(1, 0)])[..])
    };
    let (host, origin) = (("host", "page.example"), ("origin", "http://page.example"));
    [query, send(&[host, origin]), send(&[origin]), send(&[host])]
        .map(|answer| answer.unwrap().status().as_u16())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_of_other_sites_are_refused_unless_the_operator_allows_them() {
    let allowed = "[intake]\ncors_origins = ['http://page.example']";
    for (sections, plain_text, expected) in [
        ("", false, [403, 403, 403, 200]),
        (allowed, false, [403, 200, 200, 200]),
        ("", true, [200; 4]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let collector = start_with(dir.path(), sections, |it| it.plain_text = plain_text).await;
        assert_eq!(statuses(&collector), expected);
        collector.collector.stop().await.unwrap();
    }
}
