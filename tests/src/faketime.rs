//! Jumps of the wall clock for tests in real time.

use quorate_skip::skip;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The time for which libfaketime caches the offset. Without the cache it opens a file for each reading of the clock.
pub const JUMP_DELAY: Duration = Duration::from_secs(2);

/// The wall clock of a process under libfaketime.
pub struct Clock {
    library: PathBuf,
    file: PathBuf,
    offset_seconds: i64,
}

impl Clock {
    /// A clock whose offset is in `file`. If libfaketime is not installed, reports a skip and returns `None`.
    pub fn new(file: &Path) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let Some(library) = libraries.find(|library| library.exists()) else {
            skip("clock jumps", "libfaketime is not installed");
            return None;
        };
        let mut clock = Clock {
            library,
            file: file.to_owned(),
            offset_seconds: 0,
        };
        clock.jump(0);
        Some(clock)
    }

    /// The environment of a process with this wall clock.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ]
    }

    /// Moves the clock. The process sees the jump within [`JUMP_DELAY`].
    pub fn jump(&mut self, hours: i64) {
        self.shift(hours * 3600);
    }

    /// Like [`Clock::jump`], by seconds.
    pub fn shift(&mut self, seconds: i64) {
        self.offset_seconds += seconds;
        let next = self.file.with_extension("next");
        let written = fs::write(&next, format!("{:+}\n", self.offset_seconds));
        written
            .and_then(|()| fs::rename(next, &self.file))
            .expect("the offset can be written");
    }
}
