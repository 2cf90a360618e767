//! Commands that callers queue one by one, and that the driver's task takes together.

use crate::sync::Mutex;

/// A bounded queue that its reader empties at once. Only the first item of a batch has to wake the reader.
///
/// Items keep their order, and a batch with items is always announced exactly once.
pub struct Batch<T> {
    limit: usize,
    /// `None` once it is closed.
    items: Mutex<Option<Vec<T>>>,
}

/// Why an item was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotQueued {
    /// The batch or the reader's inbox is full.
    Full,
    /// The reader has stopped.
    Closed,
}

impl<T> Batch<T> {
    /// An empty batch for at most `limit` items.
    pub fn new(limit: usize) -> Self {
        Batch {
            limit,
            items: Mutex::new(Some(Vec::new())),
        }
    }

    /// Adds `item`. If it is the first, `announce` must make the reader call [`Batch::take`], without waiting for it.
    ///
    /// # Errors
    ///
    /// If the batch is full or closed, or `announce` fails.
    #[inline]
    pub fn push(
        &self,
        item: T,
        announce: impl FnOnce() -> Result<(), NotQueued>,
    ) -> Result<(), NotQueued> {
        let mut items = self.items.lock();
        let items = items.as_mut().ok_or(NotQueued::Closed)?;
        if items.len() >= self.limit {
            return Err(NotQueued::Full);
        }
        // Under the lock, so that no other item joins a batch whose announcement then fails.
        if items.is_empty() {
            announce()?;
        }
        items.push(item);
        Ok(())
    }

    /// Exchanges the items for the `empty` vector, whose memory the next batch uses.
    pub fn take(&self, empty: &mut Vec<T>) {
        if let Some(items) = &mut *self.items.lock() {
            std::mem::swap(items, empty);
        }
    }

    /// Drops the items, and refuses all later ones.
    pub fn close(&self) {
        let items = self.items.lock().take();
        drop(items);
    }
}
