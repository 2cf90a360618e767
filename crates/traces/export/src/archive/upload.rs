//! Puts a finished file into the store: whole, or in parts if it is long.
//!
//! S3 keeps the parts of an upload that was not ended, and charges for them. So an upload that fails, or is stopped, is
//! aborted. Parts left by a killed process can only be removed by the bucket's lifecycle rule for incomplete uploads.

use quorate_process::task::SpawnBoxed;
use std::time::Duration;

use flate2::Crc;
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

/// Reads a finished file from the local disk, which may have damaged it since.
struct Reader {
    file: File,
    part_bytes: usize,
    read: Crc,
    checksum: u32,
}

impl Reader {
    async fn open(finished: &Finished) -> Result<Self, Failure> {
        Ok(Reader {
            file: File::open(&finished.spool).await.map_err(Failure::Spool)?,
            part_bytes: finished.bytes.min(PART_BYTES) as usize,
            read: Crc::new(),
            checksum: finished.checksum,
        })
    }

    /// Returns an empty part at the end of the file.
    async fn next_part(&mut self) -> Result<Vec<u8>, Failure> {
        let mut part = Vec::with_capacity(self.part_bytes);
        let mut limited = (&mut self.file).take(PART_BYTES);
        limited
            .read_to_end(&mut part)
            .await
            .map_err(Failure::Spool)?;
        self.read.update(&part);
        Ok(part)
    }

    /// Checks that the parts so far are the whole file as it was written.
    fn verify(&self) -> Result<(), Failure> {
        match self.read.sum() == self.checksum {
            true => Ok(()),
            false => Err(Failure::Spool(std::io::Error::other(
                "its checksum does not match",
            ))),
        }
    }
}

/// Puts the file into the store, where it appears when it is whole, and returns its location. `failures` attempts were made before.
///
/// A file that is made again after some of its traces have expired does not replace the longer one at `location`.
pub(super) async fn upload(
    store: &dyn ObjectStore,
    location: &Path,
    finished: &Finished,
    failures: u32,
    mut stopped: watch::Receiver<bool>,
) -> Result<Path, Failure> {
    let mut location = location.clone();
    if finished.lacks_traces {
        match unless_stopped(&mut stopped, stored_bytes(store, &location)).await? {
            Ok(Some(there)) if there > finished.bytes => return Ok(location),
            Ok(Some(_)) | Err(Error::NotFound { .. }) => {}
            // A longer file may be there. Duplicate rows can be removed, but lost ones cannot be restored.
            Ok(None) => {
                let stem = location.as_ref().trim_end_matches(".parquet");
                let name = format!("{stem}-{}.parquet", finished.spans);
                location = Path::parse(name).map_err(Error::from)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let mut file = Reader::open(finished).await?;
    if finished.bytes <= PART_BYTES {
        let whole = file.next_part().await?;
        file.verify()?;
        unless_stopped(&mut stopped, store.put(&location, whole.into())).await??;
    } else {
        // A stop before the answer can leave an upload behind, but one without parts.
        let mut upload = unless_stopped(&mut stopped, store.put_multipart(&location)).await??;
        let (mut parts, most) = (JoinSet::new(), (PARTS >> failures.min(8)).max(1));
        let put = put_parts(&mut *upload, &mut file, &mut parts, most);
        if let Err(failure) = unless_stopped(&mut stopped, put).await.flatten() {
            // A part that arrives after the end would stay.
            parts.shutdown().await;
            abort(&mut *upload, &location).await;
            return Err(failure);
        }
    }
    unless_stopped(&mut stopped, check(store, &location, finished.bytes)).await??;
    Ok(location)
}

/// A store may take minutes to answer, and the collector must not wait for it when it stops.
async fn unless_stopped<T>(
    stopped: &mut watch::Receiver<bool>,
    request: impl Future<Output = T>,
) -> Result<T, Failure> {
    tokio::select! {
        answer = request => Ok(answer),
        _ = stopped.wait_for(|stopped| *stopped) => Err(Failure::Stopped),
    }
}

async fn put_parts(
    upload: &mut dyn MultipartUpload,
    file: &mut Reader,
    parts: &mut Parts,
    most: usize,
) -> Result<(), Failure> {
    loop {
        let part = file.next_part().await?;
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
    file.verify()?;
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

/// The length of an object; `None` if the credentials may only write, and so are not allowed to ask.
async fn stored_bytes(store: &dyn ObjectStore, location: &Path) -> Result<Option<u64>, Error> {
    match store.head(location).await {
        Ok(there) => Ok(Some(there.size)),
        Err(Error::PermissionDenied { .. } | Error::Unauthenticated { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Asks whether the file is there: a store that says so and has not is not to be trusted with the only copy.
async fn check(store: &dyn ObjectStore, location: &Path, bytes: u64) -> Result<(), Failure> {
    if let Some(there) = stored_bytes(store, location).await?
        && there != bytes
    {
        let problem = format!("the uploaded object has {there} bytes, expected {bytes}");
        return Err(Failure::Io(std::io::Error::other(problem)));
    }
    Ok(())
}
