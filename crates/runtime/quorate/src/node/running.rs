//! A group whose outputs wait for the application. The group pauses while too many do.

use crate::node::GroupError;
use crate::{GroupId, Node};
use parking_lot::Mutex;
use quorate_driver::{Closed, DrivenMachine, Handle};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The unread outputs beyond the limit that a waiting [`Running::submit`] allows. This bounds the memory of a program that
/// never reads.
const EXCESS_MAX: usize = 1 << 20;

/// This node's part of a group, from [`Node::run`]. If it is dropped, the group continues and its outputs are discarded.
pub struct Running<M: DrivenMachine> {
    handle: Handle<M>,
    outputs: mpsc::UnboundedReceiver<M::Output>,
    backlog: Arc<Backlog>,
}

impl<M: DrivenMachine> Running<M> {
    pub(crate) fn start(
        node: &Node,
        group: GroupId,
        config: M::Config,
        limit: usize,
    ) -> Result<Self, GroupError> {
        let (pause, is_paused) = watch::channel(false);
        let counts = Mutex::new(Counts {
            limit: limit.max(1),
            unread: 0,
            waiting_submits: 0,
        });
        let backlog = Arc::new(Backlog { counts, pause });
        let (sender, outputs) = mpsc::unbounded_channel();
        // Without a reader, nothing is counted, and the closed channel of requests ends any pause.
        let counted = Arc::downgrade(&backlog);
        let handle = node.spawn::<M>(group, config, move |output| {
            if let Some(backlog) = counted.upgrade() {
                backlog.change(|counts| counts.unread += 1);
                let _ = sender.send(output);
            }
        })?;
        handle.condition().pause_while(is_paused);
        Ok(Running {
            handle,
            outputs,
            backlog,
        })
    }

    /// Submits a command, waiting for room in the inbox. Any result arrives as an output of the machine.
    ///
    /// Nobody can call [`next`](Running::next) meanwhile, so a pause for unread outputs would never end. While this call
    /// waits, the group may therefore exceed its limit by 1 048 576 outputs. To keep to the limit, submit through a
    /// [handle](Running::handle), in another task or another arm of a `select!`.
    ///
    /// # Errors
    ///
    /// If the group has stopped.
    pub async fn submit(&self, command: M::Command) -> Result<(), Closed> {
        let mut submit = pin!(self.handle.submit(command));
        let mut waiting = None;
        poll_fn(|context| {
            let poll = submit.as_mut().poll(context);
            if poll.is_pending() {
                waiting.get_or_insert_with(|| WaitingSubmit::new(&self.backlog));
            }
            poll
        })
        .await
    }

    /// The next output, in the order in which the machine made them; `None` once the group has stopped.
    pub async fn next(&mut self) -> Option<M::Output> {
        let output = self.outputs.recv().await?;
        self.backlog.change(|counts| counts.unread -= 1);
        Some(output)
    }

    /// The driver's handle, to submit from elsewhere. Its calls may wait until outputs are [read](Running::next).
    pub fn handle(&self) -> Handle<M> {
        self.handle.clone()
    }
}

/// Decides when the driver pauses.
struct Backlog {
    counts: Mutex<Counts>,
    pause: watch::Sender<bool>,
}

struct Counts {
    limit: usize,
    unread: usize,
    waiting_submits: usize,
}

impl Counts {
    fn require_pause(&self) -> bool {
        let excess = self.unread.saturating_sub(self.limit);
        match self.waiting_submits {
            0 => excess > 0,
            _ => excess > EXCESS_MAX,
        }
    }
}

impl Backlog {
    fn change(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.lock();
        let was_paused = counts.require_pause();
        change(&mut counts);
        if counts.require_pause() != was_paused {
            self.pause.send_replace(!was_paused);
        }
    }
}

/// Counts a call of [`Running::submit`] until it returns or is cancelled.
struct WaitingSubmit<'a>(&'a Backlog);

impl<'a> WaitingSubmit<'a> {
    fn new(backlog: &'a Backlog) -> Self {
        backlog.change(|counts| counts.waiting_submits += 1);
        WaitingSubmit(backlog)
    }
}

impl Drop for WaitingSubmit<'_> {
    fn drop(&mut self) {
        self.0.change(|counts| counts.waiting_submits -= 1);
    }
}
