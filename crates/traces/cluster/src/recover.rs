//! Making the first node of a new cluster from the survivors of one that has lost its majority.
//!
//! The result is the directory of a single collector: its store has all sealed traces of the survivors, and its log has
//! their unsealed spans as requests. Every step can be repeated, and the directory stays bound to the old cluster until the
//! last one.

use crate::directory::{FILE, Identity};
use crate::inventory::Inventory;
use crate::journal::Journal;
use crate::traces::Traces;
use crate::{LedgerId, Slots, StartError, epochs};
use quorate::GroupId;
use quorate::storage::{Disk, Options, RecordLog};
use quorate_trace_store::{EmbeddedStore, TraceStore, decode_fragments};
use std::error::Error;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

/// The group of the log in which a single collector keeps its requests.
const REQUESTS: GroupId = GroupId(1);

/// The names of the log while it is exchanged.
const NEW_LOG: &str = "log.new";
const OLD_LOG: &str = "log.old";

/// The result of [`recover`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Recovered {
    /// The stored traces.
    pub traces: u64,
    /// The requests whose spans are assembled again at the next start.
    pub requests: u64,
    /// The slots for which no survivor had all traces when it was last in contact with a majority; `None` if no survivor has
    /// recorded that.
    pub incomplete: Option<Slots>,
}

/// Turns the directory `dir` of a stopped node into that of a single collector, and adds the traces of the directories of
/// `others`. Blocks.
///
/// # Errors
///
/// If a directory is in use, belongs to no cluster or to another one, or cannot be read or written.
pub fn recover(dir: &Path, others: &[PathBuf]) -> Result<Recovered, StartError> {
    let cluster = Identity::cluster_of(dir)?;
    for other in others {
        if Identity::cluster_of(other)? != cluster {
            let other = other.display();
            let problem = format!("{other} does not belong to the cluster {cluster}");
            return Err(StartError::directory(problem));
        }
    }
    let rebuilt = rebuild(dir, others);
    rebuilt.map_err(|error| StartError::directory(format!("recovering {}: {error}", dir.display())))
}

fn rebuild(dir: &Path, others: &[PathBuf]) -> Result<Recovered, Box<dyn Error>> {
    // The store's lock shows whether the node still runs.
    let store: Arc<dyn TraceStore> = Arc::new(EmbeddedStore::open(&dir.join("store"))?);
    let [log, new, old] = ["log", NEW_LOG, OLD_LOG].map(|name| dir.join(name));
    if !log.exists() && old.exists() {
        quorate_process::disk::rename(&old, &log)?;
    }
    for leftover in [&new, &old] {
        ignore_missing(fs::remove_dir_all(leftover))?;
    }
    let traces = Traces::open(dir, Arc::clone(&store))?;
    let mut complete = Inventory::open(dir, Arc::clone(&store)).complete();
    let new_log = open_log(&new)?;
    let mut requests = copy_log(&log, &new_log, &traces)?;
    for other in others {
        let theirs: Arc<dyn TraceStore> = Arc::new(EmbeddedStore::open(&other.join("store"))?);
        copy_store(&*theirs, &traces)?;
        requests += copy_log(&other.join("log"), &new_log, &traces)?;
        let theirs = Inventory::open(other, theirs).complete();
        complete = complete
            .into_iter()
            .chain(theirs)
            .reduce(|one, other| one | other);
    }
    new_log.close()?;
    quorate_process::disk::rename(&log, &old)?;
    quorate_process::disk::rename(&new, &log)?;
    fs::remove_dir_all(old)?;
    Identity::delete_member(dir)?;
    ignore_missing(fs::remove_file(dir.join(epochs::FILE)))?;
    fs::remove_file(dir.join(FILE))?;
    fs::File::open(dir)?.sync_all()?;
    Ok(Recovered {
        traces: store.figures().traces,
        requests,
        incomplete: complete.map(|complete| Slots::ALL - complete),
    })
}

fn open_log(dir: &Path) -> Result<RecordLog, Box<dyn Error>> {
    let options = Options {
        max_record_bytes: 1 << 30,
        ..Options::default()
    };
    Ok(RecordLog::open(dir, options, Disk::real())?)
}

/// Appends the spans of the log in `dir` to `to`, and stores its sealed revisions. Returns the number of requests.
fn copy_log(dir: &Path, to: &RecordLog, traces: &Traces) -> Result<u64, Box<dyn Error>> {
    let (from, mut requests) = (open_log(dir)?, 0);
    let mut append = |spans| -> Result<(), String> {
        let (written, durable) = mpsc::channel();
        let done = Box::new(move || written.send(()).unwrap_or_default());
        to.append(REQUESTS, vec![spans], done)
            .map_err(|error| error.to_string())?;
        requests += 1;
        durable
            .recv()
            .map_err(|_| "the new log cannot be written".to_owned())
    };
    from.replay(REQUESTS, &mut |spans| Ok(append(spans)?))?;
    let (journal, _) = Journal::open(from.clone())?;
    for location in journal.locations() {
        let entry = location.read(&from)?;
        match location.kind.has_revisions() {
            true => traces.merge(&decode_fragments(entry)?, LedgerId(0), None)?,
            false => append(entry)?,
        }
    }
    drop(journal);
    from.close()?;
    Ok(requests)
}

fn copy_store(from: &dyn TraceStore, traces: &Traces) -> Result<(), Box<dyn Error>> {
    let mut next = Some(0);
    while let Some(position) = next {
        let changes = from.changes(position..from.position(), &|_| true)?;
        let lacking = traces.lacking(changes.traces, None)?.into_iter();
        let wanted = std::collections::BTreeSet::from_iter(lacking.map(|(trace, _)| trace));
        // One put for many traces, because each put is a sync.
        let (mut fragments, mut bytes, mut stored_at) = (Vec::new(), 0, None);
        for trace in wanted {
            if let Some(copy) = from.copy(trace)? {
                bytes += copy
                    .fragments
                    .iter()
                    .map(|it| it.spans.len())
                    .sum::<usize>();
                stored_at = stored_at.max(Some(copy.stored_at));
                fragments.extend(copy.fragments);
            }
            if bytes >= 16 * crate::call::PAGE_BYTES {
                traces.merge(&std::mem::take(&mut fragments), LedgerId(0), stored_at)?;
                bytes = 0;
            }
        }
        traces.merge(&fragments, LedgerId(0), stored_at)?;
        next = changes.next;
    }
    Ok(())
}

fn ignore_missing(removed: std::io::Result<()>) -> std::io::Result<()> {
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
