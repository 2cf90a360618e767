//! The order in which a node stops its groups, its connections and its log.

use super::{FINISH_TIMEOUT, Node, Peers};
use quorate_process::task::{self, Boxed};
use quorate_storage::StorageError;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long a shutdown waits for a group whose write needs space on a full disk.
const SPACE_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    pub(super) fn stop_all(self) -> Boxed<'static, Result<(), StorageError>> {
        Box::pin(async move {
            self.0.lifecycle.end().await;
            self.stop_answering();
            let (finishes, stops, peers) = {
                let mut groups = self.0.groups.lock();
                groups.stopped = true;
                groups.settles.clear();
                groups.unlinks.clear();
                let finishes = std::mem::take(&mut groups.finishes);
                let stops = std::mem::take(&mut groups.stops);
                (finishes, stops, groups.peers.take())
            };
            let finishes: JoinSet<()> = finishes.iter().map(|(_, finish)| finish()).collect();
            // An error means that a majority is away: nobody knows what becomes of the rest.
            let _ = timeout(FINISH_TIMEOUT, finishes.join_all()).await;
            let stops = stops.into_values().map(|stop| task::spawn(stop()));
            for mut stopped in stops.collect::<Vec<_>>() {
                // A machine's panic was reported where it happened.
                if timeout(SPACE_TIMEOUT, &mut stopped).await.is_err() {
                    self.0.log.stop_waiting_for_space();
                    let _ = stopped.await;
                }
            }
            self.0.transport.shutdown();
            if let Some(Peers { stop, server }) = peers {
                drop(stop);
                let _ = server.await;
            }
            let (log, transport) = (self.0.log.clone(), self.0.transport.clone());
            // Both wait for the disk.
            let closed = task::spawn_blocking(move || {
                transport.release_identity();
                log.close()
            })
            .await;
            self.tasks().stop().await;
            closed.unwrap_or(Ok(()))?;
            self.0.failure.error().map_or(Ok(()), Err)
        })
    }
}
