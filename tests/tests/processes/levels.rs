//! Consistency levels and key spaces.

mod copies;
mod guarantees;
mod operations;
mod refusals;
mod sessions;

use quorate_kv::spaces::{Kind, Settings, Space};
use quorate_kv::{Client, ClientOptions, Credentials};
use quorate_tests::cluster::Cluster;
use quorate_tests::wait::eventually;
use std::time::Duration;

/// A client that asks only member `id`, and the leader if the member names it.
pub(super) fn client_at(cluster: &Cluster, id: u32, timeout: Duration) -> Client {
    let options = ClientOptions {
        timeout,
        attempt_timeout: Duration::from_millis(500),
        ..ClientOptions::default()
    };
    let credentials = Credentials::new(None, None);
    Client::without_discovery([cluster.client_address(id)], options, credentials).unwrap()
}

/// Defines a space, and waits until all members serve it.
pub(super) async fn define(client: &Client, prefix: &'static str, kind: Kind, settings: Settings) {
    let space = Space::new(prefix, settings.mode(kind).unwrap()).unwrap();
    eventually("all members have the key space", || async {
        let changed = client.define_space(&space).await.unwrap();
        changed.unconfirmed.is_empty().then_some(())
    })
    .await;
}
