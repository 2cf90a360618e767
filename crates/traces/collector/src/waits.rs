//! Lets the threads of queries wait for futures, and ends those waits when the collector stops.
//!
//! A query's thread outlives its request. If it polled a timer while the runtime shuts down, it would panic.

use tokio::runtime::Handle;
use tokio::sync::watch;

pub(crate) struct Waits {
    runtime: Handle,
    /// Each waiting thread has a receiver.
    is_stopped: watch::Sender<bool>,
}

impl Waits {
    pub(crate) fn new(runtime: Handle) -> Self {
        Waits {
            runtime,
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Blocks the thread until `future` is ready. Returns `None` if the collector stops first.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> Option<T> {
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
    pub(crate) async fn stop(&self) {
        self.is_stopped.send_replace(true);
        self.is_stopped.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_waiting_thread_ends_without_a_panic_when_the_runtime_shuts_down() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let waits = Waits::new(runtime.handle().clone());
        let (begins, has_begun) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let query = scope.spawn(|| {
                waits.block_on(async {
                    begins.send(()).unwrap();
                    tokio::time::sleep(Duration::from_secs(3600)).await;
                })
            });
            has_begun.recv().unwrap();
            runtime.block_on(waits.stop());
            drop(runtime);
            assert_eq!(query.join().unwrap(), None);
        });
        assert_eq!(waits.block_on(async { 1 }), None);
    }
}
