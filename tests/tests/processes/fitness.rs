//! A member that knows that it cannot serve gives up its roles, and gets no new ones.

use crate::levels::define;
use quorate::NodeId;
use quorate_kv::Level;
use quorate_kv::spaces::{Kind, Settings};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector_cluster::CollectorCluster;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually, until};
use quorate_transactions::{Action, Client, ClientOptions, Mode, Operation, Outcome, Share};
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// More than a member needs to notice a finding, and to hand over.
pub(crate) const NOTICE_TIME: Duration = Duration::from_secs(8);

/// The exit status of a command, and all that it prints.
fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    let (code, out, errors) = crate::backups::run(cluster, cluster, line);
    (code, out + &errors)
}

fn succeeds(cluster: &Cluster, line: &str) -> bool {
    run(cluster, line).0 == 0
}

/// A cluster whose members have been fit for a while.
pub(crate) async fn led_by(leader: u32) -> Cluster {
    let cluster = Cluster::start(Setup::default());
    let hand_over = format!("cluster hand-over --to {leader}");
    until(&hand_over, || succeeds(&cluster, &hand_over)).await;
    sleep(2 * NOTICE_TIME).await;
    assert_eq!(cluster.leader().await.id, leader);
    cluster
}

/// Another program leaves less than the 64 MiB that must be free, or returns its space.
pub(crate) fn set_short(cluster: &Cluster, id: u32, is_short: bool) {
    cluster.host(id).limit_disk(is_short.then_some(40 << 20));
}

fn transactions(cluster: &Cluster, timeout: Duration) -> Client {
    let attempt_timeout = timeout.min(5 * SECOND);
    let options = ClientOptions {
        timeout,
        attempt_timeout,
    };
    Client::new(cluster.endpoints(), options).unwrap()
}

fn share(member: u32, operations: impl IntoIterator<Item = Operation>) -> Share {
    Share {
        member: NodeId(member),
        operations: Vec::from_iter(operations),
    }
}

#[simulated]
async fn a_short_leader_hands_over_once_a_majority_is_fit_and_not_before() {
    let cluster = led_by(1).await;
    let term = cluster.leader().await.term;
    (1..=3).for_each(|id| set_short(&cluster, id, true));
    sleep(4 * NOTICE_TIME).await;
    let (code, said) = run(&cluster, "kv put a 1");
    assert!(code == 3 && said.contains("is nearly full"), "{said}");
    assert_eq!(cluster.leader().await.term, term);

    // Under member 3, the writes would fill the other two completely.
    set_short(&cluster, 3, false);
    sleep(4 * NOTICE_TIME).await;
    assert_eq!(cluster.leader().await.term, term);
    assert!(!succeeds(&cluster, "kv put a 1"));

    set_short(&cluster, 2, false);
    until("writes work", || succeeds(&cluster, "kv put a 1")).await;
    sleep(2 * NOTICE_TIME).await;
    let leader = cluster.leader().await;
    assert_ne!(leader.id, 1);
    assert_eq!(leader.term, term + 1);
}

#[simulated]
async fn members_that_are_short_in_turns_do_not_pass_the_leadership_around() {
    let cluster = led_by(1).await;
    let term = cluster.leader().await.term;
    for turn in 0..8 {
        set_short(&cluster, 1, turn % 2 == 0);
        set_short(&cluster, 2, turn % 2 == 1);
        sleep(NOTICE_TIME).await;
    }
    let leader = cluster.leader().await;
    // The member that is never short keeps the leadership once it has it.
    assert_eq!(leader.id, 3);
    assert!(leader.term <= term + 2, "{term}, {}", leader.term);
}

#[simulated]
async fn a_command_and_a_stop_choose_a_fit_successor_or_else_any() {
    let mut cluster = led_by(3).await;
    let term = cluster.leader().await.term;
    set_short(&cluster, 1, true);
    sleep(NOTICE_TIME).await;
    assert!(succeeds(&cluster, "cluster hand-over"));
    assert_eq!(cluster.leader().await.id, 2);
    cluster.signal(2, Signal::TERM);
    cluster.ended(2).await;
    let leader = cluster.leader().await;
    assert_eq!((leader.id, leader.term), (3, term + 2));

    let (code, said) = run(&cluster, "cluster hand-over");
    assert_eq!(code, 0, "{said}");
}

#[simulated]
async fn clients_pass_over_a_short_member_whose_store_only_deletes() {
    let cluster = led_by(3).await;
    let (store, client) = (cluster.retrying_client(), transactions(&cluster, DEADLINE));
    define(&store, "cart/", Kind::Ap, Settings::default()).await;
    let put = [share(1, [Operation::put("k", "v")])];
    let earlier = client.new_id(Some(NodeId(1))).await.unwrap();
    let outcome = client.run(earlier, &put, Mode::Blocking).await;
    assert_eq!(outcome.unwrap(), Outcome::Committed);
    set_short(&cluster, 1, true);
    sleep(2 * NOTICE_TIME).await;

    // A new client asks member 1 first.
    let available = cluster.retrying_client().at(Level::Eventual);
    available.put("cart/a", "1").await.unwrap();
    for line in ["paxos propose day anna", "broadcast send hello"] {
        assert!(succeeds(&cluster, line), "{line}");
    }
    let id = client.new_id(None).await.unwrap();
    assert_eq!(id.coordinator(), NodeId(2));
    let outcome = client.run(id, &put, Mode::Blocking).await.unwrap();
    let is_refused =
        matches!(&outcome, Outcome::Aborted { reason } if reason.contains("nearly full"));
    assert!(is_refused, "{outcome:?}");
    let repeated = client.run(earlier, &put, Mode::Blocking).await;
    assert_eq!(repeated.unwrap(), Outcome::Committed);

    (2..=3).for_each(|id| set_short(&cluster, id, true));
    sleep(NOTICE_TIME).await;
    let id = client.new_id(None).await.unwrap();
    let delete = [share(
        1,
        [Operation::expect("k", "v"), Action::Delete.on("k")],
    )];
    let outcome = client.run(id, &delete, Mode::Blocking).await;
    assert_eq!(outcome.unwrap(), Outcome::Committed);
}

#[simulated]
async fn a_coordinator_with_a_stalled_disk_locks_no_keys_of_others() {
    let cluster = led_by(3).await;
    let client = transactions(&cluster, 3 * SECOND);
    // A coordinator's first transaction waits for a sync before it locks anything.
    assert!(succeeds(&cluster, "txn deposit 1/alice 100"));
    assert!(succeeds(&cluster, "txn deposit 2/bob 100"));
    let id = client.new_id(Some(NodeId(1))).await.unwrap();
    cluster.host(1).slow_disk(Duration::MAX);
    sleep(2 * NOTICE_TIME).await;

    let shares = [share(2, [Operation::add("bob", 1)])];
    let refusal = client.run(id, &shares, Mode::Blocking).await.unwrap_err();
    assert!(refusal.to_string().contains("stalled"), "{refusal}");
    let (code, said) = run(&cluster, "txn transfer --from 1/alice --to 2/bob 1");
    assert!(code == 3 && said.contains("stalled"), "{said}");
    assert!(succeeds(
        &cluster,
        "txn transfer --from 2/bob --to 3/carol 1"
    ));
    assert_eq!(client.new_id(None).await.unwrap().coordinator(), NodeId(2));

    cluster.host(1).slow_disk(Duration::ZERO);
    let transfers = || succeeds(&cluster, "txn transfer --from 1/alice --to 2/bob 1");
    until("member 1 coordinates again", transfers).await;
}

#[simulated]
async fn a_volume_that_transactions_have_filled_is_freed_by_deleting_every_other_key() {
    const VALUE_BYTES: usize = 64 << 10;
    let mut cluster = Cluster::create(Setup::default());
    cluster.host(1).limit_disk(Some(48 << 20));
    (1..=3).for_each(|id| cluster.start_member(id));
    until("all count", || succeeds(&cluster, "cluster status --all")).await;
    let client = transactions(&cluster, 3 * SECOND);
    let commits = async |operations: Vec<Operation>| {
        let id = client.new_id(Some(NodeId(1))).await.unwrap();
        let outcome = client
            .run(id, &[share(1, operations)], Mode::Blocking)
            .await;
        matches!(outcome, Ok(Outcome::Committed))
    };
    // The store would compress equal bytes.
    let put = |key: usize| {
        let mut value = vec![0; VALUE_BYTES];
        rand::fill(&mut value[..]);
        Operation::put(key.to_string(), value)
    };
    let (mut keys, mut has_waited) = (0, false);
    loop {
        assert!(keys * VALUE_BYTES < 48 << 20, "the disk has no limit");
        if commits(Vec::from_iter((keys..keys + 8).map(put))).await {
            (keys, has_waited) = (keys + 8, false);
        } else if std::mem::replace(&mut has_waited, true) {
            break;
        } else {
            // The member's housekeeping may still make room.
            sleep(4 * NOTICE_TIME).await;
        }
    }
    assert!(keys * VALUE_BYTES > 4 << 20, "only {keys} keys fit");
    let used_bytes = |cluster: &Cluster| bytes_below(&cluster.data(1).join("store-5/keyspaces"));
    let before = used_bytes(&cluster);

    let deletions = (0..keys)
        .step_by(2)
        .map(|key| Action::Delete.on(key.to_string()));
    assert!(commits(deletions.collect()).await);
    until("the files shrink", || used_bytes(&cluster) < before / 3 * 2).await;
    let writes = || async { commits(vec![Operation::put("a", "1")]).await.then_some(()) };
    eventually("writes are accepted again", writes).await;
    cluster.lose_power(1);
    cluster.start_member(1);
    let listed = eventually("a list", || async { client.list(NodeId(1)).await.ok() });
    let kept = listed.await.into_iter().filter(|(key, _)| key != "a");
    assert_eq!(kept.count(), keys / 2);
}

/// The store's changes are in the oldest file of the log, so no file can be deleted before its checkpoint.
#[simulated]
async fn other_writes_leave_room_for_the_checkpoint_of_the_store_for_transactions() {
    let mut cluster = Cluster::create(Setup::default());
    for id in [1, 2] {
        cluster.host(id).limit_disk(Some(64 << 20));
    }
    (1..=3).for_each(|id| cluster.start_member(id));
    until("all count", || succeeds(&cluster, "cluster status --all")).await;
    let store = transactions(&cluster, 3 * SECOND);
    // A checkpoint is not due before 4 MiB.
    for key in 0..60 {
        let put = |member| share(member, [Operation::put(key.to_string(), vec![1; 64 << 10])]);
        let id = store.new_id(None).await.unwrap();
        let outcome = store.run(id, &[put(1), put(2)], Mode::Blocking).await;
        assert!(matches!(outcome, Ok(Outcome::Committed)), "{outcome:?}");
    }
    for id in [1, 2] {
        cluster.host(id).limit_disk(Some(14 << 20));
    }
    sleep(2 * NOTICE_TIME).await;

    let (client, mut keys) = (cluster.retrying_client(), 0);
    while (client.put(format!("k/{keys}"), vec![1; 256 << 10]).await).is_ok() {
        keys += 1;
        assert!(keys < 56, "the disks have no limit");
    }
    assert!(keys > 0);
    assert!(succeeds(&cluster, "kv delete --prefix k/"));
    until("writes are accepted", || succeeds(&cluster, "kv put a 1")).await;
}

/// The length of all files below `path`. Files that are deleted meanwhile count as empty.
fn bytes_below(path: &std::path::Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|it| bytes_below(&it.path())).sum(),
        Err(_) => path.metadata().map_or(0, |it| it.len()),
    }
}

#[simulated]
async fn a_collector_with_a_full_disk_hands_the_leadership_over() {
    let cluster = CollectorCluster::start(3, 2).await;
    let leader = || cluster.status(0).and_then(|it| it["leader"].as_u64());
    let first = leader().unwrap();
    let node = (0..3).find(|node| cluster.id(*node) == first).unwrap();
    cluster.nodes[node].host().limit_disk(Some(8 << 20));
    until("another node leads", || {
        leader().is_some_and(|id| id != first)
    })
    .await;
}
