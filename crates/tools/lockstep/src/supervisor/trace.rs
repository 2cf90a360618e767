//! The record of a run's steps, which shows whether a second run is the same.

use super::Result;
use crate::Simulation;
use std::fmt;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{BufWriter, Write};
use std::path::Path;

fn create(path: &Path) -> Result<BufWriter<File>> {
    let explain = |error| format!("cannot create the trace file {}: {error}", path.display());
    Ok(BufWriter::new(File::create(path).map_err(explain)?))
}

#[derive(Default)]
pub(super) struct Trace {
    hasher: DefaultHasher,
    steps: usize,
    /// The hash after each step, if the run will be repeated or is a repetition.
    hashes: Option<Vec<u32>>,
    is_repetition: bool,
    file: Option<BufWriter<File>>,
}

impl Trace {
    pub(super) fn new(simulation: &Simulation) -> Result<Self> {
        let file = simulation.trace_file.as_deref().map(create);
        Ok(Trace {
            hashes: simulation.repeats.then(Vec::new),
            file: file.transpose()?,
            ..Trace::default()
        })
    }

    /// A trace that compares its steps with those of this one. Its file has the further extension `.second`.
    pub(super) fn for_repetition(self, simulation: &Simulation) -> Result<Self> {
        let path = simulation.trace_file.as_ref();
        let file = path.map(|path| create(&path.with_added_extension("second")));
        Ok(Trace {
            hashes: self.hashes,
            is_repetition: true,
            file: file.transpose()?,
            ..Trace::default()
        })
    }

    /// Adds bytes that were sent.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.hasher.write(bytes);
    }

    /// Adds a step, and returns whether it agrees with the first run.
    pub(super) fn step(&mut self, step: impl Hash, line: fmt::Arguments<'_>) -> Result<bool> {
        step.hash(&mut self.hasher);
        self.steps += 1;
        let hash = self.hash() as u32;
        if let Some(file) = &mut self.file {
            writeln!(file, "{hash:08x} {line}")?;
        }
        match &mut self.hashes {
            Some(hashes) if self.is_repetition => {
                return Ok(hashes.get(self.steps - 1) == Some(&hash));
            }
            Some(hashes) => hashes.push(hash),
            None => {}
        }
        Ok(true)
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps as u64
    }

    pub(super) fn hash(&self) -> u64 {
        self.hasher.finish()
    }
}
