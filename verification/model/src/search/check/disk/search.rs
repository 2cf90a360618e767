//! The loop of a search on disk: expand chunks of the queue, flush the batch, save a checkpoint.

use super::batch::{Batch, SUCCESSOR_BYTES};
use super::budget::Budget;
use super::cache::Cache;
use super::directory::{Directory, Reader, Stored};
use super::manifest::{Identity, Manifest, OTHER_MODEL, Reached, program};
use super::queue::{PathWriter, Queue, check_of};
use super::space::{Expansion, Recorded, Space};
use super::visited::Visited;
use super::{Build, Error, in_parallel};
use crate::note::Note;
use crate::search::check::found::Found;
use crate::search::check::{PROGRESS_INTERVAL, Plan};
use crate::watchdog::memory::rss_bytes;
use crate::{Bound, Checkpoint, Options, Progress, Search, Stop, Tuning, Watchdog};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The time after which the threads take no more chunks, so that the limits can be looked at.
const ROUND_TIME: Duration = Duration::from_millis(50);
/// The results of a round wait in memory until they join the batch, so a round fills at most this part of it.
const ROUNDS_PER_BATCH: usize = 8;
const DIGEST_BYTES: usize = 16;
const TWO_IMAGES: &str = "a node, a message or a client is renamed in two ways";

/// A search that has not begun.
pub(super) struct Job {
    pub(super) build: Build,
    pub(super) checkpoint: Checkpoint,
    pub(super) name: String,
    pub(super) bounds: Vec<Bound>,
    pub(super) tuning: Tuning,
    pub(super) limits: Watchdog,
}

impl Job {
    /// Searches until the end or a limit; `None` if the initial state is beyond the bounds.
    pub(super) fn run(&self, options: &mut Options) -> Result<Option<Found>, Error> {
        let (began, initial_rss_bytes) = (Instant::now(), rss_bytes());
        let plain = self.space(false);
        if plain.initial().is_none() {
            return Ok(None);
        }
        let identity = Identity {
            name: self.name.clone(),
            label: self.checkpoint.label.clone(),
            bounds: self.bounds.clone(),
            uses_symmetry: self.tuning.uses_symmetry(),
            program: program()?,
            sample: plain.sample(),
        };
        let budget = Budget::new(&self.checkpoint, self.limits.rss_max_bytes);
        let mut directory = Directory::lock(&self.checkpoint.directory)?;
        let mut searching = Searching {
            job: self,
            visited: Visited::load(&directory, &[], 0, &|| false)?,
            queue: Queue::default(),
            batch: Batch::new(0),
            caches: Vec::new(),
            digests: Vec::new(),
            reached: Reached::default(),
            space: plain,
            directory: &mut directory,
            identity,
            budget,
            options,
            began,
            generated_now: 0,
            earlier_seconds: 0.0,
            reported: (Duration::ZERO, 0),
            peak_rss_bytes: initial_rss_bytes,
            notes: Vec::new(),
        };
        let stopped = searching.run()?;
        searching.found(stopped, initial_rss_bytes).map(Some)
    }

    fn space(&self, symmetry: bool) -> Space {
        (self.build)(&Plan {
            search: Search::Bfs,
            threads: 1,
            states_max: None,
            limits: &self.limits,
            began: Instant::now(),
            shortening: false,
            symmetry,
            tuning: &self.tuning,
        })
    }
}

struct Searching<'a> {
    job: &'a Job,
    options: &'a mut Options,
    identity: Identity,
    budget: Budget,
    space: Space,
    directory: &'a mut Directory,
    visited: Visited,
    queue: Queue,
    batch: Batch,
    /// One for each thread.
    caches: Vec<Cache>,
    /// The sorted digests of all instances of the system so far.
    digests: Vec<(u64, u64)>,
    reached: Reached,
    began: Instant,
    /// The states that this run has generated. The limits apply to each run.
    generated_now: usize,
    earlier_seconds: f64,
    /// The time and `generated_now` at the latest progress report.
    reported: (Duration, usize),
    peak_rss_bytes: Option<u64>,
    notes: Vec<Note>,
}

/// The state that the threads share during a round.
struct Round<'a> {
    queue: &'a mut Queue,
    reader: Option<Reader>,
    /// The number of chunks that were handed out.
    taken: usize,
    /// The successors and generated states that may still be added before the round ends.
    room: (usize, usize),
    is_over: bool,
}

impl Searching<'_> {
    /// Returns the limit that has stopped the search, if any.
    fn run(&mut self) -> Result<Option<Stop>, Error> {
        match self.directory.manifest()? {
            Some(manifest) => self.resume(Manifest::decode(&manifest)?)?,
            None => self.start(None)?,
        }
        if self.reached.is_finished() {
            let directory = self.job.checkpoint.directory.display().to_string();
            self.notes.push(Note::EarlierResult { directory });
            return Ok(None);
        }
        let stopped = self.search()?;
        match (self.save(), stopped) {
            (Ok(()), None) => {}
            (Ok(()), Some(stop)) => {
                let Reached {
                    unique, expanded, ..
                } = self.reached;
                let queued = unique - expanded;
                let advice = match stop {
                    Stop::Memory => "run the check again with a higher memory limit",
                    _ => "run the same check again",
                };
                self.note(&format!(
                    "has {unique} states, {queued} of them queued; {advice} to continue"
                ));
            }
            (Err(error @ Error::IncompleteHash(_)), _) => return Err(error),
            // The result is true even if it cannot be stored.
            (Err(error), None) => self.note(&error.to_string()),
            (Err(error), Some(_)) => return Err(error),
        }
        Ok(stopped)
    }

    fn note(&mut self, status: &str) {
        self.notes.push(Note::Checkpoint {
            directory: self.job.checkpoint.directory.display().to_string(),
            status: status.to_owned(),
        });
    }

    /// Begins at the initial state; without symmetry if there is an `asymmetry`.
    fn start(&mut self, asymmetry: Option<String>) -> Result<(), Error> {
        let files = self
            .visited
            .files()
            .into_iter()
            .chain(self.queue.files.iter().copied());
        files.for_each(|file| self.directory.release(&file));
        self.reached = Reached {
            generated: 1,
            unique: 1,
            asymmetry,
            ..Reached::default()
        };
        (self.queue, self.digests) = Default::default();
        self.rebuild_space(&Recorded::default());
        self.allocate(&[])?;
        let initial = self.space.initial().ok_or(Error::NotDeterministic)?;
        self.visited.add(self.directory, [initial].into_iter())?;
        let mut paths = PathWriter::new(self.directory)?;
        paths.push(&[], check_of(initial))?;
        paths.finish(&mut self.queue)
    }

    fn resume(&mut self, manifest: Manifest) -> Result<(), Error> {
        self.identity.admit(&manifest.identity)?;
        let files = manifest.files();
        (self.reached, self.queue) = (manifest.reached, manifest.queue);
        if self.behaviour()? != manifest.behaviour {
            return Err(Error::Foreign(OTHER_MODEL.to_owned()));
        }
        self.notes.push(Note::SameInputs);
        self.earlier_seconds = self.reached.seconds;
        self.rebuild_space(&manifest.recorded);
        if !self.reached.is_finished() {
            let limits = &self.job.limits;
            let _pause = limits.activities.pause();
            for file in &self.queue.files {
                let goes_on = || (!limits.is_interrupted()).then_some(());
                let take = &mut |_: &[u8]| goes_on().ok_or(Error::Interrupted);
                self.directory.scan(file, 64 << 10, take)?;
            }
            if let Some(file) = &manifest.digests {
                self.read_digests(file)?;
            }
            self.allocate(&manifest.visited)?;
            self.note(&format!("was resumed at {} states", self.reached.unique));
        }
        self.directory.accept(&files);
        Ok(())
    }

    /// The [behaviour](Space::behaviour) of the model. A violation needs none, because every run takes its steps again.
    fn behaviour(&self) -> Result<u64, Error> {
        if self.reached.has_violation() {
            return Ok(0);
        }
        let space = self.job.space(false);
        let behaviour = space.behaviour(&self.reached.probes);
        require_complete_hash(&space).map(|()| behaviour)
    }

    /// Loads the visited states from `runs`, and empties the batch and the caches.
    fn allocate(&mut self, runs: &[Stored]) -> Result<(), Error> {
        let (budget, threads) = (&self.budget, self.options.threads);
        let is_interrupted = || self.job.limits.is_interrupted();
        self.visited = Visited::load(self.directory, runs, budget.filter_bytes(), &is_interrupted)?;
        self.batch = Batch::new(budget.batch_bytes());
        self.caches = Vec::from_iter((0..threads).map(|_| Cache::new(budget.cache_bytes(threads))));
        Ok(())
    }

    /// Replaces the system with one that has no parts of states in memory.
    fn rebuild_space(&mut self, recorded: &Recorded) {
        let symmetry = self.identity.uses_symmetry && self.reached.asymmetry.is_none();
        self.space = self.job.space(symmetry);
        self.space.restore(recorded);
    }

    /// Searches until the end or a limit, and leaves the batch empty. Every run makes some progress.
    fn search(&mut self) -> Result<Option<Stop>, Error> {
        let mut saved = Instant::now();
        loop {
            let expanded = self.expand();
            require_complete_hash(&self.space)?;
            let (filter_bytes, batch_bytes) = (self.visited.filter_bytes(), self.batch.bytes());
            let is_too_large =
                self.budget
                    .is_model_too_large(self.space.parts(), filter_bytes, batch_bytes);
            let stopped = self.limit();
            let is_due = saved.elapsed() >= self.job.checkpoint.interval;
            let is_flushed = stopped.is_some()
                || is_due
                || self.queue.is_empty()
                || self.reached.has_violation()
                || batch_bytes >= self.budget.batch_bytes();
            // A false symmetry also gives states wrong fingerprints, so it comes before the errors of the round.
            if let Some(asymmetry) = self.asymmetry(is_flushed || is_too_large) {
                self.start(Some(asymmetry))?;
                continue;
            }
            expanded?;
            if is_flushed {
                match self.flush() {
                    Err(_) if self.reached.has_violation() => {}
                    flushed => flushed?,
                }
                if self.reached.is_finished() {
                    return Ok(None);
                }
                if let Some(stop) = stopped.or(self.tidy()?) {
                    return Ok(Some(stop));
                }
            }
            if is_due {
                self.save()?;
                saved = Instant::now();
            }
            if is_too_large {
                self.rebuild_space(&self.space.recorded());
            }
            self.tell(PROGRESS_INTERVAL);
        }
    }

    /// One round: all threads expand chunks, and their results join the batch in the order of the queue.
    fn expand(&mut self) -> Result<(), Error> {
        let slots = 0..self.space.watched().listed().len();
        let is_open = |slot: &usize| self.reached.discoveries.iter().all(|one| one.slot != *slot);
        let open = Vec::from_iter(slots.filter(is_open));
        let batch_bytes = self.budget.batch_bytes();
        let free_bytes = batch_bytes.saturating_sub(self.batch.bytes());
        let rank_max = self.reached.probes.rank_max(self.budget.probes());
        let states_max = self.options.states_max.unwrap_or(usize::MAX);
        let round = Mutex::new(Round {
            queue: &mut self.queue,
            reader: None,
            taken: 0,
            room: (
                free_bytes.min(batch_bytes / ROUNDS_PER_BATCH) / SUCCESSOR_BYTES,
                states_max.saturating_sub(self.generated_now),
            ),
            is_over: false,
        });
        let (space, directory, began) = (&self.space, &*self.directory, Instant::now());
        let results = in_parallel(&mut self.caches, |cache| {
            let lock = || round.lock().unwrap_or_else(PoisonError::into_inner);
            let next = || lock().next(directory);
            let mut results = Vec::new();
            while let Some((number, chunk)) = next() {
                let result = chunk.and_then(|chunk| {
                    let mut expansion = space.expand(&chunk, &open, rank_max)?;
                    cache.remove_from(&mut expansion.successors);
                    Ok((expansion, chunk))
                });
                let is_late = began.elapsed() >= ROUND_TIME || space.asymmetry().is_some();
                lock().count(
                    result.as_ref().ok().map(|(expansion, _)| expansion),
                    is_late,
                );
                results.push((number, result));
            }
            results
        });
        let mut results = Vec::from_iter(results.into_iter().flatten());
        results.sort_unstable_by_key(|(number, _)| *number);
        for (_, result) in results {
            let (expansion, chunk) = result?;
            self.add(&chunk, expansion);
            if self.reached.has_violation() {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, chunk: &[u8], expansion: Expansion) {
        self.batch
            .add(chunk, expansion.states, &expansion.successors);
        self.generated_now += expansion.generated;
        let reached = &mut self.reached;
        reached.generated += expansion.generated;
        reached.unique -= expansion.witnesses;
        reached.expanded = reached.expanded + expansion.states as usize - expansion.witnesses;
        reached.depth = reached.depth.max(expansion.depth);
        reached.probes.merge(expansion.probes, self.budget.probes());
        for discovery in expansion.discoveries {
            if reached
                .discoveries
                .iter()
                .all(|one| one.slot != discovery.slot)
            {
                reached.discoveries.push(discovery);
            }
        }
    }

    fn limit(&self) -> Option<Stop> {
        let is_full = self
            .options
            .states_max
            .is_some_and(|max| self.generated_now >= max);
        let limit = self.job.limits.limit(self.began.elapsed());
        limit.or(is_full.then_some(Stop::States))
    }

    /// The reason why the declared symmetry is false, if one is known. With `compares`, this also compares the images
    /// that the system has recorded with those of its earlier instances.
    fn asymmetry(&mut self, compares: bool) -> Option<String> {
        if let Some(asymmetry) = self.space.asymmetry() {
            return Some(asymmetry.to_owned());
        }
        if !compares {
            return None;
        }
        self.digests.extend(self.space.digests());
        self.digests.sort_unstable();
        self.digests.dedup();
        let has_two = self.digests.windows(2).any(|pair| pair[0].0 == pair[1].0);
        has_two.then(|| TWO_IMAGES.to_owned())
    }

    fn flush(&mut self) -> Result<(), Error> {
        let _pause = self.job.limits.activities.pause();
        let (visited, queue) = (&mut self.visited, &mut self.queue);
        self.reached.unique +=
            self.batch
                .flush(self.directory, visited, queue, self.options.threads)?;
        if self.queue.is_empty() && !self.reached.is_finished() {
            return Err(Error::Damaged("its queue has lost states".to_owned()));
        }
        Ok(())
    }

    /// Merges runs, unless the search must stop. A time limit lets a merge finish, or short runs would never merge.
    fn tidy(&mut self) -> Result<Option<Stop>, Error> {
        let limits = &self.job.limits;
        let _pause = limits.activities.pause();
        match self
            .visited
            .tidy(self.directory, &|| limits.is_interrupted())
        {
            Err(Error::Interrupted) => Ok(Some(Stop::Interrupted)),
            tidied => tidied.map(|()| None),
        }
    }

    /// Writes a checkpoint. The batch must be empty. A finished search keeps only its result.
    fn save(&mut self) -> Result<(), Error> {
        let job = self.job;
        let _pause = job.limits.activities.pause();
        self.reached.seconds = self.elapsed().as_secs_f64();
        let mut manifest = Manifest {
            identity: self.identity.clone(),
            reached: self.reached.clone(),
            behaviour: self.behaviour()?,
            recorded: self.space.recorded(),
            visited: Vec::new(),
            queue: Queue::default(),
            digests: None,
        };
        if !self.reached.is_finished() {
            manifest.visited = self.visited.files();
            manifest.queue = self.queue.clone();
            manifest.digests = self.write_digests()?;
        }
        self.directory.commit(&manifest.encode(), &manifest.files())
    }

    fn write_digests(&mut self) -> Result<Option<Stored>, Error> {
        if self.digests.is_empty() {
            return Ok(None);
        }
        let mut file = self.directory.create()?;
        for (part, images) in &self.digests {
            file.write(&(u128::from(*part) << 64 | u128::from(*images)).to_be_bytes())?;
        }
        file.finish().map(Some)
    }

    fn read_digests(&mut self, file: &Stored) -> Result<(), Error> {
        self.directory
            .scan(file, 4096 * DIGEST_BYTES, &mut |piece| {
                let both = piece.as_chunks().0.iter().copied().map(u128::from_be_bytes);
                self.digests
                    .extend(both.map(|both| ((both >> 64) as u64, both as u64)));
                Ok(())
            })
    }

    /// The time of all runs of the search.
    fn elapsed(&self) -> Duration {
        Duration::from_secs_f64(self.earlier_seconds) + self.began.elapsed()
    }

    /// Reports the progress, unless the latest report is more recent than `interval`.
    fn tell(&mut self, interval: Duration) {
        let (elapsed, rss_bytes) = (self.began.elapsed(), rss_bytes());
        self.peak_rss_bytes = self.peak_rss_bytes.max(rss_bytes);
        let (since, generated) = (
            elapsed - self.reported.0,
            self.generated_now - self.reported.1,
        );
        if since < interval {
            return;
        }
        self.reported = (elapsed, self.generated_now);
        let reached = &self.reached;
        self.job
            .tuning
            .set_queued(reached.unique - reached.expanded);
        if let Some(listener) = &mut self.options.progress {
            listener(&Progress {
                shortening: false,
                states: reached.generated,
                unique: reached.unique,
                rate: generated as f64 / since.as_secs_f64().max(1e-6),
                depth: reached.depth,
                rss_bytes,
                elapsed,
            });
        }
    }

    fn found(
        mut self,
        stopped: Option<Stop>,
        initial_rss_bytes: Option<u64>,
    ) -> Result<Found, Error> {
        self.tell(Duration::ZERO);
        let (reached, system) = (&self.reached, self.space.watched());
        let mut outcome = system.outcome();
        let asymmetry = reached.asymmetry.clone();
        outcome
            .notes
            .extend(asymmetry.map(|why| Note::NoSymmetry { why }));
        outcome.notes.append(&mut self.notes);
        let shortens = self.options.shorten_states_max > 0;
        let examples = reached
            .discoveries
            .iter()
            .map(|one| self.space.example(one, shortens));
        let found = Found {
            states: reached.generated,
            unique: reached.unique,
            depth: reached.depth,
            elapsed: self.elapsed(),
            peak_rss_bytes: self.peak_rss_bytes,
            initial_rss_bytes,
            stopped: reached
                .has_violation()
                .then_some(Stop::Violation)
                .or(stopped),
            properties: system.listed(),
            examples: examples.collect::<Result<_, _>>()?,
            outcome,
        };
        Ok(found.with_hidden_violation(system))
    }
}

/// The hashes with which a pool tells colliding values apart are valid only for that pool, so they cannot be stored.
fn require_complete_hash(space: &Space) -> Result<(), Error> {
    let collision = space.collision();
    collision.map_or(Ok(()), |kind| Err(Error::IncompleteHash(kind)))
}

impl Round<'_> {
    /// The next chunk with its number, unless the round is over.
    fn next(&mut self, directory: &Directory) -> Option<(usize, Result<Vec<u8>, Error>)> {
        if self.is_over {
            return None;
        }
        let chunk = self.queue.pop(directory, &mut self.reader).transpose()?;
        self.taken += 1;
        Some((self.taken, chunk))
    }

    /// Counts the result of a chunk, which is `None` after an error.
    fn count(&mut self, expansion: Option<&Expansion>, is_late: bool) {
        self.is_over |= is_late || expansion.is_none_or(Expansion::has_violation);
        if let Some(expansion) = expansion {
            self.room.0 = self.room.0.saturating_sub(expansion.successors.len());
            self.room.1 = self.room.1.saturating_sub(expansion.generated);
            self.is_over |= self.room.0 == 0 || self.room.1 == 0;
        }
    }
}
