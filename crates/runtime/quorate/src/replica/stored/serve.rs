//! The source of a transfer: it exports an image when a member asks for one, and answers with its chunks.

use super::export::export;
use super::image::{self, Image};
use super::messages::{CHUNK_BYTES_MAX, Channel, Question, Range, Received, Reply};
use super::{Store, StoredReplica, rejection};
use crate::{Index, NodeId};
use quorate_process::task::{self, SpawnBoxed};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// An image that no member has asked for is deleted after this time. Until then, a broken transfer can resume.
pub(super) const KEEP_UNUSED: Duration = Duration::from_secs(600);

/// The receivers that are remembered for one image. The image may be deleted before further ones are done.
const RECEIVERS_MAX: usize = 1024;

/// A question of the observer with this number, and the way to reply.
pub(super) type ObserverQuestion = (u64, Question, oneshot::Sender<Option<Reply>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Asker {
    Member(NodeId),
    Observer(u64),
}

pub(super) struct Source<S: Store> {
    replica: StoredReplica<S>,
    dir: PathBuf,
    image: Option<Arc<Image>>,
    /// The members and observers that have asked for the image, and are not done with it.
    receivers: BTreeSet<Asker>,
    /// At most one export.
    exporting: JoinSet<Result<Image, String>>,
    /// The error of the last export, until a receiver has learned of it.
    failure: Option<String>,
}

impl<S: Store> Source<S> {
    /// Blocks on the disk.
    pub(super) fn new(replica: StoredReplica<S>, dir: PathBuf) -> Self {
        Source {
            replica,
            image: Image::load(&dir).map(Arc::new),
            dir,
            receivers: BTreeSet::new(),
            exporting: JoinSet::new(),
            failure: None,
        }
    }

    pub(super) async fn run(
        mut self,
        channel: &Channel,
        mut questions: Received<Question>,
        mut observers: mpsc::Receiver<ObserverQuestion>,
    ) {
        if self.image.is_none() {
            // An export may have been interrupted.
            self.discard().await;
        }
        let mut used = Instant::now();
        loop {
            tokio::select! {
                question = questions.recv() => {
                    let Some((from, number, question)) = question else { return };
                    if let Some(reply) = self.answer(Asker::Member(from), question).await {
                        channel.reply(from, number, reply);
                    }
                }
                Some((number, question, reply)) = observers.recv() => {
                    // An error means that the observer has stopped waiting.
                    let _ = reply.send(self.answer(Asker::Observer(number), question).await);
                }
                Some(exported) = self.exporting.join_next() => {
                    self.finish(exported.unwrap_or_else(|error| Err(error.to_string()))).await;
                }
                () = sleep_until(used + KEEP_UNUSED), if self.image.is_some() => self.discard().await,
            }
            used = Instant::now();
        }
    }

    async fn answer(&mut self, from: Asker, question: Question) -> Option<Reply> {
        let id = self.image.as_ref().map(|image| image.manifest.id);
        let progress = &self.replica.0.copy.progress;
        let reply = match question {
            Question::Describe(index) => self.describe(from, Index(index)).await,
            Question::Origin(()) => return Some(progress.origin().into()),
            Question::Stance(index) => {
                return Some(rejection::stance(progress, Index(index)).into());
            }
            Question::Read(range) => self.read(range).await,
            Question::Hold(is_needed) => {
                // Members never wait for an observer.
                if let Asker::Member(member) = from {
                    let lease = is_needed.then(|| self.replica.log().request_timeout());
                    progress.change(|state| state.holds.set(member, lease));
                }
                return None;
            }
            Question::Done(done) | Question::Damaged(done) => {
                self.receivers.remove(&from);
                let is_damaged = matches!(question, Question::Damaged(_));
                if id == Some(done) && (is_damaged || self.receivers.is_empty()) {
                    self.discard().await;
                }
                return None;
            }
        };
        if reply.is_ok() && self.receivers.len() < RECEIVERS_MAX {
            self.receivers.insert(from);
        }
        Some(reply.unwrap_or_else(Reply::Unavailable))
    }

    async fn describe(&mut self, from: Asker, needed: Index) -> Result<Reply, String> {
        let (rejected, damage) = (self.replica.0.copy.progress)
            .inspect(|state| (state.rejection.last_rejected(), state.damage.clone()));
        let differs = self.replica.log().is_in_minority();
        if let Some(why) =
            damage.or(differs.then(|| "its store differs from the others".to_owned()))
        {
            self.exporting = JoinSet::new();
            self.discard().await;
            return Err(why);
        }
        let needed = needed.max(rejected);
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if !self.exporting.is_empty() {
            return Ok(Reply::Exporting(()));
        }
        // The receiver knows what it needs. This member's own marker may have passed the image during a long export.
        if let Some(image) = self.image.iter().find(|it| it.manifest.index >= needed.0) {
            return Ok(Reply::Manifest(image.manifest.clone()));
        }
        let is_member = |asker: &Asker| matches!(asker, Asker::Member(_));
        if !is_member(&from) && self.image.is_some() && self.receivers.iter().any(is_member) {
            return Err("another member is fetching an older image from it".to_owned());
        }
        let looked = self.replica.log().0.engine.look(|machine| {
            let marker = machine.snapshot.map(|marker| marker.at.index);
            (machine.replicated.state.last(), machine.commit, marker)
        });
        let (last, commit, marker) = looked.await.map_err(|error| error.to_string())?;
        // After an image from before this member's marker, the receiver would probably need another one.
        let needed = needed.max(marker.unwrap_or_default());
        let progress = &self.replica.0.copy.progress;
        // After a restart without a leader, the store may be far ahead of the commit index.
        let known = commit.max(progress.applied().unwrap_or_default());
        if known < needed || progress.needed_image().is_some() {
            return Err("its store lacks the data too".to_owned());
        }
        progress.change(|state| state.applier.advance(last, commit));
        self.image = None;
        self.receivers.clear();
        (self.exporting).spawn_boxed(export(self.replica.clone(), self.dir.clone(), needed));
        Ok(Reply::Exporting(()))
    }

    async fn finish(&mut self, exported: Result<Image, String>) {
        let node = self.replica.id();
        match exported {
            Ok(image) => {
                let (index, bytes) = (image.manifest.index, image.manifest.total_bytes());
                tracing::info!(%node, index, bytes, "image exported");
                self.image = Some(Arc::new(image));
            }
            Err(error) => {
                tracing::warn!(%node, error, "cannot export an image");
                self.failure = Some(format!("its export failed: {error}"));
                self.discard().await;
            }
        }
    }

    async fn read(&mut self, range: Range) -> Result<Reply, String> {
        let image = self
            .image
            .clone()
            .filter(|it| it.manifest.id == range.image);
        let image = image.ok_or("it no longer has the image")?;
        let length = range.length.min(CHUNK_BYTES_MAX);
        let read =
            task::spawn_blocking(move || image.read(range.file as usize, range.offset, length));
        match read.await.map_err(|error| error.to_string())? {
            Ok(chunk) => Ok(Reply::Chunk(chunk)),
            Err(error) => {
                self.discard().await;
                Err(format!("it cannot read its image: {error}"))
            }
        }
    }

    async fn discard(&mut self) {
        self.image = None;
        self.receivers.clear();
        let dir = self.dir.clone();
        if let Some(Err(error)) = task::spawn_blocking(move || image::remove(&dir))
            .finish()
            .await
        {
            tracing::warn!(dir = %self.dir.display(), %error, "cannot delete an image");
        }
    }
}
