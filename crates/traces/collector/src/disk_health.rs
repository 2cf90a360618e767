//! The collector's measurements of its own disk: damage in the store and the queues, and spans that wait for a sync.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_trace_store::TraceStore;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::IntakeOutbox;
use crate::pipeline::Pipeline;
use crate::region::Region;

/// The pause between two readings of the whole store of a collector that runs alone, and the one before the first or after a failed read.
const SCRUB_INTERVAL: Duration = Duration::from_secs(600);
const SCRUB_DELAY: Duration = Duration::from_secs(5);

/// Spans that wait for the disk for so long make the collector unready.
const STALL: Duration = Duration::from_secs(4);

/// The store's latest report of damage. Readers get it without waiting for the store.
#[derive(Default)]
pub(crate) struct DamageWatch {
    losses: Mutex<(usize, bool)>,
    /// Why the collector must start again, if it must.
    restart: watch::Sender<Option<&'static str>>,
    read_error: watch::Sender<Option<String>>,
}

impl DamageWatch {
    /// Asks the store, and calls `before_rebuild` if it must be rebuilt; blocks.
    pub(crate) fn refresh(&self, store: &dyn TraceStore, before_rebuild: impl FnOnce()) {
        let damage = store.damage();
        *self.losses.lock() = (damage.traces.len(), damage.has_unnamed);
        if *self.read_error.borrow() != damage.read_error {
            self.read_error.send_replace(damage.read_error);
        }
        if damage.needs_rebuild {
            before_rebuild();
            self.request_restart(
                "the store is damaged; the collector must start again to rebuild it",
            );
        }
    }

    pub(crate) fn request_restart(&self, reason: &'static str) {
        self.restart.send_replace(Some(reason));
    }

    /// The number of lost traces, and whether there may be further ones.
    pub(crate) fn losses(&self) -> (usize, bool) {
        *self.losses.lock()
    }

    /// See [`Damage::read_error`](quorate_trace_store::Damage::read_error).
    pub(crate) fn read_error(&self) -> watch::Receiver<Option<String>> {
        self.read_error.subscribe()
    }

    /// Returns the reason when the collector must start again to repair its files.
    pub(crate) async fn needs_restart(&self) -> &'static str {
        let mut restart = self.restart.subscribe();
        // The sender is in `self`, so this cannot fail.
        let reason = restart.wait_for(Option::is_some).await;
        reason.ok().and_then(|it| *it).unwrap_or_default()
    }
}

/// Restarts a node that cannot read an item of a queue, because the queue would stop at that item for good. The start sets the
/// queue aside. A collector that runs alone would refuse to start, so it only reports the problem.
pub(crate) fn check_queues(pipeline: &Pipeline) {
    let is_damaged = (pipeline.outbox.as_ref()).is_some_and(IntakeOutbox::is_damaged)
        || pipeline.region.as_deref().is_some_and(Region::is_damaged)
        || pipeline.exports.has_damaged_queue();
    if is_damaged && pipeline.cluster.get().is_some() {
        let reason = "a queue is damaged; the collector must start again to set it aside";
        pipeline.damage.request_restart(reason);
    }
}

/// Reads the store again and again, to find damage before a query does. A node does this together with its comparisons.
pub(crate) async fn scrub(
    store: Arc<dyn TraceStore>,
    mut read_error: watch::Receiver<Option<String>>,
) {
    sleep(SCRUB_DELAY).await;
    loop {
        quorate_cluster::scrub(&store).await;
        sleep(SCRUB_DELAY).await;
        // Only a complete reading ends the warning about a failed read.
        let _ = timeout(
            SCRUB_INTERVAL - SCRUB_DELAY,
            read_error.wait_for(Option::is_some),
        )
        .await;
    }
}

/// Counts the writes of spans that have waited for this collector's own disk for too long.
#[derive(Default)]
pub(crate) struct Durability(AtomicUsize);

struct Stalled<'d>(&'d Durability);

impl Drop for Stalled<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Durability {
    /// Awaits a write, and counts it while it is late.
    pub(crate) async fn watch<T>(&self, write: impl Future<Output = T>) -> T {
        let mut write = pin!(write);
        if let Ok(result) = timeout(STALL, &mut write).await {
            return result;
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        let _stalled = Stalled(self);
        write.await
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}
