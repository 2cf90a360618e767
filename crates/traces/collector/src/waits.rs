//! Lets the threads of queries wait for futures, and ends those waits when the collector stops.
//!
//! A query's thread outlives its request. If it polled a timer while the runtime shuts down, it would panic.

use tokio::runtime::Handle;
use tokio::sync::watch;

pub struct Waits {
    runtime: Handle,
    /// Each waiting thread has a receiver.
    is_stopped: watch::Sender<bool>,
}

impl Waits {
    pub fn new(runtime: Handle) -> Self {
        Waits {
            runtime,
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Blocks the thread until `future` is ready. Returns `None` if the collector stops first.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut is_stopped = self.is_stopped.subscribe();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = is_stopped.wait_for(|is_stopped| *is_stopped) => None,
                output = future => Some(output),
            }
        })
    }

    /// Returns when no thread polls a future any more.
    pub async fn stop(&self) {
        self.is_stopped.send_replace(true);
        self.is_stopped.closed().await;
    }
}
