//! Handling of a failed disk: the node ends the process, or stops and calls the program's hook.

use super::{Inner, Node};
use parking_lot::Mutex;
use quorate_storage::{Options as LogOptions, StorageError};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

type Hook = Box<dyn FnOnce(StorageError) + Send>;

/// Receives the failures of all writes that a node cannot continue without.
#[derive(Default)]
pub(super) struct Failure(Mutex<State>);

#[derive(Default)]
struct State {
    /// `None` until the node is first used. A failure waits for that, because the program cannot set its hook earlier.
    node: Option<Weak<Inner>>,
    hook: Option<Hook>,
    error: Option<StorageError>,
    is_handled: bool,
}

impl Failure {
    /// The options of a record log that reports its failure here.
    pub(super) fn log_options(self: &Arc<Self>) -> LogOptions {
        let failure = self.clone();
        LogOptions {
            on_failure: Arc::new(move |error| failure.report(error)),
            ..LogOptions::default()
        }
    }

    /// Reports that the identity in `dir` could not be written.
    pub(super) fn report_identity(&self, dir: &Path, source: io::Error) {
        self.report(StorageError {
            dir: dir.to_owned(),
            operation: "writing the identity",
            source: Arc::new(source),
        });
    }

    /// The first failure.
    pub(super) fn error(&self) -> Option<StorageError> {
        self.0.lock().error.clone()
    }

    fn report(&self, error: StorageError) {
        self.0.lock().error.get_or_insert(error);
        self.handle();
    }

    fn handle(&self) {
        let mut state = self.0.lock();
        let (Some(node), Some(error), false) = (&state.node, &state.error, state.is_handled) else {
            return;
        };
        let (node, error) = (node.clone(), error.clone());
        state.is_handled = true;
        let Some(hook) = state.hook.take() else {
            return (LogOptions::default().on_failure)(error);
        };
        tracing::error!("{error}; the node stops so that nothing acknowledged is lost");
        // The reporting thread may hold locks that stopping needs.
        std::thread::spawn(move || {
            if let Some(node) = node.upgrade().map(Node) {
                node.halt();
            }
            hook(error);
        });
    }
}

impl Node {
    /// Calls `hook` if the disk fails, instead of ending the process with the status
    /// [`EXIT_DISK_FAILED`](crate::storage::EXIT_DISK_FAILED). Call it before you start the first group.
    ///
    /// The node acknowledges nothing that depends on the failed write or on a later one. It stops all groups, closes its
    /// connections, and then calls `hook` once, on a thread of its own. [`Node::shutdown`] returns the same error. After
    /// that the program may open the data directory again.
    pub fn on_disk_failure(&self, hook: impl FnOnce(StorageError) + Send + 'static) {
        self.0.failure.0.lock().hook = Some(Box::new(hook));
        self.handle_failures();
    }

    /// Acts on failures from now on, and on one that has occurred already. Returns whether the disk is intact.
    pub(super) fn handle_failures(&self) -> bool {
        let failure = &self.0.failure;
        let node = || Arc::downgrade(&self.0);
        failure.0.lock().node.get_or_insert_with(node);
        failure.handle();
        failure.error().is_none()
    }

    fn halt(&self) {
        let mut groups = self.0.groups.lock();
        groups.stopped = true;
        groups.drivers.values().for_each(|driver| driver.stop());
        drop(groups);
        self.0.transport.shutdown();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupId, Index, Network, NodeId, NodeOptions, Replica, StateMachine, Tuning};
    use quorate_storage::{Disk, DiskError, Faults};
    use tokio::net::TcpListener;
    use tokio::sync::oneshot;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Sum(u64);

    impl StateMachine for Sum {
        type Command = u64;
        type Query = ();
        type Response = u64;
        fn apply(&mut self, _: Index, amount: &u64) -> u64 {
            self.0 += amount;
            self.0
        }
        fn query(&self, (): &()) -> u64 {
            self.0
        }
    }

    async fn open(dir: &Path, disk: Disk) -> Node {
        let options = NodeOptions::new("test", NodeId(1), [(NodeId(1), "127.0.0.1:0")], dir);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Node::open_on_disk(listener, options, Network::new(), disk).unwrap()
    }

    fn start(node: &Node, group: u64) -> Option<Replica<Sum>> {
        Replica::start(node, GroupId(group), Tuning::default(), Sum(0)).ok()
    }

    fn hook(node: &Node) -> oneshot::Receiver<StorageError> {
        let (failed, failure) = oneshot::channel();
        node.on_disk_failure(move |error| drop(failed.send(error)));
        failure
    }

    #[tokio::test]
    async fn a_failed_sync_stops_every_group_and_calls_the_hook() {
        let (dir, faults) = (tempfile::tempdir().unwrap(), Faults::new());
        let node = open(dir.path(), Disk::faulty(&faults)).await;
        let failure = hook(&node);
        let replicas = [1, 2].map(|group| start(&node, group).unwrap());
        node.connect();
        for replica in &replicas {
            assert_eq!(replica.apply(1).await, Ok(1));
        }

        faults.fail_sync(1, DiskError::Io);
        assert!(replicas[0].apply(10).await.is_err());
        let failure = failure.await.unwrap();
        // The second group had no write under way.
        replicas[1].stopped().await;
        assert!(replicas[1].query(()).await.is_err());
        assert!(start(&node, 3).is_none());
        let closed = node.shutdown().await.unwrap_err();
        assert_eq!(closed.to_string(), failure.to_string());

        drop(replicas);
        let node = open(dir.path(), Disk::real()).await;
        let replica = start(&node, 2).unwrap();
        node.connect();
        assert_eq!(replica.query(()).await, Ok(1));
        node.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_failure_before_the_hook_is_set_reaches_the_hook() {
        let dir = tempfile::tempdir().unwrap();
        let node = open(dir.path(), Disk::real()).await;
        let source = io::Error::other("a broken disk");
        node.0.failure.report_identity(dir.path(), source);
        assert_eq!(hook(&node).await.unwrap().operation, "writing the identity");
        assert!(start(&node, 1).is_none());
        assert!(node.shutdown().await.is_err());
    }
}
