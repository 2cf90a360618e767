//! The syncs and packets of a cluster for each request, under a steady load and with the default windows.

use std::time::Duration;

use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::simulated;
use quorate_tests::spans::{attribute, request, span};
use tokio::time::interval;

const REQUESTS_PER_SECOND: u32 = 50;

/// Nearly every request has a part for each of the three ledgers.
const TRACES: u128 = 16;

/// The first traces are due after three seconds.
const WARM_UP: u32 = 7 * REQUESTS_PER_SECOND / 2;
const COUNTED: u32 = 2 * REQUESTS_PER_SECOND;

/// The time of a hop, as between zones or busy machines.
const HOP: Duration = Duration::from_millis(2);

fn numbered_request(number: u32) -> Vec<u8> {
    let traces = (1..=TRACES).map(|trace| {
        let mut root = span(u128::from(number) * TRACES + trace, 1, 0);
        root.attributes = vec![attribute("padding", &"x".repeat(4096))];
        root
    });
    request("shop", traces.collect())
}

#[simulated]
async fn a_request_takes_few_syncs_and_packets() {
    let cluster = CollectorCluster::with(3, "", "copies = 2\n").await;
    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.host()));
    let links = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];
    let links = links.map(|(from, to)| (hosts[from], hosts[to]));
    links.iter().for_each(|(from, to)| from.delay(*to, HOP));
    let totals = || -> [u64; 2] {
        let syncs = hosts.iter().map(|host| host.syncs());
        let packets = links.iter().map(|(from, to)| from.packets_sent(*to));
        [syncs.sum(), packets.sum()]
    };

    let mut ticks = interval(Duration::from_secs(1) / REQUESTS_PER_SECOND);
    let mut before = [0; 2];
    for number in 0..WARM_UP + COUNTED {
        ticks.tick().await;
        if number == WARM_UP {
            before = totals();
        }
        let status = cluster.nodes[0].send(&numbered_request(number));
        assert_eq!(status.unwrap(), 200);
    }
    let after = totals();
    let [syncs, packets] = [0, 1].map(|at| (after[at] - before[at]) as f64 / f64::from(COUNTED));
    println!("for each request: {syncs:.2} syncs, {packets:.2} packets between nodes");
    assert!((3.0..=3.8).contains(&syncs), "{syncs} syncs");
    assert!((6.0..=14.0).contains(&packets), "{packets} packets");
}
