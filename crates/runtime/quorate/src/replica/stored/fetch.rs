//! The receiver of a transfer: it fetches an image from another member, and hands it to the store's thread.
//!
//! Chunks travel one at a time on the members' own connection, which also serves groups that are created later. If an export has
//! not ended after `stall_timeout`, the receiver asks the next member too, and uses the image that is ready first.

use super::Store;
use super::compared::Lineage;
use super::copy::LocalCopy;
use super::image::{self, Image, Manifest};
use super::messages::{CHUNK_BYTES_MAX, Question, Range, Reply};
use super::progress::{Import, Task};
use super::readers::Exclusion;
use crate::replica::versions::from_field;
use crate::{Index, NodeId};
use quorate_process::task;
use quorate_replicated::versions::check_program;
use quorate_storage::Claim;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which a receiver asks whether an export has ended, or looks for a connected peer.
pub(super) const POLL: Duration = Duration::from_millis(100);

/// The length of the first chunk, and of the shortest.
const CHUNK_BYTES_MIN: u64 = 32 << 10;

/// Heartbeats wait behind a chunk on the same connection. So chunks shrink while they add more than this to a round trip.
const CHUNK_DELAY: Duration = Duration::from_millis(100);

/// The consecutive round trips beyond [`CHUNK_DELAY`] after which chunks shrink.
const SLOW_TRIPS: u32 = 4;

/// The space that a file of an image leaves to the log. A shorter file leaves its own length.
const SPARE_BYTES: u64 = 16 << 20;

/// Why a source has not delivered.
enum Failure {
    /// Another source may do better.
    Source(String),
    /// The source is still exporting, and may be stuck.
    Exporting,
    /// This member's own disk has failed.
    Disk(io::Error),
    /// The store has caught up without the image, or needs a later one.
    Outdated,
}

/// Runs `work` on a blocking thread.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let done = task::spawn_blocking(work).await.map_err(io::Error::other);
    done.and_then(|result| result).map_err(Failure::Disk)
}

/// Refuses to download `bytes` that would fill the disk of `dir`.
fn check_fits(dir: &Path, bytes: u64) -> Result<(), Failure> {
    let Err(short) = Claim::check_fits(dir, bytes, bytes.min(SPARE_BYTES)) else {
        return Ok(());
    };
    let (needed, free) = (short.needed_bytes.div_ceil(1 << 20), short.free_bytes >> 20);
    let why = format!("the image needs {needed} MiB more, and {free} MiB are free");
    Err(Failure::Disk(io::Error::other(why)))
}

/// A receiver's connections to the members.
pub(super) trait Sources: Send {
    /// Returns the reply of `source`, or the reason why there is none.
    fn ask(
        &mut self,
        source: NodeId,
        question: Question,
    ) -> impl Future<Output = Result<Reply, String>> + Send;

    /// Sends a message that has no reply.
    fn notify(&mut self, source: NodeId, message: Question) -> impl Future<Output = ()> + Send;
}

pub(super) struct Receiver<'a, S: Store, L> {
    pub(super) copy: &'a LocalCopy<S>,
    pub(super) dir: PathBuf,
    pub(super) sources: L,
    /// `None` unless the store is compared with others.
    pub(super) lineage: Option<Lineage>,
}

impl<S: Store, L: Sources> Receiver<'_, S, L> {
    pub(super) fn report(&self, transfer: String) {
        self.copy.progress.change(|state| state.transfer = transfer);
    }

    /// The member from which a part of an image has arrived.
    pub(super) fn partial_source(&self) -> impl Future<Output = Option<NodeId>> + use<S, L> {
        let dir = self.dir.clone();
        async move {
            let partial = on_disk(move || Ok(Image::load(&dir))).await.ok()??;
            Some(NodeId(partial.manifest.source))
        }
    }

    /// Asks `sources` in turn, until the store has imported an image or no longer needs one.
    pub(super) async fn attempt(
        &mut self,
        sources: Vec<NodeId>,
        needed: Index,
    ) -> Result<(), String> {
        let mut reasons = Vec::new();
        let wait = self.copy.stall_timeout;
        let mut sources: VecDeque<_> = sources.into_iter().map(|id| (id, wait)).collect();
        while let Some((source, wait)) = sources.pop_front() {
            match self.fetch(source, needed, wait).await {
                // A stuck export looks like a long one, so the next source exports too, and the first to end is used.
                Err(Failure::Exporting) => sources.push_back((source, Duration::ZERO)),
                Ok(()) | Err(Failure::Outdated) => {
                    self.discard().await;
                    self.report(String::new());
                    return Ok(());
                }
                Err(Failure::Source(why)) => reasons.push(format!("member {}: {why}", source.0)),
                Err(Failure::Disk(error)) => {
                    // The partial image may be what has filled the disk.
                    self.discard().await;
                    return Err(format!("cannot write to {}: {error}", self.dir.display()));
                }
            }
        }
        Err(reasons.join("; "))
    }

    async fn fetch(
        &mut self,
        source: NodeId,
        needed: Index,
        wait: Duration,
    ) -> Result<(), Failure> {
        self.report(format!("waits for member {} to export one", source.0));
        let manifest = self.manifest(source, needed, wait).await?;
        self.check_version(from_field(manifest.version))?;
        let (id, index, dir) = (manifest.id, Index(manifest.index), self.dir.clone());
        tracing::info!(%source, %index, bytes = manifest.total_bytes(), "fetching an image");
        let image = Arc::new(on_disk(move || Image::receive(&dir, manifest)).await?);
        self.download(source, &image).await?;

        self.report("is verifying one".to_owned());
        let verified = image.clone();
        if !on_disk(move || verified.verify()).await? {
            self.sources.notify(source, Question::Damaged(id)).await;
            self.discard().await;
            let why = "its image does not match the checksums";
            return Err(Failure::Source(why.to_owned()));
        }
        if let Some(lineage) = self.lineage.clone() {
            on_disk(move || lineage.record(source)).await?;
        }
        let (done, imported) = oneshot::channel();
        let dir = image.files();
        let _no_reads = self.exclude_reads().await;
        self.report("is importing one".to_owned());
        let import = Some(Task::Import(Import { dir, index, done }));
        self.copy.progress.change(|it| it.request = import);
        // The sender is only ever dropped.
        let _ = imported.await;
        self.sources.notify(source, Question::Done(id)).await;
        Ok(())
    }

    /// Refuses an image that would take the store back to an earlier version, and stops at one that this program cannot use.
    fn check_version(&self, version: u16) -> Result<(), Failure> {
        let progress = &self.copy.progress;
        if let Err(why) = check_program(S::version(), version) {
            progress.stop(Some(why.to_string()));
            return Err(Failure::Source(why.to_string()));
        }
        match version < progress.version() {
            true => Err(Failure::Source(format!(
                "its image has the earlier version {version}"
            ))),
            false => Ok(()),
        }
    }

    /// Waits until no read runs. The other members do not wait for a read that is stuck.
    async fn exclude_reads(&mut self) -> Exclusion {
        self.report("waits for its reads to end before the import".to_owned());
        let inner = self.copy;
        let mut excluded = std::pin::pin!(inner.readers.exclude());
        if let Ok(permit) = timeout(inner.stall_timeout, &mut excluded).await {
            return permit;
        }
        inner.progress.change(|state| state.is_silent = true);
        let permit = excluded.await;
        inner.progress.change(|state| state.is_silent = false);
        permit
    }

    /// Asks `source` for an image, and waits for its export for up to `wait`.
    async fn manifest(
        &mut self,
        source: NodeId,
        needed: Index,
        wait: Duration,
    ) -> Result<Manifest, Failure> {
        let began = Instant::now();
        loop {
            match self.ask(source, Question::Describe(needed.0)).await? {
                Reply::Manifest(it) if it.has_valid_names() && it.index >= needed.0 => {
                    return Ok(it);
                }
                Reply::Exporting(()) => sleep(POLL).await,
                _ => return Err(Failure::Source("it sent an invalid manifest".to_owned())),
            }
            if self.copy.progress.needed_image().is_none() {
                return Err(Failure::Outdated);
            }
            if began.elapsed() >= wait {
                return Err(Failure::Exporting);
            }
        }
    }

    /// Fetches the missing parts of all files.
    async fn download(&mut self, source: NodeId, image: &Arc<Image>) -> Result<(), Failure> {
        let (manifest, progress) = (&image.manifest, self.copy.progress.clone());
        let (mut chunks, mut before, total) = (Chunks::default(), 0, manifest.total_bytes());
        for (number, listed) in manifest.files.iter().enumerate() {
            let opened = image.clone();
            let (mut file, mut offset) = on_disk(move || opened.open(number)).await?;
            check_fits(&self.dir, listed.length.saturating_sub(offset))?;
            while offset < listed.length {
                if !progress.look(|applier| applier.accepts_image(Index(manifest.index))) {
                    return Err(Failure::Outdated);
                }
                let range = Range {
                    image: manifest.id,
                    file: number as u64,
                    offset,
                    length: chunks.bytes,
                };
                let asked = Instant::now();
                let chunk = match self.ask(source, Question::Read(range)).await? {
                    Reply::Chunk(chunk) if !chunk.is_empty() => chunk,
                    _ => return Err(Failure::Source("it sent an invalid chunk".to_owned())),
                };
                chunks.adjust(asked.elapsed());
                let length = chunk.len() as u64;
                file = on_disk(move || file.write_all(&chunk).map(|()| file)).await?;
                offset += length;
                progress.change(|state| state.fetched_bytes += length);
                let (has, source) = (before + offset, source.0);
                self.report(format!("has {has} of {total} bytes from member {source}"));
            }
            before += listed.length;
        }
        Ok(())
    }

    async fn ask(&mut self, source: NodeId, question: Question) -> Result<Reply, Failure> {
        match self.sources.ask(source, question).await {
            Ok(Reply::Unavailable(why)) | Err(why) => Err(Failure::Source(why)),
            Ok(reply) => Ok(reply),
        }
    }

    pub(super) async fn discard(&mut self) {
        let dir = self.dir.clone();
        if let Err(Failure::Disk(error)) = on_disk(move || image::remove(&dir)).await {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot delete an image");
        }
    }
}

/// Chooses the length of the next chunk, see [`CHUNK_DELAY`].
struct Chunks {
    bytes: u64,
    shortest_trip: Duration,
    /// The consecutive round trips that were too long.
    slow_trips: u32,
}

impl Default for Chunks {
    fn default() -> Self {
        Chunks {
            bytes: CHUNK_BYTES_MIN,
            shortest_trip: Duration::MAX,
            slow_trips: 0,
        }
    }
}

impl Chunks {
    fn adjust(&mut self, trip: Duration) {
        self.shortest_trip = self.shortest_trip.min(trip);
        let delay = trip - self.shortest_trip;
        self.slow_trips = if delay > CHUNK_DELAY {
            self.slow_trips + 1
        } else {
            0
        };
        // A slow link delays every chunk. A busy machine delays only some, and shorter chunks would not help it.
        if self.slow_trips == SLOW_TRIPS {
            (self.bytes, self.slow_trips) = (CHUNK_BYTES_MIN.max(self.bytes / 2), 0);
        } else if delay < CHUNK_DELAY / 2 {
            self.bytes = CHUNK_BYTES_MAX.min(self.bytes * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The length of a chunk after many round trips, which take `millis` for their number and length.
    fn settled(millis: impl Fn(u64, u64) -> u64) -> u64 {
        let mut chunks = Chunks::default();
        for trip in 0..200 {
            chunks.adjust(Duration::from_millis(millis(trip, chunks.bytes)));
        }
        chunks.bytes
    }

    #[test]
    fn chunks_are_short_only_on_a_link_with_little_bandwidth() {
        assert_eq!(settled(|_, bytes| bytes / 1000), 128 << 10);
        let far_away = |_, bytes| 300 + bytes / 100_000;
        assert_eq!(settled(far_away), CHUNK_BYTES_MAX);
        let busy_machine = |trip, _| if trip % 3 == 0 { 5 } else { 400 };
        assert_eq!(settled(busy_machine), CHUNK_BYTES_MAX);
    }
}
