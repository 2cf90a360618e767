//! Model checking, simulation and refinement checking of Raft.
//!
//! The nodes run the same [`quorate_raft::Raft`] as in production. [`quorate_verify_consensus`] supplies the clients,
//! the simulation, and the properties that all replicated logs share. This crate adds the invariants of the Raft paper,
//! the checks of leases, leadership transfers and membership changes, and the configurations.
//!
//! Here, a *configuration* is a set of options and bounds for one check, not Raft's set of members. A *mutant* is a
//! patch in `mutants/` that adds a deliberate bug, which some check must detect. A *reachability property* requires
//! that at least one run reaches a given situation.
//!
//! # Why these configurations and properties
//!
//! A check finds a bug only if its configuration allows the behaviour that exposes the bug, and a property forbids the
//! result.
//!
//! | bug | configuration or property that detects it |
//! |---|---|
//! | Logs are compared by length only. | a longer log of an older term |
//! | A follower truncates its log on every AppendEntries request. | two clients, so that two requests are in flight; a single client waits for its answer, and by then the follower's commitIndex protects the entry |
//! | The matchIndex values are sorted in the wrong order, half of an even group elects a leader, or a duplicated vote counts twice. | groups of two and four nodes; with three nodes, these changes are harmless |
//! | Sessions are handled wrongly. | a retry, and a retry after the session has expired |
//! | A truncated tail stays on disk. | "memory and disk agree once synced" |
//! | The log is dropped when a snapshot begins, or a transfer from an earlier term continues. | a snapshot with several parts |
//! | Entries or the vote are deleted together with the records before a snapshot. | "recovery needs no record from before a snapshot" |
//! | A pre-vote increments the term, or a node votes against a live leader. | "a term begins with a candidate", "asking for pre-votes enters no term" and "a node that hears its leader does not help to depose it" |
//!
//! Two properties find durability bugs early: "a released message is backed by its sender's disk" and "memory and disk
//! agree once synced". The paper's properties need more steps to find these bugs. They also miss those that cause harm
//! only with more candidates and crashes than the bounds allow, such as the mutant
//! `vote-persisted-with-a-new-term-only`.
//!
//! Truncated entries must not reappear after a snapshot, as they do in three mutants. Recovery therefore reads all
//! records in the order in which they were written. If a crash has left some records from before the snapshot, recovery
//! ignores any entries in them whose preceding entry is missing.
//!
//! # Bugs that only scripts detect
//!
//! These changes affect only progress, so they have no mutants. Each fails a script in
//! `crates/protocols/raft/tests/scripts`.
//!
//! | change | script |
//! |---|---|
//! | A rejected pre-vote omits the voter's term, or a pre-vote is granted regardless of the log. | `pre_vote_with_a_shorter_log_and_a_later_term` |
//! | A pre-vote is granted despite a live leader. | `pre_vote_keeps_the_term` |
//! | A vote is carried into a new term. | `a_higher_term_is_not_a_vote` |
//! | The conflict hint is always 0. | `figure_7` |
//!
//! # Changes that look like bugs but are safe
//!
//! | change | reason |
//! |---|---|
//! | A candidate counts its own vote before it is durable. | Its RequestVote messages wait for the same sync, so every other vote arrives later. A group of one has no other node to disagree with. |
//! | A node votes although it follows this term's leader. | That leader already has a majority of the term's votes. |
//! | The leader acts on a late rejection, but keeps nextIndex above matchIndex. | Entries are sent again, which is harmless. |
//! | A late acknowledgement lowers matchIndex. | Committed entries stay committed, and the next acknowledgement raises matchIndex again. |
//! | A new leader assumes that all logs match its own. | Its first entry counts only when it is acknowledged, which requires a matching log. The leader never repairs a follower's log, so a reachability property detects this mutant. |
//! | A follower does not limit its commitIndex to the last entry of the request, or acknowledges its whole log. | The follower's log ends where an accepted request ends, or with entries of the same leader. That holds because a conflict hint never points below the last matching entry, and a probe has entries if there are any to send. Without the conflict hint, the configuration "Figure 8" detects both changes. |
//! | A follower lets a leader replace committed entries, or a node accepts replies from non-members. | Only a peer that breaks the protocol sends such messages. The script `hostile_messages` detects both changes. |

#[cfg(feature = "abstraction")]
pub mod abstraction;
mod display;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod leases;
mod limits;
pub mod liveness;
mod members;
mod model;
#[cfg(feature = "entry")]
mod playground;
mod properties;
#[cfg(feature = "refinement")]
pub mod refinement;
mod scopes;
pub mod simulation;
mod steps;

#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::Limits;
pub use model::{Observed, RaftProtocol};
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::playground;
pub use quorate_verify_consensus::{Digits, Op};
pub use scopes::scope;

/// A model of Raft, with its nodes, client scripts and bounds. `RaftModel::new` takes a name and [`Limits`].
pub type RaftModel = quorate_verify_consensus::Model<Limits>;

/// All clients of a [`RaftModel`], and its history variables.
pub type Clients = quorate_verify_consensus::Clients<quorate_raft::Entry<u8>, Observed>;
