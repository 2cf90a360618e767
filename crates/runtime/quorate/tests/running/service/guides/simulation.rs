//! A delivery is not lost when all members lose their power at once.

use crate::inventory::{Command, Goods, Inventory, Response};
use quorate::testing::{Cluster, simulate};
use quorate::{GroupId, Replica, Tuning};
use std::error::Error;

#[quorate_test_macros::uses_simulation]
#[test]
fn delivery_survives_power_failures() {
    simulate(10, async || -> Result<(), Box<dyn Error>> {
        let mut cluster = Cluster::start(3, |node, _dir| {
            let shop = Replica::start(node, GroupId(1), Tuning::default(), Inventory::default())?;
            Ok(shop)
        })
        .await?;
        let (item, pieces) = ("apples".to_owned(), 5);
        let leader = cluster.leader().await?;
        let delivery = Command::Receive(Goods { item, pieces });
        cluster[leader].apply(delivery).await?;

        for id in cluster.ids() {
            cluster.lose_power(id).await?;
        }
        for id in cluster.ids() {
            cluster.restart(id).await?;
        }
        let leader = cluster.leader().await?;
        let stock = cluster[leader].query("apples".to_owned()).await?;
        assert_eq!(stock, Response::InStock(5));
        Ok(())
    });
}
