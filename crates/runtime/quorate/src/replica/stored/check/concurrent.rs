//! The steps of [`check_store`](super::check_store) in which a store is read, exported or summed during a batch.

use super::super::Checksum;
use super::{Store, StoreError, Test, apply_batch};
use std::cell::Cell;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::channel;
use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::{Duration, Instant};

/// A batch waits this long for a read. A store may also make its readers wait for the batch.
const READ_WAIT: Duration = Duration::from_secs(1);

/// The exports during one batch are limited, because they may keep the batch waiting.
const EXPORTS_MAX: usize = 64;

fn join<T>(thread: ScopedJoinHandle<'_, Result<T, StoreError>>) -> Result<T, StoreError> {
    thread
        .join()
        .unwrap_or_else(|_| Err("the store panicked".into()))
}

impl<S: Store, T: PartialEq + Debug> Test<'_, S, T> {
    /// Applies a batch, and reads the store between the batch's last command and its commit.
    pub(super) fn advance_during_read(
        &self,
        store: &mut S,
        from: usize,
        to: usize,
    ) -> Result<(), StoreError> {
        let (reader, commands) = (store.reader()?, &self.commands[from..to]);
        let ((paused, has_paused), (read, has_read)) = (channel(), channel::<()>());
        let wait = if self.blocks_readers.get() {
            Duration::ZERO
        } else {
            READ_WAIT
        };
        let applying = &mut *store;
        let (seen, has_waited) = scope(|scope| {
            let batch = scope.spawn(move || {
                let has_waited = Cell::new(false);
                let pause = || {
                    paused.send(())?;
                    has_waited.set(has_read.recv_timeout(wait).is_ok());
                    Ok(())
                };
                apply_batch(applying, commands, from, pause).map(|_| has_waited.get())
            });
            // These calls fail only if the batch has ended.
            let _ = has_paused.recv();
            let seen = (self.contents)(&reader);
            let _ = read.send(());
            Ok::<_, StoreError>((seen?, join(batch)?))
        })?;
        self.blocks_readers
            .set(self.blocks_readers.get() || !has_waited);
        if has_waited && seen != self.states[from] {
            return Err(
                format!("a reader has seen {seen:?} before the batch was committed").into(),
            );
        }
        self.expect(store, to)
    }

    /// Applies the command after `from`, and then computes the `checksum` that was begun before it. A store may also make the
    /// batch wait for the checksum.
    pub(super) fn advance_during_checksum(
        &self,
        store: &mut S,
        from: usize,
        checksum: Checksum,
    ) -> Result<u32, StoreError> {
        let (applied, has_applied) = channel::<()>();
        scope(|scope| {
            let computed = scope.spawn(move || {
                // The call ends when the sender is dropped.
                let _ = has_applied.recv_timeout(READ_WAIT);
                checksum()
            });
            let advanced = self.apply(store, from, from + 1);
            drop(applied);
            advanced.and(join(computed))
        })
    }

    /// Applies a batch while the store is exported again and again. Leaves the export that was running at the commit in `image`.
    pub(super) fn advance_during_export(
        &self,
        store: &mut S,
        from: usize,
        to: usize,
        image: &Path,
    ) -> Result<(), StoreError> {
        let (reader, is_committed) = (&store.reader()?, &AtomicBool::new(false));
        let (beginning, durations) = channel();
        scope(|scope| {
            let exports = scope.spawn(move || {
                let mut duration = None;
                for count in 1.. {
                    fs::create_dir(image)?;
                    duration.map(|last| beginning.send(last)).transpose()?;
                    let began = Instant::now();
                    S::export(reader, image)?;
                    duration = Some(began.elapsed());
                    if is_committed.load(SeqCst) || count == EXPORTS_MAX {
                        break;
                    }
                    fs::remove_dir_all(image)?;
                }
                Ok(())
            });
            // Each batch begins at another point of the second export. Most are early, because an export reads before it writes.
            let duration: Duration = durations.recv().unwrap_or_default();
            if let point @ 0.25.. = rand::random::<f64>() {
                sleep(duration.mul_f64(point.powi(3)));
            }
            let applied = self.apply(store, from, to);
            is_committed.store(true, SeqCst);
            join(exports).and(applied)
        })?;
        self.expect(store, to)
    }
}
