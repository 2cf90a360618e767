//! Observers of running clusters: following, reads, forwarded commands, and who is admitted.

use crate::service::inventory::{Command, Goods, Inventory, Response};
use crate::service::{GROUP, Protocol, RAFT, Shop, apples, cluster, receive};
use quorate::node::{KeyPair, Network, NoRoom, PeerTls, Tls};
use quorate::replica::{
    Observer, ObserverAccess, ObserverError, ObserverOptions, ObserverStartError,
};
use quorate::task::{self, SpawnBoxed};
use quorate::testing::Cluster;
use quorate::{Node, NodeId, NodeOptions};
use quorate_certificates::Authority;
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;
use tonic::service::Routes;

/// The limit of each wait, in virtual time.
const DEADLINE: Duration = Duration::from_secs(30);

async fn observable(protocol: Protocol, members: u32, access: ObserverAccess) -> Cluster<Shop> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(members, move |node, _| {
        let shop = protocol(node)?;
        shop.allow_observers(access.clone())?;
        Ok(shop)
    });
    cluster.await.unwrap()
}

fn observe(mut options: ObserverOptions) -> Observer<Inventory> {
    options.request_timeout = DEADLINE;
    Observer::start(options, Inventory::default()).unwrap()
}

async fn observed_apples(observer: &Observer<Inventory>) -> i64 {
    match observer.query("apples".to_owned()).await {
        Ok(Response::InStock(pieces)) => pieces,
        other => panic!("{other:?}"),
    }
}

/// Waits until the observer reports a failure that contains `expected`.
async fn assert_fails(observer: &Observer<Inventory>, expected: &str) {
    let failed = async {
        while !(observer.status().error).is_some_and(|error| error.contains(expected)) {
            sleep(Duration::from_millis(5)).await;
        }
    };
    let failed = timeout(DEADLINE, failed).await;
    assert!(failed.is_ok(), "{:?}", observer.status());
}

on_any_protocol!(
    reads_and_writes_continue_when_the_source_fails,
    or_real_time
);
async fn reads_and_writes_continue_when_the_source_fails(protocol: Protocol) {
    let mut cluster = observable(protocol, 3, ObserverAccess::read_write()).await;
    let observer = observe(cluster.observer_options(GROUP));
    let mut changes = observer.subscribe();
    let leader = cluster.leader().await.unwrap();
    cluster[leader].apply(receive(1)).await.unwrap();
    assert_eq!(observed_apples(&observer).await, 1);

    let crashed = observer.status().source;
    cluster.crash(crashed).await.unwrap();
    assert_eq!(observer.apply(receive(2)).await, Ok(Response::InStock(3)));
    cluster.restart(crashed).await.unwrap();

    cluster.isolate(observer.status().source);
    let leader = cluster.leader().await.unwrap();
    cluster[leader].apply(receive(4)).await.unwrap();
    assert_eq!(observed_apples(&observer).await, 7);

    observer.clone().shutdown().await;
    let mut commands = Vec::new();
    while let Some(change) = changes.next().await {
        commands.push(change.unwrap().command.clone());
    }
    assert_eq!(commands, [1, 2, 4].map(receive));
    assert_eq!(observer.state(), Err(ObserverError::Stopped));
    assert_eq!(
        observer.apply(receive(1)).await,
        Err(ObserverError::Stopped)
    );
}

on_any_protocol!(late_observer_loads_a_snapshot, or_real_time);
async fn late_observer_loads_a_snapshot(protocol: Protocol) {
    let cluster = observable(protocol, 1, ObserverAccess::read_only()).await;
    let shop = &cluster[cluster.leader().await.unwrap()];
    // A snapshot is due after 8 MiB of commands. This one has several parts.
    for letter in "ababababab".chars() {
        let (item, pieces) = (letter.to_string().repeat(1 << 20), 1);
        let command = Command::Receive(Goods { item, pieces });
        shop.apply(command).await.unwrap();
    }
    let start_from_snapshot = async || {
        let observer = observe(cluster.observer_options(GROUP));
        let first = observer.subscribe().next().await.unwrap();
        first.is_err().then_some(observer)
    };
    let observer = cluster.wait_for("the log is cut", start_from_snapshot);
    let observer = observer.await.unwrap();
    shop.apply(receive(3)).await.unwrap();
    assert_eq!(observed_apples(&observer).await, 3);
    assert!(observer.state().unwrap().0 == shop.state().await.unwrap().0);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn concurrent_commands_are_applied_once_although_their_leader_crashes() {
    const WRITERS: i64 = 8;
    const EACH: i64 = 25;
    let mut cluster = observable(RAFT, 3, ObserverAccess::read_write()).await;
    let observer = observe(cluster.observer_options(GROUP));
    let mut changes = observer.subscribe();
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let observer = observer.clone();
        writers.spawn_boxed(async move {
            let mut totals = Vec::new();
            for _ in 0..EACH {
                let Ok(Response::InStock(total)) = observer.apply(receive(1)).await else {
                    panic!("a command has failed");
                };
                assert!(observed_apples(&observer).await >= total);
                totals.push(total);
            }
            totals
        });
    }
    changes.next().await.unwrap().unwrap();
    let leader = cluster.leader().await.unwrap();
    cluster.crash(leader).await.unwrap();
    let mut totals = writers.join_all().await.concat();
    totals.sort_unstable();
    assert_eq!(totals, Vec::from_iter(1..=WRITERS * EACH));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn observer_is_no_member_and_does_not_replace_a_majority() {
    let mut cluster = observable(RAFT, 2, ObserverAccess::read_write()).await;
    let observer = observe(cluster.observer_options(GROUP));
    observer.apply(receive(5)).await.unwrap();
    let (kept, lost) = (NodeId(1), NodeId(2));
    assert_eq!(cluster.node(kept).members().len(), 2);

    assert_eq!(apples(&cluster, &cluster[kept]).await, 5);
    cluster.lose_disk(lost).await.unwrap();
    assert_fails(&observer, "no leader").await;
    let unconfirmed = observer.ready(Duration::from_millis(50)).await;
    assert!(matches!(
        unconfirmed,
        Err(ObserverError::Unavailable { .. })
    ));
    let stale = observer.query_local("apples".to_owned()).await.unwrap();
    assert_eq!(stale, Response::InStock(5));

    cluster.restart(lost).await.unwrap();
    assert_eq!(observed_apples(&observer).await, 5);
}

#[simulated(flavor = "current_thread")]
async fn observer_leaves_a_member_with_a_hung_disk() {
    let cluster = observable(RAFT, 3, ObserverAccess::read_write()).await;
    let observer = observe(cluster.observer_options(GROUP));
    observer.apply(receive(1)).await.unwrap();
    let (hung, mut changes) = (observer.status().source, observer.subscribe());
    cluster.slow_disk(hung, Duration::MAX);
    let (_, other) = cluster.running().find(|(id, _)| *id != hung).unwrap();
    other.apply(receive(2)).await.unwrap();
    let change = timeout(DEADLINE, changes.next()).await;
    assert!(change.is_ok(), "{:?}", observer.status());
    assert_ne!(observer.status().source, hung);
    cluster.slow_disk(hung, Duration::ZERO);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn observer_follows_a_member_that_it_was_not_configured_with() {
    let mut cluster = observable(RAFT, 1, ObserverAccess::read_write()).await;
    let observer = observe(cluster.observer_options(GROUP));
    observer.apply(receive(2)).await.unwrap();
    let new = cluster.add_member().await.unwrap();
    let knows_new = async || observer.members().contains(&new);
    let known = cluster.wait_until("the observer knows the new member", knows_new);
    known.await.unwrap();
    cluster.remove_member(NodeId(1)).await.unwrap();
    assert_eq!(observer.apply(receive(1)).await, Ok(Response::InStock(3)));
    assert_eq!(observer.status().source, new);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn refused_commands_have_no_effect() {
    let cluster = observable(RAFT, 1, ObserverAccess::read_only()).await;
    let observer = observe(cluster.observer_options(GROUP));
    let read_only = ObserverError::ReadOnly(NodeId(1));
    assert_eq!(observer.apply(receive(1)).await, Err(read_only));
    let (item, pieces) = ("x".repeat(8 << 20), 1);
    let long = observer.apply(Command::Receive(Goods { item, pieces }));
    assert!(matches!(long.await, Err(ObserverError::TooLong { .. })));
    assert_eq!(observed_apples(&observer).await, 0);
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn refusals_name_their_reason() {
    let cluster = cluster(RAFT).await;
    let mut options = cluster.observer_options(GROUP);
    assert_fails(&observe(options.clone()), "does not allow observers").await;
    options.cluster = "other".to_owned();
    assert_fails(&observe(options), "belongs to the cluster \"test\"").await;

    // A server for clients does not know the request.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let members = [(NodeId(1), listener.local_addr().unwrap().to_string())];
    let forever = std::future::pending();
    task::spawn_in_test(quorate::node::serve_clients(
        Routes::default(),
        listener,
        forever,
    ));
    let observer = observe(ObserverOptions::new("test", GROUP, members));
    assert_fails(&observer, "not that for peers").await;
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn invalid_options_are_refused() {
    let start = |options| Observer::start(options, Inventory::default()).err();
    let mut options = ObserverOptions::new("test", GROUP, [(NodeId(7), "no port")]);
    let expected = ObserverStartError::Address(NodeId(7));
    assert_eq!(start(options.clone()), Some(expected));
    options.source_timeout = Duration::from_secs(1);
    let expected = ObserverStartError::SourceTimeout;
    assert_eq!(start(options.clone()), Some(expected));
    options.members.clear();
    assert_eq!(start(options), Some(ObserverStartError::NoMembers));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn log_of_a_stored_replica_refuses_observers() {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(1, |node, _| {
        let genesis = quorate::stored::Ordered::default();
        let log = quorate::Replica::start(node, GROUP, Default::default(), genesis)?;
        Ok(log.allow_observers(ObserverAccess::read_only())?)
    });
    let error = cluster.await.err().unwrap().to_string();
    assert!(
        error.contains("a stored replica cannot be observed"),
        "{error}"
    );
}

/// Founds a cluster of one at `address`.
async fn found(address: &str, network: Network, access: ObserverAccess) -> Shop {
    let (data, members) = (DataDir::new().unwrap(), [(NodeId(1), address)]);
    let options = NodeOptions::new("test", NodeId(1), members, data.path());
    let node = Node::open_in(options, network).await.unwrap();
    let shop = RAFT(&node).unwrap();
    shop.allow_observers(access).unwrap();
    node.connect();
    shop.ready(DEADLINE).await.unwrap();
    shop
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn log_of_a_rebuilt_cluster_is_not_mixed_in() {
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let old = found(&address, Network::new(), ObserverAccess::read_write()).await;
    let observer = observe(ObserverOptions::new("test", GROUP, [(NodeId(1), &address)]));
    observer.apply(receive(1)).await.unwrap();
    old.node().clone().shutdown().await.unwrap();

    let new = found(&address, Network::new(), ObserverAccess::read_write()).await;
    for _ in 0..5 {
        new.apply(receive(10)).await.unwrap();
    }
    assert_fails(&observer, "was founded anew").await;
    assert_eq!(observer.state().unwrap().0.stock["apples"], 1);
    new.node().clone().shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn with_tls_only_the_listed_names_are_admitted() {
    let dir = DataDir::new().unwrap();
    let authority = Authority::new(dir.path(), "ca");
    let tls = |name: &str| {
        let issued = authority.issue(name, &[name]);
        let (cert, key) = (issued.cert, issued.key);
        Some(PeerTls {
            tls: Tls::of_member(authority.cert(), KeyPair { cert, key }).unwrap(),
            names: BTreeMap::from([(NodeId(1), "n1".to_owned())]),
        })
    };
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let (mut network, mut access) = (Network::new(), ObserverAccess::read_write());
    network.tls = tls("n1");
    access.certificate_names = vec!["cache".to_owned()];
    let shop = found(&address, network, access).await;
    shop.apply(receive(4)).await.unwrap();
    let observe_as = |tls| {
        let mut options = ObserverOptions::new("test", GROUP, [(NodeId(1), &address)]);
        options.tls = tls;
        observe(options)
    };

    assert_eq!(observed_apples(&observe_as(tls("cache"))).await, 4);
    let (unlisted, plain) = (observe_as(tls("client")), observe_as(None));
    assert_fails(&unlisted, "none of the names").await;
    assert_fails(&plain, "cannot be reached").await;
    assert_eq!(unlisted.status().last_contact, None);
    shop.node().clone().shutdown().await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn an_observer_has_room_if_the_leader_and_a_majority_have() {
    let cluster = observable(RAFT, 3, ObserverAccess::read_write()).await;
    let leader = cluster.leader().await.unwrap();
    let observer = observe(cluster.observer_options(GROUP));
    let followers = cluster.ids().into_iter().filter(|id| *id != leader);
    let mut results = Vec::new();
    for follower in followers {
        cluster.node(follower).limit_memory(1);
        sleep(Duration::from_secs(4)).await;
        results.push(observer.check_room());
    }
    let is_expected =
        matches!(results[..], [Ok(()), Err(NoRoom::Memory(full))] if full.member != leader);
    assert!(is_expected, "{results:?}");
    assert_eq!(observed_apples(&observer).await, 0);
}
