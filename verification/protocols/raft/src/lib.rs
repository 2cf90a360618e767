//! Model checking, simulation and refinement checking of Raft.
//!
//! The nodes run the same [`quorate_raft::Raft`] as in production. [`quorate_verify_consensus`] supplies the clients,
//! the simulation, and the properties that all replicated logs share. This crate adds the invariants of the Raft paper,
//! the checks of leases, leadership transfers and membership changes, and the configurations.
//!
//! Here, a *configuration* is a set of options and bounds for one check, not Raft's set of members. A *scope* is a list
//! of configurations that are checked together: `quick`, `ci` or `deep`. A *mutant* is a patch in `mutants/` that adds a
//! deliberate bug, which some check must detect. A *run* is one execution of the nodes. A *reachability property*
//! requires that at least one run reaches a given situation.
//!
//! # Why these configurations and properties
//!
//! A check finds a bug only if its configuration allows the behaviour that exposes the bug, and a property forbids the
//! result.
//!
//! | bug | configuration or property that detects it |
//! |---|---|
//! | Logs are compared by length only. | a configuration in which the longest log ends in an older term |
//! | A follower truncates its log on every AppendEntries request. | Two clients, so that two requests are in flight. One client is not enough: its first command is committed before it sends the second, and a follower never truncates committed entries. |
//! | The matchIndex values are sorted in the wrong order, half of an even group elects a leader, or a duplicated vote counts twice. | groups of two and four nodes; with three nodes, these changes are harmless |
//! | Sessions are handled wrongly. | a retry, and a retry after the session has expired |
//! | Truncated entries stay on disk. | "memory and disk agree once synced" |
//! | The log is dropped when a snapshot begins, or a snapshot transfer from an earlier term continues. | a snapshot with several parts |
//! | Entries or the vote are deleted together with the records before a snapshot. | "recovery needs no record from before a snapshot" |
//! | A change of members is missing from the outputs, or takes effect after its refusal. | `scopes/changes.rs`, with "the last output of members equals the node's members" and "a refused change does not take effect" |
//! | A lease outlives a failed hand-over, a learner confirms a read, or a snapshot leaves a replaced change in effect. | `scopes/conflicts.rs`, whose prepared disks keep the searches small |
//! | An output overtakes an earlier one, or leaves before its entry is on the node's disk. | `scopes/answers.rs`, with "outputs leave in the order of their steps" and "an answered entry is on the node's own disk" |
//! | A request is refused for a wrong reason, a limit is ignored, or an accessor misleads the runtime. | the *probes* of `probes.rs`, which give an event to a copy of a node |
//! | A pre-vote increments the term, or a node votes against a live leader. | "a term begins with a candidate", "asking for pre-votes enters no term" and "a node that hears its leader does not help to depose it" |
//!
//! The checker has two extra properties for durability: "a released message is backed by its sender's disk" and "memory
//! and disk agree once synced". They find durability bugs in fewer steps than the paper's properties. They also find bugs
//! that would violate the paper's properties only with more candidates and crashes than the bounds allow. One example is
//! the mutant `vote-persisted-with-a-new-term-only`.
//!
//! Three mutants make truncated entries reappear after a snapshot. The correct code avoids that bug, because recovery
//! reads all records in the order in which they were written. Recovery also ignores an entry if the entry before it is
//! missing. A crash can leave such a gap while the records from before a snapshot are being deleted.
//!
//! # Bugs that only scripts detect
//!
//! The following changes to Raft's code affect only progress, so they have no mutants. Each change makes a test script
//! in `crates/protocols/raft/tests/scripts` fail.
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
//! | The answer to a read names the index 0. | The answer still follows the outputs of all writes that it reflects, and those wait for their entries. |
//! | A late acknowledgement lowers matchIndex. | Committed entries stay committed, and the next acknowledgement raises matchIndex again. |
//! | A new leader assumes that all logs match its own. | The leader's first commit still needs acknowledgements of its own new entry, and only followers with matching logs send those. However, a log that differs is never repaired, so a reachability property detects this mutant. |
//! | A follower does not limit its commitIndex to the last entry of the request, or acknowledges its whole log. | Both changes do harm only if stale entries remain after an accepted request. In the model, none remain; see below. |
//! | A follower lets a leader replace committed entries, or a node accepts replies from non-members. | Only a peer that breaks the protocol sends such messages. The script `hostile_messages` detects both changes. |
//!
//! A follower's entries are *stale* if they differ from the leader's. In the model, an accepted request removes them all:
//!
//! 1. A follower with stale entries rejects the leader's first request, or truncates them when it accepts that request.
//! 2. A rejection has a hint of where the logs may match. The hint never points below the last matching entry, so the
//!    leader never goes back further than that entry.
//! 3. The request that the follower finally accepts therefore starts right after the last matching entry.
//! 4. That request's first entry conflicts with the first stale entry, so the follower truncates all stale entries.
//!
//! Without the hint, step 2 fails and stale entries can remain. The configuration "Figure 8" then detects a follower that
//! commits or acknowledges entries beyond the end of the request.
//!
//! Production code must never commit or acknowledge beyond the request, because step 4 holds only for the model's small
//! entries. In production, a leader resends a large request without its entries, so stale entries can remain.

#[cfg(feature = "abstraction")]
pub mod abstraction;
mod display;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod features;
mod leases;
mod limits;
pub mod liveness;
mod members;
mod model;
#[cfg(feature = "entry")]
mod playground;
mod probes;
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
pub use playground::{playground, small};
pub use quorate_verify_consensus::{Digits, Op};
pub use scopes::scope;

/// A model of Raft, with its nodes, client scripts and bounds. `RaftModel::new` takes a name and [`Limits`].
pub type RaftModel = quorate_verify_consensus::Model<Limits>;

/// The clients of a [`RaftModel`], together with the history of the run that the properties need.
pub type Clients = quorate_verify_consensus::Clients<quorate_raft::Entry<u8>, Observed>;
