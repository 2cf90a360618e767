//! `cluster status` beside members that answer but do not count, and errors that name their cause.

use quorate_process::task;
use std::fs;

use quorate::node::{Member, serve_clients};
use quorate::replica::{MembersChange, Reads};
use quorate::{GroupId, Node, NodeId, NodeOptions, Tuning};
use quorate_admin::{STATUS_TIMEOUT, Survey};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::move_data;
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use rustix::process::Signal;
use tokio::net::TcpListener;

use crate::backups::run;

#[simulated]
async fn a_member_on_another_clusters_directory_is_reported() {
    let mut other = Cluster::start(Setup::default());
    other.leader().await;
    other.caught_up(3, other.applied().await).await;
    for id in other.ids() {
        other.signal(id, Signal::TERM);
        other.ended(id).await;
    }
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    move_data(&other.data(3), &cluster.data(3));
    cluster.start_member(3);
    let (code, said) = eventually("the status names the member", || async {
        let (code, said, _) = run(&cluster, &cluster, "cluster status");
        said.contains("belongs to another cluster")
            .then_some((code, said))
    })
    .await;
    assert!(code == 3 && !said.contains("works"), "{said}");
}

#[simulated]
async fn damage_in_a_store_for_transactions_names_place_cause_and_remedy() {
    let mut cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    cluster.signal(3, Signal::TERM);
    cluster.ended(3).await;
    let store = cluster.data(3).join("store-5");
    for file in fs::read_dir(store.join("keyspaces/0/tables")).unwrap() {
        let path = file.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        bytes[40] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    cluster.start_member(3);
    assert_eq!(cluster.ended(3).await.code, Some(4));
    let log = cluster.log(3);
    let place = format!("{} is damaged: a checksum does not match", store.display());
    assert!(
        log.contains(&place) && log.contains("quorate member restore"),
        "{log}"
    );
}

#[simulated]
async fn a_voter_that_another_replica_has_removed_is_reported() {
    let data = tempfile::tempdir().unwrap();
    let (mut listeners, mut members) = (Vec::new(), Vec::new());
    for id in [1, 2, 3].map(NodeId) {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let (peer, client) = (bind().await.unwrap(), bind().await.unwrap());
        let member = Member {
            peer: peer.local_addr().unwrap().to_string(),
            client: client.local_addr().unwrap().to_string(),
        };
        members.push((id, member));
        listeners.push((id, peer, client));
    }
    let mut others = Vec::new();
    for (id, peer, client) in listeners {
        let dir = data.path().join(id.0.to_string());
        let node = Node::open_on(peer, NodeOptions::new("test", id, members.clone(), dir)).unwrap();
        let start = |group| {
            quorate_kv::start(&node, GroupId(group), Tuning::default(), Reads::Confirmed).unwrap()
        };
        task::spawn_in_test(serve_clients(
            quorate_kv::routes(start(1)),
            client,
            std::future::pending(),
        ));
        others.push(start(2));
        node.connect();
    }
    let change = MembersChange {
        add: Vec::new(),
        remove: [NodeId(3)].into(),
    };
    eventually("the other replica removes member 3", || async {
        for replica in &others {
            if replica.as_leader().change_members(&change).await.is_ok() {
                return Some(());
            }
        }
        None
    })
    .await;
    let cluster = quorate_admin::Cluster::new(vec![members[0].1.client.clone()], None);
    eventually("the verdict names member 3", || async {
        let survey = Survey::take(&cluster, STATUS_TIMEOUT).await.unwrap();
        survey
            .verdict()
            .err()
            .filter(|why| why.contains("member 3 has left the cluster"))
    })
    .await;
    for replica in others {
        replica.node().clone().shutdown().await.unwrap();
    }
}
