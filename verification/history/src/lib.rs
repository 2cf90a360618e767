//! Checks whether a recorded history of a store satisfies a consistency level.
//!
//! A [`History`] is a list of [`Operation`]s. Each belongs to a session, and consists of one [`Step`] or, if it is a
//! transaction, of several. Build it in code, or read it with [`History::parse`] from JSON or from Jepsen's files.
//! [`check`] then gives a [`Verdict`] for a [`Level`].
//!
//! ```
//! use quorate_history::{History, Level, Operation, Step, check};
//!
//! let history = History::from_iter([
//!     Operation::new("anna", [Step::write("x", 1)]).between(0, 10),
//!     Operation::new("anna", [Step::write("x", 2)]).between(20, 30),
//!     Operation::new("ben", [Step::read("x", 1)]).between(40, 50),
//! ]);
//! assert!(check(&history, Level::Sequential)?.holds());
//!
//! let verdict = check(&history, Level::Linearizable)?;
//! assert!(verdict.is_violated());
//! println!("{verdict}"); // the operations that matter, a diagram and the reason
//! # Ok::<(), quorate_history::CheckError>(())
//! ```
//!
//! # Method
//!
//! Linearizability and sequential consistency are NP-complete. They are decided by a search for a legal order of the
//! operations, which may reach one of the [`Limits`]; the verdict is then [`Verdict::Undecided`]. The other levels take
//! polynomial time: each adds edges to a graph of the operations, and holds if the graph has no cycle (Biswas and Enea,
//! "On the complexity of checking transactional consistency", OOPSLA 2019). They need to know which write each read
//! saw, so every write to a key should have a distinct value.
//!
//! # Readings
//!
//! The files of other tools leave some questions open. `Parsed::readings` returns every reading that fits a file, and
//! [`History::parse`] the most likely one. The options of `quorate history check` choose one:
//!
//! | option | without the option |
//! |---|---|
//! | `--order` | The order of lines is checked, and so is that of `:index` or `:time` (in a log, the date of each line) if it contradicts the lines. Equal times are concurrent. Lines are passed over if their events pair up only in another order. |
//! | `--keys` | `field` if an event has `:key`, and `value` if a read is invoked with `[KEY nil]`. Otherwise `none`, and also `value` if all values can be `[KEY VALUE]` or the name of a lock. |
//! | `--initial` | Keys are absent. If 0 is read before any write of 0 has started, 0 is checked too, except in `json` and `awdit`. |
//! | `--empty-reads` | Both meanings are checked if `""` or `[]` is read from a Jepsen history without appends, unless it also writes an empty value and finds nil. |
//! | `--ignore-nil-reads` | A read of nil found the key absent. A Jepsen history with such a read and an unwritten 0 is also checked with `--initial 0 --ignore-nil-reads`. |
//!
//! A Jepsen keyword equals the string of its name, and so does a JSON number other than an integer. With a key in the value, a
//! `cas` is `[KEY [EXPECTED NEW]]` or `[KEY EXPECTED NEW]`. In a JSON history with appends, `""` and `[]` mean absent, for keys
//! without appends only unless one is written.
//!
//! # Files that are refused
//!
//! | format | refused |
//! |---|---|
//! | all | Binary, compressed or malformed text. The command also refuses a file without a successful step that reads or compares a value; [`check`] finds that it holds. |
//! | JSON and EDN | A repeated field in an operation or event. |
//! | `json` | A missing `start` or `end` in a history with times, an unknown field, or a second `initial`. |
//! | Jepsen's | A completion with another function, key or written value than its invocation; an event without a process or key if others have one; reads of which none has a `:value`; times or indices that contradict the lines and in whose order the events do not pair up, unless `--order` is given. |
//! | `jepsen-log` | Two events on one line, text after the value of an invocation, or a line that has only two of an event's process, type and function. |
//!
//! Other input that a check does not cover is counted in notes: lines and fields that are no events, events of the nemesis, open
//! invocations, operations that have failed, have an unknown outcome, have no steps or overlap another of their session, and
//! reads that a reading has removed or changed.
//!
//! # Tests
//!
//! Seeded tests compare every level with its definition, which tries all orders, on small random histories: in memory, written in
//! every format, and under small limits. Others feed damaged files to every parser, and reproduce the published verdicts on 108
//! histories of Porcupine and 22 of AWDIT, if those files are provided.

#![warn(missing_docs)]

mod budget;
mod check;
mod diagram;
mod encoded;
mod format;
mod graph;
mod history;
mod level;
mod minimise;
#[doc(hidden)]
pub mod plan;
mod search;
#[cfg(test)]
mod tests;
mod transaction;
mod value;
mod violation;

pub use budget::{Limit, Limits};
pub use check::{CheckError, Verdict, check, check_within};
pub use format::{
    EmptyReads, Format, Keys, Note, Order, ParseError, Parsed, ReadOptions, UnknownFormat,
};
pub use history::{History, Operation, Outcome, Step};
pub use level::{Level, UnknownLevel};
pub use value::Value;
pub use violation::Violation;
