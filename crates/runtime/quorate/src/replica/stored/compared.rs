//! The members compare [checksums](Store::checksum) of their stores, and one that differs from the majority is repaired.
//!
//! No store waits for a round. The coordinator names an index shortly ahead of the commands so far, and each store ends a batch
//! there. A store that has passed the index, or does not reach it, takes no part in that round.
//!
//! Two rules keep one fault from spreading. An imported store has no vote until another member than its source has confirmed
//! it. And damage that a checksum finds stops a member only if another member has an intact store.
//!
//! The reason for the first rule is that an image has the faults of its source, so one wrong store and one new member would make
//! a majority. The rounds are those of replicas in memory, but a store cannot be cloned and brought forward, and pausing it
//! would delay requests.

use super::{Damaged, Store, StoredReplica};
use crate::checksums::{Checksums, Compared, Sums};
use crate::replica::RoleName;
use crate::{Bytes, Index, NodeId};
use parking_lot::Mutex;
use quorate_process::disk;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The time for which the coordinator counts commands. It names the index that is twice as many commands ahead.
const SAMPLE_TIME: Duration = Duration::from_millis(200);

/// A store that does not reach the index within this time takes no part in the round.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);

/// An unchanged store is read again after this time, because its files may have decayed.
const REREAD_AFTER: Duration = Duration::from_secs(3600);

/// The pause after a repair. It doubles with each further one, because images do not help if commands are not deterministic.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The interval at which the task checks whether the image has arrived.
const POLL: Duration = Duration::from_millis(50);

/// The file that names the source of the last image, until another member has confirmed the store.
#[derive(Clone)]
pub(super) struct Lineage(PathBuf);

impl Lineage {
    pub(super) fn in_dir(dir: &Path) -> Self {
        Lineage(dir.join("copied-from"))
    }

    pub(super) fn source(&self) -> Option<NodeId> {
        let text = fs::read_to_string(&self.0).ok()?;
        text.trim().parse().ok().map(NodeId)
    }

    pub(super) fn record(&self, NodeId(source): NodeId) -> io::Result<()> {
        disk::replace(&self.0, format!("{source}\n").as_bytes())
    }
}

/// The facts of the latest round.
#[derive(Default)]
struct Round {
    /// The store's imports and the checksums of other members before it.
    images: u64,
    answers: u64,
    /// The damage that its checksum has found.
    damage: Option<String>,
}

pub(super) struct ComparedStore<S: Store> {
    replica: StoredReplica<S>,
    lineage: Lineage,
    started: Instant,
    round: Mutex<Round>,
}

impl<S: Store> ComparedStore<S> {
    pub(super) fn new(replica: StoredReplica<S>, lineage: Lineage) -> Self {
        ComparedStore {
            replica,
            lineage,
            started: Instant::now(),
            round: Mutex::default(),
        }
    }

    fn results(&self) -> &Checksums {
        &self.replica.log().0.checksums
    }

    /// Discards a damaged store if another member has completed a checksum since. Returns whether it has done so.
    fn discard_if_damaged(&self) -> bool {
        let (round, answers) = (&mut *self.round.lock(), self.results().answers());
        let is_same_store = round.images == self.replica.store_status().imported_images;
        let damage = (round.damage).take_if(|_| is_same_store && answers > round.answers);
        damage
            .map(|why| self.replica.0.copy.progress.discard(Index(0), why))
            .is_some()
    }
}

impl<S: Store> Compared for ComparedStore<S> {
    type Prepared = ();

    fn members(&self) -> Vec<NodeId> {
        self.replica.log().voters()
    }

    fn is_coordinator(&self) -> bool {
        self.replica.0.has_checksum && self.replica.log().status().role == RoleName::Leader
    }

    async fn prepare(&self) -> Option<()> {
        let (inner, images) = (&self.replica.0, self.replica.store_status().imported_images);
        if !inner.has_checksum || self.discard_if_damaged() || inner.copy.check_working().is_err() {
            return None;
        }
        let round = Round {
            images,
            answers: self.results().answers(),
            damage: None,
        };
        let last = std::mem::replace(&mut *self.round.lock(), round);
        if last.images == images && self.results().is_confirmed() {
            // If the file stays, the store only has no vote for one more round.
            let _ = fs::remove_file(&self.lineage.0);
        }
        Some(())
    }

    async fn position(&self) -> Option<Bytes> {
        let Index(before) = self.replica.last_command().await.ok()?;
        sleep(SAMPLE_TIME).await;
        let Index(last) = self.replica.last_command().await.ok()?;
        let position = last + 2 * last.saturating_sub(before);
        Some(Bytes::copy_from_slice(&position.to_le_bytes()))
    }

    fn revision(&self) -> u64 {
        let periods = self.started.elapsed().as_secs() / REREAD_AFTER.as_secs();
        let progress = &self.replica.0.copy.progress;
        let transfers = progress.inspect(|state| state.imported_images + state.exported_images);
        // While any store differs, each member reads its own in every round.
        let found = self.results().comparison();
        let rounds = found.describe().map_or(0, |_| found.rounds);
        (rounds << 32) + transfers + periods
    }

    fn copied_from(&self) -> Option<NodeId> {
        self.lineage.source()
    }

    async fn checksums(&self, (): (), position: Bytes) -> Option<(Sums, Duration)> {
        let index = Index(u64::from_le_bytes(position[..].try_into().ok()?));
        let (copy, (sender, begun)) = (&self.replica.0.copy, oneshot::channel());
        let scan = timeout(REACH_TIMEOUT, copy.readers.scan()).await.ok()??;
        (copy.progress).change(|state| state.checksum_at = Some((index, sender)));
        let checksum = timeout(REACH_TIMEOUT, begun).await;
        copy.progress.change(|state| state.checksum_at = None);
        let (checksum, began) = (checksum.ok()?.ok()?, Instant::now());
        let computed = match checksum {
            Ok(checksum) => {
                (scan.run(checksum).await).unwrap_or_else(|| Err("the store panicked".into()))
            }
            Err(error) => Err(error),
        };
        let failure = computed.as_ref().err().map(ToString::to_string);
        let is_new = (copy.progress).change(|state| {
            std::mem::replace(&mut state.checksum_error, failure.clone()) != failure
        });
        let error = match computed {
            Ok(sum) => return Some((vec![Some(sum)], began.elapsed())),
            Err(error) => error,
        };
        if is_new {
            tracing::error!(node = %self.replica.id(), %error, "cannot compute the store's checksum");
        }
        if Damaged::is_cause_of(&error) {
            self.round.lock().damage = failure;
            let deadline = Instant::now() + REACH_TIMEOUT;
            while !self.discard_if_damaged() && Instant::now() < deadline {
                sleep(POLL).await;
            }
        }
        None
    }
}

/// Has the store replaced whenever a majority agrees on another checksum.
pub(super) async fn repair_in_minority<S: Store>(replica: &StoredReplica<S>) -> Infallible {
    let (checksums, progress) = (&replica.log().0.checksums, &replica.0.copy.progress);
    let mut pause = PAUSE_MIN;
    loop {
        let since = Instant::now();
        checksums.until_in_minority().await;
        if since.elapsed() > PAUSE_MAX {
            pause = PAUSE_MIN;
        }
        let images = progress.status().imported_images;
        progress.discard(Index(0), "the store differs from the majority".to_owned());
        while progress.status().imported_images == images {
            sleep(POLL).await;
        }
        checksums.forget_own();
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}
