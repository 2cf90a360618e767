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
