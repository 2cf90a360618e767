//! A session token in a file, so that several processes continue one session.

use crate::token::{InvalidToken, SessionToken};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// No token is longer than this.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file with the text of one [`SessionToken`]. An empty file is a new session. Processes may use it at the same time.
#[derive(Debug)]
pub struct SessionFile {
    path: PathBuf,
    file: File,
}

/// Why a session file cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SessionFileError {
    /// The file cannot be opened, read or written.
    #[error("the session file {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file has something else than a token of this session's cluster. It is left unchanged.
    #[error("the session file {}: {source}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The defect.
        source: InvalidToken,
    },
}

impl SessionFile {
    /// Opens the file at `path`, which is created if it is missing.
    ///
    /// # Errors
    ///
    /// If the file cannot be opened for writing.
    pub fn open(path: &Path) -> Result<Self, SessionFileError> {
        let mut options = OpenOptions::new();
        let opened = options
            .read(true)
            .write(true)
            .create(true)
            .mode(0o600)
            .open(path);
        let path = path.to_owned();
        match opened {
            Ok(file) => Ok(SessionFile { path, file }),
            Err(source) => Err(SessionFileError::Io { path, source }),
        }
    }

    /// Adds `token` to the file's token, and returns the result. The default token only reads the file.
    ///
    /// # Errors
    ///
    /// See [`SessionFileError`].
    pub fn merge(&mut self, token: &SessionToken) -> Result<SessionToken, SessionFileError> {
        let merged = self.file.lock().and_then(|()| self.merge_locked(token));
        // Closing the file releases the lock too.
        let _ = self.file.unlock();
        let path = self.path.clone();
        match merged {
            Ok(Ok(token)) => Ok(token),
            Ok(Err(source)) => Err(SessionFileError::Invalid { path, source }),
            Err(source) => Err(SessionFileError::Io { path, source }),
        }
    }

    fn merge_locked(&self, token: &SessionToken) -> io::Result<Result<SessionToken, InvalidToken>> {
        let (mut file, mut bytes) = (&self.file, Vec::new());
        file.rewind()?;
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        let before = match String::from_utf8_lossy(&bytes).trim() {
            "" => Ok(SessionToken::default()),
            text => text.parse(),
        };
        let merged = before
            .clone()
            .and_then(|mut merged| merged.merge(token).map(|()| merged));
        if let Ok(merged) = &merged
            && before.as_ref() != Ok(merged)
        {
            // The file is never empty in between, which would look like a new session. A torn write fails the checksum.
            let line = format!("{merged}\n");
            file.rewind()?;
            file.write_all(line.as_bytes())?;
            file.set_len(line.len() as u64)?;
            file.sync_data()?;
            if bytes.is_empty() {
                // The file may be new. A path such as `/dev/fd/3` has no directory to sync.
                let _ = quorate_process::disk::sync_dir(
                    &std::path::absolute(&self.path)?.with_file_name("."),
                );
            }
        }
        Ok(merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_users_of_a_file_keep_each_others_progress() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("session");
        let [mut one, mut other] = [(); 2].map(|()| SessionFile::open(&path).unwrap());
        let [mut read, mut written] = [(); 2].map(|()| SessionToken::default());
        (read.read.revision, written.written.revision) = (3, 4);
        one.merge(&read).unwrap();
        other.merge(&written).unwrap();
        let both = one.merge(&SessionToken::default()).unwrap();
        assert_eq!((both.read.revision, both.written.revision), (3, 4));
    }

    #[quorate_test_macros::uses_simulation]
    #[test]
    fn a_token_survives_a_power_failure() {
        quorate_lockstep::simulate(10, || {
            let host = quorate_lockstep::Host::named("client");
            let path = std::env::temp_dir().join("session");
            let merge = |token| SessionFile::open(&path).unwrap().merge(token).unwrap();
            let [empty, mut token] = [(); 2].map(|()| SessionToken::default());
            token.written.revision = 4;
            host.run(|| merge(&token));
            host.lose_power();
            assert_eq!(merge(&empty).written.revision, 4);
        });
    }

    #[test]
    fn a_file_with_other_contents_is_not_overwritten() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "notes").unwrap();
        let mut token = SessionToken::default();
        token.read.revision = 1;
        let merged = SessionFile::open(file.path()).unwrap().merge(&token);
        assert!(matches!(merged, Err(SessionFileError::Invalid { .. })));
        assert_eq!(std::fs::read(&file).unwrap(), b"notes");
    }
}
