//! Members and clients on links that take seconds for one message.

use crate::backups::run;
use quorate_kv::{Client, ClientOptions};
use quorate_tests::Host;
use quorate_tests::cluster::{Cluster, Leader, Setup};
use quorate_tests::links::Links;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, until};
use std::fs;
use std::time::{Duration, Instant};

const MIB: usize = 1 << 20;

/// A running cluster with the default election timeout, whose links have no limit yet.
struct Linked {
    cluster: Cluster,
    client: Client,
    leader: Leader,
}

fn options() -> ClientOptions {
    ClientOptions {
        timeout: DEADLINE,
        ..ClientOptions::default()
    }
}

impl Linked {
    async fn start() -> Self {
        let cluster = Cluster::start(Setup {
            election_ticks: [100, 200],
            ..Setup::default()
        });
        let client = cluster.client(options());
        let written = client.put("first", "1").await.unwrap();
        for id in cluster.ids() {
            cluster.caught_up(id, written.revision).await;
        }
        Linked {
            leader: cluster.leader().await,
            cluster,
            client,
        }
    }

    fn limit(&self, kbit_per_second: u64) {
        self.cluster.all_links().limit(Some(kbit_per_second));
    }

    fn link_to_leader(&self, follower: u32) -> Links {
        self.cluster.links(self.leader.id, &[follower])
    }

    async fn put(&self, values: usize, value_bytes: usize) {
        for key in 0..values {
            let value = vec![key as u8; value_bytes];
            self.client.put(key.to_string(), value).await.unwrap();
        }
    }

    async fn assert_no_election(&self) {
        assert_eq!(self.cluster.leader().await, self.leader);
    }

    /// Lets a follower fall behind by so many values, and catch up while the leader has no other follower. Returns
    /// the share of the values in the bytes on the link, and in the bytes that the link could have carried.
    async fn catch_up(
        mut self,
        values: usize,
        value_bytes: usize,
        kbit_per_second: u64,
    ) -> [f64; 2] {
        let [behind, other] = self.cluster.others(self.leader.id).try_into().unwrap();
        self.cluster.kill(behind);
        self.put(values, value_bytes).await;
        let applied = self.cluster.applied().await;
        self.limit(kbit_per_second);
        let before = self.link_to_leader(behind).bytes();
        self.cluster.start_member(behind);
        let link = self.link_to_leader(behind);
        until("the transfer begins", || link.bytes() > before + (32 << 10)).await;
        let began = Instant::now();
        self.cluster.kill(other);
        // The transfer cannot end sooner, and may take longer than a wait is allowed to.
        let least_ms = (values * value_bytes) as u64 * 7 / kbit_per_second;
        tokio::time::sleep(Duration::from_millis(least_ms)).await;
        self.cluster.caught_up(behind, applied).await;
        let possible = began.elapsed().as_secs_f64() * kbit_per_second as f64 * 125.0;
        // This write waits behind any repeated data, which therefore counts as well.
        self.client.put("last", "1").await.unwrap();
        let carried = self.link_to_leader(behind).bytes() - before;
        self.assert_no_election().await;
        self.cluster.finish().await;
        let useful = (values * value_bytes) as f64;
        [
            useful / carried as f64,
            (useful - f64::from(32 << 10)) / possible,
        ]
    }
}

#[simulated]
async fn long_values_are_replicated_once_and_the_leader_stays() {
    let linked = Linked::start().await;
    linked.limit(3_000);
    linked.put(2, MIB).await;
    linked.client.put("last", "1").await.unwrap();
    linked.assert_no_election().await;
    let carried = linked
        .cluster
        .others(linked.leader.id)
        .into_iter()
        .map(|id| linked.link_to_leader(id).bytes());
    let carried = carried.max().unwrap();
    assert!(carried < 3 * MIB as u64, "{carried} bytes");
    linked.cluster.finish().await;
}

/// A round trip takes longer than a member waits for the version vectors of the others.
#[simulated]
async fn a_distant_member_hands_over_its_ap_writes_without_force() {
    let Linked { cluster, .. } = Linked::start().await;
    let succeeds = |line: &str| run(&cluster, &cluster, &format!("{line} --timeout 60")).0 == 0;
    for line in [
        "kv space define cart/ --kind ap",
        "kv put cart/anna tea --level eventual",
    ] {
        until(line, || succeeds(line)).await;
    }
    cluster.all_links().delay(Duration::from_millis(160));
    until("the member is removed", || succeeds("member remove 3")).await;
    let (_, value, _) = run(&cluster, &cluster, "kv get cart/anna --level eventual");
    assert_eq!(value.trim_end(), "tea");
}

/// One message takes longer than a ping's interval and timeout together.
#[simulated]
async fn member_catches_up_at_one_megabit_without_an_election() {
    let [useful, _] = Linked::start().await.catch_up(1, MIB, 1_000).await;
    assert!(useful > 0.7, "only {useful} of the bytes were needed");
}

#[simulated]
async fn member_is_restored_at_one_megabit() {
    let mut linked = Linked::start().await;
    linked.put(1, MIB).await;
    let lost = linked.cluster.others(linked.leader.id)[0];
    linked.cluster.kill(lost);
    fs::remove_dir_all(linked.cluster.data(lost)).unwrap();
    // A second slow link would only double the time.
    linked.link_to_leader(lost).limit(Some(1_000));
    let restored = linked.cluster.restore(lost);
    assert!(restored.status.success(), "{restored:?}");
    linked.assert_no_election().await;
    linked.cluster.finish().await;
}

#[simulated]
async fn client_writes_and_reads_a_long_value_on_a_slow_link() {
    let linked = Linked::start().await;
    let link = Links::between(&[Host::TEST], &[linked.cluster.host(linked.leader.id)]);
    link.limit(Some(1_400));
    let client = Client::new([linked.cluster.client_address(linked.leader.id)], options()).unwrap();
    let value = vec![7; MIB];
    client.put("long", value.clone()).await.unwrap();
    assert!(client.get("long").await.unwrap().unwrap().value == value);
    assert!(link.bytes() < 5 * MIB as u64 / 2, "{} bytes", link.bytes());
    linked.cluster.finish().await;
}

/// The figures of benches/README.md. A log of more than 8 MiB is replaced by a snapshot.
#[simulated]
#[ignore = "a measurement"]
async fn catch_up_rates() {
    let cases = [
        (4, MIB, 1_000),
        (1024, 4 << 10, 1_000),
        (4, MIB, 1_500),
        (4, MIB, 4_000),
        (12, MIB, 1_000),
        (24, MIB, 4_000),
        (24, MIB, 50_000),
    ];
    for (values, value_bytes, kbit_per_second) in cases {
        let linked = Linked::start().await;
        let [useful, rate] = linked.catch_up(values, value_bytes, kbit_per_second).await;
        println!(
            "{values} values of {value_bytes} bytes at {kbit_per_second} kbit/s: {:.0} % of the link's rate, \
             {:.0} % of the bytes were values",
            rate * 100.0,
            useful * 100.0
        );
    }
}
