//! The search for intact frames in a file, through a window: fresh memory for a whole file costs more than reading it.

use crate::MAX_BATCH_BYTES;
use crate::frame::{self, HEADER_BYTES, Header};
use crate::log::LogId;
use std::io::{self, Read};

/// Bytes that are read at once, at least.
const READ_BYTES: usize = if cfg!(test) { 7 } else { 256 << 10 };

/// An intact frame.
pub(crate) struct Found<'a> {
    /// From the beginning of the file.
    pub(crate) offset: usize,
    pub(crate) header: Header,
    pub(crate) bytes: &'a [u8],
}

pub(crate) struct Search<R> {
    file: R,
    id: LogId,
    window: Vec<u8>,
    /// The bytes of the file before the window.
    passed: usize,
    /// The next place in the window at which a frame may begin.
    at: usize,
}

impl<R: Read> Search<R> {
    pub(crate) fn new(file: R, id: LogId) -> Self {
        Search {
            file,
            id,
            window: Vec::new(),
            passed: 0,
            at: 0,
        }
    }

    /// Skips damage and the engine's own bytes, up to the next intact frame.
    pub(crate) fn next_frame(&mut self) -> io::Result<Option<Found<'_>>> {
        while self.has(HEADER_BYTES)? {
            // The id is random, so it is found hardly anywhere but in frames.
            if let Some(length) = frame::length(&self.window[self.at..], self.id)
                && length <= MAX_BATCH_BYTES
                && self.has(length)?
                && let Some((header, _)) = frame::decode(&self.window[self.at..], self.id)
            {
                let start = self.at;
                self.at += length;
                return Ok(Some(Found {
                    offset: self.passed + start,
                    header,
                    bytes: &self.window[start..self.at],
                }));
            }
            self.at += 1;
        }
        Ok(None)
    }

    /// Reads until the window has so many further bytes; false if the file ends before.
    fn has(&mut self, bytes: usize) -> io::Result<bool> {
        if self.at + bytes > self.window.len() {
            self.window.drain(..self.at);
            self.passed += std::mem::take(&mut self.at);
            let more = READ_BYTES.max(bytes - self.window.len());
            self.file
                .by_ref()
                .take(more as u64)
                .read_to_end(&mut self.window)?;
        }
        Ok(self.at + bytes <= self.window.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_anywhere_costs_one_frame_at_most() {
        let id = LogId(*b"identity");
        let (mut file, mut frame, mut places) = (Vec::new(), Vec::new(), Vec::new());
        for batch in 0..4 {
            let header = Header {
                batch,
                round: 1,
                position: 0,
                frames: 1,
                group: 1,
            };
            frame::encode(
                &mut frame,
                id,
                header,
                &[vec![1; 9 * batch as usize].into()],
            );
            file.extend(vec![0; batch as usize]);
            places.push(file.len()..file.len() + frame.len());
            file.extend(&frame);
        }
        for damaged in 0..file.len() {
            let mut file = file.clone();
            file[damaged] ^= 0x81;
            let mut search = Search::new(&file[..], id);
            for place in places.iter().filter(|place| !place.contains(&damaged)) {
                let found = search.next_frame().unwrap().unwrap();
                assert_eq!(
                    (found.offset, found.bytes),
                    (place.start, &file[place.clone()])
                );
            }
            assert!(search.next_frame().unwrap().is_none());
        }
    }
}
