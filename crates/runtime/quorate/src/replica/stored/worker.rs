//! The store's thread: it applies batches, syncs and imports, one thing at a time.

use super::notes::{self, Owner};
use super::origin::{Awaited, Origin};
use super::progress::{Import, Progress, Task};
use super::readers::Readers;
use super::store::transact;
use super::{Encoded, Store, StoreError};
use crate::{Bytes, Index};
use quorate_stored::{Batch, Notes, Work};
use quorate_transport::Transport;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A batch ends after the command that exceeds this time, so that its callers and reads do not wait for the rest.
const BATCH_TIME: Duration = Duration::from_millis(50);

pub(super) struct Worker<S: Store> {
    pub(super) store: S,
    pub(super) owner: Owner,
    pub(super) awaited: Awaited,
    /// The command that the store is applying, for the text of a fault.
    pub(super) applying: Option<Index>,
    pub(super) transport: Transport,
    pub(super) progress: Arc<Progress>,
    pub(super) readers: Arc<Readers<S>>,
    // Dropped after the store, which is how others learn that it is closed.
    pub(super) applied: watch::Sender<Option<Index>>,
}

impl<S: Store> Worker<S> {
    /// Works until the replica stops or the store fails.
    pub(super) fn run(mut self) {
        let ended = catch_unwind(AssertUnwindSafe(|| self.work()));
        let fault = match ended {
            Ok(result) => result.err().map(|error| error.to_string()),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied());
                Some(format!("the store panicked: {}", text.unwrap_or("no text")))
            }
        };
        let at = self
            .applying
            .map(|Index(at)| format!(" (command at index {at})"));
        let fault = fault.map(|fault| fault + at.as_deref().unwrap_or_default());
        self.progress.stop(fault);
        if let Some(fault) = self.progress.status().fault {
            tracing::error!(node = %self.transport.me(), group = %self.owner.group, fault, "the replica stops");
        }
        self.readers.publish(None);
    }

    fn work(&mut self) -> Result<(), StoreError> {
        let during = |task| move |error| format!("the store failed to {task}: {error}");
        loop {
            match self.progress.next_task() {
                Task::Work(Work::Apply(batch)) => self.apply(&batch).map_err(during("apply")),
                Task::Work(_) => self.sync().map_err(during("sync")),
                Task::Import(import) => self.import(import).map_err(during("import an image")),
                Task::Begin(origin) => self.begin(origin).map_err(during("write its first notes")),
                Task::Stop => return Ok(self.sync().map_err(during("sync"))?),
            }?;
        }
    }

    /// The owner of the log. A cluster gets its id when it is founded, which is before the first command.
    fn owner(&mut self) -> Owner {
        self.owner.cluster = self.owner.cluster.or_else(|| self.transport.cluster_id());
        self.owner
    }

    fn apply(&mut self, batch: &Batch<Encoded>) -> Result<(), StoreError> {
        let (owner, began) = (self.owner(), Instant::now());
        let update = transact(&mut self.store, |apply| {
            let mut responses = Vec::with_capacity(batch.commands.len());
            for committed in &batch.commands {
                self.applying = Some(committed.index);
                responses.push(apply(committed.index, &committed.command)?);
                self.applying = None;
                if began.elapsed() >= BATCH_TIME {
                    break;
                }
            }
            let update = self.progress.look(|it| it.update(batch, responses));
            let update = update.ok_or("the store has no notes")?;
            Ok((notes::changes(owner, &update), update))
        })?;
        self.progress.change(|state| state.applier.applied(update));
        self.publish()
    }

    fn begin(&mut self, origin: u64) -> Result<(), StoreError> {
        self.owner.origin = origin;
        let owner = self.owner();
        let notes = notes::begin(&mut self.store, owner)?;
        self.adopt(notes)
    }

    /// Continues with the durable `notes` that the store now has.
    fn adopt(&mut self, notes: Notes<Bytes>) -> Result<(), StoreError> {
        self.awaited.clear()?;
        self.progress.change(|state| {
            state.applier.imported(notes);
            state.origin = Origin::Agreed(self.owner.origin);
            state.transfer.clear();
        });
        self.publish()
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
        let notes = notes::read(&mut self.store)?;
        let notes = notes.filter(|(owner, notes)| owner.fits(own) && notes.applied() >= index);
        let (owner, notes) = notes.ok_or("it does not have the notes of the exporting member")?;
        self.owner.origin = owner.origin;
        tracing::info!(node = %self.transport.me(), group = %own.group, index = %notes.applied(), "image imported");
        self.progress.change(|state| state.imported_images += 1);
        self.adopt(notes)?;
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
