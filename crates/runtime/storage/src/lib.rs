//! The record log: a node's durable records.
//!
//! A node has one log, shared by all groups that it is a member of. [`RecordLog::append`] queues a batch
//! of records of one group; one thread merges everything that is queued into one write and one sync and
//! then calls each batch's `done`. [`RecordLog::replay`] hands the records back at the next start, until
//! [`RecordLog::release`] says that they are not needed any more. The log knows nothing of what the
//! records mean.
//!
//! # Guarantees
//!
//! - Once `done` has run, the batch survives any crash of the process or the machine.
//! - A batch is there whole or not at all, and only with every batch that was appended before it.
//! - A failed write or sync ends the log: no `done` runs after it, nothing is tried again, and
//!   [`Options::on_failure`] is called once. By default it stops the process. What the failed sync was to write is
//!   written again at the next start, before the log opens: until then only the kernel's cache may have it.
//! - A full disk is not a failure: [`RecordLog::shortage`] reports it in advance, a reserve helps for a while, and then
//!   writes wait until there is space.
//! - A disk that has lost or changed what was acknowledged is noticed at the start, before anything is modified, or
//!   when the batch is replayed; a log is never shortened silently. The argument, and the cases in which it cannot
//!   be detected, are at the top of `scan.rs`.
//! - [`RecordLog::open_or_salvage`] opens such a log nevertheless, and names the groups that have lost batches.
//!   [`RecordLog::scrub`] finds damage while the log is open.
//! - One process per data directory.
//!
//! ```
//! use quorate_storage::{Disk, GroupId, Options, RecordLog};
//!
//! # let temp = tempfile::tempdir()?;
//! # let dir = temp.path();
//! let log = RecordLog::open(dir, Options::default(), Disk::real())?;
//! let (tell, durable) = std::sync::mpsc::channel();
//! let records = vec!["a vote".into(), "an entry".into()];
//! log.append(GroupId(1), records, Box::new(move || tell.send(()).unwrap_or_default()))?;
//! durable.recv()?;
//! log.close()?;
//!
//! let log = RecordLog::open(dir, Options::default(), Disk::real())?;
//! let mut records = Vec::new();
//! log.replay(GroupId(1), &mut |record| {
//!     records.push(record);
//!     Ok(())
//! })?;
//! assert_eq!(records, ["a vote", "an entry"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Implementation
//!
//! The files are written by `raft-engine`, chosen by measurement. It costs no more than a plain file, supports many groups, and
//! can drop the old batches of one. fjall rewrites all data in the background, and cannot be tested with a failing disk. redb
//! writes whole pages, which makes a commit too expensive.
//!
//! This crate compensates for four faults. The engine truncates the newest file at the first unreadable data, and skips the
//! files before a gap in their numbers. It panics when a sync fails, and never syncs the directory of its first file. The crate
//! also adds a lock that names its holder, and batches that are read back as slices of one buffer. The remaining costs are a
//! longer build, a C compiler, a dependency on protobuf 2, and about 50 bytes of memory for each retained batch.
//!
//! The source files, from the API down: `log.rs` is the handle, `writer.rs` the thread, `frame.rs` a batch as bytes,
//! `retention.rs` what is still needed, `unused.rs` groups without an owner, `unrepaired.rs` those that have lost batches,
//! `scan.rs` what a crash may have taken, `listing.rs` the frames of damaged files, `directory.rs` lock and identity,
//! `end.rs` the known end of the log, in a file of `hint.rs`,
//! `space.rs` what is left on the disk, `room.rs` the part of it that housekeeping needs,
//! `pace.rs` how slow it is, `disk/` the files, the zeros ahead of their last round and their fsync, real or failing on
//! purpose. `tail.rs`, `survey.rs`, `salvage.rs`, `pieces.rs` and `damage.rs` deal with damage. [`lsm`] is for stores that keep their state in fjall.

mod damage;
mod directory;
mod disk;
mod durations;
mod end;
mod error;
mod frame;
mod hint;
mod listing;
mod log;
pub mod lsm;
mod options;
mod pace;
#[doc(hidden)]
pub mod pieces;
mod retention;
mod room;
mod salvage;
mod scan;
mod search;
mod space;
mod survey;
mod tail;
mod unrepaired;
mod unused;
mod waits;
mod writer;

pub use damage::{Scrub, Scrubbed};
pub use disk::{Disk, DiskError, Faults};
pub use durations::Durations;
pub use error::{AppendError, OpenError, ReadError, Refusal, StorageError};
pub use hint::HintFile;
pub use log::RecordLog;
pub use lsm::anew::write_journal_anew;
pub use lsm::directory::{open_fjall, sync_keyspaces};
pub use options::{EXIT_DISK_FAILED, FailureHook, MAX_BATCH_BYTES, Options};
pub use quorate_machine::GroupId;
#[doc(hidden)]
pub use room::{Claim, Room};
pub use space::Shortage;
#[doc(hidden)]
pub use survey::{is_unreadable, read_leniently};
#[doc(hidden)]
pub use tail::without_zeros_ahead;
pub use unused::Move;
