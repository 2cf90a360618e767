//! When the log is synced, so that entries of several ledgers share a sync.
//!
//! A request usually has spans for every ledger. A node gets those of its own ledger first, and those of the ledgers that it
//! holds a hop later. A sync costs more CPU time than the spans in it, so the first entry waits for the others. This only
//! delays the sync: no entry is acknowledged before it.

use quorate::NodeId;
use quorate_ledger::{Kind, View};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long spans wait for those of the node's other ledgers.
pub const SPANS_DELAY: Duration = Duration::from_millis(2);

/// A large entry is usually one part of a request with many traces. It waits long enough for two hops between busy or distant
/// nodes, which that request needs anyway. It may also be a single large trace, so it waits that long only if the entry
/// before it had others near it.
pub const LARGE_BYTES: usize = 8 << 10;
const LARGE_SPANS_DELAY: Duration = Duration::from_millis(10);

/// How long sealed revisions wait for the sync of a request. No client waits for them.
pub const REVISIONS_DELAY: Duration = Duration::from_millis(20);

/// The entries that are written and wait for a sync.
pub struct Commits {
    node: NodeId,
    /// The entries of spans that make a full round; 0 if no entry may wait.
    expected: usize,
    waiting: usize,
    /// When the latest entry of spans came, and whether it followed another within [`LARGE_SPANS_DELAY`].
    latest: Option<(Instant, bool)>,
    deadline: watch::Sender<Option<Instant>>,
}

impl Commits {
    /// The receiver is for [`keep_deadlines`].
    pub fn new(node: NodeId) -> (Commits, watch::Receiver<Option<Instant>>) {
        let (deadline, deadlines) = watch::channel(None);
        let commits = Commits {
            node,
            expected: 0,
            waiting: 0,
            latest: None,
            deadline,
        };
        (commits, deadlines)
    }

    /// Follows the node's ledgers. A hand-over copies entries one at a time, so none waits until it has ended.
    pub fn observe(&mut self, view: &View) {
        let ledgers = || view.ledgers.values();
        let own = ledgers().filter(|ledger| ledger.holders.contains(&self.node));
        let is_settled = ledgers().all(|ledger| ledger.is_open());
        self.expected = if is_settled { own.count() } else { 0 };
    }

    /// Notes a written entry, and returns whether it may wait. Otherwise the caller must sync the log.
    pub fn delay(&mut self, kind: Kind, bytes: usize, now: Instant) -> bool {
        let expects_parts = self.waiting > 0 || self.latest.is_some_and(|(_, followed)| followed);
        if kind == Kind::Spans {
            let is_near = |(then, _)| now < then + LARGE_SPANS_DELAY;
            self.latest = Some((now, self.latest.is_some_and(is_near)));
            self.waiting += 1;
        }
        if self.waiting >= self.expected {
            return false;
        }
        let due = match kind {
            Kind::Spans if bytes >= LARGE_BYTES && expects_parts => now + LARGE_SPANS_DELAY,
            Kind::Spans => now + SPANS_DELAY,
            _ => now + REVISIONS_DELAY,
        };
        self.deadline.send_if_modified(|deadline| {
            let is_earlier = deadline.is_none_or(|deadline| due < deadline);
            if is_earlier {
                *deadline = Some(due);
            }
            is_earlier
        });
        true
    }

    /// Notes that a sync of all written entries was requested.
    pub fn clear(&mut self) {
        self.waiting = 0;
        self.deadline
            .send_if_modified(|deadline| deadline.take().is_some());
    }
}

/// Calls `sync` whenever a deadline has passed. Never ends.
pub(crate) async fn keep_deadlines(
    mut deadlines: watch::Receiver<Option<Instant>>,
    sync: impl Fn(),
) {
    loop {
        let deadline = *deadlines.borrow_and_update();
        let passed = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = deadlines.changed() => {
                if changed.is_err() {
                    // The node is stopping.
                    return std::future::pending().await;
                }
            }
            () = passed => sync(),
        }
    }
}
