//! Returns the space of deleted files to the file system in small steps.
//!
//! Closing a deleted file of 64 MiB frees all its blocks at once, and ext4 delays every sync on that disk for up to 200 ms
//! meanwhile. Shortening the file by a mebibyte at a time causes no such delay. Files are not reused instead, because recovery
//! relies on only zeros following the records of a file.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

const STEP_BYTES: u64 = 1 << 20;

/// Lets the syncs through that have waited for a step.
const PAUSE: Duration = Duration::from_millis(2);

/// While this many files wait, further ones are freed at once, so that the disk does not fill up with deleted files.
const WAITING_MAX: usize = 16;

/// A file that has lost its name.
#[derive(Debug)]
struct Deleted {
    file: File,
    /// The number of pieces in which it is freed.
    steps: u64,
    /// Alive while the engine can still read the file.
    in_use: Weak<()>,
}

impl Deleted {
    fn shorten(&self) -> io::Result<()> {
        for left in (1..self.steps).rev() {
            thread::sleep(PAUSE);
            // A backup may have a hard link to the file.
            if self.file.metadata()?.nlink() == 0 && self.in_use.strong_count() == 0 {
                self.file.set_len(left * STEP_BYTES)?;
            }
        }
        Ok(())
    }
}

/// The deleted files, oldest first. A thread runs while there are any.
#[derive(Clone, Debug, Default)]
pub(super) struct Freeing(Arc<Mutex<VecDeque<Arc<Deleted>>>>);

impl Freeing {
    /// Frees a `file` that is open for writing. Calls `sync_dir` before it is shortened, because a power failure must not bring
    /// back the name of a shortened file.
    pub(super) fn add(
        &self,
        file: File,
        in_use: Weak<()>,
        sync_dir: impl FnOnce() -> io::Result<()>,
    ) {
        let steps = match file.metadata() {
            Ok(metadata) if self.0.lock().len() < WAITING_MAX => {
                metadata.len().div_ceil(STEP_BYTES)
            }
            _ => 1,
        };
        if steps > 1 && sync_dir().is_err() {
            return;
        }
        let mut waiting = self.0.lock();
        waiting.push_back(Arc::new(Deleted {
            file,
            steps,
            in_use,
        }));
        let (this, thread) = (self.clone(), thread::Builder::new());
        let thread = thread.name("record-log-free".to_owned());
        if waiting.len() == 1 && thread.spawn(move || this.run()).is_err() {
            waiting.clear();
        }
    }

    /// The bytes that the deleted files still occupy.
    pub(super) fn bytes(&self) -> u64 {
        let waiting = self.0.lock();
        let lengths = waiting.iter().filter_map(|it| it.file.metadata().ok());
        lengths.map(|metadata| metadata.len()).sum()
    }

    fn run(&self) {
        let mut next = self.0.lock().front().cloned();
        while let Some(deleted) = next {
            // After an error or a panic, closing the file frees the rest.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| deleted.shorten()));
            let mut waiting = self.0.lock();
            waiting.pop_front();
            next = waiting.front().cloned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 3 * STEP_BYTES + 5;

    fn length_after(file: File, in_use: Weak<()>, can_sync: bool) -> u64 {
        file.set_len(BYTES).unwrap();
        let freeing = Freeing::default();
        let sync_dir = || can_sync.then_some(()).ok_or(io::Error::other("EIO"));
        freeing.add(file.try_clone().unwrap(), in_use, sync_dir);
        while !freeing.0.lock().is_empty() {
            thread::sleep(PAUSE);
        }
        file.metadata().unwrap().len()
    }

    #[test]
    fn a_file_is_shortened_only_if_nobody_can_read_it_again() {
        let unnamed = || tempfile::tempfile().unwrap();
        assert_eq!(length_after(unnamed(), Weak::new(), true), STEP_BYTES);
        assert_eq!(length_after(unnamed(), Weak::new(), false), BYTES);
        let reader = Arc::new(());
        assert_eq!(
            length_after(unnamed(), Arc::downgrade(&reader), true),
            BYTES
        );
        let (linked, _path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        assert_eq!(length_after(linked, Weak::new(), true), BYTES);
    }
}
