//! The header `X-Scope-OrgID`: only a configured tenant may query.

use crate::support::{Running, request, start, trace};

/// The statuses of a request with spans and of a query.
fn statuses(collector: &Running, tenant: &str) -> [u16; 2] {
    let addresses = collector.collector.addresses();
    let post = collector
        .agent
        .post(format!("http://{}/v1/traces", addresses.http));
    let post = post
        .content_type("application/x-protobuf")
        .header("X-Scope-OrgID", tenant);
    let sent = post.send(&request(vec![trace(1, 0)])[..]);
    let get = collector
        .agent
        .get(format!("http://{}/tempo/api/search", addresses.query));
    [sent, get.header("X-Scope-OrgID", tenant).call()]
        .map(|answer| answer.unwrap().status().as_u16())
}

fn is_reported(collector: &Running) -> bool {
    let metrics = collector.get("/metrics").1;
    let mut findings = metrics
        .lines()
        .filter(|line| line.starts_with("quorate_collector_findings{"));
    findings.any(|line| line.contains("tenants") && !line.ends_with(" 0"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_that_names_a_tenant_needs_a_configured_one() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), "").await;
    assert_eq!(statuses(&collector, "a"), [200, 403]);
    assert_eq!(statuses(&collector, "b"), [200, 403]);
    assert_eq!(collector.get("/tempo/api/search").0, 200);
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_configured_tenant_refuses_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), "[tenant]\nid = \"a\"").await;
    assert!(!is_reported(&collector));
    assert_eq!(statuses(&collector, "b"), [403, 403]);
    assert!(is_reported(&collector));
    let findings = collector.get("/api/quorate/findings").1;
    let released_form = r#"[{"kind":"tenants","level":"warning","text":"#;
    assert!(findings.starts_with(released_form), "{findings}");
    assert_eq!(collector.get("/readyz").0, 200);
    assert_eq!(statuses(&collector, "a|b"), [403, 403]);
    assert_eq!(collector.metric("quorate_open_spans"), 0);
    assert_eq!(statuses(&collector, "a"), [200, 200]);
    assert_eq!(collector.get("/tempo/api/search").0, 200);
    collector.collector.stop().await.unwrap();
}
