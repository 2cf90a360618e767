//! Levels at an embedded store, which lacks the service `Levels`.

use crate::support::Cluster;
use quorate_kv::Level;
use quorate_kv::spaces::{Kind, Settings, Space};

#[tokio::test]
async fn a_server_without_spaces_serves_every_level_as_linearizable() {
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
    assert!(refused.to_string().contains("no key spaces"), "{refused}");
    assert!(client.export().await.unwrap().spaces.is_empty());
}
