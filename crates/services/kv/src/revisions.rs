//! The revisions of log entries, without a look at the replica's state for each request.

use crate::state::Map;
use parking_lot::Mutex;
use quorate::RequestError;
use quorate::{Index, Replica};
use quorate_claims::Numbering;
use std::sync::Arc;

/// A cache of the store's numbering of revisions. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Revisions {
    replica: Replica<Map>,
    /// The numbering, and the last entry for which it is known to be right.
    cached: Arc<Mutex<(Numbering, Index)>>,
}

impl Revisions {
    pub(crate) fn new(replica: Replica<Map>) -> Self {
        let cached = Arc::new(Mutex::new((Numbering::default(), Index(0))));
        Revisions { replica, cached }
    }

    /// The revision of the entry at `index`. For an entry that is not applied yet, it is a lower bound.
    pub(crate) async fn at(&self, index: Index) -> Result<u64, RequestError> {
        if self.cached.lock().1 < index {
            let (map, applied) = self.replica.state().await?;
            let mut cached = self.cached.lock();
            if cached.1 < applied {
                *cached = (map.extended.revisions, applied);
            }
        }
        Ok(self.cached.lock().0.at(index.0))
    }

    /// Notes that no entry after `previous` and up to `index` has changed the numbering.
    pub(crate) fn unchanged(&self, previous: Index, index: Index) {
        let (_, through) = &mut *self.cached.lock();
        if previous <= *through {
            *through = index.max(*through);
        }
    }

    /// Whether a restore has skipped `revision`, as of the last call of [`Revisions::at`].
    pub(crate) fn skips(&self, revision: u64) -> bool {
        self.cached.lock().0.skips(revision)
    }
}
