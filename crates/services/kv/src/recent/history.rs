//! The retained changes, and the position of each watcher in them.
//!
//! A change touches only the watchers whose range has its key. The others store no position that could become outdated: a
//! watcher without unread changes is up to date by definition. So it never falls behind the retained changes because of writes
//! to other keys.
//!
//! A client resumes at another member from the revision of its last message, which must still be retained there. So watchers that
//! want progress messages get one after each *milestone*: whenever a quarter of the capacity has been written, or all changes
//! have been discarded for a large deletion.

use super::{BYTES_MAX, CHANGES_MAX};
use crate::proto::WatchResponse;
use bytes::Bytes;
use quorate_intervals::{Interval, IntervalTree};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

/// A watcher takes this many changes at once, and the remaining ones of the last revision.
pub(super) const BATCH: usize = 64;

/// The revisions that a watcher asks for are no longer kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "compacted: changes after revision {after} were asked for, and those up to {compacted} are no longer kept; read the \
     range and watch from its revision"
)]
pub(crate) struct Compacted {
    after: u64,
    compacted: u64,
}

impl Compacted {
    /// Fails if the changes after the revision `after` include some up to `compacted`.
    pub(super) fn check(after: u64, compacted: u64) -> Result<(), Self> {
        match after < compacted {
            true => Err(Compacted { after, compacted }),
            false => Ok(()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatcherId(u64);

/// The condition on which a watcher without unread changes gets a progress message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Never,
    /// A milestone has passed since its last message.
    AfterMilestone,
    /// Some key has changed since its last message.
    AfterAnyChange,
}

#[derive(Default)]
pub(super) struct History {
    changes: VecDeque<WatchResponse>,
    bytes: usize,
    /// All changes after this revision are kept, up to the last that was applied.
    compacted: u64,
    /// The revision of the latest change.
    latest: u64,
    /// The revision of the latest milestone.
    milestone: u64,
    changes_since_milestone: usize,
    bytes_since_milestone: usize,
    watchers: BTreeMap<WatcherId, Watcher>,
    ranges: IntervalTree<WatcherId>,
    /// The watchers that are due for a progress message, which the next change of any key gives them.
    awaiting_progress: BTreeSet<WatcherId>,
    /// The watchers to which the next milestone gives a progress message.
    awaiting_milestone: BTreeSet<WatcherId>,
    next_id: u64,
}

struct Watcher {
    range: Interval,
    /// The revision of the last message that the watcher has taken, or after which it has started.
    reported: u64,
    unread: Option<Unread>,
    wake: Arc<Notify>,
}

/// The revisions that may have changes which a watcher has not taken.
#[derive(Clone, Copy)]
struct Unread {
    after: u64,
    last: u64,
}

impl Watcher {
    /// Notes that the revisions after `after` and up to `last` may have changes in the range.
    fn mark_unread(&mut self, after: u64, last: u64) {
        let after = after.max(self.reported);
        match &mut self.unread {
            Some(unread) => unread.last = unread.last.max(last),
            None if after < last => {
                self.unread = Some(Unread { after, last });
                self.wake.notify_one();
            }
            None => {}
        }
    }
}

impl History {
    /// Adds a change, and wakes the watchers of its key. The caller adds all changes of a revision before the next
    /// [`History::take`].
    pub(super) fn add(&mut self, change: WatchResponse) {
        for id in self.ranges.containing(&change.key) {
            if let Some(watcher) = self.watchers.get_mut(&id) {
                watcher.mark_unread(change.revision - 1, change.revision);
            }
        }
        self.advance(change.revision);
        self.changes_since_milestone += 1;
        self.bytes_since_milestone += size(&change);
        if self.changes_since_milestone >= CHANGES_MAX / 4
            || self.bytes_since_milestone >= BYTES_MAX / 4
        {
            self.pass_milestone();
        }
        self.bytes += size(&change);
        self.changes.push_back(change);
        while self.changes.len() > CHANGES_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.changes.pop_front() else {
                return;
            };
            self.bytes -= size(&oldest);
            self.compacted = oldest.revision;
        }
    }

    /// Notes that any key may have changed since the latest change and up to `revision`, as after a snapshot.
    pub(super) fn add_gap(&mut self, revision: u64) {
        for watcher in self.watchers.values_mut() {
            watcher.mark_unread(self.latest, revision);
        }
        self.clear(revision);
    }

    /// Notes that `revision` has deleted more keys with `prefix` than can be kept.
    pub(super) fn add_large_deletion(&mut self, prefix: &[u8], revision: u64) {
        for watcher in self.watchers.values_mut() {
            if watcher.range.overlaps_prefix(prefix) {
                watcher.mark_unread(revision - 1, revision);
            }
        }
        self.advance(revision);
        self.pass_milestone();
        self.clear(revision);
    }

    fn advance(&mut self, revision: u64) {
        self.latest = revision;
        wake_all(&mut self.awaiting_progress, &self.watchers);
    }

    fn pass_milestone(&mut self) {
        self.milestone = self.latest;
        (self.changes_since_milestone, self.bytes_since_milestone) = (0, 0);
        wake_all(&mut self.awaiting_milestone, &self.watchers);
    }

    fn clear(&mut self, compacted: u64) {
        (self.changes, self.bytes, self.compacted) = (VecDeque::new(), 0, compacted);
    }

    /// Adds a watcher of the changes after the revision `after`. `wake` is notified when [`History::take`] has something for it.
    pub(super) fn watch(
        &mut self,
        range: Interval,
        after: u64,
        wake: Arc<Notify>,
    ) -> Result<WatcherId, Compacted> {
        Compacted::check(after, self.compacted)?;
        let id = WatcherId(self.next_id);
        self.next_id += 1;
        let last = self.latest;
        let first = between(&self.changes, Unread { after, last }, &range).next();
        let unread = first.map(|first| Unread {
            after: first.revision - 1,
            last,
        });
        self.ranges.insert(range.clone(), id);
        let watcher = Watcher {
            range,
            reported: after,
            unread,
            wake,
        };
        self.watchers.insert(id, watcher);
        Ok(id)
    }

    pub(super) fn unwatch(&mut self, id: WatcherId) {
        if let Some(watcher) = self.watchers.remove(&id) {
            self.ranges.remove(&watcher.range, id);
        }
        self.awaiting_progress.remove(&id);
        self.awaiting_milestone.remove(&id);
    }

    /// Takes a watcher's next changes. If it has none, it gets a progress message if the condition `progress` holds, and is
    /// otherwise woken when it does.
    pub(super) fn take(
        &mut self,
        id: WatcherId,
        progress: Progress,
    ) -> Result<Vec<WatchResponse>, Compacted> {
        let mut batch = Vec::new();
        let Some(watcher) = self.watchers.get_mut(&id) else {
            return Ok(batch);
        };
        if let Some(unread) = watcher.unread {
            Compacted::check(unread.after, self.compacted)?;
            watcher.unread = None;
            for change in between(&self.changes, unread, &watcher.range) {
                if batch.len() >= BATCH && change.revision > watcher.reported {
                    let after = change.revision - 1;
                    watcher.unread = Some(Unread { after, ..unread });
                    break;
                }
                watcher.reported = change.revision;
                batch.push(change.clone());
            }
        }
        let (threshold, awaiting) = match progress {
            Progress::Never => return Ok(batch),
            Progress::AfterMilestone => (self.milestone, &mut self.awaiting_milestone),
            Progress::AfterAnyChange => (self.latest, &mut self.awaiting_progress),
        };
        if batch.is_empty() {
            if watcher.reported < threshold {
                watcher.reported = self.latest;
                batch.push(WatchResponse {
                    revision: self.latest,
                    progress: true,
                    ..WatchResponse::default()
                });
            } else {
                awaiting.insert(id);
            }
        }
        Ok(batch)
    }

    #[cfg(test)]
    pub(super) fn has_watchers(&self) -> bool {
        !self.watchers.is_empty()
            || !self.awaiting_progress.is_empty()
            || !self.awaiting_milestone.is_empty()
            || self.ranges != IntervalTree::default()
    }
}

/// Wakes the watchers in `awaiting`, and empties it.
fn wake_all(awaiting: &mut BTreeSet<WatcherId>, watchers: &BTreeMap<WatcherId, Watcher>) {
    while let Some(id) = awaiting.pop_first() {
        if let Some(watcher) = watchers.get(&id) {
            watcher.wake.notify_one();
        }
    }
}

/// The changes of `range` in some revisions.
fn between<'a>(
    changes: &'a VecDeque<WatchResponse>,
    revisions: Unread,
    range: &Interval,
) -> impl Iterator<Item = &'a WatchResponse> {
    let first = changes.partition_point(|change| change.revision <= revisions.after);
    (changes.range(first..))
        .take_while(move |change| change.revision <= revisions.last)
        .filter(|change| range.contains(&change.key))
}

fn size(change: &WatchResponse) -> usize {
    change.key.len() + change.value.as_ref().map_or(0, Bytes::len)
}
