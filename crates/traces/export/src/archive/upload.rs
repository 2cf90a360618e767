//! Puts a finished file into the store: whole, or in parts if it is long.
//!
//! S3 keeps the parts of an upload that was not ended, and charges for them. So an upload that fails, or is stopped, is
//! aborted. Parts left by a killed process can only be removed by the bucket's lifecycle rule for incomplete uploads.

use quorate_process::task::SpawnBoxed;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectStore, ObjectStoreExt};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::file::Finished;
use super::writer::Failure;

/// A longer file is put in parts of this length; S3 takes ten thousand of them.
const PART_BYTES: u64 = 8 << 20;

/// Parts that are under way at the same time, at first. Each failure halves them, for lines that are slow.
const PARTS: usize = 4;

/// How long the store may take to forget an upload: who stops the collector waits for it.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

type Parts = JoinSet<object_store::Result<()>>;

/// Puts the file at `location`, where it appears when it is whole. `failures` attempts were made before.
pub(super) async fn upload(
    store: &dyn ObjectStore,
    location: &Path,
    finished: &Finished,
    failures: u32,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), Failure> {
    let mut file = File::open(&finished.spool).await?;
    if finished.bytes <= PART_BYTES {
        let mut whole = Vec::new();
        file.read_to_end(&mut whole).await?;
        tokio::select! {
            put = store.put(location, whole.into()) => drop(put?),
            _ = stopped.wait_for(|stopped| *stopped) => return Err(Failure::Stopped),
        }
    } else {
        let mut upload = store.put_multipart(location).await?;
        let (mut parts, most) = (JoinSet::new(), (PARTS >> failures.min(8)).max(1));
        let put = tokio::select! {
            put = put_parts(&mut *upload, &mut file, &mut parts, most) => put,
            _ = stopped.wait_for(|stopped| *stopped) => Err(Failure::Stopped),
        };
        if let Err(failure) = put {
            // A part that arrives after the end would stay.
            parts.shutdown().await;
            abort(&mut *upload, location).await;
            return Err(failure);
        }
    }
    check(store, location, finished.bytes).await
}

async fn put_parts(
    upload: &mut dyn MultipartUpload,
    file: &mut File,
    parts: &mut Parts,
    most: usize,
) -> Result<(), Failure> {
    loop {
        let mut part = Vec::with_capacity(PART_BYTES as usize);
        (&mut *file).take(PART_BYTES).read_to_end(&mut part).await?;
        let is_end = part.is_empty();
        while parts.len() >= if is_end { 1 } else { most }
            && let Some(put) = parts.join_next().await
        {
            put.map_err(std::io::Error::other)??;
        }
        if is_end {
            break;
        }
        parts.spawn_boxed(upload.put_part(part.into()));
    }
    upload.complete().await?;
    Ok(())
}

async fn abort(upload: &mut dyn MultipartUpload, location: &Path) {
    let problem = match timeout(ABORT_TIMEOUT, upload.abort()).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {ABORT_TIMEOUT:?}"),
    };
    tracing::warn!(%location, problem, "cannot abort a multipart upload; its parts stay in the object store");
}

/// Asks whether the file is there: a store that says so and has not is not to be trusted with the only copy. Credentials that
/// may only write are not allowed to ask.
async fn check(store: &dyn ObjectStore, location: &Path, bytes: u64) -> Result<(), Failure> {
    let there = match store.head(location).await {
        Ok(there) => there.size,
        Err(Error::PermissionDenied { .. } | Error::Unauthenticated { .. }) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if there != bytes {
        let problem = format!("the uploaded object has {there} bytes, expected {bytes}");
        return Err(Failure::Io(std::io::Error::other(problem)));
    }
    Ok(())
}
