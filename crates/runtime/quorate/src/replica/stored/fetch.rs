//! The receiver of a transfer: it fetches an image from another member, and hands it to the store's thread.

use super::image::{self, Image, Manifest};
use super::messages::{CHUNK_BYTES_MAX, Channel, Question, Range, Received, Reply};
use super::origin::{self, Origin};
use super::progress::{Import, Task};
use super::serve::KEEP_UNUSED;
use super::{Store, StoredReplica, hold};
use crate::{Index, NodeId};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// The waits for a reply, after each of which the question is repeated. Then another member is asked.
const REPLY_WAITS: [Duration; 4] = [secs(1), secs(2), secs(4), secs(8)];

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The interval at which a member asks whether an export has ended, or looks for a connected peer.
const POLL: Duration = Duration::from_millis(100);

/// The length of the first chunk, and of the shortest.
const CHUNK_BYTES_MIN: u64 = 32 << 10;

/// Heartbeats wait behind a chunk on the same connection. So chunks shrink while they add more than this to a round trip.
const CHUNK_DELAY: Duration = Duration::from_millis(100);

/// The consecutive round trips beyond [`CHUNK_DELAY`] after which chunks shrink.
const SLOW_TRIPS: u32 = 4;

/// The election timeouts for which a member ignores its group after a failed attempt. The leader then takes it for absent
/// and cuts its log, so a member that cannot get an image does not make all commands wait.
const SILENT_TIMEOUTS: u32 = 3;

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
    let done = spawn_blocking(work).await.map_err(io::Error::other);
    done.and_then(|result| result).map_err(Failure::Disk)
}

pub(super) struct Receiver<'a, S: Store> {
    pub(super) replica: StoredReplica<S>,
    pub(super) dir: PathBuf,
    pub(super) channel: &'a Channel,
    pub(super) replies: Received<Reply>,
}

impl<S: Store> Receiver<'_, S> {
    /// Fetches an image whenever the applier needs one. Returns only if there is no member to ask, or the store has failed.
    pub(super) async fn run(mut self, first_voters: &[NodeId]) {
        let progress = self.replica.0.progress.clone();
        if let Origin::Proposed(own) = progress.origin() {
            origin::agree(
                own,
                first_voters,
                &progress,
                self.channel,
                &mut self.replies,
            )
            .await;
            progress.change(|state| state.request = Some(Task::Begin(own)));
            if progress.reach(Index(0)).await.is_err() {
                return;
            }
        }
        loop {
            let Some(needed) = progress.needed_image() else {
                let needed = progress.needs_image.notified();
                if timeout(KEEP_UNUSED, needed).await.is_err() {
                    self.discard().await;
                }
                continue;
            };
            let node = self.replica.node();
            if node.members().len() == 1 && node.check_founded().is_ok() {
                let fault = format!(
                    "the store lacks commands up to entry {needed}, which are no longer in the log, and there is no \
                     other member to copy them from. The store was replaced by an older one, or its sync is not durable"
                );
                return progress.stop(Some(fault));
            }
            let sources = self.sources().await;
            if sources.is_empty() {
                self.report("no other member is connected".to_owned());
                sleep(POLL).await;
            } else if let Err(why) = self.catch_up(sources, needed).await {
                tracing::warn!(node = %self.replica.id(), why, "cannot fetch an image");
                self.report(format!("the last attempt failed: {why}"));
                progress.change(|state| state.is_silent = true);
                sleep(self.replica.log().election_timeout() * SILENT_TIMEOUTS).await;
                progress.change(|state| {
                    state.is_silent = false;
                    state.applier.forget_offer();
                });
            }
        }
    }

    fn report(&self, transfer: String) {
        (self.replica.0.progress).change(|state| state.transfer = transfer);
    }

    /// The members to ask: the source of a partial image first, and the leader last, because an export is much work.
    async fn sources(&self) -> Vec<NodeId> {
        let dir = self.dir.clone();
        let partial = on_disk(move || Ok(Image::load(&dir))).await.ok().flatten();
        let partial = partial.map(|image| NodeId(image.manifest.source));
        let leader = self.replica.log().status().leader;
        let mut peers = self.channel.transport.stats();
        if peers.values().any(|peer| peer.connected) {
            peers.retain(|id, peer| peer.connected || Some(*id) == partial);
        } else {
            peers.clear();
        }
        let mut sources: Vec<NodeId> = peers.into_keys().collect();
        sources.sort_by_key(|id| (Some(*id) != partial, Some(*id) == leader));
        sources
    }

    /// Gets an image and the entries after it, while the other members keep their logs.
    async fn catch_up(&mut self, sources: Vec<NodeId>, needed: Index) -> Result<(), String> {
        let (replica, channel) = (self.replica.clone(), self.channel);
        let caught_up = async {
            self.attempt(sources, needed).await?;
            hold::catch_up_from_log(&replica).await;
            Ok::<_, String>(())
        };
        hold::during(&replica, channel, caught_up).await
    }

    async fn attempt(&mut self, sources: Vec<NodeId>, needed: Index) -> Result<(), String> {
        let mut reasons = Vec::new();
        let wait = self.replica.0.stall_timeout;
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
        let (id, index, dir) = (manifest.id, Index(manifest.index), self.dir.clone());
        tracing::info!(node = %self.replica.id(), %source, %index, bytes = manifest.total_bytes(), "fetching an image");
        let image = Arc::new(on_disk(move || Image::receive(&dir, manifest)).await?);
        self.download(source, &image).await?;

        self.report("is verifying one".to_owned());
        let verified = image.clone();
        if !on_disk(move || verified.verify()).await? {
            self.channel.ask(source, 0, Question::Damaged(id));
            self.discard().await;
            let why = "its image does not match the checksums";
            return Err(Failure::Source(why.to_owned()));
        }
        let (done, imported) = oneshot::channel();
        let dir = image.files();
        let _no_reads = self.exclude_reads().await;
        self.report("is importing one".to_owned());
        let import = Some(Task::Import(Import { dir, index, done }));
        self.replica.0.progress.change(|it| it.request = import);
        // The sender is only ever dropped.
        let _ = imported.await;
        self.channel.ask(source, 0, Question::Done(id));
        Ok(())
    }

    /// Waits until no read runs. The other members do not wait for a read that is stuck.
    async fn exclude_reads(&self) -> Option<OwnedSemaphorePermit> {
        self.report("waits for its reads to end before the import".to_owned());
        let inner = &self.replica.0;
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
            if self.replica.0.progress.needed_image().is_none() {
                return Err(Failure::Outdated);
            }
            if began.elapsed() >= wait {
                return Err(Failure::Exporting);
            }
        }
    }

    /// Fetches the missing parts of all files.
    async fn download(&mut self, source: NodeId, image: &Arc<Image>) -> Result<(), Failure> {
        let (manifest, progress) = (&image.manifest, self.replica.0.progress.clone());
        let (mut chunks, mut before, total) = (Chunks::default(), 0, manifest.total_bytes());
        for (number, listed) in manifest.files.iter().enumerate() {
            let opened = image.clone();
            let (mut file, mut offset) = on_disk(move || opened.open(number)).await?;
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
        let asked = rand::random();
        for wait in REPLY_WAITS {
            self.channel.ask(source, asked, question);
            let reply = timeout(wait, async {
                loop {
                    let (from, number, reply) = self.replies.recv().await?;
                    if (from, number) == (source, asked) {
                        return Some(reply);
                    }
                }
            });
            match reply.await {
                Ok(Some(Reply::Unavailable(why))) => return Err(Failure::Source(why)),
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) | Err(_) => {}
            }
        }
        Err(Failure::Source("it does not answer".to_owned()))
    }

    async fn discard(&self) {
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
