//! `quorate conform --collectors` on the event logs of a cluster that is killed, restarted and repaired.

use super::{first_traces, said, spans};
use quorate_tests::binary;
use quorate_tests::collector_cluster::{CollectorCluster, SHORT_WINDOWS};
use quorate_tests::programs;
use quorate_tests::simulated;
use serde_json::Value;
use std::fs;
use std::path::Path;

/// The exit status and the report.
fn conform(events: &Path) -> (Option<i32>, Value) {
    let mut command = programs::command(binary::quorate());
    command.args(["conform", "--collectors", "--json"]);
    let output = command.arg(events).output().unwrap();
    let report = serde_json::from_slice(&output.stdout);
    let report = report.unwrap_or_else(|_| panic!("{}", said(&output)));
    (output.status.code(), report)
}

/// The check that refuses the logs after `change` has been made to one of them.
fn refused(events: &Path, name: &str, change: impl FnOnce(&str) -> String) -> Value {
    let file = events.join(name);
    let original = fs::read_to_string(&file).unwrap();
    fs::write(&file, change(&original)).unwrap();
    let (status, report) = conform(events);
    fs::write(&file, original).unwrap();
    assert_eq!(status, Some(1), "{report:#}");
    report["ledgers"]["findings"][0]["part"].clone()
}

#[simulated]
async fn event_logs_conform_through_a_kill_and_a_lost_disk_and_altered_ones_do_not() {
    let events = tempfile::tempdir().unwrap();
    let events = events.path();
    let keys = format!("event_log = {events:?}\n");
    let mut cluster = CollectorCluster::with(3, SHORT_WINDOWS, &keys).await;
    cluster.send(0, &spans(first_traces(), 2)).await;
    cluster.nodes[0].kill();
    cluster.send(1, &spans(first_traces(), 1)).await;
    cluster.launch(0);
    cluster.settled().await;
    cluster.send(0, &spans(first_traces(), 3)).await;
    cluster.lose_disk(2);
    cluster.launch(2);
    cluster.send(1, &spans(first_traces(), 4)).await;
    cluster.settled().await;
    cluster.all_sealed().await;
    cluster.nodes.iter_mut().for_each(|node| node.kill());

    let (status, report) = conform(events);
    assert_eq!(status, Some(0), "{report:#}");
    for group in [&report["table"], &report["ledgers"]] {
        // The node that lost its disk has returned with a fourth id.
        assert_eq!(group["members"].as_array().unwrap().len(), 4, "{group:#}");
        assert_eq!(group["members"][0]["incarnations"], 2, "{group:#}");
        assert!(group["committed"].as_u64().unwrap() >= 12, "{group:#}");
    }

    let first_start = "n1-g2-000001.jsonl";
    let without_a_record = |log: &str| log.replacen("persist ", "output ", 1);
    assert_eq!(refused(events, first_start, without_a_record), "replay");
    let only_the_start = |log: &str| log.split_inclusive('\n').take(3).collect();
    assert_eq!(refused(events, first_start, only_the_start), "order");
}
