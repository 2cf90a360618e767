//! A breadth-first search whose visited states and queue are on disk, and which a later process can continue.
//!
//! States need not be serialisable. The [`queue`] stores the path to each state, as indexes of actions, and [`space`]
//! takes these steps again. Neighbours in breadth-first order share most of their path, so that takes few steps.
//!
//! A successor is not looked up when it is generated. Its fingerprint goes into a [`batch`], which is sorted and then
//! compared with the sorted files of [`visited`] fingerprints (delayed duplicate detection). The first occurrence of a
//! state wins, so the order is that of a search in memory on one thread, whatever the threads, batches and stops are.
//!
//! Files never change once they are written. A checkpoint is a [`manifest`] that lists them, and the [`directory`]
//! keeps the files of one checkpoint until the next one is durable.

mod batch;
mod budget;
mod cache;
mod directory;
mod filter;
mod manifest;
mod probes;
mod queue;
mod search;
mod space;
mod visited;

pub(super) use self::space::Space;

use super::Planned;
use crate::note::Reason;
use crate::watchdog::Abandoned;
use crate::{CheckError, Checkpoint, Covered, Options, Report, Stop, Tuning};
use std::io;
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::thread;

/// The 96-bit hash by which a state is known, in the high bits. The low 32 bits are zero.
type Fingerprint = u128;

/// The bits that a [`Fingerprint`] leaves free.
const FREE_BITS: u128 = u32::MAX as u128;

/// Builds the system that a plan asks for.
pub(super) type Build = Box<dyn Fn(&super::Plan<'_>) -> Space + Send>;

/// The reason why a search on disk has no result. Each message follows the name of the directory.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("is in use by another run; wait for that run, or choose another directory")]
    InUse,
    #[error("was written {0}; use the same program and options, or delete it to start again")]
    Foreign(String),
    #[error("is damaged: {0}; restore it from a copy, or delete it to start again")]
    Damaged(String),
    #[error("cannot be used: {}: {source}; nothing that was saved is lost", .file.display())]
    Io { file: PathBuf, source: io::Error },
    #[error(
        "cannot be used, because the model is not deterministic: the same steps have led to another state; \
         does it read a HashMap, a HashSet, a clock or a random number?"
    )]
    NotDeterministic,
    #[error(
        "cannot be used, because unequal {0} have the same hash; make `Hash` cover every field that `Eq` compares, \
         or search in memory"
    )]
    IncompleteHash(&'static str),
    #[error("cannot be used, because a state has more than 65536 actions")]
    TooManyActions,
    #[error("is unchanged, because the search was interrupted while reading it")]
    Interrupted,
}

/// Searches in the directory of `checkpoint`, from the point that an earlier search has reached there.
pub(super) fn check(
    planned: Planned,
    build: Build,
    checkpoint: &Checkpoint,
    mut options: Options,
    tuning: &Tuning,
) -> Result<Covered<Report>, CheckError> {
    if options.threads == 0 {
        return Err(CheckError::NoThreads);
    }
    if let Some(refusal) = planned.refusal() {
        return Ok(planned.undecided(None, Some(refusal)));
    }
    let watchdog = options.watchdog();
    let job = search::Job {
        build,
        checkpoint: checkpoint.clone(),
        name: planned.protocol.clone(),
        bounds: planned.bounds.clone(),
        tuning: tuning.clone(),
        limits: watchdog.clone(),
    };
    match watchdog.run(Box::new(move || job.run(&mut options))) {
        Ok(Ok(Some(found))) => Ok(found.report(planned)),
        Ok(Ok(None)) => Err(CheckError::NothingExplored),
        Ok(Err(error)) => {
            let reason = Reason::Checkpoint {
                directory: checkpoint.directory.display().to_string(),
                error: error.to_string(),
            };
            let stopped = matches!(error, Error::Interrupted).then_some(Stop::Interrupted);
            Ok(planned.undecided(stopped, Some(reason.into())))
        }
        Err(Abandoned::Panicked(text)) => Err(CheckError::Worker(text)),
        Err(Abandoned::Stuck(stop, reason)) => Ok(planned.undecided(Some(stop), reason)),
    }
}

/// Calls `work` with each of the `workers` at the same time. The first one runs on this thread.
fn in_parallel<W: Send, T: Send>(workers: &mut [W], work: impl Fn(&mut W) -> T + Sync) -> Vec<T> {
    let Some((own, others)) = workers.split_first_mut() else {
        return Vec::new();
    };
    thread::scope(|scope| {
        let others = Vec::from_iter(others.iter_mut().map(|one| scope.spawn(|| work(one))));
        let mut results = vec![work(own)];
        for other in others {
            results.push(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}
