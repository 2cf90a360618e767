//! The store's thread: it applies batches, syncs and imports, one thing at a time.

use super::ahead::Witness;
use super::notes::{self, Owner, Recorded};
use super::origin::Awaited;
use super::progress::{BegunChecksum, Import, Progress, Task, Trial};
use super::readers::Readers;
use super::rejection::Promise;
use super::replay::{Replay, Trail};
use super::store::{Panicked, transact};
use super::versions::{apply_entry, try_migration};
use super::{Damaged, Encoded, NoteChange, Store, StoreError};
use crate::replica::SessionId;
use crate::replica::versions::Versions;
use crate::{Bytes, Index};
use quorate_replicated::versions::check_program;
use quorate_stored::origin::Origin;
use quorate_stored::{Batch, Notes, Update, Work};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A batch ends after the command that exceeds this time, so that its callers and reads do not wait for the rest.
pub(super) const BATCH_TIME: Duration = Duration::from_millis(50);

/// The shortest time between two batches that record a [`Witness`].
const WITNESS_EVERY: Duration = Duration::from_millis(100);

/// The files of a member beside its store. An observer has none.
pub(super) struct MemberFiles {
    pub(super) awaited: Awaited,
    pub(super) promise: Promise,
    pub(super) versions: Arc<Versions>,
    /// `None` once the store has passed the entries that the log had at the start.
    pub(super) replay: Option<Replay>,
}

pub(super) struct Worker<S: Store> {
    pub(super) store: S,
    pub(super) owner: Owner,
    pub(super) files: Option<MemberFiles>,
    /// The command that the store is applying, for the text of a fault.
    pub(super) applying: Option<Index>,
    pub(super) witnessed: Option<Instant>,
    /// The session of the last command that this thread has applied to the present store.
    pub(super) last_session: Option<SessionId>,
    /// Returns the id of the cluster, once that is known.
    pub(super) cluster_id: Box<dyn Fn() -> Option<u64> + Send>,
    /// Names the member or the observer in the log.
    pub(super) name: String,
    pub(super) progress: Arc<Progress>,
    pub(super) readers: Arc<Readers<S>>,
    // Dropped after the store, which is how others learn that it is closed.
    pub(super) applied: watch::Sender<Option<Index>>,
}

/// The failure of one task.
enum Failure {
    /// The action that has failed, and the store's error.
    Error(&'static str, StoreError),
    Panic(Panicked),
}

impl Failure {
    fn of(action: &'static str, error: StoreError) -> Self {
        match error.downcast() {
            Ok(panic) => Failure::Panic(*panic),
            Err(error) => Failure::Error(action, error),
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Error(action, error) => write!(f, "the store failed to {action}: {error}"),
            Failure::Panic(Panicked(text)) => write!(f, "the store panicked: {text}"),
        }
    }
}

/// The changes of the notes for `update`. A store without [all answers](Store::stores_all_answers) must lose the older ones,
/// because a gap among its answers would seem to [contradict](super::ahead) the log.
fn note_changes<S: Store>(
    progress: &Progress,
    owner: Owner,
    update: &Update<Bytes>,
    last_session: Option<SessionId>,
) -> Vec<NoteChange> {
    let Some(last) = update.answers.last().filter(|_| !S::stores_all_answers()) else {
        return notes::changes(owner, update);
    };
    let stored = match last_session {
        Some(session) => vec![session],
        // The store was just opened or imported, so it has the answers that are in memory.
        None => progress.look(|applier| {
            let answers = applier.notes().into_iter().flat_map(Notes::answers);
            answers.map(|it| it.session).collect()
        }),
    };
    notes::replace_answers(owner, update.applied, &stored, std::slice::from_ref(last))
}

impl<S: Store> Worker<S> {
    pub(super) fn spawn(self) -> std::io::Result<JoinHandle<()>> {
        let thread = std::thread::Builder::new().name(format!("store-{}", self.owner.group.0));
        thread.spawn(move || self.run())
    }

    /// Works until the replica stops or the store fails. A panic that unwinds through the store is caught only here, so that no
    /// task can continue with that store.
    fn run(mut self) {
        let worked = Panicked::catch(|| self.work());
        let is_intact = worked.is_ok();
        let failure = worked.map_err(Failure::Panic).flatten().err();
        let at = (self.applying).map(|Index(at)| format!(" (command at index {at})"));
        let fault = (failure.as_ref()).map(|it| format!("{it}{}", at.unwrap_or_default()));
        self.progress.change(|state| {
            if let Some(Failure::Error(_, error)) = failure {
                state.error = Some(error.into());
            }
            state.failed_command = self.applying.or(state.failed_command);
            state.stop(fault);
            // This happens under the lock, so that a read that fails finds the fault.
            if !is_intact {
                self.readers.poison();
            }
        });
        if let Some(fault) = self.progress.status().fault {
            tracing::error!(node = self.name, group = %self.owner.group, fault, "the replica stops");
        }
        self.readers.publish(None);
    }

    fn work(&mut self) -> Result<(), Failure> {
        loop {
            let done = match self.progress.next_task() {
                Task::Work(Work::Apply(batch)) => self.perform("apply", |it| it.apply(&batch)),
                Task::Work(_) => self.perform("sync", Self::sync),
                Task::Attempt(batch) => self.attempt(&batch),
                Task::Reject(batch) => self.perform("reject a command", |it| it.reject(&batch)),
                Task::Checksum(sender) => self.perform("checksum", |it| it.checksum(sender)),
                Task::TryMigration(trial) => {
                    self.try_migration(trial);
                    Ok(())
                }
                Task::Discard(index, why) => {
                    self.discard(index, why);
                    Ok(())
                }
                // Another image would not help against these failures.
                Task::Import(import) => {
                    self.perform("import an image", |it| it.import(import))?;
                    Ok(())
                }
                Task::Begin(origin) => {
                    self.perform("write its first notes", |it| it.begin(origin))?;
                    Ok(())
                }
                Task::Stop if self.progress.inspect(|it| it.damage.is_some()) => return Ok(()),
                Task::Stop => return self.perform("sync", Self::sync),
            };
            match done {
                Err(Failure::Error(_, error)) if Damaged::is_cause_of(&error) => {
                    self.discard(Index(0), error.to_string());
                }
                done => done?,
            }
        }
    }

    /// Runs one task, and names `action` in its failure.
    fn perform(
        &mut self,
        action: &'static str,
        task: impl FnOnce(&mut Self) -> Result<(), StoreError>,
    ) -> Result<(), Failure> {
        task(self).map_err(|error| Failure::of(action, error))
    }

    /// The owner of the log. A cluster gets its id when it is founded, which is before the first command.
    fn owner(&mut self) -> Owner {
        self.owner.cluster = self.owner.cluster.or_else(&self.cluster_id);
        self.owner
    }

    fn apply(&mut self, batch: &Batch<Encoded>) -> Result<(), StoreError> {
        self.commit(batch)?;
        self.publish()
    }

    fn commit(&mut self, batch: &Batch<Encoded>) -> Result<(), StoreError> {
        let (owner, began) = (self.owner(), Instant::now());
        let needs_witness = (self.witnessed).is_none_or(|last| began - last >= WITNESS_EVERY);
        let witness = batch.commands.first().filter(|_| needs_witness);
        let witness = witness.map(|first| Witness {
            index: first.index,
            crc32: first.command.crc32(),
        });
        let trail = self.trail(batch);
        let before = self.progress.version();
        let (update, version) = transact(&mut self.store, |apply| {
            let mut version = before;
            let mut responses = Vec::with_capacity(batch.commands.len());
            for committed in &batch.commands {
                self.applying = Some(committed.index);
                trail.iter().for_each(|trail| trail.mark(committed.index));
                let (index, command) = (committed.index, &committed.command);
                responses.push(apply_entry::<S>(apply, index, command, &mut version)?);
                self.applying = None;
                if began.elapsed() >= BATCH_TIME {
                    break;
                }
            }
            let update = self.progress.look(|it| it.update(batch, responses));
            let update = update.ok_or("the store has no notes")?;
            let mut changes = note_changes::<S>(&self.progress, owner, &update, self.last_session);
            changes.extend(witness.map(notes::witness));
            changes.extend((version != before).then(|| notes::version(version)));
            Ok((changes, (update, version)))
        })?;
        if version != before {
            self.set_version(version);
        }
        self.witnessed = witness.map(|_| began).or(self.witnessed);
        self.last_session = (update.answers.last().map(|it| it.session)).or(self.last_session);
        self.progress.change(|state| state.applier.applied(update));
        Ok(())
    }

    /// A store that waits for an image sends no result.
    fn try_migration(&mut self, (version, result): Trial) {
        let (applied, from) = self.progress.inspect(|it| (it.applied(), it.version));
        let Some(applied) = applied else { return };
        let tried = self.perform("migrate", |it| {
            try_migration(&mut it.store, applied.next(), from, version)
        });
        // The receiver may have stopped waiting.
        let _ = result.send(tried.map_err(|failure| failure.to_string()));
    }

    fn set_version(&self, version: u16) {
        self.progress.change(|state| state.version = version);
        self.files.iter().for_each(|it| it.versions.learn(version));
    }

    fn trail(&mut self, batch: &Batch<Encoded>) -> Option<Trail> {
        let (replay, first) = (
            &mut self.files.as_mut()?.replay,
            batch.commands.first()?.index,
        );
        replay.take_if(|_| {
            self.progress
                .inspect(|it| it.replay_end.is_some_and(|end| first > end))
        });
        replay.as_ref()?.trail()
    }

    /// Tries the one command of `batch`. If it fails, the member promises not to apply it.
    fn attempt(&mut self, batch: &Batch<Encoded>) -> Result<(), Failure> {
        let index = batch.through;
        self.perform("record an attempt", |it| Ok(it.promise()?.write(index)?))?;
        let failure = match self.perform("apply", |it| it.commit(batch)) {
            // No caller may get the answer while a restart would still find the promise.
            Ok(()) => {
                return self.perform("sync", |it| {
                    it.sync()?;
                    it.promise()?.remove()?;
                    it.publish()
                });
            }
            Err(failure) => failure,
        };
        tracing::warn!(node = self.name, group = %self.owner.group, %index, %failure, "the command has failed again");
        self.applying = None;
        (self.progress).change(|state| state.rejection.promised = Some(index));
        Ok(())
    }

    fn promise(&self) -> Result<&Promise, StoreError> {
        let files = self.files.as_ref();
        Ok(&files.ok_or("only a member can reject a command")?.promise)
    }

    /// Advances the notes past the one command of `batch`.
    fn reject(&mut self, batch: &Batch<Encoded>) -> Result<(), StoreError> {
        let (owner, index) = (self.owner(), batch.through);
        let mut rejected = self.progress.inspect(|it| it.rejection.rejected.clone());
        rejected.push(index);
        let update = self
            .progress
            .look(|it| it.update(batch, vec![Bytes::new()]));
        let update = update.ok_or("the store has no notes")?;
        let mut changes = note_changes::<S>(&self.progress, owner, &update, self.last_session);
        changes.push(notes::rejected(&rejected));
        transact(&mut self.store, |_| Ok((changes.clone(), ())))?;
        self.last_session = update.answers.last().map(|it| it.session);
        self.store.sync()?;
        self.progress.change(|state| {
            state.rejection.rejected = rejected;
            state.applier.applied(update);
            state.applier.synced();
        });
        tracing::warn!(node = self.name, group = %owner.group, %index, "the command is rejected on all members");
        self.publish()
    }

    fn checksum(&mut self, sender: BegunChecksum) -> Result<(), StoreError> {
        // The receiver may have stopped waiting.
        drop(self.store.checksum().transpose().map(|it| sender.send(it)));
        Ok(())
    }

    fn discard(&mut self, at_least: Index, mut why: String) {
        let command = self.applying.take();
        why.extend(command.map(|Index(at)| format!(" (command at index {at})")));
        tracing::error!(node = self.name, group = %self.owner.group, "{why}; an image from another member will replace it");
        self.progress.change(|state| {
            state.applier.discard(at_least);
            (state.damage, state.failed_command) = (Some(why), command);
        });
    }

    fn begin(&mut self, origin: u64) -> Result<(), StoreError> {
        self.owner.origin = origin;
        let owner = self.owner();
        let recorded = notes::begin(&mut self.store, owner)?;
        self.adopt(recorded)
    }

    /// Continues with the durable notes that the store now has.
    fn adopt(&mut self, recorded: Recorded) -> Result<(), StoreError> {
        check_program(S::version(), recorded.version)?;
        self.set_version(recorded.version);
        let (notes, rejected) = (recorded.notes, recorded.rejected);
        self.last_session = None;
        self.files.iter().try_for_each(|it| it.awaited.clear())?;
        // Reads may begin as soon as the applier has notes.
        self.readers.publish(Some(self.store.reader()?));
        let applied = notes.applied();
        self.progress.change(|state| {
            state.applier.imported(notes);
            state.rejection.imported(rejected);
            (state.failed_command, state.checksum_error) = (None, None);
            (state.origin, state.damage) = (Origin::Agreed(self.owner.origin), None);
            state.transfer.clear();
        });
        self.applied.send_replace(Some(applied));
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.store.sync()?;
        self.progress.change(|state| state.applier.synced());
        Ok(())
    }

    fn import(&mut self, Import { dir, index, done }: Import) -> Result<(), StoreError> {
        // The store may have caught up from the log since the image was chosen.
        if !self.progress.look(|applier| applier.accepts_image(index)) {
            return Ok(());
        }
        self.readers.publish(None);
        self.store.import(&dir)?;
        let own = self.owner();
        let recorded = notes::read(&mut self.store)?;
        let recorded = recorded.filter(|it| it.owner.fits(own) && it.notes.applied() >= index);
        let recorded = recorded.ok_or("it does not have the notes of the exporting member")?;
        self.owner.origin = recorded.owner.origin;
        tracing::info!(node = self.name, group = %own.group, index = %recorded.notes.applied(), "image imported");
        self.progress.change(|state| state.imported_images += 1);
        self.adopt(recorded)?;
        drop(done);
        Ok(())
    }

    /// Lets reads and callers see the store's present state.
    fn publish(&mut self) -> Result<(), StoreError> {
        self.readers.publish(Some(self.store.reader()?));
        let applied = self.progress.look(|it| it.notes().map(Notes::applied));
        self.applied.send_replace(applied);
        Ok(())
    }
}
