//! The correct protocols and the bugs, by name.

use crate::raft::{Bug, Extension};
use crate::{commit, paxos, raft};
use quorate::checking::simulator::Time;
use quorate::checking::{Checks, Protocol, SimulatedModel};

/// The number of requests in a run.
pub const COMMANDS: u16 = 100;

/// The bugs that `table` misses from seed 0, each with a configuration.
pub const KNOWN_MISSES: &[(&str, &str)] = &[
    ("old-reply-counted", "paper"),
    ("change-before-commit", "paper"),
];

/// The workload of `docs/checker/existing-crates.md`: the commands last for the 20 seconds of faults.
pub fn simulated<P: Protocol>(scenario: P) -> SimulatedModel<P> {
    SimulatedModel::new(scenario).think(Time::millis(800))
}

#[derive(Clone, Copy)]
enum Subject {
    /// With the number of nodes.
    Raft(u32, Extension, Option<Bug>),
    Paxos(Option<paxos::Bug>),
    Commit(Option<commit::Bug>),
}

pub struct Variant {
    pub name: &'static str,
    /// The area of the bug, or [`CORRECT`].
    pub kind: &'static str,
    subject: Subject,
}

const CORRECT: &str = "correct";

const fn variant(name: &'static str, kind: &'static str, subject: Subject) -> Variant {
    Variant {
        name,
        kind,
        subject,
    }
}

const fn basic(nodes: u32, bug: Bug) -> Subject {
    Subject::Raft(nodes, Extension::None, Some(bug))
}

const fn snapshots(bug: Option<Bug>) -> Subject {
    Subject::Raft(3, Extension::Snapshots, bug)
}

const fn changes(bug: Option<Bug>) -> Subject {
    Subject::Raft(5, Extension::Changes, bug)
}

#[rustfmt::skip]
pub const VARIANTS: &[Variant] = &[
    variant("raft", CORRECT, Subject::Raft(3, Extension::None, None)),
    variant("raft-of-five", CORRECT, Subject::Raft(5, Extension::None, None)),
    variant("raft-snapshots", CORRECT, snapshots(None)),
    variant("raft-changes", CORRECT, changes(None)),
    variant("paxos", CORRECT, Subject::Paxos(None)),
    variant("two-phase-commit", CORRECT, Subject::Commit(None)),
    variant("commits-old-term", "log", basic(3, Bug::CommitsOldTerm)),
    variant("vote-not-saved", "elections", basic(3, Bug::VoteNotSaved)),
    variant("term-not-restored", "elections", basic(3, Bug::TermNotRestored)),
    variant("vote-counted-twice", "elections", basic(5, Bug::VoteCountedTwice)),
    variant("old-vote-counted", "elections", basic(3, Bug::OldVoteCounted)),
    variant("append-clears-vote", "elections", basic(3, Bug::AppendClearsVote)),
    variant("append-truncates", "log", basic(3, Bug::AppendTruncates)),
    variant("old-reply-counted", "log", basic(5, Bug::OldReplyCounted)),
    variant("longer-log-wins", "elections", basic(3, Bug::LongerLogWins)),
    variant("commits-beyond-match", "log", basic(3, Bug::CommitsBeyondMatch)),
    variant("reads-locally", "reads", basic(3, Bug::ReadsLocally)),
    variant("replies-before-sync", "log", basic(3, Bug::RepliesBeforeSync)),
    variant("old-snapshot-installed", "snapshots", snapshots(Some(Bug::OldSnapshotInstalled))),
    variant("snapshot-truncates", "snapshots", snapshots(Some(Bug::SnapshotTruncates))),
    variant("snapshot-not-retried", "liveness", snapshots(Some(Bug::SnapshotNotRetried))),
    variant("change-before-commit", "members", changes(Some(Bug::ChangeBeforeCommit))),
    variant("changes-overlap", "members", changes(Some(Bug::ChangesOverlap))),
    variant("promise-not-raised", "Paxos", Subject::Paxos(Some(paxos::Bug::PromiseNotRaised))),
    variant("old-promise-counted", "Paxos", Subject::Paxos(Some(paxos::Bug::OldPromiseCounted))),
    variant("decision-not-saved", "two-phase commit", Subject::Commit(Some(commit::Bug::DecisionNotSaved))),
];

impl Variant {
    pub fn is_correct(&self) -> bool {
        self.kind == CORRECT
    }

    /// The variant's simulations. Those of a bug run only if the command line names it.
    pub fn checks(&self) -> Checks {
        let Variant { name, subject, .. } = *self;
        let checks = match subject {
            Subject::Raft(nodes, extension, bug) => {
                raft::checks::checks(name, nodes, extension, bug)
            }
            Subject::Paxos(bug) => paxos::checks(name, bug),
            Subject::Commit(bug) => commit::checks(name, bug),
        };
        match self.is_correct() {
            true => checks,
            false => checks.optional(),
        }
    }
}
