//! Temporary data directories and descriptors for tests that run nodes in their own process.
//!
//! A node runs until it is shut down or its runtime ends, and it ends the whole process if it cannot write to its
//! directory. A `TempDir` in the body of an async test is removed before the runtime ends, so a node that is just writing
//! would end all tests of the program.

mod descriptors;

pub use descriptors::reserve_descriptors;

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

thread_local! {
    static DIRECTORIES: RefCell<Vec<TempDir>> = const { RefCell::new(Vec::new()) };
}

/// A directory that is removed when the thread that created it ends. For a test's thread, that is after its runtime.
#[derive(Debug)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// Creates an empty directory, after [`reserve_descriptors`].
    ///
    /// # Errors
    ///
    /// If it cannot be created.
    pub fn new() -> io::Result<Self> {
        reserve_descriptors();
        let directory = TempDir::new()?;
        let path = directory.path().to_owned();
        DIRECTORIES.with_borrow_mut(|all| all.push(directory));
        Ok(DataDir(path))
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_outlives_its_handle_but_not_its_thread() {
        let test = std::thread::spawn(|| {
            let path = DataDir::new().unwrap().path().to_owned();
            assert!(path.is_dir());
            path
        });
        assert!(!test.join().unwrap().exists());
    }
}
