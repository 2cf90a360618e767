//! The key that marks a restore as unfinished, and names the data that it is importing.
//!
//! A state machine that has applied some of its records need not export those records: one with timers, for example, adds
//! its empty set of timers. A repeated restore therefore cannot recognise that state, and relies on the mark. The mark names only
//! one kind of data at a time, so all other data is still protected from being overwritten.

use bytes::Bytes;
use quorate_kv::Client;
use quorate_kv::backup::{HALF_RESTORED, RESTORING, is_restore_mark};

use super::BackupError;

/// The import of one file's records into one kind of data.
pub(super) struct Import<'a> {
    pub(super) name: &'a str,
    /// The CRC-32 of the records in the file.
    pub(super) checksum: u32,
}

impl Import<'_> {
    /// Members of all releases recognise a mark by its first words.
    fn to_value(&self) -> String {
        let Import { name, checksum } = self;
        format!("{HALF_RESTORED} (importing {name}, checksum {checksum:08x})")
    }
}

/// The mark of one cluster.
pub(super) struct Mark<'r> {
    store: &'r Client,
    /// The value that an earlier restore has left.
    found: Option<Bytes>,
}

impl<'r> Mark<'r> {
    pub(super) async fn read(store: &'r Client) -> Result<Self, BackupError> {
        let found = store.get(RESTORING).await?.filter(is_restore_mark);
        let found = found.map(|item| item.value);
        Ok(Mark { store, found })
    }

    /// Whether an earlier restore was interrupted during `import`.
    pub(super) fn was_interrupted_in(&self, import: &Import<'_>) -> bool {
        self.found.as_deref() == Some(import.to_value().as_bytes())
    }

    /// Sets the mark. It keeps naming an interrupted import, because this restore may be interrupted before it gets there.
    pub(super) async fn set(&self) -> Result<(), BackupError> {
        self.put(self.found.clone().unwrap_or(HALF_RESTORED.into()))
            .await
    }

    pub(super) async fn begin_import(&self, import: &Import<'_>) -> Result<(), BackupError> {
        self.put(import.to_value().into()).await
    }

    pub(super) async fn end_import(&self) -> Result<(), BackupError> {
        self.put(HALF_RESTORED.into()).await
    }

    pub(super) async fn remove(self) -> Result<(), BackupError> {
        let removed = self.store.delete(RESTORING).await;
        removed.map(drop).map_err(BackupError::Incomplete)
    }

    async fn put(&self, value: Bytes) -> Result<(), BackupError> {
        let written = self.store.put(RESTORING, value).await;
        written.map(drop).map_err(BackupError::Incomplete)
    }
}
