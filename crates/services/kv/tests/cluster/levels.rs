//! Levels at members that have only the service `Kv`, as those of release 0.2 do.

use crate::support::Cluster;
use quorate_kv::Level;
use quorate_kv::client::is_not_upgraded;
use quorate_kv::spaces::{Kind, Settings, Space};

#[tokio::test]
async fn older_members_serve_every_level_as_linearizable_and_have_no_spaces() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    for level in [Level::Sequential, Level::Causal, Level::Eventual] {
        let (client, value) = (client.at(level), level.to_string());
        client.put("key", value.clone()).await.unwrap();
        assert_eq!(client.get("key").await.unwrap().unwrap().value, value);
        assert_eq!(client.entries("", "", 0).await.unwrap().entries.len(), 1);
    }
    let space = Space::new("cart/", Settings::default().mode(Kind::Ap).unwrap()).unwrap();
    let refused = client.define_space(&space).await.unwrap_err();
    assert!(is_not_upgraded(&refused), "{refused}");
    assert!(client.export().await.unwrap().spaces.is_empty());
}
