//! Members that answer but cannot acknowledge writes: the status, readiness, metrics and operations must not count them.

use crate::backups::run;
use crate::levels::define;
use crate::lost_writes::{copy_running, put_back};
use crate::monitoring::scrape;
use quorate_kv::proto::{AwaitRequest, WatchRequest, await_request, kv_client::KvClient};
use quorate_kv::spaces::{Kind, Settings};
use quorate_register::proto::registers_client::RegistersClient;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::http;
use quorate_tests::simulated;
use quorate_tests::wait::{eventually, until};
use rustix::process::Signal;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time within which the manual promises that a fault is reported.
const NOTICE_TIME: Duration = Duration::from_secs(10);

/// A working cluster with metrics.
struct Watched {
    cluster: Cluster,
    metrics: [[String; 2]; 3],
    leader: u32,
    /// In ascending order.
    followers: [u32; 2],
}

impl Watched {
    async fn start(consensus: &'static str) -> Self {
        let mut cluster = Cluster::create(Setup {
            consensus: Some(consensus),
            ..Setup::default()
        });
        let metrics = cluster.more_addresses();
        for (id, [address, _]) in (1..).zip(&metrics) {
            cluster.write_config(id, |config| format!("metrics = \"{address}\"\n{config}"));
            cluster.start_member(id);
        }
        let leader = cluster.leader().await.id;
        let followers = cluster.others(leader).try_into().unwrap();
        let watched = Watched {
            cluster,
            metrics,
            leader,
            followers,
        };
        watched.until_green().await;
        watched
    }

    /// The exit status of a command, and all that it prints.
    fn run(&self, line: &str) -> (i32, String) {
        let (code, out, errors) = run(&self.cluster, &self.cluster, line);
        (code, out + &errors)
    }

    fn succeeds(&self, line: &str) -> String {
        let (code, said) = self.run(line);
        assert_eq!(code, 0, "{line}: {said}");
        said
    }

    async fn until_green(&self) {
        let is_green = || self.run("cluster status --all").0 == 0;
        until("all members count", is_green).await;
    }

    fn metric(&self, id: u32, series: &str) -> u64 {
        let (_, text) = scrape(&self.metrics[id as usize - 1][0], "*/*");
        let value = text.lines().find_map(|line| line.strip_prefix(series));
        value.expect(series).trim().parse().unwrap()
    }

    /// Requires that the cluster works, that `--all` fails with `words`, and that exactly `unready` is not ready.
    fn assert_works_without(&self, unready: u32, words: &str) {
        self.succeeds("cluster status");
        let (code, said) = self.run("cluster status --all");
        assert!(code == 3 && said.contains(words), "{said}");
        for (id, [address, _]) in (1..).zip(&self.metrics) {
            let is_ready = http::agent()
                .get(format!("http://{address}/readyz"))
                .call()
                .is_ok();
            assert_eq!(is_ready, id != unready, "member {id}: {said}");
            assert_eq!(
                self.metric(id, "quorate_member_ready "),
                u64::from(is_ready)
            );
        }
    }
}

async fn hang_a_disk(consensus: &'static str, writes: bool) {
    let it = Watched::start(consensus).await;
    let [hung, _] = it.followers;
    it.cluster.host(hung).slow_disk(Duration::MAX);
    if writes {
        it.succeeds("kv put a 1");
    }
    sleep(NOTICE_TIME).await;
    it.assert_works_without(hung, &format!("the disk of member {hung} is stalled"));
    assert!(it.metric(hung, "quorate_log_pending_sync_seconds ") >= 5);
    let finding = "quorate_member_findings{kind=\"disk_stalled\",level=\"unready\"}";
    assert_eq!(it.metric(hung, finding), 1);
    it.cluster.host(hung).slow_disk(Duration::ZERO);
    it.until_green().await;
}

#[simulated]
async fn a_member_with_a_hung_disk_does_not_count_with_or_without_writes() {
    hang_a_disk("raft", true).await;
    hang_a_disk("zab", false).await;
}

#[simulated]
#[ignore = "repeats a scenario; .ci/release runs it"]
async fn matrix_hung_disk_with_multi_paxos() {
    hang_a_disk("multi-paxos", true).await;
}

#[simulated]
async fn a_broken_link_of_an_idle_cluster_makes_one_of_its_ends_unready() {
    let it = Watched::start("raft").await;
    let [lower, higher] = it.followers;
    it.cluster.links(lower, &[higher]).cut(true);
    sleep(NOTICE_TIME).await;
    it.assert_works_without(higher, &format!("no answer from member {lower}"));
    it.cluster.links(lower, &[higher]).cut(false);
    it.until_green().await;

    let [from, to] = [it.leader, lower].map(|id| it.cluster.host(id));
    from.drop_packets_above(to, Some(1400));
    sleep(NOTICE_TIME).await;
    it.assert_works_without(lower, "drops large packets");
    from.drop_packets_above(to, None);
    it.until_green().await;
}

#[simulated]
async fn a_member_that_falls_behind_after_it_has_caught_up_does_not_count() {
    let it = Watched::start("raft").await;
    let [slow, _] = it.followers;
    it.cluster.links(it.leader, &[slow]).limit(Some(1000));
    let client = it.cluster.retrying_client();
    for _ in 0..40 {
        client.put("large", vec![0; 100 << 10]).await.unwrap();
    }
    sleep(NOTICE_TIME).await;
    it.assert_works_without(slow, "s behind the leader's log");
    assert!(
        it.metric(
            slow,
            "quorate_replica_lag_seconds{service=\"key-value store\"}"
        ) >= 5
    );
    it.cluster.links(it.leader, &[slow]).limit(None);
    it.until_green().await;
}

/// The endpoints of all members, beginning with `first`.
fn endpoints_from(it: &Watched, first: u32) -> Vec<String> {
    let ids = [first].into_iter().chain(it.cluster.others(first));
    Vec::from_iter(ids.map(|id| it.cluster.client_address(id).to_owned()))
}

/// Requires that a watch and a wait at member `id` end after `fault`, with a reason that has `words`, and that it refuses new ones.
async fn assert_streams_end(it: &Watched, id: u32, words: &str, fault: impl Future<Output = ()>) {
    let endpoints = endpoints_from(it, id);
    let stub = KvClient::connect(format!("http://{}", endpoints[0]));
    let mut stub = stub.await.unwrap();
    let client = quorate_kv::Client::new(endpoints, Default::default()).unwrap();
    let mut watch = client.watch("k", "l").await.unwrap();
    let wait = AwaitRequest {
        subject: Some(await_request::Subject::Holding(Default::default())),
        patience_ms: 30_000,
    };
    let mut waiter = stub.clone();
    let (waited, ()) = tokio::join!(waiter.r#await(wait.clone()), fault);
    it.cluster.retrying_client().put("k", "late").await.unwrap();
    let event = timeout(NOTICE_TIME, watch.next()).await;
    assert_eq!(event.unwrap().unwrap().value.unwrap(), "late");
    for refusal in [
        waited.unwrap_err(),
        stub.r#await(wait).await.unwrap_err(),
        stub.watch(WatchRequest::default()).await.unwrap_err(),
    ] {
        assert_eq!(refusal.code(), tonic::Code::Unavailable, "{refusal}");
        assert!(refusal.message().contains(words), "{refusal}");
    }
}

#[simulated]
async fn streams_leave_a_member_with_a_hung_disk() {
    let it = Watched::start("raft").await;
    let [hung, _] = it.followers;
    let feed = |first| quorate_feed::Client::new(endpoints_from(&it, first), Default::default());
    let reader = feed(hung).unwrap();
    let mut follow = reader.follow(quorate_feed::From::Now).await.unwrap();
    let store = quorate_kv::Client::new(endpoints_from(&it, hung), Default::default()).unwrap();
    define(&store, "cart/", Kind::Ap, Settings::default()).await;
    let fault = async { it.cluster.host(hung).slow_disk(Duration::MAX) };
    assert_streams_end(&it, hung, "is stalled", fault).await;
    let store = quorate_kv::Client::new(endpoints_from(&it, hung), Default::default()).unwrap();
    let available = store.at(quorate_kv::Level::Eventual);
    available.put("cart/a", "1").await.unwrap();
    feed(hung).unwrap().publish("anna", ["late"]).await.unwrap();
    let message = timeout(NOTICE_TIME, follow.next()).await;
    assert_eq!(message.unwrap().unwrap().body, "late");
}

#[simulated]
async fn streams_leave_a_member_that_lags() {
    let it = Watched::start("raft").await;
    let [slow, _] = it.followers;
    let fault = async {
        it.cluster.links(it.leader, &[slow]).limit(Some(1000));
        let client = it.cluster.retrying_client();
        for _ in 0..40 {
            client.put("a", vec![0; 100 << 10]).await.unwrap();
        }
    };
    assert_streams_end(&it, slow, "behind the leader's log", fault).await;
}

#[simulated]
async fn a_follower_that_would_refuse_writes_as_the_leader_fails_the_status_of_all() {
    let it = Watched::start("raft").await;
    it.cluster.host(it.followers[0]).limit_disk(Some(1 << 20));
    sleep(NOTICE_TIME).await;
    it.succeeds("cluster status");
    let (code, said) = it.run("cluster status --all");
    assert!(code == 3 && said.contains("is nearly full"), "{said}");
}

#[simulated]
async fn a_removal_needs_a_majority_that_acknowledges_now() {
    let mut it = Watched::start("raft").await;
    let [failing, intact] = it.followers;
    let assert_refused = |it: &Watched| {
        let (code, said) = it.run(&format!("member remove {intact} --force --timeout 20"));
        assert!(code != 0 && said.contains("would be unavailable"), "{said}");
        it.succeeds("kv put a 1");
    };
    it.cluster.host(failing).slow_disk(Duration::MAX);
    assert_refused(&it);
    it.cluster.host(failing).slow_disk(Duration::ZERO);
    it.until_green().await;
    it.cluster.lose_power(failing);
    assert_refused(&it);
    it.succeeds(&format!("member remove {failing} --force --timeout 60"));
}

#[simulated]
async fn leadership_is_not_handed_to_a_member_with_a_hung_disk() {
    let it = Watched::start("raft").await;
    // Among equal logs the protocol alone chooses the lowest id.
    let [hung, intact] = it.followers;
    it.cluster.host(hung).slow_disk(Duration::MAX);
    sleep(NOTICE_TIME).await;
    let before = it.cluster.leader().await;
    assert_ne!(it.run(&format!("cluster hand-over --to {hung}")).0, 0);
    assert_eq!(it.cluster.leader().await.term, before.term);
    let said = it.succeeds("cluster hand-over");
    assert!(
        said.starts_with(&format!("member {intact} leads")),
        "{said}"
    );
}

#[simulated]
async fn a_clean_stop_answers_the_writes_that_wait_for_the_disk() {
    let mut it = Watched::start("raft").await;
    let client = it.cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    let [id, _] = it.followers;
    let deposit = format!("txn deposit {id}/alice 100");
    for line in [
        "kv put cart/a 1 --level eventual",
        "paxos propose day anna",
        "broadcast send hello",
        &deposit,
    ] {
        it.until_green().await;
        it.cluster.host(id).slow_disk(Duration::from_millis(250));
        let mut command = Cluster::quorate();
        command.env("QUORATE_ENDPOINTS", it.cluster.client_address(id));
        let mut request = command.args(line.split(' ')).spawn().unwrap();
        sleep(Duration::from_millis(150)).await;
        it.cluster.signal(id, Signal::TERM);
        assert!(request.wait().unwrap().success(), "{line}");
        assert_eq!(it.cluster.ended(id).await.code, Some(0));
        it.cluster.host(id).slow_disk(Duration::ZERO);
        it.cluster.start_member(id);
    }
}

#[simulated]
async fn members_without_their_directories_refuse_all_writes_and_give_a_backup() {
    let it = Watched::start("raft").await;
    let client = it.cluster.retrying_client();
    define(&client, "cart/", Kind::Ap, Settings::default()).await;
    let writes = [
        "kv put a 1",
        "kv put cart/a 1 --level eventual",
        "paxos propose day anna",
        "broadcast send hello",
        "txn deposit 1/alice 100",
    ];
    for line in writes {
        it.succeeds(line);
    }
    sleep(NOTICE_TIME).await;
    for id in it.cluster.ids() {
        std::fs::remove_dir_all(it.cluster.data(id)).unwrap();
    }
    sleep(NOTICE_TIME).await;

    // A full disk would let these pass.
    let deletes = ["kv delete a", "kv delete cart/a --level eventual"];
    for line in writes.into_iter().chain(deletes) {
        let (code, said) = it.run(&format!("{line} --timeout 2"));
        assert_ne!(code, 0, "{line}: {said}");
    }
    let (code, said) = it.run("cluster status");
    assert!(code == 3 && said.contains("is gone"), "{said}");
    it.succeeds("kv get a");
    it.succeeds("kv get cart/a --level eventual");
    it.succeeds("backup save rescued --without transactions");
}

#[simulated]
async fn the_first_write_after_the_deletion_of_the_directories_is_not_acknowledged() {
    let mut acknowledged = Vec::new();
    for line in [
        "kv put a 1",
        "kv put cart/a 1 --level eventual",
        "paxos propose day anna",
        "broadcast send hello",
        "txn deposit 1/alice 100",
    ] {
        let it = Watched::start("raft").await;
        let client = it.cluster.retrying_client();
        define(&client, "cart/", Kind::Ap, Settings::default()).await;
        it.succeeds("kv put cart/b 1 --level eventual");
        for id in it.cluster.ids() {
            std::fs::remove_dir_all(it.cluster.data(id)).unwrap();
        }
        if it.run(&format!("{line} --timeout 2")).0 == 0 {
            acknowledged.push(line);
        }
        it.succeeds("kv get cart/b --level eventual");
    }
    assert_eq!(acknowledged, [""; 0]);
}

#[simulated]
async fn a_transaction_is_not_acknowledged_after_the_deletion_of_a_participants_directory() {
    let mut answers = Vec::new();
    // A periodic check may find the loss before the vote does, and the participant then refuses.
    for pause_ms in [1000, 1300, 1600] {
        let it = Watched::start("raft").await;
        let [lost, intact] = it.followers;
        let deposit = |at| format!("txn deposit {at}/alice 1 --coordinator {}", it.leader);
        it.succeeds(&deposit(lost));
        sleep(Duration::from_millis(pause_ms)).await;
        std::fs::remove_dir_all(it.cluster.data(lost)).unwrap();
        answers.push(it.run(&format!("{} --timeout 3", deposit(lost))));
        it.succeeds(&deposit(intact));
    }
    assert!(answers.iter().all(|(code, _)| *code != 0), "{answers:?}");
}

#[simulated]
async fn the_scrub_names_a_damaged_store_for_transactions() {
    let it = Watched::start("raft").await;
    let [id, _] = it.followers;
    let journal = it.cluster.data(id).join("store-5/0.jnl");
    let file = std::fs::File::options().write(true).open(&journal).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&file, b"?", 40).unwrap();
    sleep(Duration::from_secs(35)).await;
    let (code, said) = it.run("cluster status");
    assert!(
        code == 3 && said.contains(&format!("is damaged in {}", journal.display())),
        "{said}"
    );
    assert_eq!(it.metric(id, "quorate_member_ready "), 0);
    assert_eq!(
        it.metric(it.leader, "quorate_transactions_scrubs_total "),
        1
    );
}

#[simulated]
async fn registers_and_the_feed_are_compared() {
    let mut it = Watched::start("raft").await;
    it.succeeds("broadcast send hello");
    it.succeeds("paxos propose first 1");
    for data in ["feed", "registers"] {
        let series = format!("quorate_data_comparisons_total{{data=\"{data}\"}}");
        until(&series, || it.metric(it.followers[0], &series) > 0).await;
    }
    it.succeeds("cluster status --all");

    // Two members forget a decision, and make another one.
    let (witness, [forgetful, absent]) = (it.leader, it.followers);
    let copy = copy_running(&it.cluster, forgetful);
    it.cluster.kill_process(absent);
    it.succeeds("paxos propose day anna");
    // A learned decision becomes durable with the next sync.
    sleep(Duration::from_secs(1)).await;
    it.succeeds("paxos propose later 1");
    it.cluster.kill_process(witness);
    it.cluster.kill_process(forgetful);
    put_back(&it.cluster, forgetful, &copy);
    it.followers
        .into_iter()
        .for_each(|id| it.cluster.start_member(id));
    it.succeeds("paxos propose day ben --timeout 20");
    it.cluster.start_member(witness);
    let expected = format!("registers: the copy of member {witness} differs from the majority");
    until(&expected, || {
        let (_, said) = it.run("cluster status --json");
        let last: Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
        last["works"] == false && last["verdict"].as_str().unwrap().starts_with(&expected)
    })
    .await;
    let address = format!("http://{}", endpoints_from(&it, witness)[0]);
    let stub = RegistersClient::connect(address).await.unwrap();
    let refuses = || async {
        let read = quorate_register::proto::ReadRequest { key: "day".into() };
        let refusal = stub.clone().read(read).await.err()?;
        refusal.message().contains("differs").then_some(())
    };
    eventually("the differing member refuses reads", refuses).await;
}
