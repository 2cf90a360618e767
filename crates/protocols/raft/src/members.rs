//! The configurations in a log. A configuration takes effect as soon as its entry is in the log, even if it is not
//! committed (section 6). If the entry is truncated, the previous configuration applies again.

use crate::{Entry, Index, Members, Payload};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The configuration that is in effect, and the earlier ones that a truncation of the log could bring back. Each is
/// stored with the index of its log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Configurations {
    /// The latest committed configuration.
    committed: (Index, Arc<Members>),
    /// The uncommitted configurations, in log order.
    pending: Vec<(Index, Arc<Members>)>,
}

/// Hashes only the index of the latest configuration. The log is hashed separately, and determines the rest.
impl Hash for Configurations {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.latest().0.hash(state);
    }
}

impl Configurations {
    pub(crate) fn new(committed: (Index, Arc<Members>)) -> Self {
        let pending = Vec::new();
        Configurations { committed, pending }
    }

    /// The configuration that is in effect.
    pub(crate) fn latest(&self) -> &(Index, Arc<Members>) {
        self.pending.last().unwrap_or(&self.committed)
    }

    /// The members of the latest committed configuration.
    pub(crate) fn committed(&self) -> &Members {
        &self.committed.1
    }

    /// The members that are in effect, if their entry is not committed.
    pub(crate) fn uncommitted(&self) -> Option<&Arc<Members>> {
        self.pending.last().map(|(_, members)| members)
    }

    /// Updates the configurations when `entries` replace the log after `after`. Returns whether `entries` include a
    /// configuration.
    pub(crate) fn splice<'a, C: 'a>(
        &mut self,
        after: Index,
        entries: impl IntoIterator<Item = &'a Entry<C>>,
    ) -> bool {
        self.pending.retain(|(index, _)| *index <= after);
        let entries = (after.0 + 1..).map(Index).zip(entries);
        let changes = entries.filter_map(|(index, entry)| match &entry.payload {
            Payload::Members(members) => Some((index, members.clone())),
            _ => None,
        });
        let kept = self.pending.len();
        self.pending.extend(changes);
        self.pending.len() > kept
    }

    /// Resets the configurations when a snapshot replaces the whole log. `committed` is the snapshot's configuration,
    /// or `None` if the members have never changed.
    pub(crate) fn install(&mut self, committed: Option<&(Index, Arc<Members>)>) {
        self.pending.clear();
        if let Some(committed) = committed {
            self.committed = committed.clone();
        }
    }

    /// Marks the configurations up to `index` as committed.
    pub(crate) fn commit(&mut self, index: Index) {
        let committed = self.pending.iter().take_while(|(at, _)| *at <= index);
        let committed = committed.count();
        if let Some(last) = self.pending.drain(..committed).next_back() {
            self.committed = last;
        }
    }
}
