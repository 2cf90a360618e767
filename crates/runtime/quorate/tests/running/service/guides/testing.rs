//! An order is fulfilled once, although the leader fails and the customer orders again.

use crate::inventory::{Command, Goods, Inventory, Response};
use quorate::testing::Cluster;
use quorate::{GroupId, Replica, Tuning};
use std::error::Error;

fn apples(pieces: u32) -> Goods {
    let item = "apples".to_owned();
    Goods { item, pieces }
}

#[tokio::test]
async fn order_survives_a_partition_and_a_crash() -> Result<(), Box<dyn Error>> {
    quorate_test_dir::reserve_descriptors();
    let mut cluster = Cluster::start(3, |node, _dir| {
        let shop = Replica::start(node, GroupId(1), Tuning::default(), Inventory::default())?;
        Ok(shop)
    })
    .await?;
    let (order, goods) = (17, apples(2));
    let order = Command::Fulfil { order, goods };

    let first = cluster.leader().await?;
    cluster[first].apply(Command::Receive(apples(5))).await?;
    cluster[first].apply(order.clone()).await?;

    cluster.isolate(first);
    let second = cluster.leader().await?;
    assert_eq!(cluster[second].apply(order).await?, Response::Fulfilled);

    cluster.crash(second).await?;
    cluster.heal_all();
    cluster.restart(second).await?;
    cluster.leader().await?;
    for (_, shop) in cluster.running() {
        let stock = shop.query("apples".to_owned()).await?;
        assert_eq!(stock, Response::InStock(3));
    }
    Ok(())
}
