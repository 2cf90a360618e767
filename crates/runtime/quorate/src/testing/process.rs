//! The stand-in for a member's process: a thread with a runtime of its own, which can be stopped between two polls.

use super::host::{Host, is_simulated};
use super::{ClusterError, Cuts, Service, StartFn, files};
use crate::node::Network;
use crate::{Node, NodeId, NodeOptions};
use quorate_process::task::Boxed;
use std::path::PathBuf;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

/// How a node is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Open,
    Join,
    Restore,
}

/// Everything that one start of a member needs.
pub(super) struct Launch {
    pub(super) options: NodeOptions,
    pub(super) mode: Mode,
    pub(super) host: Host,
    pub(super) dir: PathBuf,
    pub(super) cuts: Cuts,
    pub(super) start: StartFn,
}

/// How a process ends. The default is to stop at once and keep nothing.
#[derive(Default)]
struct Exit {
    is_graceful: bool,
    loses_power: bool,
    copy_to: Option<PathBuf>,
}

/// A member's thread. Dropping this kills the member and waits for the thread.
pub(super) struct Process {
    id: NodeId,
    host: Host,
    exit: Option<oneshot::Sender<Exit>>,
    exited: oneshot::Receiver<Result<(), ClusterError>>,
    thread: Option<JoinHandle<()>>,
}

impl Launch {
    /// Starts the member, and returns once its node is connected.
    pub(super) fn run(self) -> Boxed<'static, Result<(Process, Node, Service), ClusterError>> {
        Box::pin(async move {
            let (id, host) = (self.options.id, self.host);
            let (report_start, started) = oneshot::channel();
            let (exit, exit_requested) = oneshot::channel();
            let (report_exit, exited) = oneshot::channel();
            let main = move || {
                // An error means that the cluster has been dropped.
                let _ = report_exit.send(self.main(report_start, exit_requested));
            };
            let thread = thread::Builder::new().name(format!("member-{}", id.0));
            let process = Process {
                id,
                host,
                exit: Some(exit),
                exited,
                thread: Some(thread.spawn(main)?),
            };
            match started.await {
                Ok((node, service)) => Ok((process, node, service)),
                Err(_) => Err((process.kill().await.err()).unwrap_or(ClusterError::Panicked(id))),
            }
        })
    }

    fn main(
        self,
        report_start: oneshot::Sender<(Node, Service)>,
        exit_requested: oneshot::Receiver<Exit>,
    ) -> Result<(), ClusterError> {
        self.host.enter();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let node = runtime.block_on(self.open())?;
        let _closer = Closer(node.clone(), self.host);
        let runtime = Detached(Some(runtime));
        let exit = runtime.block_on(async {
            let (member, cuts) = (node.id(), self.cuts.clone());
            let is_cut = move |from| cuts.read().contains(&(from, member));
            node.transport().drop_messages_from(is_cut);
            let service = (self.start)(&node, &self.dir.join(files::SERVICE));
            let service = service.map_err(|source| ClusterError::Start { member, source })?;
            node.connect();
            // After an error the exit is requested too.
            let _ = report_start.send((node.clone(), service));
            let exit = exit_requested.await.unwrap_or_default();
            if exit.is_graceful {
                node.clone().shutdown().await?;
            }
            Ok::<_, ClusterError>(exit)
        })?;
        // No task is polled from here on, and none has been dropped yet.
        match exit.copy_to {
            Some(copy) if is_simulated() => {
                self.host.copy_files(&self.dir, &copy, exit.loses_power);
            }
            Some(copy) => files::copy_consistently(&self.dir, &copy)?,
            None => {}
        }
        Ok(())
    }

    async fn open(&self) -> Result<Node, ClusterError> {
        let (options, mut network) = (self.options.clone(), Network::new());
        network.joins = self.mode == Mode::Join;
        Ok(match self.mode {
            Mode::Open | Mode::Join => Node::open_in(options, network).await?,
            Mode::Restore => Node::restore(options).await?,
        })
    }
}

/// A runtime whose drop does not wait for blocking tasks: the service may have one that never returns.
struct Detached(Option<Runtime>);

impl Detached {
    fn block_on<F: Future>(&self, future: F) -> F::Output {
        match &self.0 {
            Some(runtime) => runtime.block_on(future),
            None => unreachable!("the runtime is taken only on drop"),
        }
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Lets the syncs of a member end, for which its thread waits before it ends.
fn release_disk(host: Host) {
    if is_simulated() {
        host.slow_disk(Duration::ZERO);
    }
}

/// Stops a node's writes on drop, and lets it be freed. A node that wrote to a deleted directory would end the whole test program.
struct Closer(Node, Host);

impl Drop for Closer {
    fn drop(&mut self) {
        release_disk(self.1);
        self.0.transport().shutdown();
        self.0.transport().release_identity();
        // These files are never read again.
        let _ = self.0.log().clone().close();
        self.0.abandon_groups();
    }
}

impl Process {
    /// Stops the member at once, and copies its files to `copy`.
    pub(super) async fn crash(self, copy: PathBuf) -> Result<(), ClusterError> {
        self.exit(Exit {
            copy_to: Some(copy),
            ..Exit::default()
        })
        .await
    }

    /// Stops the member at once, and copies what a power failure leaves of its files to `copy`.
    #[cfg(feature = "simulation")]
    pub(super) async fn lose_power(self, copy: PathBuf) -> Result<(), ClusterError> {
        self.exit(Exit {
            loses_power: true,
            copy_to: Some(copy),
            ..Exit::default()
        })
        .await
    }

    /// Shuts the node down, and copies the member's files to `copy`.
    pub(super) async fn shut_down(self, copy: PathBuf) -> Result<(), ClusterError> {
        self.exit(Exit {
            is_graceful: true,
            copy_to: Some(copy),
            ..Exit::default()
        })
        .await
    }

    /// Stops the member at once.
    pub(super) async fn kill(self) -> Result<(), ClusterError> {
        self.exit(Exit::default()).await
    }

    async fn exit(mut self, how: Exit) -> Result<(), ClusterError> {
        if let Some(exit) = self.exit.take() {
            // An error means that the thread has ended already, which `exited` reports.
            let _ = exit.send(how);
        }
        let exited = (&mut self.exited).await;
        exited.unwrap_or(Err(ClusterError::Panicked(self.id)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.exit = None;
        if let Some(thread) = self.thread.take() {
            release_disk(self.host);
            // A panic was reported where it happened.
            let _ = thread.join();
        }
    }
}
