//! The faults that a test cluster has in a simulation.

use crate::inventory::{Command, Goods, Inventory};
use quorate::task::SpawnBoxed;
use quorate::testing::{Cluster, simulate};
use quorate::{GroupId, NodeId, Replica, Tuning};
use quorate_test_macros::uses_simulation;
use std::fs::{self, File};
use std::time::{Duration, Instant, SystemTime};
use tokio::net::{TcpListener, TcpStream};

const ONE: NodeId = NodeId(1);

async fn shops() -> Cluster<Replica<Inventory>> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, |node, _| {
        let shop = Replica::start(node, GroupId(1), Tuning::default(), Inventory::default())?;
        Ok(shop)
    });
    cluster.await.unwrap()
}

/// The time that a write takes, in tenths of a second.
async fn write_time(shop: &Replica<Inventory>) -> u128 {
    let (begun, item, pieces) = (Instant::now(), "apples".to_owned(), 1);
    let delivery = Command::Receive(Goods { item, pieces });
    shop.apply(delivery).await.unwrap();
    begun.elapsed().as_millis() / 100
}

/// A service writes a file at its first start, and syncs the `synced` paths. The file must survive a power failure.
fn write_and_lose_power(synced: &'static [&str], stops_first: bool) {
    quorate_test_dir::reserve_descriptors();
    simulate(10, async || {
        let cluster = Cluster::start(1, move |_, dir| {
            let old = fs::read_to_string(dir.join("file")).ok();
            fs::write(dir.join("file"), "text")?;
            for path in synced {
                File::open(dir.join(path))?.sync_all()?;
            }
            Ok(old)
        });
        let mut cluster = cluster.await.unwrap();
        if stops_first {
            cluster.stop(ONE).await.unwrap();
        }
        cluster.lose_power(ONE).await.unwrap();
        cluster.restart(ONE).await.unwrap();
        assert_eq!(cluster[ONE].as_deref(), Some("text"));
    });
}

#[uses_simulation]
#[test]
fn a_synced_file_of_a_service_survives() {
    write_and_lose_power(&["file", "."], false);
    write_and_lose_power(&["file", "."], true);
}

#[uses_simulation]
#[test]
#[should_panic(expected = "left: Some(")]
fn a_missing_sync_of_a_file_is_found() {
    write_and_lose_power(&["."], false);
}

#[uses_simulation]
#[test]
#[should_panic(expected = "left: None")]
fn a_missing_sync_of_a_directory_is_found() {
    write_and_lose_power(&["file"], false);
}

#[uses_simulation]
#[test]
fn slow_disks_and_links_delay_a_write() {
    simulate(2, async || {
        let cluster = shops().await;
        let leader = cluster.leader().await.unwrap();
        write_time(&cluster[leader]).await;
        assert_eq!(write_time(&cluster[leader]).await, 0);
        for id in cluster.ids() {
            cluster.slow_disk(id, Duration::from_millis(300));
        }
        assert_eq!(write_time(&cluster[leader]).await, 3);
        for id in cluster.ids() {
            cluster.slow_disk(id, Duration::ZERO);
            cluster.delay(leader, id, Duration::from_millis(100));
        }
        assert_eq!(write_time(&cluster[leader]).await, 2);
    });
}

#[uses_simulation]
#[test]
fn a_jump_moves_the_clock_of_one_member() {
    simulate(1, async || {
        let cluster = Cluster::start(2, |_, _| Ok(SystemTime::now()));
        let mut cluster = cluster.await.unwrap();
        cluster.jump_clock(ONE, 3600);
        cluster.restart(ONE).await.unwrap();
        let ahead = cluster[ONE].duration_since(cluster[NodeId(2)]).unwrap();
        assert_eq!(ahead.as_secs() / 60, 60);
    });
}

#[uses_simulation]
#[test]
fn a_cut_holds_up_the_connections_of_a_service() {
    simulate(1, async || {
        let cluster = Cluster::start(2, |node, _| {
            let listener = std::net::TcpListener::bind(("127.0.0.1", 80 + node.id().0 as u16))?;
            listener.set_nonblocking(true)?;
            Ok((
                TcpListener::from_std(listener)?,
                tokio::runtime::Handle::current(),
            ))
        });
        let cluster = cluster.await.unwrap();
        cluster.isolate(ONE);
        let connecting = cluster[ONE]
            .1
            .spawn_boxed(TcpStream::connect("127.0.0.1:82"));
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(!connecting.is_finished());
        cluster.heal_all();
        connecting.await.unwrap().unwrap();
    });
}

#[uses_simulation]
#[test]
#[should_panic(expected = "left: Some(")]
fn a_stop_does_not_hide_a_missing_sync() {
    write_and_lose_power(&["."], true);
}

#[uses_simulation]
#[test]
fn members_with_stuck_disks_can_lose_power_and_be_dropped() {
    simulate(2, async || {
        let mut cluster = shops().await;
        for is_last in [false, true] {
            let leader = cluster.leader().await.unwrap();
            for id in cluster.ids() {
                cluster.slow_disk(id, Duration::MAX);
            }
            let write = tokio::time::timeout(Duration::from_secs(1), write_time(&cluster[leader]));
            assert!(write.await.is_err());
            for id in cluster.ids().into_iter().filter(|_| !is_last) {
                cluster.lose_power(id).await.unwrap();
                cluster.restart(id).await.unwrap();
            }
        }
    });
}

#[tokio::test]
#[should_panic(expected = "call it from a `#[test]`")]
async fn a_simulation_is_refused_inside_a_runtime() {
    simulate(1, async || {});
}
