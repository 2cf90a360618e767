//! A shop with three members, and an observer that serves reads elsewhere.

use crate::inventory::{Command, Goods, Inventory, Response};
use quorate::replica::{Observer, ObserverAccess, ObserverOptions};
use quorate::testing::Cluster;
use quorate::{GroupId, Replica, Tuning};
use std::error::Error;
use std::time::Duration;

#[tokio::test]
async fn observer_reads_and_forwards_commands() -> Result<(), Box<dyn Error>> {
    quorate_test_dir::reserve_descriptors();
    // On every member:
    let cluster = Cluster::start(3, |node, _dir| {
        let shop = Replica::start(node, GroupId(1), Tuning::default(), Inventory::default())?;
        shop.allow_observers(ObserverAccess::read_write())?;
        Ok(shop)
    })
    .await?;

    // In the observer's process, with the cluster's name and the members' peer addresses:
    let options = ObserverOptions::new("test", GroupId(1), cluster.addresses());
    let observer = Observer::start(options, Inventory::default())?;
    observer.ready(Duration::from_secs(60)).await?;

    let (item, pieces) = ("apples".to_owned(), 5);
    let goods = Goods { item, pieces };
    observer.apply(Command::Receive(goods)).await?;

    let latest = observer.query("apples".to_owned()).await?;
    let local = observer.query_local("apples".to_owned()).await?;
    assert_eq!(latest, Response::InStock(5));
    assert_eq!(local, latest);
    Ok(())
}
