//! A collector cluster in AP mode: a node in a minority accepts spans, and their traces are completed later.

use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::simulated;
use quorate_tests::wait::until;
use rustix::process::Signal;

use super::{all_have, first_traces, said, sealed_with, spans};

const AP: &str = "mode = \"ap\"\n";

/// Searches all traces at `node`, and returns the JSON of the answer as text.
fn search(cluster: &CollectorCluster, node: usize) -> String {
    cluster.nodes[node]
        .json("/api/quorate/search?limit=1")
        .unwrap_or_default()
        .to_string()
}

#[simulated]
async fn spans_that_a_minority_has_accepted_complete_their_traces_afterwards() {
    let mut cluster = CollectorCluster::with(3, SHORT_WINDOWS, AP).await;
    let alone = cluster.id(2).to_string();
    cluster.send(0, &spans(first_traces(), 1)).await;
    all_have(&cluster, first_traces(), 1, 1).await;

    // The majority accepts spans without the third node, and says that this may hold others.
    cluster.nodes[2].kill();
    assert_eq!(
        cluster.nodes[0].send(&spans(first_traces(), 2)).unwrap(),
        200
    );
    for trace in first_traces() {
        sealed_with(&cluster.nodes[1], trace, 2).await;
    }
    assert!(search(&cluster, 0).contains(&format!("wait in the outbox of node {alone}")));
    let found = cluster.nodes[0].json("/tempo/api/search?limit=1");
    assert!(found.is_some(), "the search of Grafana has failed");
    let refused = said(&cluster.command(0, &["remove", &alone]));
    assert!(
        refused.contains("its outbox may have the only copy"),
        "{refused}"
    );

    // The third node starts alone, is killed with spans in its outbox, and accepts more.
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    for number in [3, 4] {
        cluster.nodes[2].run().await;
        assert_eq!(
            cluster.nodes[2]
                .send(&spans(first_traces(), number))
                .unwrap(),
            200
        );
        let is_reported =
            || said(&cluster.command(2, &["status"])).contains("waiting in its outbox");
        until("the status shows the outbox", is_reported).await;
        let (_, answer) = cluster.nodes[2].get("/api/quorate/search").unwrap();
        assert!(answer.contains("majority"), "{answer}");
        cluster.nodes[2].kill();
    }

    // Its outbox is delivered even if it returns in CP mode.
    cluster.configure(2, |text| text.replace(AP, ""));
    (0..3).for_each(|node| cluster.launch(node));
    for trace in first_traces() {
        let summary = sealed_with(&cluster.nodes[trace as usize % 3], trace, 4).await;
        assert_eq!(summary["completeness"]["verdict"], "complete", "{summary}");
    }
    until("no spans wait any more", || {
        !search(&cluster, 0).contains("outbox")
    })
    .await;
}

#[simulated]
async fn a_removal_says_what_to_do_if_its_node_fails_meanwhile() {
    let cluster = CollectorCluster::with(3, SHORT_WINDOWS, AP).await;
    let leader = cluster.status(0).unwrap()["leader"].clone();
    let node = (1..3).find(|node| leader != cluster.id(*node)).unwrap();
    let id = cluster.id(node).to_string();
    // The others notice a paused node only after some seconds, so its removal begins as that of a running node.
    cluster.nodes[node].signal(Signal::STOP);
    let refused = said(&cluster.command(0, &["remove", &id]));
    assert!(refused.contains("remove it with --force"), "{refused}");
    assert!(said(&cluster.command(0, &["status"])).contains("leaving"));
}

#[simulated(or_real_time)]
async fn a_full_outbox_refuses_spans_and_loses_none() {
    // Two copies need a second node, so the first one can only fill its outbox.
    let keys = format!("{AP}outbox = \"16 KiB\"\n");
    let mut cluster = CollectorCluster::create(2, SHORT_WINDOWS, &keys);
    cluster.nodes[0].run().await;
    let is_accepted = |number: &u64| cluster.nodes[0].send(&spans(1..41, *number)).unwrap() == 200;
    let accepted = (1..100).take_while(is_accepted).count();
    assert!((2..20).contains(&accepted), "{accepted}");
    let (status, text) = cluster.nodes[0].get("/readyz").unwrap();
    assert!(
        status == 503 && text.contains("the outbox is full"),
        "{text}"
    );

    cluster.launch(1);
    cluster.nodes[0].ready().await;
    for trace in 1..41 {
        sealed_with(&cluster.nodes[1], trace, accepted).await;
    }
}
