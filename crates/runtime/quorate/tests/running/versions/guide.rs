//! The test of a rolling upgrade that `docs/upgrading.md` quotes.

use super::new::{Command, Queue};
use super::old::Queue as Old;
use quorate::testing::{Cluster, ClusterOptions, simulate};
use quorate::{GroupId, Replica, RequestError, Tuning};
use std::error::Error;

#[quorate_test_macros::uses_simulation]
#[test]
fn new_command_needs_all_members() {
    simulate(1, async || upgrade().await);
}

async fn upgrade() -> Result<(), Box<dyn Error>> {
    quorate_test_dir::reserve_descriptors();
    let (group, tuning) = (GroupId(1), Tuning::default);
    let mut cluster = Cluster::start_two_versions(
        ClusterOptions::new(3),
        move |node, _| Ok(Replica::start(node, group, tuning(), Old::default())?),
        move |node, _| Ok(Replica::start(node, group, tuning(), Queue::default())?),
    )
    .await?;
    for id in cluster.ids() {
        cluster.upgrade(id).await?;
        cluster.ready(id).await?;
        let cleared = cluster[id].as_new().apply(Command::Clear).await;
        match id.0 {
            3 => assert_eq!(cleared, Ok(0)),
            _ => assert!(matches!(cleared, Err(RequestError::NotInEffect(_)))),
        }
    }
    Ok(())
}
