//! A store for tests: a list of numbers, which reaches its file only with a sync. So a crash is like a power failure.

use parking_lot::Mutex;
use quorate::stored::{Batch, Checksum, Damaged, Store, StoreError};
use quorate::{BytesMut, Index, NodeId, Wire, wire_by_serde};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) numbers: Vec<u64>,
    notes: BTreeMap<u64, Vec<u8>>,
}
wire_by_serde!(State);

pub(crate) const POISON: u64 = 666;

/// A mistake that the author of a store may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    IgnoresDeletions,
    AppliesOutsideTheTransaction,
    SyncsNothing,
    ExportsNoNotes,
    MergesNotes,
    ImportsIntoMemoryOnly,
    AnswersWithTheSizeOfTheBatch,
    IgnoresTheBatch,
    ShowsPartsOfBatches,
    ExportsInTwoSteps,
    SavesBatchThatHasPanicked,
}

/// The reaction to a failed batch, for a store that changes its state in place.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Undo {
    Restores,
    Panics,
    /// The store relies on being dropped.
    Nothing,
}

/// The behaviour of all stores of a test, and their counters.
#[derive(Default)]
pub(crate) struct Controls {
    pub(crate) mistake: Option<Mistake>,
    pub(crate) apply_millis: AtomicU64,
    /// The only member to which `apply_millis` applies; 0 for all.
    pub(crate) slow: AtomicU64,
    /// The member whose `apply` fails, and the one whose `apply` waits; 0 for none.
    pub(crate) failing: AtomicU64,
    pub(crate) blocked: AtomicU64,
    pub(crate) exports_fail: AtomicBool,
    pub(crate) imports_wait: AtomicBool,
    /// Whether an import fails after it has replaced the state.
    pub(crate) imports_fail: AtomicBool,
    /// The members whose exports wait.
    pub(crate) blocked_exports: Mutex<BTreeSet<NodeId>>,
    /// The source of each export that has begun, and the number of imports that have.
    pub(crate) exports: Mutex<Vec<NodeId>>,
    pub(crate) imports: AtomicU64,
    /// The length of a second file in each image.
    pub(crate) padding_bytes: AtomicU64,
    /// The commands that each member has applied.
    pub(crate) applied: Mutex<BTreeMap<NodeId, u64>>,
    pub(crate) has_checksums: bool,
    /// The members whose stores report damage until they import an image.
    pub(crate) damaged: Mutex<BTreeSet<NodeId>>,
    /// The member that appends its next number twice; 0 for none.
    pub(crate) skewed: AtomicU64,
    /// The members at which the command [`POISON`] fails.
    pub(crate) poisoned: Mutex<BTreeSet<NodeId>>,
    /// Whether that command panics after it has appended its number, instead of returning an error.
    pub(crate) poison_panics: bool,
    /// If this is set, commands change the state in place.
    pub(crate) undo: Option<Undo>,
    /// The option `reject` of each member's next start.
    pub(crate) reject: Mutex<BTreeMap<NodeId, Index>>,
    pub(crate) image_bytes: AtomicU64,
    /// The members whose checksums report damage until they import an image.
    pub(crate) decayed: Mutex<BTreeSet<NodeId>>,
    /// Whether the images have that damage too.
    pub(crate) keeps_decay: AtomicBool,
}

pub(crate) struct List {
    file: PathBuf,
    member: NodeId,
    pub(crate) state: State,
    /// The newest state, which only stores with certain mistakes use.
    pub(crate) latest: Arc<Mutex<State>>,
    controls: Arc<Controls>,
}

pub(crate) struct Reader {
    member: NodeId,
    pub(crate) state: State,
    /// The newest state, which only stores with certain mistakes use.
    pub(crate) latest: Arc<Mutex<State>>,
    controls: Arc<Controls>,
}

fn save(file: &Path, state: &State) -> Result<(), StoreError> {
    let mut bytes = BytesMut::new();
    state.encode(&mut bytes);
    Ok(quorate_process::disk::replace(file, &bytes)?)
}

fn load(file: &Path) -> Result<State, StoreError> {
    Ok(State::decode(fs::read(file)?.into())?)
}

impl List {
    pub(crate) fn open(
        dir: &Path,
        member: NodeId,
        controls: Arc<Controls>,
    ) -> Result<Self, StoreError> {
        let file = dir.join("list");
        let state = file.exists().then(|| load(&file)).transpose()?;
        Ok(List {
            state: state.unwrap_or_default(),
            latest: Arc::default(),
            file,
            member,
            controls,
        })
    }

    fn check_intact(&self) -> Result<(), Damaged> {
        match self.controls.damaged.lock().contains(&self.member) {
            true => Err(Damaged::new("page 7 has a wrong checksum")),
            false => Ok(()),
        }
    }

    fn makes(&self, mistake: Mistake) -> bool {
        self.controls.mistake == Some(mistake)
    }
}

impl Store for List {
    type Command = u64;
    /// The length of the list with the number.
    type Response = u64;
    type Reader = Reader;

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        self.check_intact()?;
        Ok(self.state.notes.clone().into_iter().collect())
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        let (controls, me) = (self.controls.clone(), u64::from(self.member.0));
        while controls.blocked.load(Relaxed) == me {
            sleep(Duration::from_millis(5));
        }
        if controls.failing.load(Relaxed) == me {
            return Err(std::io::Error::other("the disk is on fire").into());
        }
        self.check_intact()?;
        if self.makes(Mistake::IgnoresTheBatch) {
            return Ok(());
        }
        let (mut next, length) = (self.state.clone(), self.state.numbers.len());
        let notes = batch.run(|_, number| {
            if [0, me].contains(&controls.slow.load(Relaxed)) {
                sleep(Duration::from_millis(controls.apply_millis.load(Relaxed)));
            }
            *controls.applied.lock().entry(self.member).or_default() += 1;
            if number == POISON && controls.poisoned.lock().contains(&self.member) {
                if controls.poison_panics {
                    self.state.numbers.extend(controls.undo.map(|_| number));
                    panic!("division by zero");
                }
                return Err("division by zero".into());
            }
            next.numbers.push(number);
            self.state.numbers.extend(controls.undo.map(|_| number));
            if me != 0
                && controls
                    .skewed
                    .compare_exchange(me, 0, Relaxed, Relaxed)
                    .is_ok()
            {
                next.numbers.push(number);
            }
            if self.makes(Mistake::ShowsPartsOfBatches) {
                self.latest.lock().clone_from(&next);
            }
            if self.makes(Mistake::AppliesOutsideTheTransaction) {
                save(&self.file, &next)?;
            }
            Ok(match self.makes(Mistake::AnswersWithTheSizeOfTheBatch) {
                true => next.numbers.len() - length,
                false => next.numbers.len(),
            } as u64)
        });
        if let Err(error) = &notes {
            if self.makes(Mistake::SavesBatchThatHasPanicked)
                && error.to_string().contains("panicked")
            {
                save(&self.file, &next)?;
            }
            match controls.undo {
                Some(Undo::Restores) => self.state.numbers.truncate(length),
                Some(Undo::Panics) => panic!("the undo log is empty"),
                Some(Undo::Nothing) | None => {}
            }
        }
        for (key, value) in notes? {
            match value {
                Some(value) => next.notes.insert(key, value),
                None if self.makes(Mistake::IgnoresDeletions) => None,
                None => next.notes.remove(&key),
            };
        }
        if self.makes(Mistake::ExportsInTwoSteps) {
            self.latest.lock().clone_from(&next);
        }
        self.state = next;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        match self.makes(Mistake::SyncsNothing) {
            true => Ok(()),
            false => save(&self.file, &self.state),
        }
    }

    fn reader(&mut self) -> Result<Reader, StoreError> {
        if self.controls.mistake.is_some() {
            self.latest.lock().clone_from(&self.state);
        }
        Ok(Reader {
            member: self.member,
            state: self.state.clone(),
            latest: self.latest.clone(),
            controls: self.controls.clone(),
        })
    }

    fn export(reader: &Reader, dir: &Path) -> Result<(), StoreError> {
        let (state, controls) = (&reader.state, &reader.controls);
        File::create(dir.join("padding"))?.set_len(controls.padding_bytes.load(Relaxed))?;
        controls.exports.lock().push(reader.member);
        while controls.blocked_exports.lock().contains(&reader.member) {
            sleep(Duration::from_millis(5));
        }
        if controls.exports_fail.load(Relaxed) {
            return Err("no space for an image".into());
        }
        let mut state = state.clone();
        if controls.mistake == Some(Mistake::ExportsNoNotes) {
            state.notes.clear();
        }
        if controls.mistake == Some(Mistake::ExportsInTwoSteps) {
            state.numbers.clone_from(&reader.latest.lock().numbers);
            sleep(Duration::from_millis(20));
            state.notes.clone_from(&reader.latest.lock().notes);
        }
        save(&dir.join("list"), &state)
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        if self.controls.decayed.lock().contains(&self.member) {
            return Ok(Some(Box::new(|| {
                Err(Damaged::new("an index is broken").into())
            })));
        }
        let numbers = self
            .controls
            .has_checksums
            .then(|| self.state.numbers.clone());
        let add = |sum: u32, number: &u64| sum.wrapping_mul(31).wrapping_add(*number as u32 + 1);
        Ok(numbers.map(|numbers| Box::new(move || Ok(numbers.iter().fold(0, add))) as Checksum))
    }

    fn image_bytes(reader: &Reader) -> Option<u64> {
        Some(reader.controls.image_bytes.load(Relaxed))
    }

    fn import(&mut self, dir: &Path) -> Result<(), StoreError> {
        self.controls.damaged.lock().remove(&self.member);
        if !self.controls.keeps_decay.load(Relaxed) {
            self.controls.decayed.lock().remove(&self.member);
        }
        self.controls.imports.fetch_add(1, Relaxed);
        while self.controls.imports_wait.load(Relaxed) {
            sleep(Duration::from_millis(5));
        }
        let earlier = std::mem::replace(&mut self.state, load(&dir.join("list"))?);
        if self.makes(Mistake::MergesNotes) {
            for (key, value) in earlier.notes {
                self.state.notes.entry(key).or_insert(value);
            }
        }
        if self.controls.imports_fail.load(Relaxed) {
            self.sync()?;
            return Err("the database cannot be reopened".into());
        }
        match self.makes(Mistake::ImportsIntoMemoryOnly) {
            true => Ok(()),
            false => self.sync(),
        }
    }
}
