//! The two ways in which a member keeps its store up to date.
//!
//! A learner is an observer of the library: it pulls the log from the voters, which never wait for it. After its promotion it
//! joins with the store that it has.

use crate::disk::{Disk, Proto, Reader};
use quorate::RequestError;
use quorate::replica::Terms;
use quorate::stored::{Damaged, StoreStatus, StoredObserver, StoredReplica};
use quorate_etcd_core::log::{Command, Outcome};

pub(crate) enum Role {
    Voter(StoredReplica<Disk>),
    Learner(StoredObserver<Disk>),
}

impl Role {
    /// The owner of the lasting tasks of the node or the observer.
    pub(crate) fn tasks(&self) -> &quorate::task::Tasks {
        match self {
            Role::Voter(replica) => replica.node().tasks(),
            Role::Learner(observer) => observer.tasks(),
        }
    }

    pub(crate) fn voter(&self) -> Option<&StoredReplica<Disk>> {
        match self {
            Role::Voter(replica) => Some(replica),
            Role::Learner(_) => None,
        }
    }

    pub(crate) async fn apply(
        &self,
        terms: Terms<'_>,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        let Proto(outcome) = match self {
            Role::Voter(replica) => replica.apply_on(terms, Proto(command)).await?,
            // Boxed, so that the future of every call does not have room for both.
            Role::Learner(observer) => Box::pin(observer.apply(Proto(command))).await?,
        };
        Ok(outcome)
    }

    /// Runs `read` on a blocking thread. A linearizable read first asks the leader how recent the state must be.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        is_linearizable: bool,
        read: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        // Boxed, so that the library's code is compiled once for each type of result.
        let read: Box<dyn FnOnce(&Reader) -> T + Send> = Box::new(read);
        match (self, is_linearizable) {
            (Role::Voter(replica), true) => replica.query(read).await,
            (Role::Voter(replica), false) => replica.query_local(read).await,
            (Role::Learner(observer), true) => Box::pin(observer.query(read)).await,
            (Role::Learner(observer), false) => observer.query_local(read).await,
        }
    }

    pub(crate) fn store_status(&self) -> StoreStatus {
        match self {
            Role::Voter(replica) => replica.store_status(),
            Role::Learner(observer) => observer.store_status(),
        }
    }

    pub(crate) fn report_damage(&self, damage: &Damaged) {
        match self {
            Role::Voter(replica) => replica.report_damage(damage),
            Role::Learner(observer) => observer.report_damage(damage),
        }
    }
}
