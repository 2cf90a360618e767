//! Restoring key spaces: their definitions, and the values of the available ones.
//!
//! Spaces that differ from the file are removed before the ordered keys are restored, and the file's spaces are defined
//! afterwards. So a prefix may be ordered in the cluster and available in the file, or the reverse.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;

use quorate_kv::client::SavedValue;
use quorate_kv::spaces::Space;
use quorate_kv::{Client, ClientError};

use super::file::Entry;
use super::restore::entries;
use super::{BackupError, Conflict};

/// The size at which a request to import values ends.
const IMPORT_BYTES: usize = 512 << 10;

/// The spaces of one file.
pub(super) struct SavedSpaces<'r> {
    client: &'r Client,
    path: &'r Path,
    spaces: Vec<Space>,
}

impl<'r> SavedSpaces<'r> {
    pub(super) fn read(client: &'r Client, path: &'r Path) -> Result<Self, BackupError> {
        let mut spaces = Vec::new();
        for entry in entries(path)? {
            if let Entry::Space(space) = entry? {
                spaces.push(space);
            }
        }
        Ok(SavedSpaces {
            client,
            path,
            spaces,
        })
    }

    /// The cluster's spaces that the file lacks, or that have other settings or values, each with the first difference.
    pub(super) async fn differing(&self) -> Result<Vec<(Space, Conflict)>, BackupError> {
        let mut export = self.client.export().await?;
        let (mut same, other): (Vec<_>, Vec<_>) = export
            .spaces
            .drain(..)
            .partition(|space| self.spaces.contains(space));
        let conflict = |space: Space| (space.clone(), Conflict::Space(space.prefix));
        let mut differing: Vec<_> = other.into_iter().map(conflict).collect();
        same.retain(|space| space.mode.is_available());
        if same.is_empty() {
            return Ok(differing);
        }
        // Hashes, because the values need not fit into this machine's memory.
        let (hasher, mut saved) = (RandomState::new(), HashSet::new());
        let hash = |value: &SavedValue| hasher.hash_one((&value.key, &value.version));
        for entry in entries(self.path)? {
            if let Entry::Value(value) = entry? {
                saved.insert(hash(&value));
            }
        }
        while let Some(values) = export.next().await? {
            for value in values.iter().filter(|value| !saved.contains(&hash(value))) {
                if let Some(at) = same.iter().position(|it| value.key.starts_with(&it.prefix)) {
                    differing.push((same.swap_remove(at), Conflict::Key(value.key.clone())));
                }
            }
        }
        Ok(differing)
    }

    /// Removes `spaces` from the cluster, the available ones with their keys.
    pub(super) async fn remove(&self, spaces: Vec<(Space, Conflict)>) -> Result<(), BackupError> {
        for (space, _) in spaces {
            let removed = self
                .client
                .remove_space(space.prefix, space.mode.is_available());
            removed.await.map_err(BackupError::Incomplete)?;
        }
        Ok(())
    }

    /// Defines the spaces and writes their values. Returns the ordered spaces that this cluster cannot have, such as one
    /// whose quorum exceeds its members; their keys are restored all the same.
    pub(super) async fn restore(&self) -> Result<Vec<Conflict>, BackupError> {
        let mut skipped = Vec::new();
        for space in &self.spaces {
            match self.client.define_space(space).await {
                Err(ClientError::Invalid(why)) if !space.mode.is_available() => {
                    skipped.push(Conflict::ImpossibleSpace(space.prefix.clone(), why));
                }
                defined => drop(defined.map_err(BackupError::Incomplete)?),
            }
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in entries(self.path)? {
            let Entry::Value(value) = entry? else {
                continue;
            };
            bytes += value.key.len() + value.version.len();
            batch.push(value);
            if bytes >= IMPORT_BYTES {
                bytes = 0;
                self.import(std::mem::take(&mut batch)).await?;
            }
        }
        if !batch.is_empty() {
            self.import(batch).await?;
        }
        Ok(skipped)
    }

    async fn import(&self, values: Vec<SavedValue>) -> Result<(), BackupError> {
        let imported = self.client.import(values).await;
        imported.map_err(BackupError::Incomplete)
    }
}
