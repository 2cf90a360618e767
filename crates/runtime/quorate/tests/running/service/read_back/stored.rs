//! The commands and responses of a store.

use super::{Command, GROUP, Job, assert_names};
use quorate::RequestError;
use quorate::stored::{
    Batch, Checksum, Store, StoreError, StoreOptions, StoredReplica, check_store,
};
use quorate::testing::Cluster;
use quorate_test_macros::simulated;
use std::collections::BTreeMap;
use std::path::Path;

/// Counts commands in memory, and responds with a job whose owner the command names.
#[derive(Default)]
struct Counter {
    commands: u64,
    notes: BTreeMap<u64, Vec<u8>>,
}

impl Store for Counter {
    type Command = Command;
    type Response = Job;
    type Reader = u64;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        Ok(Vec::from_iter(self.notes.clone()))
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let notes = batch.run(|_, command| {
            self.commands += 1;
            match command {
                Command::PushOwnedBy(owner) => Ok(Job { owner }),
                _ => Ok(Job { owner: Some(0) }),
            }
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

    fn reader(&mut self) -> Result<u64, StoreError> {
        Ok(self.commands)
    }

    fn export(_: &u64, _: &Path) -> Result<(), StoreError> {
        Err("no member of these tests needs an image".into())
    }

    fn import(&mut self, _: &Path) -> Result<(), StoreError> {
        Err("no member of these tests needs an image".into())
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        Ok(None)
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn unreadable_commands_and_responses_stop_no_store() {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, |node, _| {
        Ok(StoredReplica::start(
            node,
            GROUP,
            StoreOptions::default(),
            Counter::default(),
        )?)
    });
    let cluster = cluster.await.unwrap();
    let leader = &cluster[cluster.leader().await.unwrap()];
    leader.apply(Command::Clear).await.unwrap();

    let refused = leader.apply(Command::Push(Job::default())).await;
    assert!(matches!(refused, Err(RequestError::Unreadable(_))));
    assert_names(refused.unwrap_err(), "Command", "skip_serializing_if");

    let lost = leader.apply(Command::PushOwnedBy(None)).await.unwrap_err();
    assert!(lost.may_take_effect() && !lost.is_retryable());
    assert_names(lost, "Job", "skip_serializing_if");
    for (_, member) in cluster.running() {
        assert_eq!(member.query(|commands| *commands).await, Ok(2));
    }
}

#[test]
fn check_store_finds_unreadable_commands_and_responses() {
    for (command, type_name) in [
        (Command::Push(Job::default()), "Command"),
        (Command::PushOwnedBy(None), "Job"),
    ] {
        let checked = check_store(|_| Ok(Counter::default()), vec![command; 4], |it| Ok(*it));
        assert_names(checked.unwrap_err(), type_name, "skip_serializing_if");
    }
}
