//! Counts the keys of a range whose values match a predicate, without reading the range again for each count.

use crate::client::key_after;
use crate::extension::ResponseView;
use crate::service::events;
use crate::state::Map;
use bytes::Bytes;
use quorate::Replica;
use quorate::replica::{Change, ChangeBatches};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// A scan reads at most 20 000 keys a second.
const PAGE_KEYS: usize = 500;
const PAGE_PAUSE: Duration = Duration::from_millis(25);

/// The matching keys of a range on one member. The first count scans the range, and later ones use the changes since then.
#[doc(hidden)]
pub struct Matches {
    replica: Replica<Map>,
    range: Range<Bytes>,
    predicate: fn(&[u8]) -> bool,
    keys: BTreeSet<Vec<u8>>,
    /// `None` if the next count must scan the range.
    changes: Option<ChangeBatches<Map>>,
}

impl Matches {
    /// Reads nothing until the first count. The range must have an end.
    pub fn new(replica: Replica<Map>, range: Range<Bytes>, predicate: fn(&[u8]) -> bool) -> Self {
        Matches {
            replica,
            range,
            predicate,
            keys: BTreeSet::new(),
            changes: None,
        }
    }

    /// The number of matching keys at the end of the last [`Matches::follow`], or later. `None` if the replica has stopped.
    /// Not cancel safe.
    pub async fn count(&mut self) -> Option<usize> {
        if self.changes.is_none() {
            self.scan().await?;
        }
        Some(self.keys.len())
    }

    /// Applies the store's changes for `duration`. Call this between counts: a subscriber that falls behind misses changes,
    /// and needs another scan.
    pub async fn follow(&mut self, duration: Duration) {
        let (end, mut batch) = (Instant::now() + duration, Vec::new());
        while let Some(changes) = &mut self.changes
            && Instant::now() < end
            && let Ok(is_running) = timeout_at(end, changes.next(&mut batch)).await
        {
            let mut changes = batch.drain(..);
            if !(is_running && changes.all(|change| change.is_ok_and(|it| self.apply(&it)))) {
                self.unsubscribe();
            }
        }
        sleep_until(end).await;
    }

    /// Stops following the changes until the next count.
    pub fn unsubscribe(&mut self) {
        self.changes = None;
    }

    async fn scan(&mut self) -> Option<()> {
        self.keys.clear();
        // A subscriber adds work to every write, even after it has left, and an empty range is cheap to check again.
        let (map, _) = self.replica.state().await.ok()?;
        let (first, _) = map.range(&self.range.start, &self.range.end, 1);
        drop(map);
        if first.is_empty() {
            return Some(());
        }
        // The subscription begins before the pages are read, so that no change falls between them.
        self.changes = Some(self.replica.subscribe_in_batches());
        let mut start = self.range.start.clone();
        loop {
            // A copy that is kept during the pauses would make writes copy the pages that they change.
            let (items, more) = match self.replica.state().await {
                Ok((map, _)) => map.range(&start, &self.range.end, PAGE_KEYS),
                Err(_) => {
                    self.unsubscribe();
                    return None;
                }
            };
            for item in &items {
                self.update(&item.key, Some(&item.value));
            }
            match items.last() {
                Some(last) if more => start = key_after(&last.key),
                _ => return Some(()),
            }
            self.follow(PAGE_PAUSE).await;
        }
    }

    /// Returns false if `change` does not list all keys that it has deleted.
    fn apply(&mut self, change: &Change<Map>) -> bool {
        events(change, 0, |it| self.update(&it.key, it.value.as_ref()));
        !matches!(change.response.view(), ResponseView::Deleted(_, it) if it.count > it.keys.len() as u64)
    }

    fn update(&mut self, key: &Bytes, value: Option<&Bytes>) {
        if self.range.contains(key) {
            match value.is_some_and(|value| (self.predicate)(value)) {
                true => self.keys.insert(key.to_vec()),
                false => self.keys.remove(&key[..]),
            };
        }
    }
}
