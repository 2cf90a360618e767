//! Handling of a failed disk: the node ends the process, or stops and calls the program's hook.

use super::{Inner, Network, Node, NodeError, NodeOptions};
use parking_lot::Mutex;
use quorate_storage::{Disk, Options as LogOptions, StorageError};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use tokio::net::TcpListener;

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
    /// [`EXIT_DISK_FAILED`](crate::protocol::storage::EXIT_DISK_FAILED). Call it before you start the first group.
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

/// Opens a node on a disk into which a test can inject faults.
pub fn open_on_disk(
    listener: TcpListener,
    options: NodeOptions,
    disk: Disk,
) -> Result<Node, NodeError> {
    Node::open_on_disk(listener, options, Network::new(), disk)
}

/// Fails `node` as if it could not write its identity.
pub fn report_identity_failure(node: &Node, source: io::Error) {
    node.0.failure.report_identity(&node.options().data, source);
}
