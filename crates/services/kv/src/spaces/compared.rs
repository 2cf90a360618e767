//! The checksums of the available spaces, at a version vector of the store's leader.

use super::Inner;
use bytes::Bytes;
use quorate::NodeId;
use quorate::checksums::{Compared, Sums};
use quorate::replica::RoleName;
use quorate_gossip::Token as Vector;
use quorate_process::task;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A write during a round excludes its bucket from that round, so more buckets compare more keys of a busy space.
const BUCKETS: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

pub(super) struct ComparedSpaces(pub(super) Arc<Inner>);

impl Compared for ComparedSpaces {
    type Prepared = ();

    fn members(&self) -> Vec<NodeId> {
        self.0.replica.voters()
    }

    fn is_coordinator(&self) -> bool {
        self.0.keeper.catalog().version > 0 && self.0.replica.status().role == RoleName::Leader
    }

    async fn prepare(&self) -> Option<()> {
        Some(())
    }

    async fn position(&self) -> Option<Bytes> {
        let vector = self.0.available.vector(Vector::default()).await.ok()?;
        Some(vector.to_bytes().into())
    }

    async fn checksums(&self, (): (), position: Bytes) -> Option<(Sums, Duration)> {
        let cut = crate::token::decode_vector(&position).ok()?;
        let snapshot = self.0.available.snapshot(cut.clone()).await.ok()?;
        let compute = move || {
            let began = Instant::now();
            let sums = snapshot.checksums::<crc32fast::Hasher>(&cut, BUCKETS)?;
            Some((sums, began.elapsed()))
        };
        task::spawn_blocking(compute).finish().await?
    }
}
