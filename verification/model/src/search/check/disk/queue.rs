//! The states that are found but not yet expanded, as paths in files.
//!
//! A file is a series of *chunks*, each after its length in four bytes. A chunk is the unit of work of a thread. For each
//! of its states it has the number of steps that the path shares with the one before, the number of other steps, the
//! indexes of their actions, and a [`Check`]. All numbers but the last are LEB128.

use super::directory::{Directory, Reader, Stored, Writer};
use super::{Error, Fingerprint};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The first path of a chunk is followed from the initial state, so a chunk has many more states than a path has steps.
const CHUNK_STATES: usize = 512;

/// The position of a [choice](crate::search::numbered::Choice) of an action and of losses, among those that its state offers.
pub(super) type ActionIndex = u16;

/// A part of a fingerprint, which shows whether a path has led to the same state again.
pub(super) type Check = u16;

#[inline]
pub(super) fn check_of(fingerprint: Fingerprint) -> Check {
    (fingerprint >> 32) as Check
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Queue {
    pub(super) files: VecDeque<Stored>,
    /// The position of the next chunk in the first file.
    offset: u64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Takes the next chunk. `reader` is `None` at the first call, and keeps the file open for the following ones.
    pub(super) fn pop(
        &mut self,
        directory: &Directory,
        reader: &mut Option<Reader>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let Some(&stored) = self.files.front() else {
            return Ok(None);
        };
        let mut file = reader.take().map_or_else(|| directory.open(&stored), Ok)?;
        let mut chunk = Vec::new();
        file.read(self.offset, 4, &mut chunk)?;
        let length = u32::from_le_bytes([chunk[0], chunk[1], chunk[2], chunk[3]]);
        file.read(self.offset + 4, length as usize, &mut chunk)?;
        self.offset += 4 + u64::from(length);
        if self.offset < stored.bytes {
            *reader = Some(file);
        } else {
            drop(file);
            directory.release(&stored);
            self.files.pop_front();
            self.offset = 0;
        }
        Ok(Some(chunk))
    }
}

/// A new file of the queue.
pub(super) struct PathWriter {
    file: Writer,
    chunk: Vec<u8>,
    states: usize,
    previous: Vec<ActionIndex>,
}

impl PathWriter {
    pub(super) fn new(directory: &mut Directory) -> Result<Self, Error> {
        Ok(PathWriter {
            file: directory.create()?,
            chunk: Vec::new(),
            states: 0,
            previous: Vec::new(),
        })
    }

    pub(super) fn push(&mut self, path: &[ActionIndex], check: Check) -> Result<(), Error> {
        if self.states == CHUNK_STATES {
            self.end_chunk()?;
        }
        let pairs = path.iter().zip(&self.previous);
        let shared = pairs.take_while(|(one, other)| one == other).count();
        self.put(shared);
        self.put(path.len() - shared);
        self.previous.truncate(shared);
        for action in &path[shared..] {
            self.put(usize::from(*action));
            self.previous.push(*action);
        }
        self.chunk.extend_from_slice(&check.to_le_bytes());
        self.states += 1;
        Ok(())
    }

    #[inline]
    fn put(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.chunk.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.chunk.push(number as u8);
    }

    fn end_chunk(&mut self) -> Result<(), Error> {
        self.file.write(&(self.chunk.len() as u32).to_le_bytes())?;
        self.file.write(&self.chunk)?;
        self.chunk.clear();
        self.previous.clear();
        self.states = 0;
        Ok(())
    }

    /// Appends the file, which must have a path, to `queue`.
    pub(super) fn finish(mut self, queue: &mut Queue) -> Result<(), Error> {
        self.end_chunk()?;
        queue.files.push_back(self.file.finish()?);
        Ok(())
    }
}

/// The paths of one chunk, or of several that follow each other.
pub(super) struct Paths<'a> {
    bytes: &'a [u8],
    /// The latest path.
    pub(super) path: Vec<ActionIndex>,
}

impl<'a> Paths<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        let path = Vec::new();
        Paths { bytes, path }
    }

    /// Moves to the next path. Returns the number of steps that it shares with the one before, and its check.
    pub(super) fn advance(&mut self) -> Option<(usize, Check)> {
        let shared = self.number()?;
        self.path.truncate(shared);
        for _ in 0..self.number()? {
            let action = self.number()?;
            self.path.push(action as ActionIndex);
        }
        let (check, rest) = self.bytes.split_first_chunk()?;
        self.bytes = rest;
        Some((shared, Check::from_le_bytes(*check)))
    }

    #[inline]
    fn number(&mut self) -> Option<usize> {
        let mut number = 0;
        for shift in (0..usize::BITS).step_by(7) {
            let byte = *self.bytes.split_off_first()?;
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_paths_and_large_indexes_come_back_in_order() {
        let folder = tempfile::tempdir().unwrap();
        let mut directory = Directory::lock(folder.path()).unwrap();
        let path = |state: u16| Vec::from_iter((0..state / 4).chain([state * 50]));
        let mut queue = Queue::default();
        for states in [0..CHUNK_STATES as u16, CHUNK_STATES as u16..1200] {
            let mut writer = PathWriter::new(&mut directory).unwrap();
            for state in states {
                writer.push(&path(state), state).unwrap();
            }
            writer.finish(&mut queue).unwrap();
        }
        let (mut reader, mut state) = (None, 0);
        while let Some(chunk) = queue.pop(&directory, &mut reader).unwrap() {
            let mut paths = Paths::new(&chunk);
            while let Some((_, check)) = paths.advance() {
                assert_eq!((&paths.path, check), (&path(state), state));
                state += 1;
            }
        }
        assert_eq!(state, 1200);
    }
}
