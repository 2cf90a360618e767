//! Exporting an image for another member or an observer.
//!
//! A node exports one image at a time, unless one has taken `stall_timeout`. Images are whole; there are no incremental ones.

use super::image::Image;
use super::{Damaged, Store, StoreError, StoredReplica};
use crate::{Index, Node};
use prost::Message;
use quorate_process::disk;
use quorate_storage::Claim;
use std::convert::Infallible;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The longest manifest, which is enough for some 50 000 files.
const MANIFEST_BYTES_MAX: usize = 4 << 20;

/// The least interval between two estimates of an image's length, and the one for a store that has given none.
const ESTIMATE_EVERY: Duration = Duration::from_millis(100);
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Keeps the disk space for one image free.
pub(super) async fn keep_room<S: Store>(replica: &StoredReplica<S>) -> Infallible {
    let (copy, node) = (&replica.0.copy, replica.node());
    let room = node.room(None);
    loop {
        let applied = copy.progress.applied().unwrap_or_default();
        let estimate = copy.read(S::image_bytes).await;
        let Ok(Some(bytes)) = estimate else {
            sleep(ASK_AGAIN_AFTER).await;
            if estimate.is_ok() {
                drop(copy.changed(applied).await);
            }
            continue;
        };
        // A larger store is on another disk, or has filled this one under an earlier release. Refusing its writes would not
        // make room for an image.
        let disk = disk::space(&node.options().data);
        let can_fit = disk.is_none_or(|disk| bytes <= disk.total_bytes / 2);
        room.set(if can_fit { bytes } else { 0 });
        sleep(ESTIMATE_EVERY).await;
        // An error means that the replica stops, which ends this task.
        drop(copy.changed(applied).await);
    }
}

impl<S: Store> StoredReplica<S> {
    /// Claims the space for an image in the data directory.
    ///
    /// # Errors
    ///
    /// If the image does not fit, or its length is unknown and the disk is nearly full.
    #[doc(hidden)]
    pub async fn claim_image_space(&self) -> Result<Claim, String> {
        let bytes = self.0.copy.read(S::image_bytes).await;
        claim(self.node(), bytes.map_err(|why| why.to_string())?)
    }
}

fn claim(node: &Node, image_bytes: Option<u64>) -> Result<Claim, String> {
    let Some(bytes) = image_bytes else {
        return match node.check_space() {
            // The image may save the last copy.
            Err(full) if !full.is_directory_lost() => Err(full.to_string()),
            _ => Ok(Claim::default()),
        };
    };
    node.claim_space(bytes).map_err(|full| {
        let (bytes, free) = (bytes.div_ceil(1 << 20), full.free_bytes >> 20);
        format!("an image of {bytes} MiB would fill its disk, which has {free} MiB free")
    })
}

/// Exports the store into `dir`, once it has reached `needed`.
pub(super) async fn export<S: Store>(
    replica: StoredReplica<S>,
    dir: PathBuf,
    needed: Index,
) -> Result<Image, String> {
    let (copy, node, me) = (&replica.0.copy, replica.node(), replica.id());
    copy.reach(needed).await.map_err(|why| why.to_string())?;
    let slot = node.replicas().export.lock().await;
    let scan = copy.readers.scan().await.ok_or("it has stopped")?;
    // The reader is taken after the index, so it reflects at least as much.
    let index = copy.progress.applied().unwrap_or(needed);
    let reader = copy.readers.latest().ok_or("it has stopped")?;
    copy.progress.change(|state| state.exported_images += 1);
    let is_wanted = Arc::new(());
    let wanted = Arc::downgrade(&is_wanted);
    let (progress, node) = (copy.progress.clone(), node.downgrade());
    let mut exported = pin!(scan.run(move || {
        let _lock = lock(&dir)?;
        Image::export(&dir, me, index, |files| {
            // The previous image has been deleted by now.
            let bytes = S::image_bytes(&reader);
            let _claim = claim(&node().ok_or("it has stopped")?, bytes)?;
            // A reader may see later batches, so the version is taken last.
            write::<S>(&reader, files, &wanted).map(|()| progress.version())
        })
    }));
    let in_time = timeout(copy.stall_timeout, &mut exported).await;
    // An export that may be stuck does not hold up those of other groups.
    drop(slot);
    let exported = match in_time {
        Ok(exported) => exported,
        Err(_) => exported.await,
    };
    let image = exported.ok_or("the store panicked")?.map_err(|error| {
        // A checksum finds the damage too, and knows whether all members have it.
        if Damaged::is_cause_of(&error) && !replica.0.has_checksum {
            copy.progress.discard(Index(0), error.to_string());
        }
        error.to_string()
    })?;
    match image.manifest.encoded_len() > MANIFEST_BYTES_MAX {
        true => Err(format!("{} files are too many", image.manifest.files.len())),
        false => Ok(image),
    }
}

/// Waits for an export into `dir` that a shutdown has left running.
fn lock(dir: &Path) -> Result<File, StoreError> {
    let parent = dir.parent().unwrap_or(dir);
    disk::create_private_dir(parent)?;
    let lock = File::open(parent)?;
    // Some network file systems cannot lock a directory.
    let _ = lock.lock();
    Ok(lock)
}

fn write<S: Store>(reader: &S::Reader, files: &Path, wanted: &Weak<()>) -> Result<(), StoreError> {
    S::export(reader, files)?;
    // A new start may have deleted some of the files meanwhile.
    match wanted.strong_count() {
        0 => Err("the export was abandoned".into()),
        _ => Ok(()),
    }
}
