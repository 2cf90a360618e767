//! The records of a member, and the durable state that results from applying them.

use crate::{Config, Credentials, Epoch, StateMachine, Zxid, notation};
use quorate_machine::NodeId;
use quorate_replicated::{Entry, Index, Log, Part, Saved, Snapshot, batch};
use std::fmt;

/// The two epochs that a member stores (ZooKeeper's `acceptedEpoch` and `currentEpoch`).
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Epochs {
    /// The member ignores the leaders of all earlier epochs.
    pub accepted: Epoch,
    /// The only prospective leader that may count this member in the discovery of the accepted epoch.
    pub promised: Option<NodeId>,
    /// The last epoch whose leader has synchronized this member. The history was then a prefix of that leader's, and
    /// included all of its initial history.
    pub current: Epoch,
}

impl fmt::Debug for Epochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "accepted {}", notation::epoch(self.accepted))?;
        if let Some(leader) = self.promised {
            write!(f, " for {leader}")?;
        }
        write!(f, ", current {}", notation::epoch(self.current))
    }
}

/// One durable write.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Record<C> {
    /// Replaces the epochs.
    Epochs(Epochs),
    /// Replaces the history after `after` by `entries`. Without entries it is a truncation.
    Append {
        /// The last index that is kept.
        after: Index,
        /// The new transactions.
        entries: Vec<Entry<C>>,
    },
    /// A snapshot begins. Earlier records are released when it completes, so the epochs are written again after this record.
    SnapshotBegun {
        /// The last transaction that the snapshot covers.
        at: Zxid,
        /// Whether the member took the snapshot itself. A leader's snapshot has no effect until it is complete.
        is_own: bool,
    },
    /// The next part of the snapshot that has begun.
    SnapshotPart(Box<Part>),
    /// The snapshot is complete, and the log begins after it.
    SnapshotComplete,
}

/// A short form, for counterexamples and scripts.
impl<C: fmt::Debug> fmt::Debug for Record<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Record::Epochs(epochs) => write!(f, "Epochs({epochs:?})"),
            Record::Append { after, entries } => {
                let entries = notation::transactions(*after, entries);
                write!(f, "Append(after {}, {entries})", after.0)
            }
            Record::SnapshotBegun { at, is_own } => {
                let source = if *is_own { "own" } else { "received" };
                write!(f, "SnapshotBegun({}, {source})", notation::zxid(*at))
            }
            Record::SnapshotPart(part) => write!(f, "SnapshotPart({})", notation::part(part)),
            Record::SnapshotComplete => f.write_str("SnapshotComplete"),
        }
    }
}

/// The state that survives a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Durable<C> {
    /// The accepted and the current epoch.
    pub epochs: Epochs,
    /// The history after the snapshot.
    pub log: Log<C>,
    /// The snapshot that precedes the log, if the log is compacted.
    pub saved: Saved,
}

impl<C> Default for Durable<C> {
    fn default() -> Self {
        Durable {
            epochs: Epochs::default(),
            log: Log::default(),
            saved: Saved::default(),
        }
    }
}

impl<C: Clone + Eq> Durable<C> {
    /// The current epoch and the last zxid.
    pub fn credentials(&self) -> Credentials {
        Credentials::new(self.epochs.current, self.log.last())
    }

    pub(crate) fn apply(&mut self, record: &Record<C>) {
        match record {
            Record::Epochs(epochs) => self.epochs = *epochs,
            Record::Append { after, entries } => self.log.splice(*after, entries.iter().cloned()),
            Record::SnapshotBegun { at, is_own } => {
                self.saved.begin(*at);
                if *is_own && !self.log.contains(*at) {
                    // The earlier records were released, which happens only after the snapshot is complete. Its parts
                    // therefore follow this record.
                    self.log = Log::starting_after(*at);
                }
            }
            Record::SnapshotPart(part) => self.saved.add(part),
            Record::SnapshotComplete => {
                if let Some(at) = self.saved.complete() {
                    self.log.begin_after(at);
                }
            }
        }
    }
}

/// Returns the records that replace the stored transactions after `after` by those of `log`. The result is never
/// empty, so that it truncates the stored history even if `log` has no such transactions.
pub(crate) fn tail_records<S: StateMachine>(
    config: &Config<S>,
    log: &Log<S::Command>,
    mut after: Index,
) -> Vec<Record<S::Command>> {
    let mut records = Vec::new();
    while records.is_empty() || after < log.last().index {
        let entries = batch::take(config, log.after(after), usize::MAX);
        let next = after.plus(entries.len());
        records.push(Record::Append { after, entries });
        after = next;
    }
    records
}

/// The records that complete `snapshot` after its [`Record::SnapshotBegun`].
pub(crate) fn part_records<C>(snapshot: &Snapshot) -> impl Iterator<Item = Record<C>> {
    let parts = snapshot.all_parts().map(Box::new);
    parts
        .map(Record::SnapshotPart)
        .chain([Record::SnapshotComplete])
}
