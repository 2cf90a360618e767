//! The rows of the [table of waits](super::waits) for a replica with a store.

use super::collector;
use super::services::case;
use super::waits::{DELAY, answered, check};
use quorate::GroupId;
use quorate::stored::{Batch, Checksum, Store, StoreError, StoreOptions, StoredReplica};
use quorate::testing::Cluster;
use quorate_tests::simulated;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// A command is the number of milliseconds for which `apply` blocks.
#[derive(Default)]
struct SleepingStore {
    notes: BTreeMap<u64, Vec<u8>>,
}

impl Store for SleepingStore {
    type Command = u64;
    type Response = ();
    type Reader = ();

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        Ok(Vec::from_iter(self.notes.clone()))
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let notes = batch.run(|_, milliseconds| {
            std::thread::sleep(Duration::from_millis(milliseconds));
            Ok(())
        })?;
        for (key, value) in notes {
            match value {
                Some(value) => self.notes.insert(key, value),
                None => self.notes.remove(&key),
            };
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn reader(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn export((): &(), _: &Path) -> Result<(), StoreError> {
        Err("a single member needs no image".into())
    }

    fn import(&mut self, _: &Path) -> Result<(), StoreError> {
        Err("a single member needs no image".into())
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        Ok(None)
    }
}

#[simulated]
async fn each_wait_of_a_store_has_a_span() {
    let collector = collector().await;
    let cluster = Cluster::start(1, |node, _| {
        let (options, store) = (StoreOptions::default(), SleepingStore::default());
        Ok(StoredReplica::start(node, GroupId(1), options, store)?)
    });
    let cluster = cluster.await.unwrap();
    let replica = &cluster[cluster.leader().await.unwrap()];
    replica.apply(0).await.unwrap();
    let cases = vec![
        (
            "read store",
            case(answered(replica.query(|()| std::thread::sleep(DELAY)))),
        ),
        (
            "apply in store",
            case(answered(replica.apply(DELAY.as_millis() as u64))),
        ),
    ];
    check(&collector, cases, async || {}).await;
}
