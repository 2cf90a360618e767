//! `quorate kv snapshot`: saves the store to a backup file, and restores it.
//!
//! A file appears under its name only when it is complete. A restore writes into a running cluster, key by key, and
//! skips items that are already there, so it can be interrupted and repeated.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use quorate::{Index, Replica};
use quorate_kv::backup::{SnapshotError, SnapshotReader, SnapshotWriter, Summary, write_map};
use quorate_kv::client::key_after;
use quorate_kv::{Client, ClientError, Expected, Item, Map};
use quorate_server::{Config, KV};
use quorate_tool_support::{Failure, Outcome, text};
use tokio::task::JoinSet;

use super::Readers;
use super::print::Printer;

/// Bytes that are read and written at once.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes of a restore that are under way at the same time; they share syncs.
const WRITES_AHEAD: usize = 128;

/// The subcommands of `quorate kv snapshot`.
#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Save all keys and values, as they are at one moment, in a file. Keys with a time to live or a lease are left out.
    Save {
        /// The backup file; an existing one is replaced once the new one is complete.
        file: PathBuf,
        #[command(flatten)]
        readers: Readers,
        /// Read the data directory of the stopped member that has this configuration, without any cluster.
        #[arg(long, value_name = "CONFIG", conflicts_with = "any_member")]
        config: Option<PathBuf>,
    },
    /// Write all keys and values of a file into a running cluster.
    Restore {
        /// The file.
        file: PathBuf,
        /// Delete or overwrite keys that differ from the file. Without this option, a store with such keys is refused.
        #[arg(long)]
        replace: bool,
    },
    /// Check the integrity of a file, and print a summary.
    Status {
        /// The file.
        file: PathBuf,
    },
}

impl Snapshot {
    pub(super) async fn run(self, client: &Client, printer: Printer) -> Result<Outcome, Failure> {
        match self {
            Snapshot::Save {
                file,
                readers,
                config,
            } => {
                let source = match config {
                    Some(config) => Source::Member(Box::new(Config::read(&config)?)),
                    None => Source::Cluster(readers.of(client)),
                };
                let summary = save(source, &file).await?;
                printer.snapshot("saved", &file, summary)
            }
            Snapshot::Restore { file, replace } => restore(client, printer, &file, replace).await,
            Snapshot::Status { file } => printer.snapshot("whole", &file, check(&file)?),
        }
    }
}

/// A bar on a terminal; programs are not bothered.
fn progress(what: &str, keys: u64) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg} {pos} of {len} keys, {elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    let bar = ProgressBar::new(keys).with_style(style);
    bar.with_message(what.to_owned())
}

/// The name of a file that is not whole yet. Each process has its own, as two may save at the same time.
fn part_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(format!(".{}.part", std::process::id()));
    name.into()
}

/// Where a snapshot is from.
enum Source {
    Cluster(Client),
    /// A member that is stopped.
    Member(Box<Config>),
}

async fn save(source: Source, file: &Path) -> Result<Summary, Failure> {
    let part = part_of(file);
    let writing = || format!("writing {}", part.display());
    if file.is_dir() {
        let why = format!("{} is a directory: name a file", file.display());
        return Err(Failure::usage(why));
    }
    let mut options = OpenOptions::new();
    // The store's contents are not for everybody on this machine.
    options.write(true).create(true).truncate(true).mode(0o600);
    let out = options.open(&part).map_err(Failure::local(writing()))?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let written = match &source {
        Source::Cluster(client) => copy(client, &mut out, &part).await,
        Source::Member(member) => salvage(member, &mut out, &part),
    };
    let saved = written.and_then(|summary| {
        let synced = out.flush().and_then(|()| out.get_ref().sync_all());
        synced.map_err(Failure::local(writing()))?;
        Ok(summary)
    });
    let summary = match saved {
        Ok(summary) => summary,
        Err(failure) => {
            // What is left of it would be in the way at most; the failure is what counts.
            let _ = fs::remove_file(&part);
            return Err(failure);
        }
    };
    let named = quorate_process::disk::rename(&part, file);
    named.map_err(Failure::local(format!("renaming {}", part.display())))?;
    Ok(summary)
}

/// Writes what the member has in its data directory to `out`.
fn salvage(member: &Config, out: impl Write, part: &Path) -> Result<Summary, Failure> {
    let salvaged = Replica::salvage(&member.node_options().data, KV, Map::new());
    let (map, Index(revision)) = salvaged.map_err(|error| Failure::fault(error.to_string()))?;
    let written = write_map(&map, revision, out);
    let (_, summary) = written.map_err(unwritten(part))?;
    Ok(summary)
}

fn unwritten(part: &Path) -> impl Fn(SnapshotError) -> Failure {
    move |error| match error {
        SnapshotError::Io(error) => Failure::local(format!("writing {}", part.display()))(error),
        SnapshotError::CutOff { found, keys } => Failure::Cluster(format!(
            "the member stopped after {found} of {keys} keys: save again"
        )),
        error => Failure::Cluster(error.to_string()),
    }
}

/// Writes a snapshot of the store to `out`.
async fn copy(client: &Client, out: impl Write, part: &Path) -> Result<Summary, Failure> {
    let failed = unwritten(part);
    let mut snapshot = client.snapshot().await?;
    let bar = progress("saved", snapshot.keys);
    let writer = SnapshotWriter::new(out, snapshot.revision, snapshot.keys);
    let mut writer = writer.map_err(|error| failed(error.into()))?;
    while let Some(items) = snapshot.next().await? {
        writer.write(&items).map_err(&failed)?;
        bar.set_position(writer.found());
    }
    let (_, summary) = writer.finish().map_err(failed)?;
    bar.finish_and_clear();
    Ok(summary)
}

type FileReader = SnapshotReader<BufReader<File>>;

fn refused(file: &Path) -> impl Fn(SnapshotError) -> Failure {
    move |error| match error {
        SnapshotError::Io(error) => Failure::local(format!("reading {}", file.display()))(error),
        error => Failure::fault(format!("{}: {error}", file.display())),
    }
}

fn open(file: &Path) -> Result<FileReader, Failure> {
    let opened = File::open(file).map_err(SnapshotError::Io);
    let buffered = opened.map(|opened| BufReader::with_capacity(BUFFER_BYTES, opened));
    buffered
        .and_then(SnapshotReader::new)
        .map_err(refused(file))
}

/// Reads the whole file.
fn check(file: &Path) -> Result<Summary, Failure> {
    open(file)?.check().map_err(refused(file))
}

async fn restore(
    client: &Client,
    printer: Printer,
    file: &Path,
    replace: bool,
) -> Result<Outcome, Failure> {
    // Nothing is written before the file is known to be whole, and the store to be the right one.
    let summary = check(file)?;
    if !replace {
        let mut merge = Merge::new(client, file)?;
        while let Some(step) = merge.next().await? {
            let key = match &step {
                Step::Keep | Step::Create(_) => continue,
                Step::Overwrite(item) => &item.key,
                Step::Delete(key) => key,
            };
            return printer.not_empty(key);
        }
    }
    let bar = progress("restored", summary.keys);
    let mut merge = Merge::new(client, file)?;
    let mut writes = JoinSet::new();
    let mut changes = Changes::default();
    while let Some(step) = merge.next().await? {
        match step {
            Step::Keep => {}
            Step::Create(_) | Step::Overwrite(_) => changes.written += 1,
            Step::Delete(_) => changes.deleted += 1,
        }
        bar.set_position(merge.read);
        if matches!(step, Step::Keep) {
            continue;
        }
        writes.spawn(carry_out(client.clone(), step, replace));
        if writes.len() >= WRITES_AHEAD
            && let Some(written) = writes.join_next().await
        {
            finished(written)?;
        }
    }
    while let Some(written) = writes.join_next().await {
        finished(written)?;
    }
    bar.finish_and_clear();
    printer.restored(file, summary, changes)
}

/// Numbers of keys that a restore wrote and deleted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Changes {
    pub(super) written: u64,
    pub(super) deleted: u64,
}

fn finished(write: Result<Result<(), Failure>, tokio::task::JoinError>) -> Result<(), Failure> {
    write.map_err(|error| Failure::fault(error.to_string()))?
}

fn written_meanwhile(key: &Bytes) -> Failure {
    Failure::Cluster(format!(
        "the restore is not complete: somebody else has written the key {} meanwhile; stop the store's clients, and \
         restore with --replace",
        text(key)
    ))
}

async fn carry_out(client: Client, step: Step, replace: bool) -> Result<(), Failure> {
    match step {
        Step::Keep => {}
        Step::Delete(key) | Step::Overwrite(Item { key, .. }) if !replace => {
            return Err(written_meanwhile(&key));
        }
        Step::Delete(key) => {
            client.delete(key).await.map_err(incomplete)?;
        }
        Step::Create(Item { key, value, .. }) if !replace => {
            // Whoever else writes is not overwritten.
            let swap = client.compare_and_swap(key.clone(), Expected::Absent, value.clone());
            let swapped = swap.await.map_err(incomplete)?;
            if swapped
                .current
                .is_some_and(|current| current.value != value)
            {
                return Err(written_meanwhile(&key));
            }
        }
        Step::Create(Item { key, value, .. }) | Step::Overwrite(Item { key, value, .. }) => {
            client.put(key, value).await.map_err(incomplete)?;
        }
    }
    Ok(())
}

fn incomplete(error: ClientError) -> Failure {
    Failure::Cluster(format!(
        "the restore is not complete, run it again to go on: {error}"
    ))
}

/// The action that makes one key of the store match the file.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Keep,
    Create(Item),
    Overwrite(Item),
    Delete(Bytes),
}

impl Step {
    /// For the lesser of the next key in the file and the next one in the store, which are taken if they are it.
    fn next(saved: &mut Option<Item>, stored: &mut Option<Item>) -> Option<Step> {
        match (saved.take(), stored.take()) {
            (None, None) => None,
            (Some(new), Some(old)) if new.key == old.key => Some(match new.value == old.value {
                true => Step::Keep,
                false => Step::Overwrite(new),
            }),
            (Some(new), old) if old.as_ref().is_none_or(|old| new.key < old.key) => {
                *stored = old;
                Some(Step::Create(new))
            }
            (new, old) => {
                *saved = new;
                old.map(|old| Step::Delete(old.key))
            }
        }
    }
}

/// The file and the store side by side, in the order of their keys.
struct Merge<'c> {
    client: &'c Client,
    path: &'c Path,
    file: FileReader,
    /// Items read from the file.
    read: u64,
    saved: Option<Item>,
    stored: Option<Item>,
    page: VecDeque<Item>,
    /// Where the store's next page begins, if there is one.
    start: Option<Bytes>,
}

impl<'c> Merge<'c> {
    fn new(client: &'c Client, path: &'c Path) -> Result<Self, Failure> {
        Ok(Merge {
            client,
            path,
            file: open(path)?,
            read: 0,
            saved: None,
            stored: None,
            page: VecDeque::new(),
            start: Some(Bytes::new()),
        })
    }

    async fn next(&mut self) -> Result<Option<Step>, Failure> {
        if self.saved.is_none() {
            self.saved = self.file.next_item().map_err(refused(self.path))?;
            self.read += u64::from(self.saved.is_some());
        }
        if self.stored.is_none() {
            // What is written meanwhile comes before the next page.
            if self.page.is_empty()
                && let Some(start) = self.start.take()
            {
                let page = self.client.page(start, Bytes::new(), 0).await?;
                let last = page.items.last().filter(|_| page.more);
                self.start = last.map(|last| key_after(&last.key));
                self.page = page.items.into();
            }
            self.stored = self.page.pop_front();
        }
        Ok(Step::next(&mut self.saved, &mut self.stored))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(text: &str) -> Item {
        let (key, value) = text.split_once('=').unwrap();
        Item {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            revision: 1,
        }
    }

    fn steps(saved: &str, stored: &str) -> Vec<Step> {
        let mut file = saved.split_whitespace().map(item);
        let mut store = stored.split_whitespace().map(item);
        let (mut saved, mut stored) = (None, None);
        std::iter::from_fn(|| {
            saved = saved.take().or_else(|| file.next());
            stored = stored.take().or_else(|| store.next());
            Step::next(&mut saved, &mut stored)
        })
        .collect()
    }

    #[test]
    fn a_store_becomes_what_the_file_has() {
        let create = |text| Step::Create(item(text));
        assert_eq!(steps("a=1 b=2", ""), [create("a=1"), create("b=2")]);
        assert_eq!(
            steps("b=2 c=3 e=5", "a=1 c=3 d=4 e=0 f=6"),
            [
                Step::Delete("a".into()),
                create("b=2"),
                Step::Keep,
                Step::Delete("d".into()),
                Step::Overwrite(item("e=5")),
                Step::Delete("f".into()),
            ]
        );
        assert_eq!(steps("a=1 b=2", "a=1"), [Step::Keep, create("b=2")]);
        assert_eq!(steps("", ""), []);
    }

    #[test]
    fn a_file_that_is_not_whole_has_another_name() {
        let part = part_of(Path::new("a/b.snap"));
        let name = part.to_str().unwrap();
        assert!(name.starts_with("a/b.snap.") && name.ends_with(".part"));
    }
}
