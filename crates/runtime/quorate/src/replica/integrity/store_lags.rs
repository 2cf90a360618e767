//! The members whose stores lag behind their logs.

use crate::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

/// Returns the lag of this member's store, or `None` if it is up to date.
type StoreLag = Box<dyn Fn() -> Option<Duration> + Send + Sync>;

/// The lags of a group's [stores](crate::stored). A new leader is of no use until its store has caught up.
#[derive(Default)]
pub(crate) struct StoreLags {
    own: OnceLock<StoreLag>,
    slow: Mutex<BTreeSet<NodeId>>,
}

impl StoreLags {
    pub(in crate::replica) fn measure_own(&self, lag: StoreLag) {
        self.own.get_or_init(|| lag);
    }

    /// Whether the last question of `member` has reported a slow store.
    pub(in crate::replica) fn is_slow(&self, member: NodeId) -> bool {
        self.slow.lock().contains(&member)
    }

    pub(super) fn own(&self) -> Option<Duration> {
        self.own.get().and_then(|lag| lag())
    }

    pub(super) fn note(&self, member: NodeId, is_slow: bool) {
        match is_slow {
            true => self.slow.lock().insert(member),
            false => self.slow.lock().remove(&member),
        };
    }
}
